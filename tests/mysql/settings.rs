//! The policy of a running service changes. Its primary follows the new policy.

use tenure_core::Mode;
use testkit::failover::moment::Moment;
use testkit::mariadb::dialect::Dialect;

use super::deployment::{Deployment, Plan};
use super::setup::shown;

impl Deployment {
    /// Waits until a fact of `explain` contains `what`.
    async fn explains(&self, what: &str) -> String {
        self.until("it is explained", || async {
            let facts = self.explained().await.facts;
            let mut facts = facts.iter().map(ToString::to_string);
            facts.find(|fact| fact.contains(what))
        })
        .await
    }

    async fn waits(&self, primary: u64) -> bool {
        shown(self, primary, "STATUS LIKE 'Rpl_semi_sync_master_status'").await == "ON"
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_serving_primary_switches_to_a_policy_of_no_loss() {
    let mut deployment = Deployment::empty(Plan::default()).await;
    deployment
        .policy(|policy| policy.mode = Mode::ASYNCHRONOUS)
        .await;
    deployment.serving().await;
    let load = deployment.busy().await;
    let (primary, epoch) = deployment.primary().await;
    assert!(
        !deployment.waits(primary).await,
        "the policy requires no wait yet"
    );
    let before = Moment::now();
    deployment.policy(|policy| policy.mode = Mode::STRICT).await;
    deployment
        .until("its commits wait for replicas", || async {
            deployment.waits(primary).await.then_some(())
        })
        .await;
    load.acknowledged(200).await;
    assert_eq!(load.unknown_since(before), 0, "no commit fails");
    assert_eq!(load.refused_since(before), 0, "none is refused");
    deployment.whole().await;
    assert_eq!(deployment.primary().await, (primary, epoch));

    deployment.survives_a_kill(&load).await;
    deployment.finish(load).await;
}

/// A failover would not help: a new primary would lack the same replica. MySQL waits for two
/// replicas here, MariaDB for one.
pub async fn a_primary_that_lacks_one_acknowledgement_keeps_its_role(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let before = deployment.primary().await;
    let lost: &[u64] = match dialect {
        Dialect::MariaDb => &[2, 3],
        Dialect::MySql => {
            deployment
                .policy(|policy| policy.mode = Mode::Strict { acks: 2 })
                .await;
            let count = "SELECT @@rpl_semi_sync_source_wait_for_replica_count";
            deployment.shows(1, count, "2").await;
            deployment.whole().await;
            &[3]
        }
    };
    lost.iter().for_each(|node| deployment.kill(*node));
    deployment
        .explains("commits are waiting, because too few replicas are attached")
        .await;
    lost.iter().for_each(|node| deployment.start_store(*node));
    let load = deployment.load().await;
    load.acknowledged(50).await;
    deployment.whole().await;
    assert_eq!(deployment.primary().await, before);
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}
