//! A service that subscribes to a table elsewhere.

use std::path::Path;

use testkit::postgres::link;
use testkit::postgres::server::Postgres;
use testkit::store::Store as _;

use super::deployment::{ALL, Deployment, Plan, WAIT};
use crate::stores::deployment::Kind as _;

const TABLES: &str =
    "CREATE TABLE copied (n int PRIMARY KEY); CREATE TABLE exempt (n int PRIMARY KEY)";
const COMMITS: &str =
    "SELECT string_agg(subname || '=' || subsynccommit, ' ' ORDER BY subname) FROM pg_subscription";

async fn publisher(directory: &Path) -> Postgres {
    let plan = Plan::with("wal_level = logical");
    let mut publisher = Postgres::prepare(&plan, directory, directory.join("publisher"), 9);
    publisher.empty().expect("a cluster of its own");
    publisher.start().expect("it starts");
    publisher.wait_until_up(WAIT).await.expect("it answers");
    let publications =
        "CREATE PUBLICATION copied FOR TABLE copied; CREATE PUBLICATION exempt FOR TABLE exempt";
    for statement in [TABLES, publications] {
        link::ask(publisher.address, statement).await.expect("done");
    }
    publisher
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_subscription_loses_no_row_in_a_failover_and_gets_its_setting_back() {
    let plan = Plan {
        agent: "asynchronous_subscriptions = ['exempt']\n".to_owned(),
        ..Plan::with("wal_receiver_status_interval = 1s\nwal_retrieve_retry_interval = 200ms")
    };
    let mut deployment = Deployment::of(plan).await;
    let publisher = publisher(deployment.directory.path()).await;
    let source = format!(
        "host=127.0.0.1 port={} user=postgres",
        publisher.address.port()
    );
    deployment.tell(1, &[TABLES]).await;
    for name in ["copied", "exempt"] {
        let subscribe =
            format!("CREATE SUBSCRIPTION {name} CONNECTION '{source}' PUBLICATION {name}");
        deployment.tell(1, &[&subscribe]).await;
    }
    deployment.shows(2, COMMITS, "copied=on exempt=off").await;

    let (_, epoch) = deployment.primary().await;
    let frozen = deployment.freeze_senders(1).await;
    for number in 1..=50 {
        let insert = format!("INSERT INTO copied VALUES ({number})");
        link::ask(publisher.address, &insert).await.expect("a row");
    }
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'logical%' AND wait_event = 'SyncRep'";
    deployment.shows(1, waiting, "1").await;
    deployment.kill(1);
    drop(frozen);
    let (primary, _) = deployment.serves_after(epoch).await;
    deployment
        .shows(primary, "SELECT count(*) FROM copied", "50")
        .await;

    deployment.in_sync_at_least(&[2, 3]).await;
    ALL.iter().for_each(|node| deployment.drop_agent(*node));
    deployment.release(primary).await;
    assert_eq!(
        deployment.ask(primary, COMMITS).await,
        "copied=off exempt=off"
    );
    deployment.stop().await;
}
