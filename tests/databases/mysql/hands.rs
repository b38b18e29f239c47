//! Manual changes by operators. The agents repair or report each change, and no failover suffers.

use std::process::{Child, Command, Stdio};

use tenure_core::failover::decision::BlockerKind;
use tenure_core::values::{Endpoint, Epoch};
use testkit::mariadb::config::{OPERATOR, WRITER};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::deployment::{ALL, Deployment, Plan, eventually};

impl Deployment {
    /// Waits until the first value that a query returns equals `wanted`.
    pub async fn shows(&self, node: u64, query: &str, wanted: &str) {
        let what = format!("{query} gives {wanted}");
        self.until(&what, || async {
            let rows: Vec<Option<String>> =
                link::ask(self.address(node), OPERATOR, query).await.ok()?;
            let found = rows.into_iter().next().flatten().unwrap_or_default();
            (found == wanted).then_some(())
        })
        .await;
    }

    /// Waits until the remark of an instance contains `word`.
    pub async fn names(&self, node: u64, word: &str) {
        let what = format!("the remark names {word}");
        self.until(&what, || async {
            // A long error of the link can fill the remark. The rest is then a finding of its own.
            let findings = self.client.admin().findings(&self.service).await;
            let warns = findings.iter().flatten().any(|finding| {
                matches!(&finding.what, tenure_core::health::Problem::InstanceWarns { node: of, warning }
                    if *of == testkit::deployment::config::node_name(node) && warning.contains(word))
            });
            (warns || self.remark(node).await.contains(word)).then_some(())
        })
        .await;
    }

    /// Kills the primary. Returns the successor and its epoch.
    async fn moves(&mut self) -> (u64, Epoch) {
        let (primary, epoch) = self.primary().await;
        self.kill(primary);
        self.serves_after(epoch).await
    }
}

/// `FLUSH PRIVILEGES` is logged as a transaction, which the primary does not have.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn statements_on_replicas_that_change_no_data_stop_no_replication() {
    let mut deployment = Deployment::start().await;
    let load = deployment.load().await;
    load.acknowledged(100).await;
    // A second statement in one round would race with the repair that the first has started.
    for (replicas, statement) in [
        (&[2][..], "ANALYZE TABLE app.writes"),
        (&[2, 3], "FLUSH PRIVILEGES"),
    ] {
        for replica in replicas {
            deployment.tell(*replica, &[statement]).await;
        }
        load.acknowledged(100).await;
        for replica in replicas {
            // In the middle of the repair the state is empty.
            let is_repaired = format!(
                "SELECT @@gtid_binlog_state <> '' AND @@gtid_binlog_state NOT LIKE '%-{replica}-%'"
            );
            deployment.shows(*replica, &is_repaired, "1").await;
            assert!(
                deployment.saved(*replica).is_empty(),
                "nothing is worth saving"
            );
        }
        deployment.whole().await;
    }
    // A repaired replica counts only once it has caught up.
    deployment.settled().await;
    deployment.moves().await;
    load.acknowledged(100).await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

pub async fn settings_tables_and_accounts_are_restored(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let (primary, epoch) = deployment.primary().await;
    let settings: &[_] = match dialect {
        Dialect::MariaDb => &[
            ("sync_binlog", "0", "1"),
            ("gtid_strict_mode", "0", "1"),
            ("slave_net_timeout", "60", "5"),
        ],
        Dialect::MySql => &[
            ("sync_binlog", "0", "1"),
            ("replica_net_timeout", "60", "5"),
            ("binlog_error_action", "IGNORE_ERROR", "ABORT_SERVER"),
        ],
    };
    for node in [primary, primary % 3 + 1] {
        for (name, wrong, right) in settings {
            deployment
                .tell(node, &[&format!("SET GLOBAL {name} = {wrong}")])
                .await;
            deployment
                .shows(node, &format!("SELECT @@{name}"), right)
                .await;
        }
    }
    deployment.provoke(2, "SET GLOBAL read_only = 0").await;
    deployment.shows(2, "SELECT @@read_only", "1").await;
    for change in [
        "DROP TABLE tenure.progress",
        "ALTER TABLE tenure.progress DROP COLUMN written",
        "DROP DATABASE tenure",
    ] {
        deployment.tell(primary, &[change]).await;
        let written = "SELECT written > 1 FROM tenure.progress WHERE id = 1";
        deployment.shows(primary, written, "1").await;
    }
    deployment.accounts_are_put_right(primary).await;
    assert_eq!(
        deployment.primary().await,
        (primary, epoch),
        "the primary did not move"
    );
    deployment.whole().await;
    // The next primary received the drop by replication.
    deployment
        .tell(primary, &["DROP TABLE tenure.progress"])
        .await;
    deployment.moves().await;
    deployment.stop().await;
}

