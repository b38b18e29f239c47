//! What every driver must do, on three real stores and without servers.
//!
//! One lap takes the drivers through every change of goal. In each change, the proxy between a
//! driver and its store corrupts the k-th request. Or a person has typed something at the store
//! just before. After each change an oracle asks the store itself. The full tier tries some k, and
//! `TENURE_CONFORMANCE=all` tries every k.

use std::net::SocketAddr;
use std::time::Duration;

use tempfile::TempDir;
use tenure_agent::driver::{self, InstanceAt};
use tenure_client::store::Reconciler;
use tenure_core::failover::store::{
    Acks, Aspect, FenceKind, Goal, Observed, PrimaryGoal, Proof, StoreRequest,
};
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId, Position, ServiceName};
use testkit::deployment::config::STORES;
use testkit::failover::trace::Outcome;
use testkit::failover::writer::Protocol;
use testkit::faulty_proxy::{Fault, FaultyProxy};
use tokio::time::timeout;

use super::deployment::{Fence, Kind, Plan};

/// The full tier tries every so many k.
const SAMPLE_EVERY: usize = 9;
/// The probe writes once after each promotion, so that its requests are few among the counted ones.
const SETTINGS: &str =
    "probe_every = '60s'\nanswer_within = '5s'\nconnect_within = '5s'\nfence_within = '2s'";
/// The probe writes all the time, so that it notices a store that hangs.
const PROBING_SETTINGS: &str = "probe_every = '100ms'\nanswer_within = '1s'\nconnect_within = '1s'\nfence_within = '2s'\nkill_when_stuck = false";
const PAUSE_FOR: Millis = Millis(60_000);
const FENCE: StoreRequest = StoreRequest::Fence(FenceKind::Full);
const DETACH: StoreRequest = StoreRequest::Reach {
    goal: Goal::Idle,
    aspect: Aspect::Role,
};

/// What a store says of itself to an oracle that shares no code with the driver.
#[derive(Debug)]
pub struct Truth {
    pub takes_writes: bool,
    /// Whether it receives from a primary, or tries to.
    pub receives: bool,
    /// How many replicas are attached.
    pub replicas: u64,
    /// How much it has of all writes, in the unit of its positions.
    pub offset: u64,
}

impl Truth {
    fn fulfils(&self, request: &StoreRequest) -> bool {
        match request {
            StoreRequest::Fence(_) => !self.takes_writes,
            StoreRequest::Probe(_)
            | StoreRequest::Rebuild(_)
            | StoreRequest::Restart
            | StoreRequest::Verify => true,
            StoreRequest::Reach { goal, aspect } => match (goal, aspect) {
                (_, Aspect::Position) => true,
                (Goal::Primary(_), Aspect::Role | Aspect::Pause) => {
                    self.takes_writes && !self.receives
                }
                (Goal::Primary(goal), Aspect::Members) => {
                    self.replicas <= goal.members.len() as u64
                }
                (Goal::Replica { .. }, _) => !self.takes_writes && self.receives,
                (Goal::Idle, _) => !self.takes_writes && !self.receives,
            },
        }
    }
}

/// Whether the leader relies on the position in the proof of a request.
fn has_position(request: &StoreRequest) -> bool {
    match request {
        StoreRequest::Fence(_) => true,
        StoreRequest::Probe(_)
        | StoreRequest::Rebuild(_)
        | StoreRequest::Restart
        | StoreRequest::Verify => false,
        StoreRequest::Reach { goal, aspect } => match (goal, aspect) {
            (_, Aspect::Position | Aspect::Members) | (Goal::Idle, _) => true,
            (Goal::Primary(goal), Aspect::Pause) => goal.pause.is_some(),
            (Goal::Primary(_), Aspect::Role) | (Goal::Replica { .. }, _) => false,
        },
    }
}

pub trait Conforms: Kind {
    /// What people type at a store. A store may refuse a command that does not fit its state.
    const BY_HAND: &[&[&str]];
    async fn truth(&self) -> Truth;
    async fn type_in(&self, command: &str);
}

