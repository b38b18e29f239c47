//! The policy of a running service changes. Its primary follows the new policy, or takes no writes.

use tenure_core::LossPolicy;
use testkit::failover::moment::Moment;
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::writer::prepare;

use super::setup::shown;
use super::site::{Plan, Site};

const TWO: &str = "write_acks is 2, but MariaDB can wait for only one replica";

impl Site {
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
async fn more_acknowledgements_than_mariadb_waits_for_are_refused_and_that_is_explained() {
    let mut site = Site::empty(Plan::default().production_timing()).await;
    site.policy(|policy| policy.write_acks = 2).await;
    site.choose_first().await;
    println!("{}", site.explains(TWO).await);
    assert_eq!(shown(&site, 1, "VARIABLES LIKE 'read_only'").await, "ON");
    site.policy(|policy| policy.write_acks = 1).await;
    site.whole().await;
    prepare(site.address(1), OPERATOR).await.expect("a table");

    let load = site.busy().await;
    let (primary, epoch) = site.primary().await;
    site.policy(|policy| policy.write_acks = 2).await;
    println!("{}", site.explains(TWO).await);
    site.until("it takes no writes", || async {
        let read_only = shown(&site, primary, "VARIABLES LIKE 'read_only'").await;
        (read_only == "ON").then_some(())
    })
    .await;
    site.policy(|policy| policy.write_acks = 1).await;
    load.acknowledged(200).await;
    site.whole().await;
    assert_eq!(
        site.primary().await,
        (primary, epoch),
        "no replica took over"
    );
    assert!(site.waits(primary).await);
    site.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_serving_primary_switches_to_a_policy_of_no_loss() {
    let mut site = Site::empty(Plan::default()).await;
    site.policy(|policy| policy.loss = LossPolicy::Available)
        .await;
    site.serving().await;
    let load = site.busy().await;
    let (primary, epoch) = site.primary().await;
    assert!(
        !site.waits(primary).await,
        "the policy requires no wait yet"
    );
    let before = Moment::now();
    site.policy(|policy| policy.loss = LossPolicy::Never).await;
    site.until("its commits wait for replicas", || async {
        site.waits(primary).await.then_some(())
    })
    .await;
    load.acknowledged(200).await;
    assert_eq!(load.unknown_since(before), 0, "no commit fails");
    assert_eq!(load.refused_since(before), 0, "none is refused");
    site.whole().await;
    assert_eq!(site.primary().await, (primary, epoch));

    site.survives_a_kill(&load).await;
    site.finish(load).await;
}

/// A failover would not help: a new primary would lack the same replica. MySQL waits for two replicas here, MariaDB for
/// one.
pub async fn a_primary_that_lacks_one_acknowledgement_keeps_its_role(dialect: Dialect) {
    let mut site = Site::of(Plan::on(dialect).production_timing()).await;
    let before = site.primary().await;
    let lost: &[u64] = match dialect {
        Dialect::MariaDb => &[2, 3],
        Dialect::MySql => {
            site.policy(|policy| policy.write_acks = 2).await;
            let count = "SELECT @@rpl_semi_sync_source_wait_for_replica_count";
            site.shows(1, count, "2").await;
            site.whole().await;
            &[3]
        }
    };
    lost.iter().for_each(|node| site.kill(*node));
    site.explains("commits wait: too few replicas are attached")
        .await;
    lost.iter().for_each(|node| site.start_store(*node));
    let load = site.load().await;
    load.acknowledged(50).await;
    site.whole().await;
    assert_eq!(site.primary().await, before);
    site.nothing_lost(load).await;
    site.stop().await;
}
