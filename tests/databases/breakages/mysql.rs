//! The settings and rights of MariaDB and MySQL that the generator breaks.

use std::path::Path;

use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::mariadb::config::{Files, OPERATOR};
use testkit::mariadb::server::{Mariadb, arguments};
use testkit::mariadb::{dialect, dialect::Dialect, page, template::Template, writer::Insert};

use super::kinds::{At, Breakable, Breakage, first_word, statement};

/// With MariaDB's names.
const SQL_AT_PRIMARY: [&str; 7] = [
    "rpl_semi_sync_master_enabled = 0",
    "rpl_semi_sync_master_timeout = 10",
    "rpl_semi_sync_master_wait_point = AFTER_COMMIT",
    "read_only = 1",
    "sync_binlog = 0",
    "binlog_checksum = NONE",
    "max_connections = 10",
];
const SQL_AT_REPLICAS: [&str; 14] = [
    "rpl_semi_sync_slave_enabled = 0",
    "read_only = 0",
    "server_id = 7",
    "slave_exec_mode = IDEMPOTENT",
    "slave_net_timeout = 3600",
    "innodb_flush_log_at_trx_commit = 0",
    "binlog_format = STATEMENT",
    "binlog_row_image = MINIMAL",
    "max_allowed_packet = 16384",
    "sql_mode = ANSI",
    "time_zone = '+05:00'",
    "autocommit = 0",
    "init_connect = 'nonsense'",
    "tx_read_only = 1",
];
const SQL_OF_APPLICATION: [&str; 5] = [
    "ALTER USER app ACCOUNT LOCK",
    "ALTER USER app PASSWORD EXPIRE",
    "ALTER USER app IDENTIFIED BY 'another'",
    "RENAME USER app TO app@'10.9.9.9'",
    "REVOKE INSERT ON app.* FROM app",
];
const SQL_OF_CHANNEL: [(&str, &str); 4] = [
    ("MASTER_DELAY = 3600", "delay"),
    ("MASTER_PASSWORD = 'wrong'", "denied"),
    ("MASTER_PORT = 9", ":9"),
    ("MASTER_HEARTBEAT_PERIOD = 0", "heartbeat"),
];

impl Breakable for Mariadb {
    const THROUGH_PROXY: Insert = Insert;
    const DRIVER_SETTINGS: &str = "";

    fn on(host: &Host, _: &Launcher, dialect: Dialect, directory: &Path) -> Self {
        let template = Template::of(dialect, Path::new(env!("CARGO_TARGET_TMPDIR")));
        let template = template.expect("a template");
        let files = Files {
            directory: directory.to_owned(),
        };
        let program = match dialect {
            Dialect::MariaDb => dialect::program(),
            Dialect::MySql => dialect.tool("mysqld"),
        };
        let process = host.process(
            host.ip.to_string(),
            &program,
            arguments(&files),
            &files.log(),
        );
        let (address, id) = (host.free_address().expect("a port"), host.ip.octets()[3]);
        Self::new(&template, files, address, id.into(), process, "").expect("a store")
    }

    async fn run(&self, statements: &str) -> Result<(), String> {
        let done = testkit::mariadb::link::tell(self.address, OPERATOR, &[statements]).await;
        done.map_err(|error| format!("{statements}: {error}"))
    }

    fn statements(dialect: Dialect) -> Vec<Breakage> {
        let set = |at, setting: &str| {
            let text = in_dialect(dialect, &format!("SET GLOBAL {setting}"));
            statement(at, text, first_word(&in_dialect(dialect, setting)))
        };
        let mut all = Vec::from(SQL_AT_PRIMARY.map(|setting| set(At::Primary, setting)));
        all.extend(SQL_AT_REPLICAS.map(|setting| set(At::Replicas, setting)));
        for (option, thing) in SQL_OF_CHANNEL {
            let text = format!("STOP REPLICA; CHANGE MASTER TO {option}; START REPLICA");
            all.push(statement(At::Replicas, in_dialect(dialect, &text), thing));
        }
        let unlogged = |text: &str, thing: &str| {
            let unfence = match dialect {
                Dialect::MariaDb => "",
                Dialect::MySql => "SET GLOBAL super_read_only = 0; ",
            };
            statement(
                At::Replicas,
                format!("SET sql_log_bin = 0; {unfence}{text}"),
                thing,
            )
        };
        for line in page::agents_account(dialect, "") {
            let granted = line
                .strip_prefix("GRANT ")
                .and_then(|grant| grant.split_once(" ON "));
            let Some((rights, scope)) = granted else {
                continue;
            };
            for right in rights.split(", ") {
                let text = format!("REVOKE {right} ON {} FROM tenure", first_word(scope));
                all.push(unlogged(
                    &text,
                    if right == "ALL PRIVILEGES" {
                        "privilege"
                    } else {
                        right
                    },
                ));
            }
        }
        all.push(unlogged(
            "ALTER USER tenure IDENTIFIED BY 'another'",
            "denied",
        ));
        all.push(unlogged("ALTER USER tenure ACCOUNT LOCK", "locked"));
        for text in SQL_OF_APPLICATION {
            all.push(unlogged(text, "account app"));
        }
        all.push(unlogged("DROP USER 'tenure-probe'", "tenure-probe"));
        all
    }
}

fn in_dialect(dialect: Dialect, text: &str) -> String {
    let names = [
        ("CHANGE MASTER", "CHANGE REPLICATION SOURCE"),
        ("MASTER", "SOURCE"),
        ("master", "source"),
        ("slave", "replica"),
        ("tx_", "transaction_"),
        // MySQL refuses this while its applier runs.
        (
            "SET GLOBAL binlog_format = STATEMENT",
            "STOP REPLICA SQL_THREAD; SET GLOBAL binlog_format = STATEMENT; START REPLICA SQL_THREAD",
        ),
    ];
    let mut text = text.to_owned();
    for (old, new) in names.iter().filter(|_| dialect == Dialect::MySql) {
        text = text.replace(old, new);
    }
    text
}
