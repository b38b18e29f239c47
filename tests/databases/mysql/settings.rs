//! The policy of a running service changes. Its primary follows the new policy.

use tenure_core::records::{Cause, Mode};
use testkit::failover::moment::Moment;
use testkit::mariadb::config::{OPERATOR, WRITER};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::deployment::{Deployment, Plan, rounds};
use super::sessions::Session;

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

    /// None without an answer. MySQL accepts no connection while it turns the wait off.
    async fn waits(&self, primary: u64) -> Option<bool> {
        let status = self.plan.dialect.semi_sync("status");
        let query = format!("SHOW GLOBAL STATUS LIKE '{status}'");
        let shown = link::shown(self.address(primary), OPERATOR, &query).await;
        Some(shown.ok()? == "ON")
    }

    /// Sets the mode, and waits until the log and the primary have followed it.
    async fn switch_to(&self, mode: Mode) {
        self.policy(|policy| policy.mode = mode).await;
        self.counts_on(mode.acks()).await;
        assert!(
            mode.acks() == 0 || self.waits(1).await == Some(true),
            "the log is ahead of the primary"
        );
        let has_followed = async || (self.waits(1).await? == (mode.acks() > 0)).then_some(());
        self.until("the primary follows the mode", has_followed)
            .await;
    }
}

pub async fn the_acknowledgements_rise_and_fall_while_the_primary_serves(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let mut load = deployment.busy().await;
    let (began, before) = (Moment::now(), deployment.primary().await);
    for _ in 0..rounds(3) {
        for mode in [Mode::ASYNCHRONOUS, Mode::STRICT] {
            deployment.switch_to(mode).await;
            load.acknowledged(50).await;
        }
    }
    assert_eq!(load.unknown_since(began), 0, "no commit fails");
    assert_eq!(load.refused_since(began), 0, "none is refused");
    load.rest().await;

    [2, 3].into_iter().for_each(|node| deployment.kill(node));
    let session = Session::open(deployment.address(1), WRITER).await;
    let write = "INSERT INTO app.writes (writer, number) VALUES ('waits', 1)";
    let waiting = tokio::spawn(async move { session.tell(write).await });
    deployment.explains("commits are waiting").await;
    assert!(!waiting.is_finished(), "it has succeeded without a replica");
    deployment.switch_to(Mode::ASYNCHRONOUS).await;
    waiting.await.expect("the waiting commit succeeds");

    [2, 3]
        .into_iter()
        .for_each(|node| deployment.start_store(node));
    deployment.switch_to(Mode::STRICT).await;
    deployment.settled().await;
    assert_eq!(deployment.primary().await, before);
    let after = deployment.busy().await;
    deployment.survives_a_kill(&after).await;
    deployment.nothing_lost(load).await;
    deployment.finish(after).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn mariadb_refuses_to_wait_for_two_replicas_and_goes_on_with_one() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let began = Moment::now();
    deployment
        .policy(|policy| policy.mode = Mode::Strict { acks: 2 })
        .await;
    deployment.named("can wait for only 1 replica").await;
    load.acknowledged(200).await;
    assert_eq!(deployment.assignment().await.acks, 1);
    assert_eq!(
        (load.unknown_since(began), load.refused_since(began)),
        (0, 0)
    );
    let (_, epoch) = deployment.primary().await;
    deployment.kill(1);
    deployment.moved(epoch, Cause::Exited).await;
    load.acknowledged(200).await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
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
            deployment.counts_on(2).await;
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
