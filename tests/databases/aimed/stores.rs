//! Redis, MariaDB, MySQL and PostgreSQL behind relays.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use testkit::deployment::{NODES, config};
use testkit::failover::network::Host;
use testkit::failover::relay::{Link, Links, Relay};
use testkit::mariadb::config::{AGENT, OPERATOR};
use testkit::mariadb::{dialect::Dialect, link, server::Mariadb, writer::Insert};
use testkit::postgres::{self, server::Postgres};
use testkit::process::ProcessError;
use testkit::redis::{Redis, writer::Set};
use testkit::store::Store;

use super::WAIT;
use crate::stores::deployment::{Kind, Plan};

/// What the aimed faults must know of a kind of store.
pub trait Target: Kind {
    /// How an application writes. It waits for no replica itself.
    const THROUGH_PROXY: Self::Protocol;
    /// More lines for the store's configuration. A killed store must keep its writes, or two faults
    /// could destroy one.
    const SETTINGS: &str;
    /// More lines for the table of the proxy.
    const PROXY_SETTINGS: &str;
    /// A little more than a primary sends before the first write.
    const HANDSHAKE_BYTES: usize;

    /// The driver's settings for a store behind a relay. `all` are the stores of the service, with
    /// their relays.
    fn driver_settings(&self, dialect: Dialect, all: &[(&Self, SocketAddr)]) -> String;

    /// Stops the store as its service manager would, and waits for the exit.
    async fn shut_down(&mut self);

    /// Deletes the data in `directory`. The store is down.
    fn replace_disk(&self, directory: &Path);

    /// Makes a full copy the only way to catch up with this primary from no data.
    async fn purge_log(&self) {}
}

impl Target for Redis {
    const THROUGH_PROXY: Set = Set {
        wait_ms: None,
        timeout: Duration::from_secs(10),
    };
    const SETTINGS: &str = "appendonly yes\nappendfsync no\npidfile pid\n";
    const PROXY_SETTINGS: &str = "durable = true\n";
    const HANDSHAKE_BYTES: usize = 128;

    fn driver_settings(&self, _: Dialect, _: &[(&Self, SocketAddr)]) -> String {
        "\n[services.settings]\n".to_owned()
    }

    async fn shut_down(&mut self) {
        Redis::shut_down(self).await;
    }

    fn replace_disk(&self, directory: &Path) {
        std::fs::remove_dir_all(directory.join("appendonlydir")).expect("the append-only files");
    }
}

impl Target for Mariadb {
    const THROUGH_PROXY: Insert = Insert;
    const SETTINGS: &str = "";
    const PROXY_SETTINGS: &str = "";
    const HANDSHAKE_BYTES: usize = 6_000;

    fn driver_settings(&self, dialect: Dialect, all: &[(&Self, SocketAddr)]) -> String {
        if dialect == Dialect::MySql {
            return String::new();
        }
        // Behind its relay, the primary seems to be on another machine.
        let backup = |(store, relay): &(&Self, SocketAddr)| {
            format!(
                "{relay}) exec mariadb-backup --defaults-file={} --backup --stream=xbstream --protocol=tcp --host={} --port={} \
                 --user={} --password=\"{}\";;",
                store.files.config().display(),
                store.address.ip(),
                store.address.port(),
                AGENT.name,
                AGENT.password
            )
        };
        let script = format!(
            "case $TENURE_PRIMARY in {} esac",
            all.iter().map(backup).collect::<String>()
        );
        format!("backup = [\"sh\", \"-c\", {script:?}]\n")
    }

    async fn shut_down(&mut self) {
        self.terminate().expect("signalled");
        WAIT.eventually("the server's exit", async || {
            (self.check().is_err() || self.pid().is_none()).then_some(())
        })
        .await;
    }

    fn replace_disk(&self, _: &Path) {
        self.empty().expect("empty data");
    }

