//! A planted bug, which the oracle of availability (`testkit::oracle`) must find.
//!
//! Each agent reaches its Redis through a relay that can drop the command of a promotion. The
//! agents then behave like a driver that has lost this step, while the stores, their replication
//! and the network stay sound.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use testkit::wait::Wait;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::deployment::{Deployment, Plan};
use crate::stores::deployment::ALL;

const PROMOTE: &[u8] = b"*3\r\n$9\r\nREPLICAOF\r\n$2\r\nNO\r\n$3\r\nONE\r\n";
/// A command with the same answer and no effect.
const DO_NOTHING: &[u8] = b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n";

#[derive(Default)]
struct Bug {
    is_planted: AtomicBool,
    has_struck: AtomicBool,
}

/// Relays an agent's connections to its Redis.
async fn relay(listener: TcpListener, redis: SocketAddr, bug: Arc<Bug>) {
    let mut connections = JoinSet::new();
    while let Ok((agent, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(forward(agent, redis, bug.clone()));
    }
}

async fn forward(mut agent: TcpStream, redis: SocketAddr, bug: Arc<Bug>) -> io::Result<()> {
    let mut redis = TcpStream::connect(redis).await?;
    let ((mut from_agent, mut to_agent), (mut from_redis, mut to_redis)) =
        (agent.split(), redis.split());
    let requests = async {
        // The agent sends each request in one piece.
        let mut request = Vec::with_capacity(64 * 1024);
        while from_agent.read_buf(&mut request).await? > 0 {
            let found = request
                .windows(PROMOTE.len())
                .position(|bytes| bytes == PROMOTE);
            if let Some(at) = found.filter(|_| bug.is_planted.load(Ordering::Relaxed)) {
                request.splice(at..at + PROMOTE.len(), DO_NOTHING.iter().copied());
                bug.has_struck.store(true, Ordering::Relaxed);
            }
            to_redis.write_all(&request).await?;
            request.clear();
        }
        Ok(())
    };
    tokio::select! {
        ended = requests => ended,
        ended = tokio::io::copy(&mut from_redis, &mut to_agent) => ended.map(drop),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
#[should_panic(expected = "could serve, but writes have failed")]
async fn the_oracle_finds_agents_that_promote_no_replica() {
    // Behind a relay, an agent cannot see its Redis exit. The failover then waits for timeouts, and
    // the relaxed ones would be an outage of their own.
    let mut deployment = Deployment::unattended(Plan::default().production_timing()).await;
    let (bug, mut relays) = (Arc::<Bug>::default(), JoinSet::new());
    for node in ALL {
        let redis = deployment.address(node);
        let listener = TcpListener::bind((redis.ip(), 0)).await.expect("a port");
        let address = listener.local_addr().expect("an address");
        relays.spawn(relay(listener, redis, bug.clone()));
        deployment.plan.agent = format!("[services.settings]\nendpoint = '{address}'\n");
        deployment.start_agent(node).await;
    }
    deployment.serving().await;
    // Without the bug, a promotion must pass through the relays.
    deployment.switchover_when_possible(None).await;
    deployment.whole().await;
    deployment.guarded().await;
    let load = deployment.busy().await;

    let (primary, _) = deployment.primary().await;
    bug.is_planted.store(true, Ordering::Relaxed);
    deployment.kill(primary);
    let complaint = async || load.has_complaint().then_some(());
    Wait::seconds(60)
        .eventually("the oracle's complaint", complaint)
        .await;
    assert!(
        bug.has_struck.load(Ordering::Relaxed),
        "the outage has another cause"
    );
    drop(load);
}
