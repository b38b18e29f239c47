//! The testkit's in-process site, with a `mariadbd` or `mysqld` on each node.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};

use tenure_core::ServiceName;
use testkit::failover::network::Host;
use testkit::mariadb::config::{Files, OPERATOR, SERVICE};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::server::Mariadb;
use testkit::mariadb::template::Template;
use testkit::mariadb::writer::prepare;
pub use testkit::site::config::node_name as name;
use testkit::site::in_process;
pub use testkit::site::in_process::{ALL, node};
use testkit::store::Store as _;
use testkit::wait::Wait;

use super::load::Load;

/// Longer than the default, because these stores restart and copy data slowly.
pub const WAIT: Wait = Wait::seconds(60).every_ms(5);

/// How often a test repeats its fault: `TENURE_MYSQL_ROUNDS`, or else `gate`.
pub fn rounds(gate: u32) -> u32 {
    let wanted = std::env::var("TENURE_MYSQL_ROUNDS").ok();
    wanted.and_then(|text| text.parse().ok()).unwrap_or(gate)
}

pub fn service() -> ServiceName {
    ServiceName::new(SERVICE).expect("a name")
}

pub async fn eventually<T>(what: &str, check: impl AsyncFnMut() -> Option<T>) -> T {
    WAIT.eventually(what, check).await
}

/// The settings of a site.
#[derive(Default)]
pub struct Plan {
    /// MariaDB or MySQL.
    pub dialect: Dialect,
    /// More lines for each `my.cnf`.
    pub mariadbd: &'static str,
    /// More settings for each agent's driver.
    pub agent: String,
    /// Replaces the folder of node 1, for example with a folder on a small disk.
    pub first: Option<PathBuf>,
}

impl Plan {
    /// Prepares a node's store below `folder`.
    fn store(&self, folder: &Path, node: u64) -> Mariadb {
        let template = Template::of(self.dialect, Path::new(env!("CARGO_TARGET_TMPDIR")));
        let template = template.unwrap_or_else(|error| panic!("{error}"));
        let first = self.first.clone().filter(|_| node == 1);
        let folder = first.unwrap_or(folder.join(format!("mariadbd-{node}")));
        let files = Files { folder };
        let address = Host::LOOPBACK.free_address().expect("a port");
        let process = Mariadb::process_of(self.dialect, &files, node);
        let store = Mariadb::new(&template, files, address, node, process, self.mariadbd);
        store.unwrap_or_else(|error| panic!("{error}"))
    }
}

pub struct Site {
    site: in_process::Site<Mariadb>,
    pub plan: Plan,
}

/// Starts a `mariadbd` without an agent.
pub async fn lone(folder: &Path) -> Mariadb {
    let mut store = Plan::default().store(folder, 1);
    store.start().expect("mariadb-server is installed");
    store.wait_until_up(WAIT).await.expect("an answer");
    store
}

impl Site {
    pub async fn start() -> Site {
        Self::of(Plan::default()).await
    }

    pub async fn of_store(dialect: Dialect) -> Site {
        Self::of(Plan {
            dialect,
            ..Plan::default()
        })
        .await
    }

    /// Starts a site that is [serving](Self::serving).
    pub async fn of(plan: Plan) -> Site {
        let site = Self::empty(plan).await;
        site.serving().await;
        site
    }

    /// Chooses the first primary, waits until all nodes are in sync, and creates the writers' table.
    pub async fn serving(&self) {
        self.choose_first().await;
        self.whole().await;
        self.guarded().await;
        prepare(self.primary_now().await, OPERATOR)
            .await
            .expect("a table to write to");
    }

    /// Starts a site without a primary.
    pub async fn empty(plan: Plan) -> Site {
        let mut site = Self::unattended(plan).await;
        for node in ALL {
            site.start_agent(node).await;
        }
        site
    }

    /// Starts a site without agents.
    pub async fn unattended(plan: Plan) -> Site {
        let site = in_process::Site::new(WAIT, |folder, node| plan.store(folder, node)).await;
        Site { site, plan }
    }

    pub async fn start_agent(&mut self, node: u64) {
        let table = self.stores[&node].agent_config(SERVICE) + &self.plan.agent;
        let config = self.agent_config(node).parse(&table);
        self.launch_agent(node, config).await;
    }

    pub async fn load(&self) -> Load {
        Load::start(&self.client).await
    }

    /// The primary's address, read from the leader.
    pub async fn primary_now(&self) -> SocketAddr {
        eventually("a primary", async || {
            let resolved = self.resolved().await?;
            resolved.primary()?.endpoint.as_str().parse().ok()
        })
        .await
    }

    pub fn address(&self, node: u64) -> SocketAddr {
        self.stores[&node].address
    }

    pub fn kill(&self, node: u64) {
        self.stores[&node].kill().expect("killed");
    }

    pub fn start_store(&self, node: u64) {
        self.stores[&node].start().expect("started");
    }

    pub fn freeze(&self, node: u64) {
        self.stores[&node].freeze().expect("frozen");
    }

    pub fn thaw(&self, node: u64) {
        self.stores[&node].thaw().expect("thawed");
    }

    pub async fn stop(self) {
        self.site.stop().await;
    }
}

impl Deref for Site {
    type Target = in_process::Site<Mariadb>;

    fn deref(&self) -> &Self::Target {
        &self.site
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.site
    }
}
