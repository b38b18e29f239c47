//! Tenure adopts a hand-made replica set while it serves, by the steps in the documentation.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write as _;

use tenure_client::FailoverOptions;
use testkit::deployment::config::node_name;
use testkit::failover::moment::Moment;
use testkit::failover::network::Host;
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::link;
use testkit::mariadb::writer::prepare;

use super::deployment::Load;
use super::deployment::{ALL, Deployment, Plan};
use super::sessions::Session;
use super::setup::shown;
use testkit::mariadb::dialect::Dialect;

const PRIMARY: u64 = 1;

/// A typical configuration from before Tenure.
fn by_hand(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::MariaDb => "gtid-strict-mode = 0\nread-only = 0",
        Dialect::MySql => "read-only = 0",
    }
}

/// The lines that an operator adds to the configuration file.
fn in_the_file(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::MariaDb => "gtid-strict-mode = 1\nread-only = 1",
        Dialect::MySql => "read-only = 1",
    }
}

impl Deployment {
    /// Sets up one primary, and two replicas that use the operator's own account.
    pub async fn made_by_hand(dialect: Dialect) -> Deployment {
        let plan = Plan {
            dialect,
            settings: by_hand(dialect),
            ..Plan::default()
        };
        let deployment = Deployment::unattended(plan.production_timing()).await;
        for node in ALL {
            let account = [
                "SET SESSION sql_log_bin = 0",
                "DROP USER 'tenure'@'%'",
                "CREATE USER 'by-hand'@'%' IDENTIFIED BY 'by hand'",
                "GRANT REPLICATION SLAVE ON *.* TO 'by-hand'@'%'",
            ];
            deployment.tell(node, &account).await;
        }
        let address = deployment.address(PRIMARY);
        prepare(address, OPERATOR).await.expect("a table");
        let (ip, port) = (address.ip(), address.port());
        let (follow, start) = match dialect {
            Dialect::MariaDb => (
                format!(
                    "CHANGE MASTER TO MASTER_HOST = '{ip}', MASTER_PORT = {port}, MASTER_USER = 'by-hand', \
                     MASTER_PASSWORD = 'by hand', MASTER_USE_GTID = slave_pos"
                ),
                "START SLAVE",
            ),
            Dialect::MySql => (
                format!(
                    "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{ip}', SOURCE_PORT = {port}, \
                     SOURCE_USER = 'by-hand', SOURCE_PASSWORD = 'by hand', SOURCE_AUTO_POSITION = 1, \
                     GET_SOURCE_PUBLIC_KEY = 1"
                ),
                "START REPLICA",
            ),
        };
        for node in ALL.into_iter().filter(|node| *node != PRIMARY) {
            // Some operators give the channel a name.
            let (follow, start) = match (node, dialect) {
                (3, Dialect::MariaDb) => (
                    follow.replace("MASTER TO", "MASTER 'own' TO"),
                    "START SLAVE 'own'",
                ),
                (3, Dialect::MySql) => (format!("{follow} FOR CHANNEL 'own'"), start),
                _ => (follow.clone(), start),
            };
            let follow = ["SET GLOBAL read_only = 1", &follow, start];
            deployment.tell(node, &follow).await;
        }
        deployment.all_alike().await;
        deployment
    }

    /// Follows the documentation up to the start of the agents.
    pub async fn handed_over(&mut self) {
        let dialect = self.plan.dialect;
        for node in ALL {
            if dialect == Dialect::MariaDb {
                self.tell(node, &["SET GLOBAL gtid_strict_mode = 1"]).await;
            }
            self.make_account(node, 0).await;
            self.start_agent(node).await;
        }
    }

    /// As [`Self::adopt_twice`], for a server whose option file has the documented lines.
    async fn make_account(&self, node: u64, code: i32) -> String {
        let file = self.stores[&node].files.config();
        let mut file = File::options().append(true).open(file).expect("its file");
        writeln!(file, "{}", in_the_file(self.plan.dialect)).expect("written");
        self.adopt_twice(node, code).await
    }

