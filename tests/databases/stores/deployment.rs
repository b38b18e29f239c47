//! A deployment whose servers and agents run inside the test's process. Every failure panics.
//!
//! A node's number is also its id in the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tenure_agent::{AgentConfig, Handle, Launch, Proxies};
use tenure_client::Error;
use tenure_client::store::WriteAccess;
use tenure_client::{Client, PrimaryWatcher, Resolved};
use tenure_core::failover::decision::{Blocker, BlockerKind, Fact, ProofGap, Unusable};
use tenure_core::health::{Explanation, Severity};
use tenure_core::records::{
    Assignment, Automation, Cause, InstanceRole, NodeRef, Policy, PrimaryPolicy, Receipt, Rejoin,
    Returned,
};
use tenure_core::state::Command;
use tenure_core::values::{Attributes, Epoch, NodeId, Note, ServiceName};
use testkit::cluster::in_process::Servers;
use testkit::cluster::{Access, Options, Timing};
use testkit::deployment::config::{AgentFile, node_name};
use testkit::deployment::operator;
use testkit::failover::network::Host;
use testkit::failover::writer::Protocol;
use testkit::mariadb::{dialect::Dialect, server::Mariadb};
use testkit::postgres::{config::Version, server::Postgres};
use testkit::redis::Redis;
use testkit::store::Store;
use testkit::wait::Wait;
use tokio::time::timeout;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::{fmt, prelude::*};

use super::load::Load;

/// The numbers of all nodes.
pub const ALL: [u64; 3] = [1, 2, 3];

/// The time limit for stopping one agent or one server at the end of a test.
const STOP_BOUND: Duration = Duration::from_secs(10);

/// Refers to the node with this number by name.
pub fn node(number: u64) -> NodeRef {
    NodeRef::Name(node_name(number))
}

/// How often a test repeats its fault: `TENURE_STORE_ROUNDS`, or else `by_default`.
pub fn rounds(by_default: u64) -> u64 {
    testkit::seeded::number("TENURE_STORE_ROUNDS").unwrap_or(by_default)
}

/// The rounds of a test in which one replica needs a copy for the same reason each time. Its agent
/// would refuse more of them within one epoch.
pub fn rounds_of_copies() -> u64 {
    rounds(1).min(tenure_core::failover::store::Intent::TIMES_MAX as u64)
}

/// The agents' log lines about the shapes of their stores' observations.
static SHAPES: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct ShapesWriter;

impl std::io::Write for ShapesWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        SHAPES.lock().expect("no writer panics").write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Shows the log with the output of the test. `TENURE_LOG=debug` shows more of it.
pub fn log() {
    let level = std::env::var("TENURE_LOG").ok();
    let level = level.and_then(|text| text.parse().ok());
    let shown = fmt::layer()
        .with_test_writer()
        .with_filter(level.unwrap_or(LevelFilter::WARN));
    let instances =
        Targets::new().with_target("tenure_client::runner::instance", LevelFilter::DEBUG);
    let shapes = fmt::layer()
        .with_ansi(false)
        .with_writer(|| ShapesWriter)
        .with_filter(instances);
    let _set_before = tracing_subscriber::registry()
        .with(shown)
        .with(shapes)
        .with(testkit::warnings::Warnings.with_filter(LevelFilter::WARN))
        .try_init();
}

/// The settings of a deployment.
#[derive(Default)]
pub struct Plan {
    /// More lines for each store's configuration file.
    pub settings: &'static str,
    /// More settings for each agent's driver.
    pub agent: String,
    /// Replaces the directory of node 1, for example with a directory on a small disk.
    pub first: Option<PathBuf>,
    /// The number of servers beyond the first.
    pub more_servers: usize,
    /// MariaDB or MySQL. Other stores ignore this.
    pub dialect: Dialect,
    /// The version of PostgreSQL. Other stores ignore this.
    pub postgres: Version,
    /// The leases and timeouts.
    pub timing: Timing,
    /// Whether callers need an identity.
    pub access: Access,
}

