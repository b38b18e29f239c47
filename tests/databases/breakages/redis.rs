//! The settings and rights of Redis that the generator breaks.

use std::path::Path;
use std::time::Duration;

use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::mariadb::dialect::Dialect;
use testkit::redis::{self, Redis, writer::Set};
use testkit::store::Store as _;

use super::kinds::{At, Breakable, Breakage, first_word, statement};

const REDIS_EVERYWHERE: [&str; 12] = [
    "min-replicas-to-write 3",
    "min-replicas-max-lag 0",
    "repl-backlog-size 16384",
    "repl-timeout 1",
    "repl-ping-replica-period 3600",
    "repl-diskless-sync no",
    "maxmemory 1",
    "maxmemory-policy allkeys-random",
    "maxclients 4",
    "appendonly no",
    "proto-max-bulk-len 1mb",
    "protected-mode yes",
];
const REDIS_AT_REPLICAS: [&str; 18] = [
    "replica-priority 0",
    "replica-read-only no",
    "replica-serve-stale-data no",
    "replica-ignore-maxmemory no",
    "replica-announce-ip 10.9.9.9",
    "replica-announce-port 9",
    "replica-announced no",
    "masterauth wrong",
    "masteruser nobody",
    "repl-diskless-load swapdb",
    "repl-diskless-sync-delay 600",
    "repl-backlog-ttl 1",
    "repl-disable-tcp-nodelay yes",
    "client-query-buffer-limit 1mb",
    "notify-keyspace-events KEA",
    "timeout 1",
    "bind 127.0.0.1",
    "port 1",
];
const REDIS_RIGHTS: &str = "info role exists get set wait config|get config|set publish replicaof client|pause \
    client|unpause client|list client|kill client|setname script|kill psync acl|users acl|setuser acl|deluser multi exec";

impl Breakable for Redis {
    const THROUGH_PROXY: Set = Set {
        wait_ms: None,
        timeout: Duration::from_secs(3),
    };
    const DRIVER_SETTINGS: &str =
        "[services.settings]\nusername = \"tenure\"\npassword = \"secret\"\n";

    fn on(host: &Host, launcher: &Launcher, _: Dialect, directory: &Path) -> Self {
        let settings = "appendonly yes\nuser tenure on >secret ~* &* +@all\n";
        Self::new(launcher, redis::PROGRAM.as_ref(), host, directory, settings).expect("a store")
    }

    async fn run(&self, statements: &str) -> Result<(), String> {
        for line in statements.split(';') {
            let words = Vec::from_iter(line.split_whitespace());
            let answer = redis::link::ask::<()>(self.address(), &words).await;
            answer.map_err(|error| format!("{line}: {error}"))?;
        }
        Ok(())
    }

    fn statements(_: Dialect) -> Vec<Breakage> {
        let set = |at, setting: &str| {
            // A store that listens elsewhere cannot be asked for its settings.
            let thing = match first_word(setting) {
                "bind" | "port" => "refuse",
                "protected-mode" => "protected",
                name => name,
            };
            statement(at, format!("CONFIG SET {setting}"), thing)
        };
        let acl = |at, rule: &str, thing| statement(at, format!("ACL SETUSER {rule}"), thing);
        let mut all = Vec::from(REDIS_AT_REPLICAS.map(|setting| set(At::Replicas, setting)));
        for at in [At::Primary, At::Replicas] {
            all.extend(REDIS_EVERYWHERE.map(|setting| set(at, setting)));
            all.push(acl(at, "tenure resetpass >another", "password"));
            all.push(acl(at, "tenure resetkeys", "key"));
            all.push(acl(at, "default resetchannels", "channel"));
        }
        for right in REDIS_RIGHTS.split(' ') {
            all.push(acl(At::Replicas, &format!("tenure -{right}"), right));
        }
        for right in ["set", "wait", "config|set", "client|list", "acl|setuser"] {
            all.push(acl(At::Primary, &format!("tenure -{right}"), right));
        }
        all.push(acl(At::Replicas, "default -set", "ACL"));
        all.push(statement(At::Replicas, "REPLICAOF NO ONE", "replica"));
        all
    }
}