    async fn purge_log(&self) {
        let purge = [
            "FLUSH LOCAL BINARY LOGS",
            "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 HOUR",
        ];
        link::tell(self.address, OPERATOR, &purge)
            .await
            .expect("purged");
    }
}

impl Target for Postgres {
    const THROUGH_PROXY: Self::Protocol = postgres::writer::Insert;
    const SETTINGS: &str = "";
    const PROXY_SETTINGS: &str = "";
    const HANDSHAKE_BYTES: usize = 1_500;

    fn driver_settings(&self, _: Dialect, _: &[(&Self, SocketAddr)]) -> String {
        String::new()
    }

    async fn shut_down(&mut self) {
        self.terminate();
        let has_exited = async || self.pid().is_none().then_some(());
        WAIT.eventually("the server's exit", has_exited).await;
    }

    fn replace_disk(&self, _: &Path) {
        self.empty().expect("empty data");
    }
}

/// A store that clients and replicas reach through a relay. Only its agent and the oracle connect
/// directly.
pub struct Relayed<S> {
    pub store: S,
    pub directory: PathBuf,
    /// The address of the proxy on this node.
    pub proxy: SocketAddr,
    relay: Relay,
    driver_settings: String,
}

impl<S: Target> Relayed<S> {
    /// Starts one store for each node, with its files below `root`.
    pub async fn start_all(plan: Plan, root: &Path, links: &Links) -> Vec<Self> {
        let plan = Plan {
            settings: S::SETTINGS,
            ..plan
        };
        let mut all = Vec::new();
        for node in 1..=NODES as u64 {
            let directory = root.join(format!("store-{node}"));
            let mut store = S::prepare(&plan, root, directory.clone(), node);
            store.start().expect("the store starts");
            links.lock().push(Link {
                pid_file: directory.join("pid"),
                handshake_bytes: S::HANDSHAKE_BYTES,
                ..Link::default()
            });
            all.push(Self {
                relay: Relay::start(store.address(), links.clone())
                    .await
                    .expect("a relay"),
                proxy: Host::LOOPBACK.free_address().expect("a port"),
                driver_settings: String::new(),
                store,
                directory,
            });
        }
        for node in 0..NODES {
            let stores: Vec<_> = all
                .iter()
                .map(|member| (&member.store, member.relay.address))
                .collect();
            all[node].driver_settings = all[node].store.driver_settings(plan.dialect, &stores);
            all[node]
                .store
                .wait_until_up(WAIT)
                .await
                .expect("the store answers");
        }
        all
    }
}

impl<S: Target> Store for Relayed<S> {
    const SERVICE: &str = S::SERVICE;
    const RESTARTED_BY_AGENT: bool = S::RESTARTED_BY_AGENT;

    fn address(&self) -> SocketAddr {
        self.relay.address
    }

    fn agent_config(&self, service: &str) -> String {
        let direct = format!("endpoint = \"{}\"\n", self.store.address());
        let relayed = format!("endpoint = \"{}\"\n", self.relay.address);
        let table = self.store.agent_config(service).replace(&direct, &relayed);
        let proxy = config::proxy(self.proxy, service, "primary");
        format!(
            "{table}{}{direct}{proxy}{}",
            self.driver_settings,
            S::PROXY_SETTINGS
        )
    }

    fn start(&mut self) -> Result<(), ProcessError> {
        self.store.start()
    }

    fn kill(&mut self) -> Result<(), ProcessError> {
        self.store.kill()
    }

    fn freeze(&self) -> Result<(), ProcessError> {
        self.store.freeze()
    }

    fn thaw(&self) -> Result<(), ProcessError> {
        self.store.thaw()
    }

    fn check(&mut self) -> Result<(), ProcessError> {
        self.store.check()
    }

    async fn is_up(&self) -> bool {
        self.store.is_up().await
    }

    async fn replicates(&self, primary: SocketAddr) -> Result<(), String> {
        self.store.replicates(primary).await
    }
}
