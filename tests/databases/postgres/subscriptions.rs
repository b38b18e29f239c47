//! A service that subscribes to a table elsewhere.

use std::path::Path;
use std::time::Duration;

use tenure_core::health::Severity;
use testkit::postgres::config::Version;
use testkit::postgres::link;
use testkit::postgres::server::Postgres;
use testkit::store::Store as _;

use super::deployment::{ALL, Deployment, Plan, WAIT};
use crate::stores::deployment::Kind as _;

const TABLES: &str =
    "CREATE TABLE copied (n int PRIMARY KEY); CREATE TABLE exempt (n int PRIMARY KEY)";
const COMMITS: &str =
    "SELECT string_agg(subname || '=' || subsynccommit, ' ' ORDER BY subname) FROM pg_subscription";

const PROMPT: &str = "wal_receiver_status_interval = 1s\nwal_retrieve_retry_interval = 200ms";
const WORKERS: &str = "FROM pg_stat_activity WHERE backend_type LIKE 'logical%worker'";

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

async fn subscribe(deployment: &Deployment, publisher: &Postgres, names: &[&str]) {
    let port = publisher.address.port();
    let source = format!("host=127.0.0.1 port={port} user=postgres");
    deployment.tell(1, &[TABLES]).await;
    for name in names {
        let subscribe =
            format!("CREATE SUBSCRIPTION {name} CONNECTION '{source}' PUBLICATION {name}");
        deployment.tell(1, &[&subscribe]).await;
    }
    let unready = "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate <> 'r'";
    deployment
        .shows(
            2,
            "SELECT count(*) FROM pg_subscription_rel",
            &names.len().to_string(),
        )
        .await;
    deployment.shows(2, unready, "0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_subscription_loses_no_row_in_a_failover_and_gets_its_setting_back() {
    let plan = Plan {
        agent: "asynchronous_subscriptions = ['exempt']\n".to_owned(),
        ..Plan::with(PROMPT)
    };
    let mut deployment = Deployment::of(plan).await;
    let publisher = publisher(deployment.directory.path()).await;
    subscribe(&deployment, &publisher, &["copied", "exempt"]).await;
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

/// `end` has a worker ended while its commit waits. The primary then dies with the only copy.
async fn loses_no_row_after(version: Version, end: &str) {
    let mut deployment = Deployment::of(Plan {
        settings: PROMPT,
        ..Plan::on_postgres(version)
    })
    .await;
    let publisher = publisher(deployment.directory.path()).await;
    subscribe(&deployment, &publisher, &["copied"]).await;
    deployment.shows(2, COMMITS, "copied=on").await;

    let (_, epoch) = deployment.primary().await;
    let frozen = deployment.freeze_senders(1).await;
    let insert = "INSERT INTO copied VALUES (1)";
    link::ask(publisher.address, insert).await.expect("a row");
    let waiting = format!("SELECT count(*) {WORKERS} AND wait_event = 'SyncRep'");
    deployment.shows(1, &waiting, "1").await;
    let ending = format!("SELECT {end}(pid) {WORKERS}");
    deployment.tell(1, &[&ending]).await;
    // Without the guard, the publisher has its confirmation by then.
    tokio::time::sleep(Duration::from_secs(3)).await;
    deployment.kill(1);
    drop(frozen);
    let (primary, _) = deployment.serves_after(epoch).await;
    let insert = "INSERT INTO copied VALUES (2)";
    link::ask(publisher.address, insert).await.expect("a row");
    let last = "SELECT max(n) FROM copied";
    deployment.shows(primary, last, "2").await;
    let rows = deployment.ask(primary, "SELECT count(*) FROM copied").await;
    assert_eq!(rows, "2");
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_terminated_worker_loses_no_row_on_15() {
    loses_no_row_after(Version::V15, "pg_terminate_backend").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgresql-18"]
async fn a_cancelled_worker_loses_no_row_on_18() {
    loses_no_row_after(Version::V18, "pg_cancel_backend").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_worker_without_the_guard_is_named_and_its_successor_waits_for_the_standbys() {
    let settings = "wal_retrieve_retry_interval = 200ms";
    let mut deployment = Deployment::unattended(Plan::with(settings)).await;
    let guard = deployment.stores[&1].files.guard();
    deployment.plan.agent = format!("guard_dir = {guard:?}\n");
    deployment.restart_agents(&ALL).await;
    deployment.serving().await;
    let reload = "SELECT pg_reload_conf()";
    let own_path = "ALTER SYSTEM SET dynamic_library_path = '$libdir'";
    deployment.tell(1, &[own_path, reload]).await;
    let publisher = publisher(deployment.directory.path()).await;
    subscribe(&deployment, &publisher, &["copied"]).await;
    deployment.named("a row of the subscription copied").await;

    let frozen = deployment.freeze_senders(1).await;
    let insert = "INSERT INTO copied VALUES (1)";
    link::ask(publisher.address, insert).await.expect("a row");
    let waiting = format!("SELECT count(*) {WORKERS} AND wait_event = 'SyncRep'");
    deployment.shows(1, &waiting, "1").await;
    let reset = "ALTER SYSTEM RESET dynamic_library_path";
    let end = format!("SELECT pg_terminate_backend(pid) {WORKERS}");
    let reloaded = "SELECT pg_sleep(0.5)";
    deployment.tell(1, &[reset, reload, reloaded, &end]).await;
    deployment
        .shows(1, "SELECT count(*) FROM copied", "1")
        .await;
    // The server lists no worker that has not yet opened its database.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let streams = "SELECT count(*) FROM pg_stat_replication";
    let streaming = link::ask(publisher.address, streams).await.expect("read");
    assert_eq!(streaming.concat(), "0");

    drop(frozen);
    let insert = "INSERT INTO copied VALUES (2)";
    link::ask(publisher.address, insert).await.expect("a row");
    deployment
        .shows(2, "SELECT count(*) FROM copied", "2")
        .await;

    // The agent itself replaces a worker that is older than the setting.
    deployment
        .tell(1, &[own_path, reload, reloaded, &end])
        .await;
    deployment.named("a row of the subscription copied").await;
    deployment.tell(1, &[reset, reload]).await;
    deployment.judged(Severity::Ok).await;
    deployment.stop().await;
}
