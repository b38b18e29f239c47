//! An instance loses its data or its history just before a failover.

use std::time::Duration;

use tenure_core::values::Millis;

use super::deployment::ask;
use super::deployment::{Deployment, eventually};

/// `CONFIG REWRITE` takes the fence out of the file and leaves the replicas' accounts in it, so
/// nothing in the file keeps the replicas away from the empty primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_primary_that_restarts_empty_without_its_agent_wipes_no_replica() {
    let mut deployment = Deployment::with_production_timing().await;
    let load = deployment.busy().await;
    let (primary, epoch) = deployment.primary().await;
    let replicas: Vec<u64> = (1..=3).filter(|node| *node != primary).collect();
    deployment.drop_agent(primary);
    ask(deployment.port(primary), &["CONFIG", "REWRITE"])
        .await
        .expect("rewritten");
    deployment.kill(primary);
    deployment.start_store(primary);
    let size = |port: u16| async move {
        let size = ask(port, &["DBSIZE"]).await.ok()?;
        let redis::Value::Int(size) = size else {
            return None;
        };
        Some(size)
    };
    eventually("the empty primary", || size(deployment.port(primary))).await;
    // Until the failover, the replicas keep their directive to follow the empty primary.
    let mut least = i64::MAX;
    let successor = loop {
        for replica in &replicas {
            least = least.min(size(deployment.port(*replica)).await.expect("it answers"));
        }
        assert!(least >= 300, "a replica was emptied: it has {least} keys");
        let (now, by) = deployment.primary().await;
        if by > epoch {
            break now;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert_ne!(successor, primary);
    deployment.start_agent(primary).await;
    deployment.whole().await;
    load.acknowledged(200).await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

/// Only node 2 has the latest writes. `REPLICAOF NO ONE` moves them to a history that no other
/// instance has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_replica_that_was_promoted_by_hand_proves_no_failover() {
    let mut deployment = Deployment::start().await;
    let no_end = Millis(600_000);
    deployment
        .decide_by(|automation| {
            (automation.replica_grace, automation.agent_grace) = (no_end, no_end)
        })
        .await;
    let mut load = deployment.load().await;
    load.acknowledged(20).await;
    deployment.drop_agent(3);
    let cut = ask(deployment.port(3), &["REPLICAOF", "127.0.0.1", "1"]).await;
    cut.expect("detached");
    load.acknowledged(50).await;
    load.rest().await;
    deployment.drop_agent(1);
    deployment.kill(1);
    let promoted = ask(deployment.port(2), &["REPLICAOF", "NO", "ONE"]).await;
    promoted.expect("promoted");
    for node in [3, 1] {
        deployment.start_agent(node).await;
    }
    deployment.blocked_by_restart_of(2).await;
    assert_eq!(load.lost_at(deployment.address(2)).await, [].into());
    deployment.stop().await;
}
