//! The settings and rights of PostgreSQL that the generator breaks.

use std::path::Path;

use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::mariadb::dialect::Dialect;
use testkit::postgres::config::{Files, Version};
use testkit::postgres::server::{Postgres, command_line};
use testkit::postgres::{link, template::Template, writer::Insert};

use super::kinds::{At, Breakable, Breakage, statement};

const EVERYWHERE: [(&str, &str); 7] = [
    ("synchronous_commit", "off"),
    ("fsync", "off"),
    ("full_page_writes", "off"),
    ("max_slot_wal_keep_size", "0"),
    ("statement_timeout", "1000"),
    ("idle_session_timeout", "1000"),
    ("wal_sender_timeout", "0"),
];
const AT_PRIMARY: [(&str, &str); 2] = [
    ("synchronous_standby_names", ""),
    ("synchronous_standby_names", "nobody"),
];
const AT_STANDBYS: [(&str, &str); 7] = [
    ("default_transaction_read_only", "on"),
    ("primary_conninfo", ""),
    ("primary_slot_name", "missing"),
    ("recovery_min_apply_delay", "1h"),
    ("wal_receiver_status_interval", "0"),
    ("max_standby_streaming_delay", "-1"),
    ("synchronous_standby_names", "nobody"),
];
/// Statements, each with the text that names its harm.
const OF_AGENT: [(&str, &str); 5] = [
    ("ALTER ROLE tenure PASSWORD 'another'", "password"),
    ("ALTER ROLE tenure NOLOGIN", "log in"),
    ("ALTER ROLE tenure NOSUPERUSER", "superuser"),
    ("ALTER ROLE tenure VALID UNTIL '2001-01-01'", "password"),
    ("ALTER ROLE tenure SET statement_timeout = 1", "timeout"),
];

impl Breakable for Postgres {
    const THROUGH_PROXY: Insert = Insert;
    const DRIVER_SETTINGS: &str = "";

    fn on(host: &Host, _: &Launcher, _: Dialect, directory: &Path) -> Self {
        let version = Version::default();
        let template = Template::of(version, Path::new(env!("CARGO_TARGET_TMPDIR")));
        let files = Files {
            directory: directory.to_owned(),
        };
        let words = command_line(version, &files);
        let process = host.process(host.ip.to_string(), Path::new("env"), words, &files.log());
        let address = host.free_address().expect("a port");
        Self::new(&template.expect("a template"), files, address, process, "").expect("a store")
    }

    /// `ALTER SYSTEM` cannot share a query with another statement.
    async fn run(&self, statements: &str) -> Result<(), String> {
        for statement in statements.split(';') {
            let done = link::ask(self.address, statement).await;
            done.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn statements(_: Dialect) -> Vec<Breakage> {
        let set = |at, (name, value): (&str, &str)| {
            let text = format!("ALTER SYSTEM SET {name} = '{value}'; SELECT pg_reload_conf()");
            statement(at, text, name)
        };
        let mut all = Vec::from(AT_PRIMARY.map(|setting| set(At::Primary, setting)));
        all.extend(AT_STANDBYS.map(|setting| set(At::Replicas, setting)));
        for at in [At::Primary, At::Replicas] {
            all.extend(EVERYWHERE.map(|setting| set(at, setting)));
        }
        all.extend(OF_AGENT.map(|(text, thing)| statement(At::Primary, text, thing)));
        all.push(statement(
            At::Replicas,
            "SELECT pg_wal_replay_pause()",
            "paused",
        ));
        all
    }
}