impl Plan {
    pub fn with(settings: &'static str) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }

    pub fn on(dialect: Dialect) -> Self {
        Self {
            dialect,
            ..Self::default()
        }
    }

    pub fn on_postgres(postgres: Version) -> Self {
        Self {
            postgres,
            ..Self::default()
        }
    }

    /// Chooses [`Timing::Production`].
    pub fn production_timing(self) -> Self {
        Self {
            timing: Timing::Production,
            ..self
        }
    }
}

/// How a store is kept from taking writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fence {
    /// It is told to refuse them. It can also hold them back for a while.
    Setting,
    /// Its processes are ended, and the driver starts it again without a role. That also works if
    /// it hangs, but need not show its position. A pause holds no writes back.
    Restart,
}

/// What a deployment and its scenarios must know of a kind of store.
pub trait Kind: Store + Sized {
    type Protocol: Protocol;
    /// How writers write.
    const PROTOCOL: Self::Protocol;
    /// How writers write if none of their writes may fail. A short timeout would make that depend
    /// on the machine's speed.
    const PATIENT_PROTOCOL: Self::Protocol = Self::PROTOCOL;
    /// The number of writers in a [`Load`].
    const WRITERS: usize = 1;
    /// The time limit of each wait.
    const WAIT: Wait = Wait::DEFAULT;
    /// The outcomes that an old primary may get after a switchover.
    const AFTER_SWITCHOVER: &[Rejoin] = &[Rejoin::Identical, Rejoin::Behind];
    /// Whether a switchover closes the connections of paused writers. Other stores refuse their
    /// writes.
    const CLOSES_AT_SWITCHOVER: bool = false;
    const FENCE: Fence = Fence::Setting;

    /// Prepares a node's store with its files in `data`. `logs` is on another disk, because a test
    /// may fill the first.
    fn prepare(plan: &Plan, logs: &Path, data: PathBuf, node: u64) -> Self;

    /// Prepares the agent of this store.
    fn launch(&self, config: AgentConfig) -> Launch {
        Launch::new(config)
    }

    /// Creates what the writers need. This store is the primary.
    async fn admit_writers(&self) {}

    /// A summary of the writers' data, to compare instances. None while the store does not answer.
    async fn contents(&self) -> Option<String>;
}

/// A server, three agents and the stores of one service.
///
/// Most tests of such a deployment are about the stores. Three servers would only double their
/// processor time.
pub struct Deployment<S> {
    agents: BTreeMap<u64, Handle>,
    /// In place of each node's proxy process. It runs until the node's next agent starts.
    proxies: BTreeMap<u64, tokio::task::JoinSet<()>>,
    /// Where the next agents of these nodes listen for pledges. Others take any port.
    pledge_addresses: BTreeMap<u64, SocketAddr>,
    /// The deployment's servers, which run in this process.
    pub servers: Servers,
    /// The store of each node.
    pub stores: BTreeMap<u64, S>,
    /// A client of all servers.
    pub client: Client,
    /// The one service.
    pub service: ServiceName,
    /// A change of `agent` applies to the agents that start later.
    pub plan: Plan,
    follow: PrimaryWatcher,
    /// Ends with the first warning that the agents repeat and no finding shows.
    unshown: tokio::task::JoinSet<String>,
    /// Holds all files. It is the last field, so it outlives the processes.
    pub directory: TempDir,
}

impl<S: Kind> Deployment<S> {
    pub async fn start() -> Self {
        Self::of(Plan::default()).await
    }

    /// For a test whose subject is a timeout.
    pub async fn with_production_timing() -> Self {
        Self::of(Plan::default().production_timing()).await
    }

    /// Starts a deployment that is [serving](Self::serving).
    pub async fn of(plan: Plan) -> Self {
        let deployment = Self::empty(plan).await;
        deployment.serving().await;
        deployment
    }

    /// Starts a deployment without a primary.
    pub async fn empty(plan: Plan) -> Self {
        let mut deployment = Self::unattended(plan).await;
        deployment.restart_agents(&ALL).await;
        deployment
    }

    /// Makes node 1 the first primary, and waits until a replica could take over.
    pub async fn serving(&self) {
        self.choose_first().await;
        self.whole().await;
        self.guarded().await;
        self.stores[&1].admit_writers().await;
    }