/// What corrupts each change of goal in a lap.
#[derive(Debug, Clone, Copy)]
enum Disruption {
    /// The fault, and the number of requests before it.
    Request(Fault, usize),
    /// The agent ends while that request is under way.
    Restart(usize),
    ByHand(&'static [&'static str]),
}

/// When a store begins to hang.
#[derive(Debug)]
enum HangAt {
    /// Between a request and the next observation.
    After(StoreRequest),
    /// Before the request gets its first answer.
    During(StoreRequest),
    AgentRestart,
}

struct Node<S> {
    driver: Reconciler,
    proxy: FaultyProxy,
    store: S,
}

impl<S: Conforms> Node<S> {
    /// Behind the proxy, a store that is down does not refuse connections, so its driver would not
    /// start it. This does, at any moment, as a service manager might.
    async fn observe(&mut self) -> tenure_core::failover::store::Observation {
        if S::FENCE == Fence::Restart {
            self.store.start().expect("it starts");
        }
        self.driver.observe().await
    }

    /// Waits until a store that was fenced has a position again.
    async fn comes_back(&mut self) {
        let is_back = async || match self.observe().await {
            seen if seen.presence == tenure_core::failover::Presence::Running
                && seen.position != Position::Unknown =>
            {
                Ok(())
            }
            seen => Err(format!("{seen:?}")),
        };
        let back = S::WAIT.until("the start after a fence", is_back).await;
        back.unwrap_or_else(|error| panic!("{error}"));
    }
}

struct Trio<S> {
    nodes: Vec<Node<S>>,
    primary: usize,
    epoch: Epoch,
    disruption: Option<Disruption>,
    /// How many changes of goal met their fault.
    struck: usize,
    acknowledged: Vec<u64>,
    writes: u64,
    /// The drivers' settings, in TOML.
    settings: &'static str,
    directory: TempDir,
}

fn endpoint(address: SocketAddr) -> Endpoint {
    Endpoint::new(&address.to_string()).expect("an endpoint")
}

fn driver_of<S: Conforms>(
    store: &S,
    proxy: &FaultyProxy,
    settings: &str,
    directory: &TempDir,
) -> Reconciler {
    let config: toml::Table = store.agent_config(S::SERVICE).parse().expect("TOML");
    let service = &config["services"][0];
    let mut settings: toml::Table = format!("{settings}\nendpoint = '{}'", proxy.address)
        .parse()
        .expect("TOML");
    settings.extend(
        service
            .get("settings")
            .and_then(toml::Value::as_table)
            .cloned()
            .unwrap_or_default(),
    );
    // No change of goal here needs a copy of MariaDB. Without this setting, the driver cannot hide
    // one.
    if S::FENCE == Fence::Setting {
        settings.remove("start");
    }
    let instance = InstanceAt {
        service: ServiceName::new(S::SERVICE).expect("a name"),
        endpoint: endpoint(store.address()),
        directory: directory
            .path()
            .join(format!("agent-{}", store.address().port())),
    };
    driver::parse(
        &STORES,
        service["driver"].as_str().expect("a name"),
        instance,
        settings,
    )
    .expect("valid")
    .reconciler
}

impl<S: Conforms> Trio<S> {
    async fn start(plan: Plan, settings: &'static str) -> Self {
        super::deployment::log();
        let directory = tempfile::tempdir().expect("a directory");
        let mut nodes = Vec::new();
        for node in 1..=3 {
            let mut store = S::prepare(
                &plan,
                directory.path(),
                directory.path().join(format!("store-{node}")),
                node,
            );
            store.start().expect("it starts");
            let proxy = FaultyProxy::to(store.address()).await.expect("a port");
            nodes.push(Node {
                driver: driver_of(&store, &proxy, settings, &directory),
                proxy,
                store,
            });
        }
        for node in &mut nodes {
            node.store.wait_until_up(S::WAIT).await.expect("it answers");
            node.driver.observe().await;
        }
        let mut trio = Self {
            nodes,
            primary: 0,
            epoch: Epoch(0),
            disruption: None,
            struck: 0,
            acknowledged: Vec::new(),
            writes: 0,
            settings,
            directory,
        };
        trio.hand_over_to(0).await;
        trio
    }

