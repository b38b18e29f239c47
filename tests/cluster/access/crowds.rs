//! Many valid callers behind one address.

use std::time::Duration;

use testkit::cluster::Options;
use tokio::time::{sleep, timeout};

use super::identities::{WAIT, start};
use crate::simulated::simulate;

/// Callers that had given up once used all handshakes of their address, so that the later ones gave
/// up too.
#[test]
fn impatient_callers_of_one_address_all_connect_after_a_stall() {
    simulate(async || {
        let mut cluster = start(Options::servers(1)).await;
        let security = cluster.admin().security();
        let api = cluster.apis()[0].to_string();
        let attempt = async || timeout(Duration::from_millis(300), security.open(&api)).await;
        cluster.freeze(0).expect("frozen");
        for _ in 0..3 {
            let all = futures::future::join_all((0..30).map(|_| attempt())).await;
            assert!(all.iter().all(Result::is_err));
        }
        let connect = async || {
            while !matches!(attempt().await, Ok(Ok(_))) {
                sleep(Duration::from_millis(100)).await;
            }
        };
        cluster.thaw(0).expect("thawed");
        let all = futures::future::join_all((0..30).map(|_| connect()));
        timeout(WAIT.bound, all).await.expect("all connect");
    });
}