    /// Starts the stores and the server, and adds the service and the nodes. Starts no agent.
    pub async fn unattended(plan: Plan) -> Self {
        log();
        let directory = tempfile::tempdir().expect("a directory");
        // The stores come first, so that they boot while the server starts.
        let mut stores = BTreeMap::new();
        for node in ALL {
            let first = plan.first.clone().filter(|_| node == 1);
            let data = first.unwrap_or(directory.path().join(format!("store-{node}")));
            let store = S::prepare(&plan, directory.path(), data, node);
            let store = stores.entry(node).or_insert(store);
            store.start().expect("the store starts");
        }
        let options = Options {
            timing: plan.timing,
            access: plan.access,
            ..Options::servers(1 + plan.more_servers)
        };
        let servers = Servers::new(options, directory.path()).await;
        for store in stores.values_mut() {
            store
                .wait_until_up(S::WAIT)
                .await
                .expect("the store answers");
        }
        let client = servers.admin.client().clone();
        let service = ServiceName::new(S::SERVICE).expect("a valid name");
        let added = client
            .admin()
            .add_service(&service, operator::lossless_policy())
            .await;
        added.expect("the service is added");
        let follow = client.follow(&service).await.expect("a watch");
        let mut unshown = tokio::task::JoinSet::new();
        // Plain `cargo test` mixes the logs of several deployments in one process.
        if std::env::var_os("NEXTEST").is_some() {
            unshown.spawn(testkit::warnings::first_unshown(client.clone()));
        }
        let deployment = Self {
            unshown,
            agents: BTreeMap::new(),
            proxies: BTreeMap::new(),
            pledge_addresses: BTreeMap::new(),
            servers,
            stores,
            client,
            service,
            follow,
            plan,
            directory,
        };
        deployment.add_nodes().await;
        deployment
    }

    /// Changes the automation settings, such as a grace that the test would wait for.
    pub async fn decide_by(&self, change: impl Fn(&mut Automation)) {
        let set = self.servers.admin.change_automation(change).await;
        set.expect("the settings are changed");
    }

    async fn add_nodes(&self) {
        for node in ALL {
            self.execute(Command::AddNode {
                name: node_name(node),
                zone: None,
                labels: Attributes::default(),
                weight: 100,
            })
            .await;
        }
    }

    /// Commits a command.
    pub async fn execute(&self, command: Command) {
        let done = self.client.admin().execute(command).await;
        done.expect("the command is committed");
    }

    /// The default configuration of a node's agent.
    pub fn agent_config(&self, node: u64) -> AgentFile {
        let file = AgentFile::new(node, &self.servers.apis, self.directory.path());
        let pledges = self.pledge_addresses.get(&node).copied();
        AgentFile {
            pledges: pledges.unwrap_or(file.pledges),
            ..file
        }
    }

    /// Restarts a node's agent at a port that its successors keep. Without servers, a primary
    /// would not learn of a new one.
    pub async fn fix_pledge_address(&mut self, node: u64) {
        let address = Host::LOOPBACK.free_address().expect("a port");
        self.pledge_addresses.insert(node, address);
        self.restart_agents(&[node]).await;
    }

    /// Starts the agent of a node's store.
    pub async fn start_agent(&mut self, node: u64) {
        let table = self.stores[&node].agent_config(S::SERVICE) + &self.plan.agent;
        self.launch_agent(node, &table).await;
    }

    /// Gives a node's store back. Its agent must be stopped.
    pub async fn release(&self, node: u64) {
        let table = self.stores[&node].agent_config(S::SERVICE) + &self.plan.agent;
        let config = self.agent_config(node).parse(&table);
        let mut tools = self.stores[&node].launch(config).tools().expect("tools");
        let tools = tools.get_mut(&self.service).expect("the service");
        let released = tools.release(&WriteAccess::for_operator()).await;
        let said = released.expect("released");
        assert!(
            !said.concat().contains("may be left"),
            "node {node}: {said:?}"
        );
    }

    /// Kills the agents of these nodes, and then starts them.
    pub async fn restart_agents(&mut self, nodes: &[u64]) {
        nodes.iter().for_each(|node| self.drop_agent(*node));
        for node in nodes {
            self.start_agent(*node).await;
        }
    }

    pub fn agent(&mut self, node: u64) -> &mut Handle {
        self.agents.get_mut(&node).expect("the agent runs")
    }

