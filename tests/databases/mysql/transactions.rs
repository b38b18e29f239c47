//! A switchover falls between the applications' transactions.

use std::net::SocketAddr;
use std::time::Duration;

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, OptsBuilder, SslOpts};
use tenure_core::records::Evidence;
use testkit::mariadb::config::{KEEPER, OPERATOR, WRITER};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::deployment::{Deployment, Plan};
use super::secured::write_certificates;
use super::sessions::Session;
use crate::stores::transactions::Way;

#[derive(Clone)]
struct Driver {
    address: SocketAddr,
    tls: Option<SslOpts>,
}

impl Way for Driver {
    type Session = Conn;
    const TABLE: &str = "app.writes";

    async fn open(&self) -> Result<Conn, String> {
        let options = OptsBuilder::default()
            .ip_or_hostname(self.address.ip().to_string())
            .tcp_port(self.address.port())
            .user(Some(WRITER.name))
            .pass(Some(WRITER.password))
            .prefer_socket(false)
            .ssl_opts(self.tls.clone());
        Conn::new(options).await.map_err(|why| why.to_string())
    }

    async fn run(session: &mut Conn, statement: &str) -> Result<(), String> {
        session
            .query_drop(statement)
            .await
            .map_err(|why| why.to_string())
    }
}

pub async fn a_switchover_breaks_no_transaction_of_a_pool(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let address = deployment.application_proxy("").await;
    deployment
        .moves_between_transactions(&Driver { address, tls: None })
        .await;
    deployment.stop().await;
}

pub async fn a_switchover_breaks_no_transaction_of_a_pool_with_tls(dialect: Dialect) {
    let directory = tempfile::tempdir().expect("a directory");
    write_certificates(directory.path());
    let at = directory.path().display();
    let plan = Plan {
        settings: format!("ssl-ca = {at}/ca\nssl-cert = {at}/cert\nssl-key = {at}/key").leak(),
        ..Plan::on(dialect)
    };
    let mut deployment = Deployment::of(plan.production_timing()).await;
    let tls = SslOpts::default().with_root_certs(vec![directory.path().join("ca").into()]);
    let (address, tls) = (deployment.application_proxy("").await, Some(tls));
    deployment
        .moves_between_transactions(&Driver { address, tls })
        .await;
    deployment.stop().await;
}

impl Deployment {
    /// Returns once the statement runs at node 1. The task ends with the statement's result.
    async fn running(&self, statement: &'static str) -> tokio::task::JoinHandle<bool> {
        let mut session = link::connect(self.address(1), OPERATOR)
            .await
            .expect("a session");
        let task = tokio::spawn(async move { session.query_drop(statement).await.is_ok() });
        let runs = format!(
            "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE INFO = '{statement}'"
        );
        self.shows(1, &runs, "1").await;
        task
    }
}

pub async fn what_only_reads_cancels_no_switchover(dialect: Dialect) {
    let deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let load = deployment.busy().await;
    deployment
        .tell(1, &["CREATE TABLE app.dumped (n INT PRIMARY KEY)"])
        .await;
    let report = deployment.running("SELECT SLEEP(60) FROM app.writes").await;
    let dump = Session::open(deployment.address(1), KEEPER).await;
    dump.tell("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        .await;
    dump.tell("SELECT * FROM app.dumped").await;
    deployment.settled().await;

    let epoch = deployment.switchover(None).await.expect("moved");
    assert!(!report.await.expect("it ends"));
    let evidence = deployment.receipt(epoch).await.account.evidence;
    let is_named = |one: &Evidence| matches!(one, Evidence::InTheWay { sessions } if sessions.as_str().contains("running SELECT"));
    assert!(evidence.iter().any(is_named), "{evidence:?}");
    deployment.whole().await;
    deployment.finish(load).await;
}

pub async fn a_write_that_does_not_end_cancels_the_switchover_and_is_named(dialect: Dialect) {
    let deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let table = [
        "CREATE TABLE app.slow (n INT PRIMARY KEY, m INT)",
        "INSERT INTO app.slow VALUES (1, 1)",
    ];
    deployment.tell(1, &table).await;
    deployment.settled().await;
    let update = deployment.running("UPDATE app.slow SET m = SLEEP(5)").await;
    let (_, why) = deployment.switchover_refused(2).await;
    assert!(
        why.contains("operator@") && why.contains("running UPDATE"),
        "{why}"
    );
    let ended = tokio::time::timeout(Duration::from_secs(30), update).await;
    assert!(
        ended.expect("in time").expect("it ends"),
        "the write was broken off"
    );
    deployment.stop().await;
}

pub async fn a_write_that_waits_for_a_late_transaction_cancels_no_switchover(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let proxy = deployment.application_proxy("").await;
    let table = [
        "CREATE TABLE app.hot (n INT PRIMARY KEY, m INT)",
        "INSERT INTO app.hot VALUES (1, 1)",
    ];
    deployment.tell(1, &table).await;
    deployment.settled().await;
    let late = Session::open(proxy, WRITER).await;
    late.tell("BEGIN; UPDATE app.hot SET m = 2").await;
    let waiting = deployment.running("UPDATE app.hot SET m = 3").await;
    deployment.switchover(Some(2)).await.expect("moved");
    assert!(!waiting.await.expect("it ends"));
    deployment.shows(2, "SELECT m FROM app.hot", "1").await;
    deployment.stop().await;
}

pub async fn the_programs_of_a_pooler_are_run_around_a_switchover(dialect: Dialect) {
    let directory = tempfile::tempdir().expect("a directory");
    let log = directory.path().join("calls");
    let program = |word| {
        format!(
            "{word} = ['sh', '-c', 'echo {word} $TENURE_PRIMARY >> {}']\n",
            log.display()
        )
    };
    let plan = Plan {
        agent: program("pause") + &program("resume"),
        ..Plan::on(dialect)
    };
    let deployment = Deployment::of(plan.production_timing()).await;
    deployment.settled().await;
    std::fs::write(&log, "").expect("emptied");
    deployment.switchover(Some(2)).await.expect("moved");
    let resumed = format!("resume {}\n", deployment.address(2));
    let calls = async || {
        std::fs::read_to_string(&log)
            .ok()
            .filter(|calls| calls.ends_with(&resumed))
    };
    let calls = deployment.until("the resume", calls).await;
    assert!(
        calls.starts_with("pause\n") && calls.matches("pause").count() == 1,
        "{calls}"
    );
    deployment.stop().await;
}
