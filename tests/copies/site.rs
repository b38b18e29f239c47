//! Three servers and a few nodes of the example store, all processes of their own on loopback.

use std::path::PathBuf;
use std::process::Output;
use std::time::Duration;

use tempfile::TempDir;
use tenure_blobstore::files::Sum;
use tenure_client::copies::CopiesStatus;
use tenure_client::{Client, Consistency, Copies, Options as ClientOptions};
use tenure_core::{Automation, CopiesPolicy, Endpoint, Millis, NodeName, Policy, ServiceName};
use testkit::cluster::{Cluster, Options, SETTLE_BOUND, binary, until};
use testkit::failover::network::Host;
use testkit::process::{self, Process, ProcessError};
use testkit::site::launcher::Launcher;
use testkit::site::operator;
use testkit::wait::Wait;
use tokio::task::JoinHandle;

/// The time limit for all repairs, on a busy machine.
fn whole_within() -> Duration {
    let items = u32::try_from(super::items()).expect("the count fits");
    Duration::from_secs(120) + items * Duration::from_millis(100)
}

/// The grace before the copies of a lost node are replaced.
const GRACE: Millis = Millis(500);

/// A node of the store.
pub struct Store {
    pub name: NodeName,
    pub endpoint: Endpoint,
    process: Process,
    pub runs: bool,
    data: PathBuf,
}

/// A cluster, its nodes, and a client.
pub struct Site {
    pub cluster: Cluster,
    pub stores: Vec<Store>,
    pub client: Client,
    pub copies: Copies,
    // Declared after the processes, so that the folder outlives them.
    place: TempDir,
}

impl Site {
    /// Starts three servers and a node in each of these zones, and adds the service.
    pub async fn start(zones: &[&str]) -> Self {
        let cluster = Cluster::start(Options::default()).await.expect("a cluster");
        let client = Client::connect(cluster.endpoints(), ClientOptions::default()).await;
        let client = client.expect("it answers");
        let service = ServiceName::new("blobs").expect("a name");
        let mut site = Self {
            copies: client.copies(service),
            cluster,
            stores: vec![],
            client,
            place: tempfile::tempdir().expect("a folder"),
        };
        site.quicken().await;
        let policy = Policy::Copies(CopiesPolicy {
            repair_grace_ms: GRACE,
            ..CopiesPolicy::default()
        });
        let added = operator::add_service(
            &site.client,
            site.copies.service(),
            policy,
            Wait::seconds(30),
        );
        added.await.expect("the service is added");
        for zone in zones {
            site.add_store(zone);
        }
        site.joined(zones.len()).await;
        site
    }

    /// Shortens the intervals of nodes without a primary, so that the test need not wait.
    async fn quicken(&self) {
        let admin = self.client.admin();
        let set = until("the settings are taken", SETTLE_BOUND, async || {
            let now = admin.automation(Consistency::Linearizable).await;
            let now = now.map_err(|why| why.to_string())?;
            let quick = Automation {
                slow_heartbeat: Millis(200),
                slow_lease: Millis(1_500),
                ..now
            };
            let set = admin.set_automation(now.modified, quick).await;
            set.map_err(|why| why.to_string())
        });
        set.await.expect("they are");
    }

    /// Starts one more node.
    pub fn add_store(&mut self, zone: &str) {
        let at = self.stores.len() + 1;
        let name = NodeName::new(&format!("store-{at}")).expect("a name");
        let address = Host::LOOPBACK.free_address().expect("a port");
        let endpoint = Endpoint::new(&address.to_string()).expect("an endpoint");
        let data = self.place.path().join(name.as_str());
        let servers = self.cluster.endpoints();
        let text = format!(
            "cluster = \"test\"\nservers = {servers:?}\nnode = \"{name}\"\nzone = {zone:?}\n\
             service = \"{}\"\nlisten = \"{endpoint}\"\ndata_dir = {data:?}\n",
            self.copies.service(),
        );
        let program = binary::blobstore().expect("it is built");
        let (launcher, file) = (
            Launcher::new(self.place.path(), None),
            format!("{name}.toml"),
        );
        let process = launcher.start(&Host::LOOPBACK, &file, &program, &[], &text);
        let process = process.expect("the store starts");
        self.stores.push(Store {
            name,
            endpoint,
            process,
            runs: true,
            data,
        });
    }

    /// Waits until `nodes` nodes can hold copies.
    pub async fn joined(&self, nodes: usize) {
        self.wait("all nodes have joined", async || {
            let status = self.status().await?;
            let ready = status.holders.iter().filter(|store| !store.lost).count();
            (ready == nodes)
                .then_some(())
                .ok_or_else(|| format!("{ready} of {nodes} nodes"))
        })
        .await;
    }

    pub fn kill_store(&mut self, at: usize) {
        let store = &mut self.stores[at];
        store.process.kill().expect("it ran until now");
        store.runs = false;
    }