    /// Starts an agent with these tables, and with a credentials file for their services. The node
    /// need not have a store.
    pub async fn launch_agent(&mut self, node: u64, tables: &str) {
        let config = self.agent_config(node);
        let enrolled = self.servers.admin.enrol_agent(&config, tables).await;
        enrolled.expect("a credentials file");
        let config = config.parse(tables);
        let launch = |config| match self.stores.get(&node) {
            Some(store) => store.launch(config),
            None => Launch::new(config),
        };
        // A dropped agent may still hold the lock on its state directory.
        let agent = S::WAIT.until("the start of an agent", async || {
            let started = launch(config.clone()).start().await;
            started.map_err(|error| error.to_string())
        });
        self.agents.insert(node, agent.await.expect("an agent"));
        self.launch_proxies(node, tables).await;
    }

    /// Starts a node's proxies anew, with these tables. Its agent need not run.
    pub async fn launch_proxies(&mut self, node: u64, tables: &str) {
        let config = self.agent_config(node).parse(tables);
        self.stop_proxies(node).await;
        if config.has_proxies() {
            let start = async || Proxies::start(config.clone()).map_err(|error| error.to_string());
            let mut proxies = S::WAIT
                .until("the start of the proxies", start)
                .await
                .expect("proxies");
            self.proxies.entry(node).or_default().spawn(async move {
                loop {
                    proxies.serve().await;
                }
            });
        }
    }

    /// Ends a node's proxies, which outlast its agent.
    pub async fn stop_proxies(&mut self, node: u64) {
        self.proxies.entry(node).or_default().shutdown().await;
    }

    /// Ends an agent abruptly, like a kill.
    pub fn drop_agent(&mut self, node: u64) {
        drop(self.agents.remove(&node));
    }

    /// Stops an agent gracefully. Its store keeps its role.
    pub async fn stop_agent(&mut self, node: u64) {
        let agent = self.agents.remove(&node).expect("the agent runs");
        agent.stop().await.expect("the agent stops");
    }

    /// Stops an agent as a shutdown of its machine does. It hands its roles over first.
    pub async fn hand_over(&mut self, node: u64) {
        let agent = self.agents.get_mut(&node).expect("the agent runs");
        assert!(agent.leave(Wait::DEFAULT.bound).await, "it hands over");
        self.stop_agent(node).await;
    }

    pub fn store(&mut self, node: u64) -> &mut S {
        self.stores.get_mut(&node).expect("a store")
    }

    pub fn address(&self, node: u64) -> SocketAddr {
        self.stores[&node].address()
    }

    pub fn kill(&mut self, node: u64) {
        self.store(node).kill().expect("killed");
    }

    pub fn start_store(&mut self, node: u64) {
        self.store(node).start().expect("started");
    }

    /// Kills a store, and starts it at once.
    pub fn restart_store(&mut self, node: u64) {
        self.kill(node);
        self.start_store(node);
    }

    pub fn freeze(&self, node: u64) {
        self.stores[&node].freeze().expect("frozen");
    }

    pub fn thaw(&self, node: u64) {
        self.stores[&node].thaw().expect("thawed");
    }

    /// Starts writers that follow the primary.
    pub async fn load(&self) -> Load<S> {
        Load::start(&self.client, &self.service).await
    }

    /// Starts writers, and waits until they have written for a while.
    pub async fn busy(&self) -> Load<S> {
        let load = self.load().await;
        load.acknowledged(300).await;
        load
    }

    /// Waits until writes have gone on for this many leases.
    pub async fn outlast_leases(&self, load: &Load<S>, leases: u32) {
        let lease = Duration::from_millis(self.plan.timing.automation().fast_lease.0);
        load.goes_on_for(lease * leases).await;
    }

    /// Changes the service's policy.
    pub async fn policy(&self, change: impl Fn(&mut PrimaryPolicy)) {
        let service = self.until("the service", async || self.resolved().await);
        let service = service.await.service;
        let Policy::Primary(mut policy) = service.policy else {
            panic!("it has a primary: {service:?}");
        };
        change(&mut policy);
        self.execute(Command::UpdateService {
            name: service.name,
            expected: service.modified,
            policy: Policy::Primary(policy),
        })
        .await;
    }

