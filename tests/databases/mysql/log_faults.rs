//! MariaDB goes on after a fault of its logs, as if nothing had happened.

use tenure_client::ReseedOptions;
use tenure_core::failover::decision::{Blocker, ProofGap};
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::link;

use super::deployment::{Deployment, service};
use crate::stores::deployment::node;

impl Deployment {
    /// Makes one rotation of the binary log fail, with a directory in the place of its temporary
    /// index.
    async fn close_binary_log(&self, node: u64) {
        let index =
            link::ask::<String>(self.address(node), OPERATOR, "SELECT @@log_bin_index").await;
        let obstacle = index.expect("it answers")[0].replace(".index", ".~rec~");
        std::fs::create_dir(&obstacle).expect("a new name");
        let rotated = link::tell(self.address(node), OPERATOR, &["FLUSH BINARY LOGS"]).await;
        rotated.expect_err("the rotation fails");
        std::fs::remove_dir(obstacle).expect("it is there");
    }

    async fn rebuilt(&self, node: u64, old_data: u64) {
        let has_copy = || async { (![0, old_data].contains(&self.data_of(node))).then_some(()) };
        self.until("a copy of all data", has_copy).await;
        self.whole().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_primary_that_has_closed_its_binary_log_is_replaced_only_by_an_operator() {
    let mut deployment = Deployment::with_production_timing().await;
    let (primary, epoch) = deployment.primary().await;
    let data = deployment.data_of(primary);
    deployment.close_binary_log(primary).await;
    let wrote_alone = |blocker: &Blocker| {
        matches!(
            blocker,
            Blocker::NotProven {
                gap: ProofGap::PrimaryWroteAlone,
                ..
            }
        )
    };
    deployment.blocked(wrote_alone).await;
    let read_only =
        link::ask::<bool>(deployment.address(primary), OPERATOR, "SELECT @@read_only").await;
    assert_eq!(read_only.expect("it answers"), [true]);
    deployment.restart_agents(&[primary]).await;
    deployment.restart_store(primary);
    deployment.blocked(wrote_alone).await;

    let (admin, successor) = (deployment.client.admin(), node(primary % 3 + 1));
    let reseeded = admin
        .reseed(&service(), &successor, ReseedOptions::default())
        .await;
    reseeded.expect("a replica takes over");
    let (_, next) = deployment.serves_after(epoch).await;
    assert!(
        !deployment
            .receipt(next)
            .await
            .account
            .completeness
            .is_lossless()
    );
    deployment.rebuilt(primary, data).await;
    let load = deployment.busy().await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_replica_that_cannot_record_what_it_applies_is_rebuilt() {
    let mut deployment = Deployment::with_production_timing().await;
    let load = deployment.busy().await;
    let (primary, _) = deployment.primary().await;
    let [one, other] = [primary % 3 + 1, (primary + 1) % 3 + 1];

    let data = deployment.data_of(one);
    deployment.close_binary_log(one).await;
    deployment.rebuilt(one, data).await;

    let data = deployment.data_of(other);
    deployment
        .tell(
            other,
            &["SET sql_log_bin = 0", "DROP TABLE mysql.gtid_slave_pos"],
        )
        .await;
    deployment.rebuilt(other, data).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_replica_applies_a_relay_log_that_its_new_primary_could_not_send_again() {
    let mut deployment = Deployment::with_production_timing().await;
    let load = deployment.busy().await;
    let (primary, epoch) = deployment.primary().await;
    let [successor, locked] = [primary % 3 + 1, (primary + 1) % 3 + 1];
    let data = deployment.data_of(locked);
    let mut reader = link::connect(deployment.address(locked), OPERATOR)
        .await
        .expect("a connection");
    let locking =
        mysql_async::prelude::Queryable::query_drop(&mut reader, "FLUSH TABLES WITH READ LOCK");
    locking.await.expect("locked");
    load.acknowledged(100).await;
    deployment.purge(successor).await;
    deployment
        .switchover(Some(successor))
        .await
        .expect("it moves");
    deployment.serves_after(epoch).await;
    deployment.whole().await;
    assert_eq!(deployment.data_of(locked), data, "it needed no copy");
    deployment.finish(load).await;
}