    fn others(&self) -> [usize; 2] {
        [(self.primary + 1) % 3, (self.primary + 2) % 3]
    }

    fn primary_goal(&self, members: &[usize]) -> PrimaryGoal {
        let member = |at: &usize| {
            (
                NodeId(*at as u64 + 1),
                endpoint(self.nodes[*at].store.address()),
            )
        };
        PrimaryGoal {
            epoch: self.epoch,
            acks: Acks::WaitFor(1),
            members: members.iter().map(member).collect(),
            pause: None,
        }
    }

    /// The promotion of a store, whose members are the two others.
    fn promotion(&self, at: usize) -> StoreRequest {
        StoreRequest::Reach {
            goal: Goal::Primary(self.primary_goal(&[(at + 1) % 3, (at + 2) % 3])),
            aspect: Aspect::Role,
        }
    }

    fn permission(&self, members: &[usize]) -> StoreRequest {
        StoreRequest::Reach {
            goal: Goal::Primary(self.primary_goal(members)),
            aspect: Aspect::Members,
        }
    }

    fn pausing(&self, pause: Option<Millis>) -> StoreRequest {
        let goal = PrimaryGoal {
            pause,
            ..self.primary_goal(&self.others())
        };
        StoreRequest::Reach {
            goal: Goal::Primary(goal),
            aspect: Aspect::Pause,
        }
    }

    fn following(&self, aspect: Aspect) -> StoreRequest {
        let goal = Goal::Replica {
            epoch: self.epoch,
            primary: endpoint(self.nodes[self.primary].store.address()),
            kind: tenure_core::failover::store::ReplicaKind::Member,
        };
        StoreRequest::Reach { goal, aspect }
    }

    /// Tries a request once, with the trouble of this lap. None unless it has succeeded.
    async fn attempt(&mut self, at: usize, request: &StoreRequest) -> Option<Proof> {
        let node = &mut self.nodes[at];
        let (fault, passing) = match self.disruption {
            Some(Disruption::Request(fault, passing)) => (fault, passing),
            Some(Disruption::Restart(passing)) => (Fault::Delay, passing),
            Some(Disruption::ByHand(commands))
                if matches!(
                    request,
                    StoreRequest::Reach {
                        goal: Goal::Primary(_) | Goal::Replica { .. },
                        aspect: Aspect::Role
                    }
                ) =>
            {
                for command in commands {
                    node.store.type_in(command).await;
                }
                return node.driver.carry_out(request.clone(), None).await.ok();
            }
            Some(Disruption::ByHand(_)) | None => {
                return node.driver.carry_out(request.clone(), None).await.ok();
            }
        };
        node.proxy.arm(fault, passing);
        // A delay lasts until the caller gives up.
        let result = tokio::select! {
            biased;
            () = node.proxy.struck(), if fault == Fault::Delay => None,
            result = node.driver.carry_out(request.clone(), None) => result.ok(),
        };
        let is_struck = node.proxy.disarm();
        self.struck += usize::from(is_struck);
        if is_struck && matches!(self.disruption, Some(Disruption::Restart(_))) {
            node.driver = driver_of(&node.store, &node.proxy, self.settings, &self.directory);
            node.driver.observe().await;
            return None;
        }
        result
    }