    pub async fn switchover(&self, to: Option<u64>) -> Result<Epoch, Error> {
        let admin = self.client.admin();
        let to = to.map(node);
        let moved = admin.switchover(&self.service, to, Note::default()).await?;
        Ok(moved.epoch)
    }

    /// Asks for a switchover until one succeeds. A timeout prints the last refusal and the leader's
    /// explanation.
    pub async fn switchover_when_possible(&self, to: Option<u64>) -> Epoch {
        let ask = async || self.switchover(to).await.map_err(|why| why.to_string());
        match S::WAIT.until("a switchover", ask).await {
            Ok(epoch) => epoch,
            Err(late) => {
                let diagnosis = operator::diagnosis(&self.client, &self.service).await;
                panic!("{late}; {diagnosis}");
            }
        }
    }

    /// Why a switchover to a node was refused, or cancelled.
    pub async fn switchover_refused(&self, to: u64) -> (BlockerKind, String) {
        let error = self.switchover(Some(to)).await.expect_err("refused");
        let text = error.to_string();
        let blocked = error.blocked().unwrap_or_else(|| panic!("{text}"));
        (blocked.code.expect("a known code"), text)
    }

    /// Makes node 1 the first primary.
    pub async fn choose_first(&self) {
        let wait = S::WAIT.every_ms(100);
        let chosen = operator::choose_first_primary(&self.client, &self.service, wait).await;
        chosen.expect("a first primary");
    }

    /// Waits until `check` returns a value. A timeout prints the leader's explanation.
    pub async fn until<T>(&self, what: &str, check: impl AsyncFnMut() -> Option<T>) -> T {
        match S::WAIT.find(check).await {
            Some(found) => found,
            None => self.timed_out(what).await,
        }
    }

    async fn timed_out(&self, what: &str) -> ! {
        let diagnosis = operator::diagnosis(&self.client, &self.service).await;
        panic!("not within {:?}: {what}; {diagnosis}", S::WAIT.bound);
    }

    /// Waits for a serving primary. Returns its node and epoch.
    pub async fn primary(&mut self) -> (u64, Epoch) {
        let Ok(primary) = timeout(S::WAIT.bound, self.follow.serving()).await else {
            self.timed_out("a serving primary").await
        };
        let primary = primary.expect("the watch goes on");
        (primary.member.node.0, primary.epoch)
    }

    /// Waits for a serving primary of a later epoch. Returns its node and epoch.
    pub async fn serves_after(&mut self, epoch: Epoch) -> (u64, Epoch) {
        let deadline = Instant::now() + S::WAIT.bound;
        loop {
            if let Some(now) = self.follow.current()
                && now.epoch > epoch
            {
                return (now.member.node.0, now.epoch);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                self.timed_out(&format!("a primary after epoch {epoch}"))
                    .await;
            }
            let left = left.min(Duration::from_millis(500));
            let _changed = timeout(left, self.follow.changed()).await;
        }
    }

    /// Reads the service from the leader, once.
    pub async fn resolved(&self) -> Option<Resolved> {
        operator::resolve(&self.client, &self.service).await.ok()
    }

    pub async fn assignment(&self) -> Assignment {
        let read = async || self.resolved().await?.assignment;
        self.until("an assignment", read).await
    }

    /// Waits until all nodes are in sync and report their role for the current epoch. The in-sync
    /// set alone is not enough: just after a failover it still reflects the previous epoch.
    pub async fn whole(&self) {
        self.until("all in sync in the current epoch", || async {
            let resolved = self.resolved().await?;
            let assignment = resolved.assignment.as_ref()?;
            let (primary, epoch) = (assignment.primary?.node, assignment.epoch);
            let fits = |node: &u64| {
                let node = NodeId(*node);
                let role = match node == primary {
                    true => InstanceRole::Primary,
                    false => InstanceRole::Replica,
                };
                let mut instances = resolved.instances.iter();
                let own = instances.find(|instance| instance.node == node);
                let says = own.is_some_and(|instance| instance.report.role == Some((role, epoch)));
                says && assignment.in_sync.contains(&node)
            };
            ALL.iter().all(fits).then_some(())
        })
        .await;
    }