    /// Runs `tenure adopt`, then the statements that it prints, and then `tenure adopt` again,
    /// which must end with `code`.
    async fn adopt_twice(&self, node: u64, code: i32) -> String {
        let (home, address) = (
            tempfile::tempdir().expect("a directory"),
            self.address(node),
        );
        let (file, given) = (home.path().join("agent.toml"), home.path().join("given"));
        let (state, ip) = (home.path().display(), address.ip());
        let text = format!(
            "cluster='c'\nservers=['{ip}:1']\nnode='n'\nstate_dir='{state}'\npledge.listen='{ip}:1'\n"
        );
        std::fs::write(&file, text).expect("written");
        std::fs::write(&given, testkit::mariadb::config::AGENT.password).expect("written");
        // Other tests may have both ports that the command would try by itself.
        let proxy = Host::LOOPBACK.free_address().expect("a port").to_string();
        let adopt = async |code| {
            let mut command = tokio::process::Command::new(
                testkit::cluster::binary::tenure().expect("the program"),
            );
            command.env("TENURE_DIR", home.path()).args([
                "adopt",
                "--port",
                &address.port().to_string(),
                "--proxy",
                &proxy,
            ]);
            let ended = command
                .arg("--password-file")
                .arg(&given)
                .output()
                .await
                .expect("it runs");
            assert_eq!(ended.status.code(), Some(code), "{ended:?}");
            String::from_utf8_lossy(&ended.stdout).into_owned()
        };
        let said = adopt(1).await;
        self.tell(
            node,
            &Vec::from_iter(said.lines().filter_map(|line| line.strip_prefix("    "))),
        )
        .await;
        let said = adopt(code).await;
        assert_eq!(said.contains("a replica of"), node != PRIMARY, "{said}");
        let written = std::fs::read_to_string(file).expect("a file");
        assert_eq!(written.contains("[[services]]"), code == 0);
        said
    }

    /// The process id of each server.
    fn processes(&self) -> BTreeMap<u64, Option<u32>> {
        let pids = self.stores.iter();
        pids.map(|(node, store)| (*node, store.pid())).collect()
    }
}

pub async fn a_set_of_replicas_that_serves_is_adopted_and_its_writers_notice_nothing(
    dialect: Dialect,
) {
    let mut deployment = Deployment::made_by_hand(dialect).await;
    let load = Load::at(deployment.address(PRIMARY));
    load.acknowledged(300).await;
    let (before, processes) = (Moment::now(), deployment.processes());
    let encryption = replica_encryption(&deployment).await;

    deployment.handed_over().await;
    load.acknowledged(300).await;
    deployment.choose_first().await;
    deployment.whole().await;
    load.acknowledged(300).await;

    assert_eq!(load.unknown_since(before), 0, "no commit fails");
    assert_eq!(load.refused_since(before), 0, "none is refused");
    assert_eq!(deployment.processes(), processes, "nothing was restarted");
    assert_eq!(deployment.primary().await.0, PRIMARY);
    for node in ALL {
        let read_only = shown(&deployment, node, "VARIABLES LIKE 'read_only'").await;
        assert_eq!(read_only == "OFF", node == PRIMARY, "node {node}");
        println!("{}", deployment.remark(node).await);
    }
    let clients = dialect.semi_sync("clients");
    let acknowledge = shown(&deployment, PRIMARY, &format!("STATUS LIKE '{clients}'")).await;
    assert_eq!(acknowledge, "2", "both replicas acknowledge");
    assert_eq!(replica_encryption(&deployment).await, encryption);
    deployment.nothing_lost(load).await;
    deployment.all_alike().await;

    // The adopted service must now behave like any other service.
    let load = deployment.busy().await;
    deployment.survives_a_kill(&load).await;
    deployment.finish(load).await;
}