    /// Reaches a goal, and checks it after all delayed requests have arrived.
    async fn reach(&mut self, at: usize, request: StoreRequest) {
        let before = self.nodes[at].store.truth().await.offset;
        let result = self.attempt(at, &request).await;
        let (node, disruption) = (&mut self.nodes[at], self.disruption);
        let retry = async || {
            node.observe().await;
            node.driver
                .carry_out(request.clone(), None)
                .await
                .map_err(|error| error.to_string())
        };
        let what = format!("{request:?} after {disruption:?}");
        let result = match result {
            Some(result) => result,
            None => S::WAIT
                .until(what, retry)
                .await
                .unwrap_or_else(|error| panic!("{error}")),
        };
        node.proxy.release().await;
        let is_restart = S::FENCE == Fence::Restart && matches!(request, StoreRequest::Fence(_));
        if is_restart {
            node.comes_back().await;
        }
        let truth = node.store.truth().await;
        assert!(
            truth.fulfils(&request),
            "{request:?} after {disruption:?}: {truth:?}"
        );
        if has_position(&request) && !(is_restart && result.position == Position::Unknown) {
            let position = result.position;
            // A position that is too low is the dangerous one: a failover passes over the instance
            // that has the writes.
            let is_quiet = request == DETACH || request == FENCE;
            // MySQL logs this statement as a transaction of the replica, which is none of the
            // service's writes.
            let is_errant = matches!(disruption, Some(Disruption::ByHand(typed)) if typed.contains(&"FLUSH PRIVILEGES"));
            let least = if is_quiet { truth.offset } else { before } - u64::from(is_errant);
            assert!(
                position
                    .offset()
                    .is_some_and(|offset| (least..=truth.offset).contains(&offset)),
                "{request:?} after {disruption:?}: {position:?}, but {truth:?}, and offset {before} before"
            );
        }
        if request == self.pausing(Some(PAUSE_FOR)) && S::FENCE == Fence::Setting {
            assert!(
                !self.writes_within(Duration::from_millis(30)).await,
                "a write during a pause, after {disruption:?}"
            );
        }
    }

    async fn writes_within(&mut self, within: Duration) -> bool {
        self.writes += 1;
        let Some(mut connection) =
            S::Protocol::connect(self.nodes[self.primary].store.address()).await
        else {
            return false;
        };
        let written = timeout(within, S::PROTOCOL.write(&mut connection, "w", self.writes)).await;
        let is_acknowledged = matches!(written, Ok(Outcome::Acknowledged));
        self.acknowledged
            .extend(is_acknowledged.then_some(self.writes));
        is_acknowledged
    }

    /// Does what the core would do, until both replicas are linked and know their positions.
    async fn link(&mut self) -> Result<(), String> {
        if self.nodes[self.primary].driver.observe().await.role == Observed::Fenced {
            for request in [
                self.promotion(self.primary),
                self.permission(&self.others()),
            ] {
                let done = self.nodes[self.primary]
                    .driver
                    .carry_out(request, None)
                    .await;
                done.map_err(|error| error.to_string())?;
            }
        }
        for at in self.others() {
            let seen = self.nodes[at].observe().await;
            let following = self.following(Aspect::Role);
            if seen.role != (Observed::Following { linked: true }) {
                return Err(format!(
                    "{:?} after {seen:?}",
                    self.nodes[at].driver.carry_out(following, None).await
                ));
            }
            // A new replica of MySQL has no position until its tables have been compared.
            if seen.position == Position::Unknown {
                return Err(format!("no position yet: {seen:?}"));
            }
        }
        Ok(())
    }

    /// Waits until a new write is acknowledged, and every store has all acknowledged writes.
    async fn settle(&mut self) {
        let (what, before) = (
            format!("a write everywhere after {:?}", self.disruption),
            self.acknowledged.len(),
        );
        let settled = S::WAIT.until(what, async || {
            self.link().await?;
            if self.writes == 0 {
                self.nodes[self.primary].store.admit_writers().await;
            }
            if self.acknowledged.len() == before
                && !self.writes_within(Duration::from_millis(500)).await
            {
                return Err("no write is acknowledged".to_owned());
            }
            for node in &self.nodes {
                let missing =
                    S::Protocol::missing(node.store.address(), "w", &self.acknowledged).await;
                if !missing.as_ref().is_ok_and(|missing| missing.is_empty()) {
                    return Err(format!("{} lacks {missing:?}", node.store.address()));
                }
            }
            Ok(())
        });
        settled.await.unwrap_or_else(|error| panic!("{error}"));
    }