    /// Waits until exactly these nodes are in sync, and no other node is syncing.
    pub async fn in_sync(&self, nodes: &[u64]) {
        let wanted: BTreeSet<NodeId> = nodes.iter().copied().map(NodeId).collect();
        self.until(&format!("exactly {nodes:?} in sync"), async || {
            let assignment = self.resolved().await?.assignment?;
            let alone = assignment.syncing.is_subset(&assignment.in_sync);
            (alone && assignment.in_sync == wanted).then_some(())
        })
        .await;
    }

    /// Waits until at least these nodes are in sync.
    pub async fn in_sync_at_least(&self, nodes: &[u64]) {
        self.until(&format!("{nodes:?} in sync"), async || {
            let assignment = self.resolved().await?.assignment?;
            let is_in = |node: &u64| assignment.in_sync.contains(&NodeId(*node));
            nodes.iter().all(is_in).then_some(())
        })
        .await;
    }

    /// The leader's explanation of the service.
    pub async fn explained(&self) -> Explanation {
        let explain = async || self.client.admin().explain(&self.service).await.ok();
        S::WAIT.eventually("an explanation", explain).await.1
    }

    /// Waits until the leader holds the service for a matching reason.
    pub async fn blocked(&self, wanted: impl Fn(&Blocker) -> bool) -> Blocker {
        let blocker = async || self.explained().await.decision.err().filter(&wanted);
        self.until("a blocker", blocker).await
    }

    /// Waits until the outcome on the service has this severity. Returns its findings as sentences.
    pub async fn judged(&self, wanted: Severity) -> String {
        let judged = async || {
            let found = self.client.admin().findings(&self.service).await.ok()?;
            let sentences = found.iter().map(|finding| format!("{finding}\n")).collect();
            (Severity::worst(&found) == wanted).then_some(sentences)
        };
        self.until(&format!("the outcome {wanted}"), judged).await
    }

    /// Waits until a finding of the service contains these words.
    pub async fn named(&self, words: &str) {
        let named = async || {
            let found = self.client.admin().findings(&self.service).await.ok()?;
            found
                .iter()
                .any(|finding| finding.to_string().contains(words))
                .then_some(())
        };
        self.until(words, named).await;
    }

    /// Waits until the leader says this of a replica.
    pub async fn replica_is(
        &self,
        node: u64,
        state: tenure_core::failover::decision::ReplicaState,
    ) {
        let is_it = |fact: &Fact| matches!(fact, Fact::Replica(replica) if replica.node == node_name(node) && replica.state == state);
        let said = async || self.explained().await.facts.iter().any(is_it).then_some(());
        self.until(&format!("node {node} is {state:?}"), said).await;
    }

    /// Waits until a replica could take over. The in-sync set does not show that: a new or
    /// restarted member counts only after the leader has seen it catch up.
    pub async fn guarded(&self) {
        self.blocked(|blocker| matches!(blocker, Blocker::Serving))
            .await;
    }

    /// Waits until reports from after this call show both replicas linked, and one of them could
    /// take over.
    ///
    /// The leader's view is older than what a test has just done. So this waits until all positions
    /// have moved twice: the first report may have been under way already.
    pub async fn settled(&self) {
        let mut latest = 0;
        for _ in 0..3 {
            let moved = async || {
                let explained = self.explained().await;
                let offsets = offsets_of_whole(&explained)?;
                let have_moved = offsets.iter().all(|offset| *offset > latest);
                offsets.into_iter().max().filter(|_| have_moved)
            };
            latest = self.until("all instances move on", moved).await;
        }
    }

    /// Waits for the receipt of the change that began `epoch`.
    pub async fn receipt(&self, epoch: Epoch) -> Receipt {
        let receipt = operator::receipt(&self.client, &self.service, epoch, S::WAIT).await;
        receipt.expect("every change of primary leaves a receipt")
    }

    /// Waits until a failover is blocked for want of a proof, which `node` cannot give because it
    /// has restarted.
    pub async fn blocked_by_restart_of(&self, node: u64) {
        self.blocked(|blocker| {
            let Blocker::NotProven {
                gap: ProofGap::TooFewHeard { missing, .. } | ProofGap::NoneInSyncHeard { missing },
                ..
            } = blocker
            else {
                return false;
            };
            missing.iter().any(|witness| {
                witness.node == node_name(node) && witness.why == Unusable::Restarted
            })
        })
        .await;
    }