impl Deployment {
    async fn accounts_are_put_right(&self, primary: u64) {
        let replica = self.address(primary % 3 + 1);
        let endpoint = Endpoint::new(&replica.to_string()).expect("an endpoint");
        let mut digest = tenure_core::values::Digest::new();
        digest.update(endpoint.as_str().as_bytes());
        let account = format!("tenure-replica-{digest}");
        let column = |user: &str, [mariadb, mysql]: [&str; 2]| match self.plan.dialect {
            Dialect::MariaDb => {
                format!("SELECT {mariadb} FROM mysql.global_priv WHERE User = '{user}'")
            }
            Dialect::MySql => format!("SELECT {mysql} FROM mysql.user WHERE User = '{user}'"),
        };
        let lifetime = [
            "JSON_VALUE(Priv, '$.password_lifetime')",
            "password_lifetime",
        ];
        let locked = [
            "JSON_VALUE(Priv, '$.account_locked')",
            "account_locked = 'Y'",
        ];
        let replicates = [
            "JSON_VALUE(Priv, '$.access') = 524288",
            "Repl_slave_priv = 'Y'",
        ];
        let changes = [
            ("DROP USER ?", lifetime, "0"),
            ("ALTER USER ? ACCOUNT LOCK", locked, "0"),
            ("ALTER USER ? PASSWORD EXPIRE INTERVAL 1 DAY", lifetime, "0"),
            ("REVOKE REPLICATION SLAVE ON *.* FROM ?", replicates, "1"),
        ];
        for (change, query, right) in changes {
            let change = change.replace('?', &format!("'{account}'@'%'"));
            self.tell(primary, &["SET SESSION sql_log_bin = 0", &change])
                .await;
            self.shows(primary, &column(&account, query), right).await;
        }
        let expire = "ALTER USER 'tenure-probe'@'%' PASSWORD EXPIRE";
        self.tell(primary, &["SET SESSION sql_log_bin = 0", expire])
            .await;
        let valid = [
            "JSON_VALUE(Priv, '$.password_last_changed') > 0",
            "password_expired = 'N'",
        ];
        self.shows(primary, &column("tenure-probe", valid), "1")
            .await;
    }
}

/// The plug-in refuses a password that was set before.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn accounts_are_made_where_a_password_may_be_set_only_once() {
    let plan = Plan::with("plugin-load-add = password_reuse_check");
    let mut deployment = Deployment::of(plan).await;
    let load = deployment.load().await;
    load.acknowledged(50).await;
    deployment.moves().await;
    load.acknowledged(50).await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_replica_whose_filter_leaves_transactions_out_is_named_and_never_takes_over() {
    let plan = Plan::with("replicate-do-db = app");
    let mut deployment = Deployment::empty(plan).await;
    deployment.choose_first().await;
    let (primary, epoch) = deployment.primary().await;
    for node in ALL.into_iter().filter(|node| *node != primary) {
        deployment.names(node, "replicate_do_db = app").await;
    }
    let blocker = deployment
        .blocked(|blocker| blocker.kind() == BlockerKind::Unguarded)
        .await;
    println!("{blocker}");
    assert_eq!(deployment.primary().await, (primary, epoch));
    deployment.stop().await;
}