    async fn hand_over_to(&mut self, next: usize) {
        (self.primary, self.epoch) = (next, self.epoch.next());
        self.reach(next, self.promotion(next)).await;
        self.reach(next, self.permission(&self.others())).await;
        for at in self.others() {
            self.reach(at, self.following(Aspect::Role)).await;
        }
        self.settle().await;
    }

    /// Freezes the primary, and waits until its driver reports a stall. Returns the last
    /// observation if it never does.
    async fn hang(&mut self, at: HangAt) -> Result<(), String> {
        let what = format!("a stall {at:?}");
        // The driver must last have seen the state from before the request.
        self.nodes[self.primary].driver.observe().await;
        if let HangAt::After(request) = &at {
            self.reach(self.primary, request.clone()).await;
        }
        let node = &mut self.nodes[self.primary];
        node.store.freeze().expect("frozen");
        match at {
            HangAt::After(_) => {}
            HangAt::During(request) => {
                let outcome = node.driver.carry_out(request, None).await;
                assert!(outcome.is_err(), "{what}: {outcome:?}");
            }
            HangAt::AgentRestart => {
                node.driver = driver_of(&node.store, &node.proxy, self.settings, &self.directory);
            }
        }
        let stalls = async || match node.driver.observe().await {
            seen if seen.role == Observed::Nothing && seen.stalled > Millis(0) => Ok(()),
            seen => Err(format!("{seen:?}")),
        };
        let stalled = S::WAIT.until(what, stalls).await;
        node.store.thaw().expect("thawed");
        stalled.map_err(|error| error.to_string())
    }

    async fn lap(&mut self, disruption: Disruption) {
        self.disruption = Some(disruption);
        // A switchover is cancelled, and a replica is left out for a while.
        let (primary, [next, third]) = (self.primary, self.others());
        self.attempt(primary, &self.pausing(Some(PAUSE_FOR))).await;
        self.reach(primary, self.pausing(None)).await;
        self.reach(primary, self.permission(&[next])).await;
        self.reach(primary, self.permission(&[next, third])).await;
        self.settle().await;
        // A switchover.
        self.reach(primary, self.pausing(Some(PAUSE_FOR))).await;
        self.reach(next, self.following(Aspect::Position)).await;
        self.reach(primary, StoreRequest::Fence(FenceKind::Switchover))
            .await;
        self.hand_over_to(next).await;
        // A failover, with goals that the core gives up halfway.
        let (primary, [next, third]) = (self.primary, self.others());
        self.reach(next, DETACH).await;
        self.attempt(next, &self.following(Aspect::Role)).await;
        self.reach(next, DETACH).await;
        self.reach(primary, FENCE).await;
        self.reach(third, DETACH).await;
        self.epoch = self.epoch.next();
        self.attempt(third, &self.promotion(third)).await;
        self.reach(third, FENCE).await;
        self.hand_over_to(third).await;
    }
}

#[allow(clippy::print_stdout, reason = "the figures of the run")]
pub async fn a_driver_reaches_each_goal_whichever_request_is_corrupted<S: Conforms>(plan: Plan) {
    let mut trio = Trio::<S>::start(plan, SETTINGS).await;
    let every = if std::env::var_os("TENURE_CONFORMANCE").is_some() {
        1
    } else {
        SAMPLE_EVERY
    };
    let disruptions: [fn(usize) -> Disruption; 4] = [
        |k| Disruption::Request(Fault::DropAnswer, k),
        |k| Disruption::Request(Fault::Delay, k),
        Disruption::Restart,
        |k| Disruption::Request(Fault::DropRequest, k),
    ];
    for (kind, disruption) in disruptions.into_iter().enumerate() {
        let (first, before) = (kind % every, trio.struck);
        // Beyond this, a driver only repeats its reads while it waits for a link.
        for k in (first..32).step_by(every) {
            let struck = trio.struck;
            trio.lap(disruption(k)).await;
            if trio.struck == struck {
                break;
            }
        }
        println!(
            "{:?} and on: {} faults",
            disruption(first),
            trio.struck - before
        );
        assert!(trio.struck > before, "no fault has struck");
    }
}