pub async fn an_adoption_keeps_the_wait_for_replicas_and_fails_no_commit(dialect: Dialect) {
    let mut deployment = Deployment::made_by_hand(dialect).await;
    let (side, restart) = match dialect {
        Dialect::MariaDb => ("slave", ["STOP ALL SLAVES", "START ALL SLAVES"]),
        Dialect::MySql => ("replica", ["STOP REPLICA", "START REPLICA"]),
    };
    for node in ALL.into_iter().filter(|_| dialect == Dialect::MySql) {
        for end in ["source", "replica"] {
            let install = format!("INSTALL PLUGIN rpl_semi_sync_{end} SONAME 'semisync_{end}.so'");
            deployment.tell(node, &[&install]).await;
        }
    }
    for replica in [2, 3] {
        let acknowledge = format!("SET GLOBAL rpl_semi_sync_{side}_enabled = 1");
        deployment
            .tell(replica, &[restart[0], &acknowledge, restart[1]])
            .await;
    }
    let clients = format!("STATUS LIKE '{}'", dialect.semi_sync("clients"));
    let acknowledge = async || (shown(&deployment, PRIMARY, &clients).await == "2").then_some(());
    deployment
        .until("both replicas acknowledge", acknowledge)
        .await;
    let wait = format!("SET GLOBAL {} = 1", dialect.semi_sync("enabled"));
    deployment.tell(PRIMARY, &[&wait]).await;
    let (load, before) = (Load::at(deployment.address(PRIMARY)), Moment::now());

    deployment.handed_over().await;
    deployment.choose_first().await;
    deployment.primary().await;
    let enabled = format!("VARIABLES LIKE '{}'", dialect.semi_sync("enabled"));
    let is_whole = async || {
        let assignment = deployment.assignment().await;
        assert_eq!(assignment.acks, 1);
        assert_eq!(shown(&deployment, PRIMARY, &enabled).await, "ON");
        (assignment.in_sync.len() == ALL.len()).then_some(())
    };
    deployment.until("all are in sync", is_whole).await;
    load.acknowledged(100).await;
    assert_eq!(load.unknown_since(before), 0, "no commit fails");
    assert_eq!(load.refused_since(before), 0, "none is refused");
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn an_adoption_never_advises_a_primary_to_follow_its_predecessor() {
    let deployment = Deployment::made_by_hand(Dialect::MariaDb).await;
    let old = "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = 9, MASTER_USE_GTID = no";
    deployment.tell(PRIMARY, &[old]).await;
    let said = deployment.make_account(PRIMARY, 1).await;
    assert!(!said.contains("START SLAVE"), "{said}");
    let removal = said.split_once("remove it with `");
    let removal = removal.and_then(|(_, rest)| rest.split_once('`'));
    let drop = "SET SESSION sql_log_bin = 0; DROP USER 'tenure'@'%'";
    deployment
        .tell(PRIMARY, &[removal.expect(&said).0, drop])
        .await;
    deployment.make_account(PRIMARY, 0).await;
    deployment.stop().await;
}

/// A replica that has run without `log_slave_updates` has applied transactions that its binary log
/// does not show.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn an_adoption_applies_no_transaction_twice() {
    let mut deployment = Deployment::made_by_hand(Dialect::MariaDb).await;
    let count = "SELECT n FROM app.counter";
    let table = [
        "CREATE TABLE app.counter (id INT PRIMARY KEY, n INT)",
        "INSERT INTO app.counter VALUES (1, 0)",
    ];
    deployment.tell(PRIMARY, &table).await;
    // Replicas apply different domains in any order.
    for replica in [2, 3] {
        deployment.shows(replica, count, "0").await;
    }
    let batch = [
        "SET SESSION gtid_domain_id = 7",
        "UPDATE app.counter SET n = n + 1",
    ];
    deployment.tell(PRIMARY, &batch).await;
    deployment.shows(2, count, "1").await;
    let without_log = ["STOP SLAVE", "RESET MASTER", "START SLAVE"];
    deployment.tell(2, &without_log).await;
    let processes = deployment.processes();

    deployment.handed_over().await;
    deployment.choose_first().await;
    deployment.whole().await;
    deployment.switchover_when_possible(Some(2)).await;
    deployment.whole().await;
    for node in ALL {
        let rows = link::ask::<u64>(deployment.address(node), OPERATOR, count).await;
        assert_eq!(rows.expect("it answers"), [1], "node {node}");
    }
    assert_eq!(deployment.processes(), processes, "nothing was rebuilt");
    deployment.stop().await;
}

