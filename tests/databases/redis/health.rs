//! The health names what Redis itself says, and is OK again once the cause is gone (promise 10).

use tenure_core::health::Severity::{self, Critical, Warning};
use tenure_core::records::Cause;
use tenure_core::values::Epoch;

use super::deployment::{Deployment, ask};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_setting_that_stops_writes_or_a_failover_is_named() {
    let deployment = Deployment::with_production_timing().await;
    let load = deployment.busy().await;
    let table: [(&[u64], _, _, _, _); 3] = [
        (
            &[1],
            "ACL SETUSER shop on >pw",
            Warning,
            "might refuse your applications",
            "ACL DELUSER shop",
        ),
        (
            &[1],
            "CONFIG SET maxmemory 1",
            Critical,
            "OOM",
            "CONFIG SET maxmemory 0",
        ),
        (
            &[2, 3],
            "ACL SETUSER default -replicaof",
            Warning,
            "NOPERM",
            "ACL SETUSER default +replicaof",
        ),
    ];
    for (nodes, slip, severity, words, remedy) in table {
        let tell = async |line: &str| {
            for node in nodes {
                let words = Vec::from_iter(line.split(' '));
                ask(deployment.port(*node), &words).await.expect("done");
            }
        };
        deployment.judged(Severity::Ok).await;
        tell(slip).await;
        // Another check may find another sign of the same slip first.
        deployment.named(words).await;
        let said = deployment.judged(severity).await;
        assert!(said.contains(words), "{said}");
        tell(remedy).await;
    }
    deployment.judged(Severity::Ok).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_primary_that_somebody_made_a_replica_is_replaced() {
    let mut deployment = Deployment::with_production_timing().await;
    let load = deployment.busy().await;
    let empty = deployment.spare_store(None).await;
    let port = empty.port().to_string();
    ask(deployment.port(1), &["REPLICAOF", "127.0.0.1", &port])
        .await
        .expect("done");
    deployment.moved(Epoch(1), Cause::Stuck).await;
    load.acknowledged(50).await;
    deployment.whole().await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn the_successor_catches_up_from_a_replica_that_must_not_take_over() {
    let mut deployment = Deployment::start().await;
    let never = ["CONFIG", "SET", "replica-priority", "0"];
    ask(deployment.port(3), &never).await.expect("done");
    let load = deployment.busy().await;
    deployment.freeze(2);
    let cut = ask(deployment.port(1), &["CLIENT", "KILL", "TYPE", "replica"]).await;
    cut.expect("done");
    load.acknowledged(50).await;
    deployment.kill(1);
    deployment.thaw(2);

    let handed_over = deployment.moved(Epoch(2), Cause::CaughtUp).await;
    assert_eq!(handed_over.to.node.0, 2);
    assert_eq!(deployment.receipt(Epoch(2)).await.to.node.0, 3);
    load.acknowledged(50).await;
    deployment.start_store(1);
    deployment.whole().await;
    deployment.finish(load).await;
}
