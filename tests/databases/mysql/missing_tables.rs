//! Tables that no binary log has, so that equal GTIDs do not mean equal data.

use tenure_core::failover::store::{Maintenance, StoreRequest};
use tenure_core::values::NodeId;
use testkit::mariadb::dialect::Dialect;

use super::deployment::{ALL, Deployment, Plan};

const OLD_TABLE: &str = "SET SESSION sql_log_bin = 0; CREATE DATABASE shop; \
     CREATE TABLE shop.orders (id INT PRIMARY KEY); INSERT INTO shop.orders VALUES (1), (2), (3)";
const COUNT: &str = "SELECT COUNT(*) FROM shop.orders";

pub async fn empty_servers_get_the_data_that_are_older_than_the_binary_log(dialect: Dialect) {
    let mut deployment = Deployment::unattended(Plan::on(dialect)).await;
    deployment.tell(1, &[OLD_TABLE]).await;
    deployment.restart_agents(&ALL).await;
    deployment.choose_first().await;
    deployment.whole().await;
    for replica in [2, 3] {
        deployment.shows(replica, COUNT, "3").await;
    }
    deployment.stop().await;
}

pub async fn a_replica_that_lacks_a_table_is_not_in_sync_until_it_has_it(dialect: Dialect) {
    let mut deployment = Deployment::made_by_hand(dialect).await;
    deployment.tell(1, &[OLD_TABLE]).await;
    let process = deployment.stores[&3].pid();
    deployment.handed_over().await;
    deployment.choose_first().await;
    for replica in [2, 3] {
        deployment.names(replica, "lacks shop.orders").await;
    }
    let in_sync = deployment.assignment().await.in_sync;
    assert_eq!(Vec::from_iter(in_sync), [NodeId(1)]);
    deployment.switchover_refused(3).await;
    // The replicas still acknowledge commits.
    let load = deployment.busy().await;

    let dropping = "SET SESSION sql_log_bin = 0; DROP DATABASE shop";
    deployment.tell(1, &[dropping]).await;
    deployment.whole().await;
    assert_eq!(deployment.stores[&3].pid(), process, "it was not rebuilt");
    deployment.finish(load).await;
}

/// A deployment whose node 3 alone has a table, and needs a rebuild.
async fn with_the_only_copy_of_a_table(dialect: Dialect) -> Deployment {
    let mut deployment = Deployment::of_store(dialect).await;
    deployment.drop_agent(3);
    if dialect == Dialect::MySql {
        deployment
            .tell(3, &["SET GLOBAL super_read_only = 0"])
            .await;
    }
    deployment.tell(3, &[OLD_TABLE]).await;
    deployment.kill(3);
    deployment.tell(1, &["CREATE DATABASE later"]).await;
    deployment.purge(1).await;
    deployment.start_store(3);
    deployment.start_agent(3).await;
    deployment
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn tables_that_the_primary_lacks_outlast_later_rebuilds() {
    let mut deployment = with_the_only_copy_of_a_table(Dialect::MariaDb).await;
    deployment.names(3, "has shop.orders").await;
    deployment.whole().await;

    let first = deployment.data_of(3);
    deployment.kill(3);
    deployment.tell(1, &["CREATE DATABASE latest"]).await;
    deployment.purge(1).await;
    deployment.start_store(3);
    let is_rebuilt = async || (![0, first].contains(&deployment.data_of(3))).then_some(());
    deployment.until("a second rebuild", is_rebuilt).await;
    let data = deployment.stores[&3].files.data();
    let kept = data.with_extension("tenure-kept");
    assert!(kept.join("shop/orders.ibd").exists());
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn a_clone_destroys_tables_that_the_primary_lacks_only_on_an_order() {
    let mut deployment = with_the_only_copy_of_a_table(Dialect::MySql).await;
    deployment.names(3, "would destroy shop.orders").await;
    deployment.shows(3, COUNT, "3").await;

    let (primary, epoch) = deployment.primary().await;
    deployment.drop_agent(3);
    let start = deployment.stores[&3].files.wanted();
    let mut driver =
        deployment.bare_driver(3, &format!("start = ['touch', '{}']", start.display()));
    driver.set_maintenance(Maintenance::Off);
    for request in [
        StoreRequest::Rebuild(epoch),
        deployment.following_as(
            tenure_core::failover::store::ReplicaKind::Reader,
            primary,
            epoch,
        ),
    ] {
        deployment.act(&mut driver, &request).await;
    }
    deployment.shows(3, "SHOW DATABASES LIKE 'shop'", "").await;
    drop(driver);
    deployment.stop().await;
}
