//! The testkit's in-process site, with a `redis-server` on each node.

use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};

use tenure_core::ServiceName;
use testkit::failover::network::Host;
use testkit::process::ProcessError;
use testkit::redis::{PROGRAM, Redis};
use testkit::site::config;
use testkit::site::in_process::{self, ALL};
use testkit::site::launcher::Launcher;
use testkit::store::Store as _;
use testkit::wait::Wait;
pub use testkit::wait::eventually;

use super::writer::Writer;

pub fn service() -> ServiceName {
    ServiceName::new(Redis::SERVICE).expect("a name")
}

/// The settings of a site's stores.
#[derive(Default)]
pub struct Plan {
    /// More lines for each `redis.conf`.
    pub redis: &'static str,
    /// Replaces the data folder of node 1, for example with a folder on a small disk.
    pub first: Option<PathBuf>,
}

pub struct Site(in_process::Site<Redis>);

/// Prepares a store. The log is apart from the data, because a test may fill the data's disk.
fn store(logs: &Path, data: &Path, settings: &str) -> Redis {
    let (launcher, program) = (Launcher::new(logs, None), Path::new(PROGRAM));
    Redis::new(&launcher, program, &Host::LOOPBACK, data, settings).expect("a store")
}

impl Site {
    pub async fn start() -> Site {
        Self::of(Plan::default()).await
    }

    /// Starts a site, and waits for a primary with all nodes in sync.
    pub async fn of(plan: Plan) -> Site {
        let site = in_process::Site::new(Wait::DEFAULT, |folder, node| {
            let first = plan.first.clone().filter(|_| node == 1);
            let data = first.unwrap_or(folder.join(format!("redis-{node}")));
            store(folder, &data, plan.redis)
        });
        let mut site = Site(site.await);
        for node in ALL {
            site.restart_agent(node).await;
        }
        site.choose_first().await;
        site.whole().await;
        site.guarded().await;
        site
    }

    /// Starts a store without an agent, empty or from a snapshot.
    pub async fn spare_store(&self, snapshot: Option<&Path>) -> Redis {
        let data = self.folder.path().join("spare");
        let mut spare = store(self.folder.path(), &data, "");
        if let Some(snapshot) = snapshot {
            std::fs::copy(snapshot, data.join("dump.rdb")).expect("copied");
        }
        spare.start().expect("started");
        spare.wait_until_up(Wait::DEFAULT).await.expect("an answer");
        spare
    }

    pub async fn restart_agent(&mut self, node: u64) {
        let mut agent = self.agent_config(node);
        agent.checks = None;
        let table = config::service(Redis::SERVICE, "redis", self.stores[&node].address());
        self.launch_agent(node, agent.parse(&table)).await;
    }

    pub async fn writer(&self) -> Writer {
        Writer::start(&self.client).await
    }

    /// Waits until all nodes are in sync.
    pub async fn whole(&self) {
        self.in_sync_at_least(&ALL).await;
    }

    pub fn store(&mut self, node: u64) -> &mut Redis {
        self.stores.get_mut(&node).expect("a store")
    }

    pub async fn is_up(&mut self, node: u64) {
        let up = self.store(node).wait_until_up(Wait::DEFAULT).await;
        up.expect("an answer");
    }

    pub fn freeze_store(&self, node: u64, frozen: bool) {
        let store = &self.stores[&node];
        let signalled = if frozen { store.freeze() } else { store.thaw() };
        signalled.expect("signalled");
    }

    /// Kills a store, unless it has exited already.
    pub fn kill_store(&mut self, node: u64) {
        match self.store(node).kill() {
            Ok(()) | Err(ProcessError::Ended { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }

    pub fn start_store(&mut self, node: u64) {
        self.store(node).start().expect("started");
    }

    /// The acknowledged writes that the primary lacks.
    pub async fn lost(&mut self, writer: &Writer) -> Vec<u64> {
        let (node, _) = self.primary().await;
        writer.missing_at(self.port(node)).await
    }

    pub async fn stop(self) {
        self.0.stop().await;
    }
}

impl Deref for Site {
    type Target = in_process::Site<Redis>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