    pub fn start_store(&mut self, at: usize) {
        let store = &mut self.stores[at];
        store.process.start().expect("it starts");
        store.runs = true;
    }

    /// Deletes the data of a stopped node.
    pub fn wipe_store(&mut self, at: usize) {
        std::fs::remove_dir_all(&self.stores[at].data).expect("it can be removed");
    }

    /// The endpoints of the running nodes.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let running = self.stores.iter().filter(|store| store.runs);
        running.map(|store| store.endpoint.clone()).collect()
    }

    pub async fn status(&self) -> Result<CopiesStatus, String> {
        let status = self.copies.status(Consistency::Linearizable).await;
        status.map_err(|why| why.to_string())
    }

    /// Waits until a node's process exits by itself, as it does after its removal.
    pub async fn store_ends(&mut self, at: usize) {
        let store = &mut self.stores[at];
        let ended = until("the end of the process", SETTLE_BOUND, async || match store
            .process
            .check()
        {
            Ok(()) => Err("it runs".to_owned()),
            Err(ProcessError::Ended { .. }) => Ok(()),
            Err(why) => Err(why.to_string()),
        });
        ended.await.expect("it ends");
        store.runs = false;
    }

    /// Changes one byte of a node's copy of an item.
    pub fn damage(&self, at: usize, item: &str) {
        let name = Sum::of(item.as_bytes()).to_string();
        let shelf = self.stores[at].data.join("data").join(&name[..2]);
        let files = std::fs::read_dir(shelf).expect("it has one").map(|file| {
            let file = file.expect("it can be listed");
            (file.file_name().into_string().expect("plain"), file.path())
        });
        let mut damaged = 0;
        for (_, path) in files.filter(|(file, _)| file.starts_with(&name)) {
            let mut bytes = std::fs::read(&path).expect("it can be read");
            *bytes.last_mut().expect("it is not empty") ^= 1;
            std::fs::write(&path, bytes).expect("it can be written");
            damaged += 1;
        }
        assert!(damaged > 0, "{item} is not on node {at}");
    }

    /// Waits until every item has its copies and nothing is left to be done.
    pub async fn whole(&self) -> CopiesStatus {
        self.wait("all repairs are done", async || {
            let status = self.status().await?;
            let summary = &status.summary;
            let repair = status.repair.as_ref();
            let running = repair.map_or(1, |repair| repair.running);
            let lacking = summary.under_replicated + summary.spare;
            if lacking == 0 && running == 0 && status.rebalance.is_none() {
                Ok(status)
            } else {
                let (server, leader) = (status.header.server, self.client.leader());
                Err(format!(
                    "{summary:?}, {repair:?}, {:?}, reported by server {server}, while {leader:?} leads",
                    status.rebalance
                ))
            }
        })
        .await
    }

    pub async fn wait<T>(&self, what: &str, look: impl AsyncFnMut() -> Result<T, String>) -> T {
        match until(what, whole_within(), look).await {
            Ok(found) => found,
            Err(why) => panic!("{why}\n{}", self.story()),
        }
    }

    /// The ends of the logs of all nodes, for a failure.
    pub fn story(&self) -> String {
        let tail = |store: &Store| format!("--- {}:\n{}", store.name, store.process.log_tail());
        let tails = self.stores.iter().map(tail);
        tails.collect::<Vec<_>>().join("\n")
    }

    /// Kills the leader, and restarts it once another server leads.
    pub async fn lose_leader(&mut self) {
        let leader = self.cluster.wait_for_leader().await.expect("one leads");
        self.cluster.kill(leader).expect("it ran until now");
        self.cluster.wait_for_leader().await.expect("another leads");
        self.cluster.launch(leader).expect("it starts again");
    }

    /// Starts `tenure` with these arguments in the background.
    pub fn begin(&self, args: &[&str]) -> JoinHandle<Output> {
        let program = binary::tenure().expect("it is built");
        let servers = self.cluster.endpoints().join(",");
        let mut command = tokio::process::Command::new(program);
        let deadline = format!("{}s", whole_within().as_secs());
        command.args(["--server", &servers, "--deadline", &deadline]);
        command.args(args).kill_on_drop(true);
        tokio::spawn(async move { command.output().await.expect("it can be started") })
    }

    /// Runs `tenure` with these arguments.
    pub async fn tenure(&self, args: &[&str]) -> Output {
        self.begin(args).await.expect("nothing panics")
    }

    /// Stops all processes, and checks that none had exited by itself.
    pub async fn stop(mut self) {
        for store in &mut self.stores {
            store.process.check().expect("no store exits unexpectedly");
        }
        let stores = self.stores.iter_mut().map(|store| &mut store.process);
        process::stop_all(stores).await.expect("the stores stop");
        self.cluster.stop().await.expect("nothing went wrong");
    }
}