/// A dump of a managed instance carries the schema `tenure`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn data_with_the_epochs_of_an_earlier_cluster_are_adopted_once_those_are_dropped() {
    let mut deployment = Deployment::made_by_hand(Dialect::MariaDb).await;
    let left_behind = [
        "CREATE DATABASE tenure",
        "CREATE TABLE tenure.epochs (epoch BIGINT UNSIGNED PRIMARY KEY, began BIGINT UNSIGNED, gtids TEXT)",
        "CREATE TABLE tenure.progress (id TINYINT PRIMARY KEY, epoch BIGINT UNSIGNED, written BIGINT UNSIGNED)",
        "INSERT INTO tenure.epochs VALUES (1, 0, ''), (7, 1, '0-1-1')",
    ];
    deployment.tell(PRIMARY, &left_behind).await;
    let (load, before) = (Load::at(deployment.address(PRIMARY)), Moment::now());
    deployment.handed_over().await;
    let is_refused = async || {
        let first = FailoverOptions::default().with_to(Some((&node_name(PRIMARY)).into()));
        let started = deployment
            .client
            .admin()
            .failover(&deployment.service, first)
            .await;
        let refusal = started.expect_err("the service does not start").to_string();
        refusal.contains("record epoch 7").then_some(())
    };
    deployment
        .until("the refusal names the epoch", is_refused)
        .await;

    deployment.tell(PRIMARY, &["DROP DATABASE tenure"]).await;
    deployment.choose_first().await;
    deployment.whole().await;
    load.acknowledged(100).await;
    assert_eq!(load.unknown_since(before), 0, "no commit fails");
    assert_eq!(load.refused_since(before), 0, "none is refused");
    deployment.nothing_lost(load).await;
    let load = deployment.busy().await;
    deployment.survives_a_kill(&load).await;
    deployment.finish(load).await;
}

/// A lock on the table of accounts makes the first promotions time out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn an_adoption_that_needs_several_attempts_fails_no_commit() {
    let mut deployment = Deployment::made_by_hand(Dialect::MariaDb).await;
    let (load, before) = (Load::at(deployment.address(PRIMARY)), Moment::now());
    deployment.handed_over().await;
    let lock = Session::open(deployment.address(PRIMARY), OPERATOR).await;
    lock.tell("LOCK TABLES mysql.global_priv WRITE").await;
    let attempts = async {
        let blocked = "SELECT ID FROM information_schema.PROCESSLIST \
                       WHERE USER = 'tenure' AND STATE LIKE 'Waiting for table%'";
        let mut seen = BTreeSet::new();
        deployment
            .until("a second attempt", async || {
                let ids = link::ask::<u64>(deployment.address(PRIMARY), OPERATOR, blocked).await;
                seen.extend(ids.expect("it answers"));
                (seen.len() > 1).then_some(())
            })
            .await;
        drop(lock);
    };
    tokio::join!(deployment.choose_first(), attempts);
    deployment.whole().await;
    load.acknowledged(100).await;
    assert_eq!(load.unknown_since(before), 0, "no commit fails");
    assert_eq!(load.refused_since(before), 0, "none is refused");
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

