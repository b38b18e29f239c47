//! MariaDB's durable proxy: it passes on no success that the replicas lack.

use std::net::SocketAddr;
use std::time::Duration;

use mysql_async::prelude::Queryable as _;
use tenure_core::health::Severity;
use testkit::deployment::config::proxy;
use testkit::failover::network::Host;
use testkit::mariadb::config::{OPERATOR, SERVICE, WRITER};
use testkit::mariadb::link;

use super::deployment::{Deployment, eventually};
use super::sessions::Session;

const APP: u64 = 4;
const BOUND: Duration = Duration::from_secs(30);

async fn with_durable_proxy() -> (Deployment, SocketAddr) {
    let mut deployment = Deployment::with_production_timing().await;
    let listen = Host::LOOPBACK.free_address().expect("a port");
    let table = proxy(listen, SERVICE, "primary") + "wait = '60s'\n";
    deployment.launch_agent(APP, &table).await;
    let shows_ports = "SELECT COUNT(*) FROM information_schema.PROCESSLIST \
        WHERE IS_USED_LOCK(CONCAT('tenure-proxy:', ID)) AND TIME_MS > 300";
    deployment.shows(1, shows_ports, "1").await;
    (deployment, listen)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_direct_client_on_the_proxys_machine_is_named_and_the_proxys_own_are_not() {
    let (deployment, listen) = with_durable_proxy().await;
    let proxied = Session::open(listen, WRITER).await;
    let direct = Session::open(deployment.address(1), OPERATOR).await;
    let only_that = format!("a commit of {}@127.0.0.1, because", OPERATOR.name);
    deployment.named(&only_that).await;
    drop(direct);
    deployment.judged(Severity::Ok).await;
    proxied.tell("DO 0").await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_reset_of_the_counters_hides_no_killed_commit() {
    let (deployment, listen) = with_durable_proxy().await;
    let address = deployment.address(1);
    let connect = async |address| link::connect_within(BOUND, address, WRITER).await;
    let mut retrying = connect(listen).await.expect("connects");
    let mut killed = connect(address).await.expect("connects");
    [2, 3].iter().for_each(|node| deployment.freeze(*node));
    let write = "INSERT IGNORE INTO app.writes (writer, number) VALUES ('killed', 1)";
    let writing = tokio::spawn(async move { killed.query_drop(write).await });
    let waiting =
        "SELECT ID FROM information_schema.PROCESSLIST WHERE STATE LIKE '%semi-sync ACK%'";
    let is_released = async || {
        for id in link::ask::<u64>(address, OPERATOR, waiting).await.ok()? {
            let hide = format!("KILL QUERY {id}; DO SLEEP(0.01); FLUSH LOCAL STATUS");
            let _may_have_ended = link::tell(address, OPERATOR, &[&hide]).await;
        }
        writing.is_finished().then_some(())
    };
    eventually("the commit is released", is_released).await;

    let read =
        retrying.query_first::<u64, _>("SELECT COUNT(*) FROM app.writes WHERE writer = 'killed'");
    let mut read = std::pin::pin!(read);
    let early = tokio::time::timeout(Duration::from_millis(500), &mut read).await;
    assert!(early.is_err(), "answered without a replica: {early:?}");
    [2, 3].iter().for_each(|node| deployment.thaw(*node));
    assert_eq!(link::within(BOUND, read).await.expect("answered"), Some(1));
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn no_success_passes_once_the_primary_has_turned_its_log_off() {
    let (deployment, listen) = with_durable_proxy().await;
    let mut session = link::connect_within(BOUND, listen, WRITER)
        .await
        .expect("connects");
    let base = link::ask::<String>(deployment.address(1), OPERATOR, "SELECT @@log_bin_index").await;
    // The server cannot note its next log where a directory is in the way.
    let index = base.expect("a name").remove(0);
    std::fs::create_dir(index.replace(".index", ".~rec~")).expect("created");
    let rotated = link::tell(
        deployment.address(1),
        OPERATOR,
        &["FLUSH LOCAL BINARY LOGS"],
    )
    .await;
    rotated.expect_err("it cannot open a log");

    let write = "INSERT INTO app.writes (writer, number) VALUES ('unlogged', 1)";
    let answer = link::within(Duration::from_secs(3), session.query_drop(write)).await;
    answer.expect_err("no replica has it");
    deployment.stop().await;
}