    /// Waits until the receipt of `epoch` says how the old primary returned.
    pub async fn returned(&self, epoch: Epoch) -> Returned {
        self.until("the return of the old primary", async || {
            self.receipt(epoch).await.returned
        })
        .await
    }

    /// Waits for a serving primary of a later epoch. Checks the cause of the change, and that it
    /// lost nothing.
    pub async fn moved(&mut self, epoch: Epoch, cause: Cause) -> Receipt {
        let (_, next) = self.serves_after(epoch).await;
        let receipt = self.receipt(next).await;
        assert_eq!(receipt.account.cause, cause, "{receipt:?}");
        assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        receipt
    }

    /// Kills the primary. Starts it again once the writers have reached its successor, and waits
    /// until all are in sync.
    pub async fn survives_a_kill(&mut self, load: &Load<S>) {
        let (primary, epoch) = self.primary().await;
        self.kill(primary);
        self.moved(epoch, Cause::Exited).await;
        load.acknowledged(200).await;
        self.start_store(primary);
        self.whole().await;
    }

    /// Waits until the old primary of this receipt is in sync again. Returns how it returned.
    pub async fn rejoined(&self, receipt: &Receipt) -> Returned {
        self.whole().await;
        self.returned(receipt.epoch).await
    }

    /// Ends the writers, and checks that the primary has every acknowledged write.
    pub async fn nothing_lost(&mut self, load: Load<S>) {
        let (primary, _) = self.primary().await;
        let lost = load.lost_at(self.address(primary)).await;
        assert_eq!(lost, BTreeSet::new());
    }

    /// Waits until all stores have the same data.
    pub async fn all_alike(&self) {
        self.until("the same data everywhere", async || {
            let mut contents = BTreeSet::new();
            for store in self.stores.values() {
                contents.insert(store.contents().await?);
            }
            (contents.len() == 1).then_some(())
        })
        .await;
    }

    /// Checks that no acknowledged write is lost and that all stores agree. Then stops the
    /// deployment.
    pub async fn finish(mut self, load: Load<S>) {
        self.nothing_lost(load).await;
        self.all_alike().await;
        self.stop().await;
    }

    /// The matching files below an agent's state directory, sorted.
    pub fn agent_files(&self, node: u64, wanted: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
        let mut directories = vec![self.agent_config(node).state_dir];
        let mut found = Vec::new();
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory).expect("a directory") {
                let path = entry.expect("an entry").path();
                if path.is_dir() {
                    directories.push(path);
                } else if wanted(&path) {
                    found.push(path);
                }
            }
        }
        found.sort();
        found
    }

    /// Stops the agents, then the servers, and kills the stores.
    pub async fn stop(mut self) {
        if let Some(unshown) = self.unshown.try_join_next() {
            panic!("{}", unshown.expect("the check does not panic"));
        }
        for agent in self.agents.into_values() {
            let _ended = timeout(STOP_BOUND, agent.stop()).await;
        }
        for server in self.servers.running.into_values() {
            let _ended = timeout(STOP_BOUND, server.shutdown()).await;
        }
        let log = String::from_utf8_lossy(&SHAPES.lock().expect("no writer panics")).into_owned();
        let of_real_stores = |line: &&str| {
            [Redis::SERVICE, Mariadb::SERVICE, Postgres::SERVICE]
                .iter()
                .any(|service| line.ends_with(service))
        };
        let lines: Vec<&str> = log.lines().filter(of_real_stores).collect();
        testkit::shapes::check_log(&lines.join("\n")).unwrap_or_else(|error| panic!("{error}"));
    }
}

/// The offset of each instance. None unless both replicas are linked and one of them could take
/// over.
fn offsets_of_whole(explained: &Explanation) -> Option<Vec<u64>> {
    let (mut offsets, mut links) = (Vec::new(), 0);
    for fact in &explained.facts {
        if let Fact::Instance { offset, linked, .. } = fact {
            offsets.push((*offset)?);
            links += usize::from(*linked);
        }
    }
    let is_guarded = matches!(explained.decision, Err(Blocker::Serving));
    (is_guarded && links == ALL.len() - 1).then_some(offsets)
}