/// The first epoch would hide that write for good, and a failover would then lose rows behind a
/// clean receipt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_replica_that_somebody_has_written_to_is_not_adopted() {
    let mut deployment = Deployment::made_by_hand(Dialect::MariaDb).await;
    deployment.tell(2, &["CREATE DATABASE errant"]).await;
    deployment
        .tell(PRIMARY, &["CREATE DATABASE one", "CREATE DATABASE two"])
        .await;
    deployment
        .tell(PRIMARY, &["CREATE ROLE dba", "GRANT ALL ON *.* TO dba"])
        .await;
    let said = deployment.make_account(PRIMARY, 0).await;
    assert!(
        said.contains("'dba'@''"),
        "a role writes past the fence too: {said}"
    );
    let said = deployment.make_account(2, 1).await;
    assert!(
        said.contains("transactions that its primary lacks"),
        "{said}"
    );

    deployment.start_agent(2).await;
    let is_named = async || {
        deployment
            .remark(2)
            .await
            .contains("that its primary lacks")
            .then_some(())
    };
    deployment.until("its agent says so too", is_named).await;
    deployment.stop().await;
}

pub async fn errant_transactions_are_refused_with_statements_that_help(dialect: Dialect) {
    let mut deployment = Deployment::made_by_hand(dialect).await;
    deployment
        .tell(2, &["CREATE TABLE app.errant (n INT)"])
        .await;
    deployment.tell(PRIMARY, &["CREATE DATABASE later"]).await;
    deployment.make_account(PRIMARY, 0).await;
    let said = deployment.make_account(2, 1).await;
    let statements = said.split('`').find(|part| part.starts_with("STOP"));
    deployment.tell(2, &[statements.expect(&said)]).await;
    for node in [PRIMARY, 2] {
        deployment
            .tell(
                node,
                &["SET SESSION sql_log_bin = 0", "DROP USER 'tenure'@'%'"],
            )
            .await;
    }
    deployment.handed_over().await;
    deployment.choose_first().await;
    deployment.named("the table app.errant").await;
    deployment.stop().await;
}

/// Without the package there is no helper, which would write an option file.
pub async fn a_server_that_would_restart_writable_is_refused_with_the_command_that_helps(
    dialect: Dialect,
) {
    let deployment = Deployment::made_by_hand(dialect).await;
    let said = deployment.adopt_twice(PRIMARY, 1).await;
    assert_eq!(said.matches("CRITICAL ").count(), 1, "{said}");
    let command = said.split('`').find(|part| part.starts_with("printf"));
    let mut shell = tokio::process::Command::new("sh");
    let ran = shell.args(["-c", command.expect(&said)]).status().await;
    assert!(ran.expect("a shell").success());
    let drop = ["SET SESSION sql_log_bin = 0", "DROP USER 'tenure'@'%'"];
    deployment.tell(PRIMARY, &drop).await;
    deployment.adopt_twice(PRIMARY, 0).await;
    deployment.stop().await;
}

/// Without these rights, the event would go on writing at the old primary after a failover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_scheduled_event_makes_the_adoption_ask_for_more_rights() {
    let deployment = Deployment::made_by_hand(Dialect::MariaDb).await;
    let event = ["CREATE EVENT app.nightly ON SCHEDULE EVERY 1 DAY DO DO 0"];
    deployment.tell(PRIMARY, &event).await;
    let said = deployment.make_account(PRIMARY, 1).await;
    assert!(
        said.contains("    GRANT EVENT, SET USER ON *.* TO 'tenure'@'%';"),
        "{said}"
    );
    deployment.stop().await;
}

/// Whether a replica's link uses TLS, as recent versions do by default.
async fn replica_encryption(deployment: &Deployment) -> String {
    let replica = deployment.address(PRIMARY % 3 + 1);
    let rows = link::ask::<mysql_async::Row>(replica, OPERATOR, "SHOW REPLICA STATUS").await;
    let row = rows.expect("it answers").remove(0);
    let column = row
        .get("Source_SSL_Allowed")
        .or_else(|| row.get("Master_SSL_Allowed"));
    column.expect("one of the two")
}