/// An event runs at the primary alone, also after a failover and once the old primary is back.
pub async fn scheduled_events_move_with_the_primary(dialect: Dialect) {
    let plan = Plan {
        dialect,
        settings: "event-scheduler = ON",
        ..Plan::default()
    };
    let mut deployment = Deployment::of(plan).await;
    let (primary, _) = deployment.primary().await;
    let grant = match dialect {
        Dialect::MariaDb => "GRANT EVENT, SET USER ON *.* TO 'tenure'@'%'",
        Dialect::MySql if deployment.reset_master().await == "RESET MASTER" => {
            "GRANT SET_USER_ID ON *.* TO 'tenure'@'%'"
        }
        Dialect::MySql => "GRANT SET_ANY_DEFINER ON *.* TO 'tenure'@'%'",
    };
    deployment.tell(primary, &[grant]).await;
    deployment.tell(
        primary,
        &[
            "CREATE TABLE app.ticks (id BIGINT AUTO_INCREMENT PRIMARY KEY, server INT) ENGINE = InnoDB",
            "CREATE DEFINER = 'app'@'%' EVENT app.tick ON SCHEDULE EVERY 1 SECOND DO \
             INSERT INTO app.ticks (server) VALUES (@@server_id)",
            "CREATE EVENT app.rests ON SCHEDULE EVERY 1 SECOND DISABLE DO DO 1",
        ],
    )
    .await;
    deployment
        .shows(
            primary,
            "SELECT GROUP_CONCAT(name) FROM tenure.events",
            "tick",
        )
        .await;
    let (next, _) = deployment.moves().await;
    let ran = format!("SELECT COUNT(*) > 1 FROM app.ticks WHERE server = {next}");
    deployment.shows(next, &ran, "1").await;
    deployment.start_store(primary);
    deployment.whole().await;
    let on =
        "SELECT GROUP_CONCAT(event_name) FROM information_schema.EVENTS WHERE status = 'ENABLED'";
    deployment.shows(next, on, "tick").await;
    deployment.shows(primary, on, "").await;
    deployment.stop().await;
}

/// A program that reads the binary log and acknowledges nothing, as change capture does.
struct Reader(Child);

impl Drop for Reader {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl Deployment {
    fn read_log(&self, node: u64) -> Reader {
        let address = self.address(node);
        let to = self.directory.path().join("read-");
        let child = Command::new("mariadb-binlog")
            .args([
                "--no-defaults",
                "--read-from-remote-server",
                "--stop-never",
                "--raw",
            ])
            .args(["--user=cdc", "--password=cdc"])
            .arg(format!("--host={}", address.ip()))
            .arg(format!("--port={}", address.port()))
            .arg(format!("--result-file={}", to.display()))
            .arg("binlog.000001")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Reader(child.expect("mariadb-client is installed"))
    }

    async fn dump_of_reader(&self, node: u64) -> Option<u64> {
        let query = "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = 'cdc'";
        let found: Vec<u64> = link::ask(self.address(node), OPERATOR, query).await.ok()?;
        found.first().copied()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_reader_of_the_binary_log_stays_attached_where_it_is_allowed_and_is_named_elsewhere() {
    let account = [
        "CREATE USER 'cdc'@'%' IDENTIFIED BY 'cdc'",
        "GRANT REPLICATION SLAVE ON *.* TO 'cdc'@'%'",
    ];
    let plan = Plan {
        agent: "readers = [\"cdc\"]\n".to_owned(),
        ..Plan::default()
    };
    let mut deployment = Deployment::of(plan).await;
    let (primary, _) = deployment.primary().await;
    deployment.tell(primary, &account).await;
    let reader = deployment.read_log(primary);
    let dump = eventually("the reader", || deployment.dump_of_reader(primary)).await;
    let load = deployment.load().await;
    load.acknowledged(500).await;
    assert_eq!(
        deployment.dump_of_reader(primary).await,
        Some(dump),
        "it was detached"
    );
    drop(reader);
    deployment.nothing_lost(load).await;

    deployment.plan.agent = String::new();
    deployment.drop_agent(primary);
    deployment.start_agent(primary).await;
    deployment.whole().await;
    let _reader = deployment.read_log(primary);
    deployment.names(primary, "detached cdc at ").await;
    deployment.stop().await;
}

/// The server keeps one connection for administrators. The agent's watch for an exit must not take
/// that one for good.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn an_agent_that_starts_while_clients_hold_all_connections_makes_room() {
    let mut deployment = Deployment::start().await;
    deployment.drop_agent(3);
    let of_agent = "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = 'tenure'";
    deployment.shows(3, of_agent, "0").await;
    deployment
        .tell(3, &["SET GLOBAL max_connections = 20"])
        .await;
    let mut clients = Vec::new();
    while let Ok(client) = link::connect(deployment.address(3), WRITER).await {
        clients.push(client);
    }
    deployment.start_agent(3).await;
    deployment.names(3, "the agent has raised it").await;
    deployment
        .shows(3, "SELECT @@max_connections > 20", "1")
        .await;
    deployment.stop().await;
}
