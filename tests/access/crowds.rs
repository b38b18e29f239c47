//! Many valid callers behind one address.

use std::time::Duration;

use testkit::site::secure;
use tokio::time::{sleep, timeout};

use super::world::{WAIT, World};

/// Callers that had given up once used all handshakes of their address, so that the later ones gave up too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn impatient_callers_of_one_address_all_connect_after_a_stall() {
    let world = World::start(1).await;
    let security = secure::security(world.root.login()).expect("a login");
    let api = world.apis[0].to_string();
    let attempt = async || timeout(Duration::from_millis(300), security.open(&api)).await;
    world.servers[0].freeze().expect("frozen");
    for _ in 0..3 {
        let all = futures::future::join_all((0..30).map(|_| attempt())).await;
        assert!(all.iter().all(Result::is_err));
    }
    let connect = async || {
        while !matches!(attempt().await, Ok(Ok(_))) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    world.servers[0].thaw().expect("thawed");
    let all = futures::future::join_all((0..30).map(|_| connect()));
    timeout(WAIT.bound, all).await.expect("all connect");
}
