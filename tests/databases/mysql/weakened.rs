//! An operator weakens the primary's wait for replicas. The agent notices, pauses writes until the
//! wait is restored, and reports it.

use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::link;

use super::deployment::{Deployment, rounds};
use super::setup::shown;

/// Each statement, and the agent's report on it.
const WAYS: [(&str, &str); 4] = [
    (
        "SET GLOBAL rpl_semi_sync_master_enabled = 0",
        "it is switched off",
    ),
    (
        "SET GLOBAL rpl_semi_sync_master_timeout = 100",
        "it falls back to asynchronous after 100 ms",
    ),
    (
        "SET GLOBAL rpl_semi_sync_master_wait_no_slave = 0",
        "it does not wait when too few replicas are attached",
    ),
    (
        "SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_COMMIT",
        "it waits at AFTER_COMMIT",
    ),
];

impl Deployment {
    /// The primary's semi-sync settings.
    async fn wait_of(&self, primary: u64) -> [String; 4] {
        let mut all = Vec::new();
        for name in ["enabled", "timeout", "wait_no_slave", "wait_point"] {
            let what = format!("VARIABLES LIKE 'rpl_semi_sync_master_{name}'");
            all.push(shown(self, primary, &what).await);
        }
        all.try_into().expect("four of them")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_weakened_wait_for_replicas_is_restored_and_nothing_is_lost() {
    let mut deployment = Deployment::with_production_timing().await;
    let load = deployment.busy().await;
    for _ in 0..rounds(1) {
        for (statement, said) in WAYS {
            let (primary, epoch) = deployment.primary().await;
            let firm = deployment.wait_of(primary).await;
            assert_eq!(firm, ["ON", "4294967295", "ON", "AFTER_SYNC"]);
            let message = link::tell(deployment.address(primary), OPERATOR, &[statement]).await;
            message.expect("set");
            let facts = deployment
                .until("the agent reports the change", || async {
                    let facts = tenure_core::values::grammar::join(
                        &deployment.explained().await.facts,
                        "\n",
                    );
                    facts.contains(said).then_some(facts)
                })
                .await;
            let blocked = format!(
                "made the primary read-only, because semi-synchronous replication is not safe ({said}"
            );
            assert!(facts.contains(&blocked), "{facts}");
            deployment
                .until("the wait is restored", || async {
                    (deployment.wait_of(primary).await == firm).then_some(())
                })
                .await;
            load.acknowledged(50).await;
            assert_eq!(
                deployment.primary().await,
                (primary, epoch),
                "it stays primary"
            );

            deployment.survives_a_kill(&load).await;
        }
    }
    deployment.finish(load).await;
}