pub async fn a_driver_reaches_each_goal_from_a_state_made_by_hand<S: Conforms>(plan: Plan) {
    let mut trio = Trio::<S>::start(plan, SETTINGS).await;
    for commands in S::BY_HAND {
        trio.lap(Disruption::ByHand(commands)).await;
    }
}

/// The leader replaces a primary that hangs only if its driver reports a stall. That must not
/// depend on the moment: a client that repeats a harmful request makes a primary hang just when it
/// begins to take writes.
pub async fn a_driver_reports_a_stall_whenever_its_store_begins_to_hang<S: Conforms>(plan: Plan) {
    let mut trio = Trio::<S>::start(plan, PROBING_SETTINGS).await;
    let (primary, [next, third]) = (trio.primary, trio.others());
    let mut stalls = Vec::new();
    // A switchover is cancelled.
    trio.reach(primary, trio.pausing(Some(PAUSE_FOR))).await;
    stalls.push(trio.hang(HangAt::After(trio.pausing(None))).await);
    // The primary loses its lease, and gets it back.
    if S::FENCE == Fence::Setting {
        stalls.push(trio.hang(HangAt::During(FENCE)).await);
    }
    trio.reach(primary, FENCE).await;
    stalls.push(trio.hang(HangAt::After(trio.promotion(primary))).await);
    stalls.push(trio.hang(HangAt::AgentRestart).await);
    // A failover, whose first candidate hangs before it takes writes.
    trio.reach(primary, FENCE).await;
    trio.reach(next, DETACH).await;
    trio.reach(third, DETACH).await;
    (trio.primary, trio.epoch) = (next, trio.epoch.next());
    stalls.push(trio.hang(HangAt::During(trio.promotion(next))).await);
    (trio.primary, trio.epoch) = (third, trio.epoch.next());
    stalls.push(trio.hang(HangAt::After(trio.promotion(third))).await);
    let unreported: Vec<String> = stalls.into_iter().filter_map(Result::err).collect();
    assert!(unreported.is_empty(), "{unreported:#?}");
}

/// The first lease may be late, and then the first request is a fence. If that is a restart, a
/// failover follows, which needs the position. `opening` makes a new store take writes.
pub async fn a_first_primary_keeps_its_position_through_an_early_fence<S: Conforms>(
    opening: &[&str],
) {
    let directory = tempfile::tempdir().expect("a directory");
    let mut store = S::prepare(
        &Plan::default(),
        directory.path(),
        directory.path().join("store"),
        1,
    );
    store.start().expect("it starts");
    store.wait_until_up(S::WAIT).await.expect("it answers");
    for command in opening {
        store.type_in(command).await;
    }
    assert!(store.truth().await.takes_writes);
    let proxy = FaultyProxy::to(store.address()).await.expect("a port");
    let driver = driver_of(&store, &proxy, SETTINGS, &directory);
    let mut node = Node {
        driver,
        proxy,
        store,
    };
    node.observe().await;
    node.driver.set_goal(Some(Goal::Primary(PrimaryGoal {
        epoch: Epoch(1),
        acks: Acks::WaitFor(0),
        members: Default::default(),
        pause: None,
    })));
    node.driver.carry_out(FENCE, None).await.expect("a fence");
    node.driver.set_goal(Some(Goal::Idle));
    node.comes_back().await;
    let proof = node
        .driver
        .carry_out(DETACH, None)
        .await
        .expect("an answer");
    assert!(proof.position.history().is_some(), "{proof:?}");
}
