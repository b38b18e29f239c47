//! From empty servers to a service with all the settings that a policy of no loss needs.

use tenure_core::failover::decision::BlockerKind;
use testkit::mariadb::config::{OPERATOR, WRITER};
use testkit::mariadb::link;
use testkit::mariadb::writer::TABLE;

use super::deployment::{ALL, Deployment, Plan, WAIT};
use crate::stores::deployment::Kind as _;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::server::Mariadb;
use testkit::store::Store as _;

/// The value of `SHOW GLOBAL what` at a server.
pub async fn shown(deployment: &Deployment, node: u64, what: &str) -> String {
    let query = format!("SHOW GLOBAL {what}");
    let shown = link::shown(deployment.address(node), OPERATOR, &query).await;
    shown.expect("it answers")
}

pub async fn three_empty_servers_become_a_primary_and_two_replicas_that_acknowledge(
    dialect: Dialect,
) {
    let deployment = Deployment::empty(Plan {
        dialect,
        ..Plan::default()
    })
    .await;
    for node in ALL {
        let refused = link::tell(deployment.address(node), WRITER, &["CREATE DATABASE app"]).await;
        refused.expect_err("no instance has a role, so none takes writes");
    }
    deployment.choose_first().await;
    deployment.whole().await;
    for node in ALL {
        let is_primary = node == 1;
        let read_only = shown(&deployment, node, "VARIABLES LIKE 'read_only'").await;
        assert_eq!(
            read_only == "OFF",
            is_primary,
            "node {node}: read_only {read_only}"
        );
    }
    let semi = |what: &str| dialect.semi_sync(what);
    let waits = shown(&deployment, 1, &format!("STATUS LIKE '{}'", semi("status"))).await;
    let waited_for = shown(
        &deployment,
        1,
        &format!("STATUS LIKE '{}'", semi("clients")),
    )
    .await;
    let until = shown(
        &deployment,
        1,
        &format!("VARIABLES LIKE '{}'", semi("timeout")),
    )
    .await;
    assert_eq!((waits.as_str(), waited_for.as_str()), ("ON", "2"));
    let until: u64 = until.parse().expect("milliseconds");
    assert!(
        until > 24 * 3_600_000,
        "it would fall back after {until} ms"
    );

    // An application's own databases and tables replicate unchanged.
    link::tell(
        deployment.address(1),
        WRITER,
        &[
            "CREATE DATABASE app",
            "CREATE TABLE app.declared (id INT PRIMARY KEY)",
            "INSERT INTO app.declared VALUES (7)",
        ],
    )
    .await
    .expect("a primary takes writes");
    super::deployment::eventually("the row everywhere", || async {
        for node in ALL {
            let query = "SELECT id FROM app.declared";
            let rows: Vec<u64> = link::ask(deployment.address(node), OPERATOR, query)
                .await
                .ok()?;
            (rows == [7]).then_some(())?;
        }
        Some(())
    })
    .await;
    let explained = deployment.explained().await;
    let blocker = explained.decision.expect_err("nothing is to be done");
    assert_eq!(blocker.kind(), BlockerKind::Nothing, "{blocker}");
    deployment.stop().await;
}

/// Every instance starts read-only for accounts with a writer's ordinary rights.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn an_instance_without_a_role_takes_no_writes() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut store = Mariadb::prepare(
        &Plan::default(),
        directory.path(),
        directory.path().join("1"),
        1,
    );
    store.start().expect("started");
    store.wait_until_up(WAIT).await.expect("an answer");
    let refused = link::tell(store.address, WRITER, &TABLE).await;
    let refused = refused.expect_err("it takes no writes").to_string();
    assert!(refused.contains("1290"), "{refused}");
    let history = "SHOW GLOBAL VARIABLES LIKE 'gtid_binlog_pos'";
    let history = link::shown(store.address, OPERATOR, history).await;
    assert_eq!(history.expect("it answers"), "", "it has no history");
}

impl Deployment {
    /// Runs statements at a node's server as an operator.
    pub async fn tell(&self, node: u64, statements: &[&str]) {
        let message = link::tell(self.address(node), OPERATOR, statements).await;
        message.unwrap_or_else(|error| panic!("{statements:?}: {error}"));
    }

    /// Runs a statement that makes the agent fence the server. A fence ends the sessions, also one
    /// that awaits its answer.
    pub async fn provoke(&self, node: u64, statement: &str) {
        use mysql_async::prelude::Queryable as _;
        let session = link::connect(self.address(node), OPERATOR).await;
        let mut session = session.expect("a session of the operator");
        match link::within(link::ANSWER_BOUND, session.query_drop(statement)).await {
            Ok(()) | Err(mysql_async::Error::Io(_)) => {}
            Err(error) => panic!("{statement}: {error}"),
        }
    }
}
