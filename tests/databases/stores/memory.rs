//! A store in memory that replicates as directed, with its driver and its writers. It needs no
//! outside program.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};

use tenure_agent::{AgentConfig, Launch};
use tenure_client::store::{
    Aspect, Attempt, FenceKind, FenceResult, Goal, Next, Observation, Observed, PresenceSender,
    Proof, Purpose, Reconciler, StepKind, StoreError, StoreRequest, WriteAccess,
};
use tenure_core::failover::{Presence, Writes};
use tenure_core::records::{Health, Rejoin};
use tenure_core::values::{Endpoint, Millis, Note, Position};
use testkit::deployment::config;
use testkit::failover::{network::Host, trace::Outcome, writer::Protocol};
use testkit::process::ProcessError;
use testkit::store::Store;

use super::deployment::{Kind, Plan};

/// What one running store holds and does.
#[derive(Debug, Default)]
struct Running {
    run: u64,
    data: Vec<(String, u64)>,
    writable: bool,
    write_acks: usize,
    paused: bool,
    frozen_since: Option<Instant>,
    follows: Option<SocketAddr>,
    permitted: Option<BTreeSet<SocketAddr>>,
    /// How its history compared with its primary's when it attached last.
    rejoin: Option<(Rejoin, Note)>,
    received: Vec<StoreRequest>,
}

type Stores = BTreeMap<SocketAddr, Running>;

/// The running stores of all tests. A writer knows only an address, and each store has reserved its
/// own.
fn stores() -> MutexGuard<'static, Stores> {
    static STORES: Mutex<Stores> = Mutex::new(BTreeMap::new());
    STORES.lock()
}

fn address(endpoint: &Endpoint) -> SocketAddr {
    endpoint.as_str().parse().expect("an address")
}

/// One instance. A clone is its driver.
#[derive(Clone)]
pub struct Memory {
    at: SocketAddr,
    runs: u64,
    presence: PresenceSender,
}

impl Memory {
    /// The requests that have changed the store, except those that change nothing for a primary
    /// that serves.
    pub fn received(&self) -> Vec<StoreRequest> {
        let mut received = stores()[&self.at].received.clone();
        received.retain(|request| !matches!(request.of_primary(), Some((_, Aspect::Members))));
        received
    }

    /// The store, if it answers.
    fn reach<'a>(&self, stores: &'a mut Stores) -> Result<&'a mut Running, StoreError> {
        let store = stores
            .get_mut(&self.at)
            .filter(|store| store.frozen_since.is_none());
        store.ok_or_else(|| StoreError::Unreachable {
            endpoint: self.at.to_string(),
            why: "it does not answer".to_owned(),
        })
    }

    fn set_frozen(&self, since: Option<Instant>) -> Result<(), ProcessError> {
        stores().get_mut(&self.at).expect("it runs").frozen_since = since;
        Ok(())
    }
}

impl Kind for Memory {
    type Protocol = Append;
    const PROTOCOL: Append = Append;

    fn prepare(_: &Plan, _: &Path, _: PathBuf, _: u64) -> Self {
        Self {
            at: Host::LOOPBACK.free_address().expect("a port"),
            runs: 0,
            presence: PresenceSender::default(),
        }
    }

    fn launch(&self, config: AgentConfig) -> Launch {
        let service = Self::SERVICE.parse().expect("a name");
        let reconciler = Reconciler::new(self.clone()).with_presence(self.presence.watch());
        Launch::new(config).with_driver(service, reconciler.into())
    }

    async fn contents(&self) -> Option<String> {
        Some(format!("{:?}", stores().get(&self.at)?.data))
    }
}

impl Store for Memory {
    const SERVICE: &str = "store";
    const RESTARTED_BY_AGENT: bool = false;

    fn address(&self) -> SocketAddr {
        self.at
    }

    fn agent_config(&self, service: &str) -> String {
        config::service(service, "embedded", self.at)
    }

    fn start(&mut self) -> Result<(), ProcessError> {
        self.runs += 1;
        stores().entry(self.at).or_insert(Running {
            run: self.runs,
            ..Running::default()
        });
        self.presence.say(Presence::Running);
        Ok(())
    }

    fn kill(&mut self) -> Result<(), ProcessError> {
        stores().remove(&self.at);
        self.presence.say(Presence::Exited);
        Ok(())
    }

    fn freeze(&self) -> Result<(), ProcessError> {
        self.set_frozen(Some(Instant::now()))
    }

    fn thaw(&self) -> Result<(), ProcessError> {
        self.set_frozen(None)
    }

    fn check(&mut self) -> Result<(), ProcessError> {
        Ok(())
    }

    async fn is_up(&self) -> bool {
        answers(&stores(), self.at)
    }

    async fn replicates(&self, primary: SocketAddr) -> Result<(), String> {
        let follows = stores().get(&self.at).and_then(|store| store.follows);
        let is_right = follows.unwrap_or(self.at) == primary;
        is_right
            .then_some(())
            .ok_or(format!("it follows {follows:?}"))
    }
}

fn answers(stores: &Stores, at: SocketAddr) -> bool {
    stores
        .get(&at)
        .is_some_and(|store| store.frozen_since.is_none())
}

/// The replicas that would get a write of this store. None if it takes no write now.
fn attached(stores: &Stores, at: SocketAddr) -> Option<Vec<SocketAddr>> {
    let primary = stores
        .get(&at)
        .filter(|store| store.frozen_since.is_none())?;
    let is_permitted = |place| {
        primary
            .permitted
            .as_ref()
            .is_none_or(|permitted| permitted.contains(place))
    };
    let follow = stores
        .iter()
        .filter(|(place, store)| store.follows == Some(at) && is_permitted(*place));
    let replicas: Vec<SocketAddr> = follow.map(|(place, _)| *place).collect();
    // Like Redis, a primary refuses writes until enough replicas are attached.
    (primary.writable && !primary.paused && replicas.len() >= primary.write_acks)
        .then_some(replicas)
}

/// Appends a write to the primary and to its attached replicas.
#[derive(Clone, Copy)]
pub struct Append;

impl Protocol for Append {
    type Connection = SocketAddr;
    const PAUSES_AFTER_UNKNOWN: bool = true;

    async fn connect(address: SocketAddr) -> Option<SocketAddr> {
        Some(address)
    }

    async fn write(self, at: &mut SocketAddr, writer: &str, number: u64) -> Outcome {
        let mut stores = stores();
        let Some(primary) = stores.get(at).filter(|store| store.frozen_since.is_none()) else {
            return Outcome::Unknown;
        };
        let Some(replicas) = attached(&stores, *at) else {
            return Outcome::Refused("not now".to_owned());
        };
        let mut data = primary.data.clone();
        data.push((writer.to_owned(), number));
        for place in replicas.into_iter().chain([*at]) {
            stores.entry(place).or_default().data.clone_from(&data);
        }
        Outcome::Acknowledged
    }

    async fn missing(
        address: SocketAddr,
        writer: &str,
        numbers: &[u64],
    ) -> Result<BTreeSet<u64>, testkit::Error> {
        let mut missing = BTreeSet::from_iter(numbers.iter().copied());
        for (_, number) in stores()[&address]
            .data
            .iter()
            .filter(|write| write.0 == writer)
        {
            missing.remove(number);
        }
        Ok(missing)
    }
}

fn position(store: &Running) -> Position {
    Position::at(
        tenure_core::values::HistoryId::new("one").expect("a short name"),
        store.data.len() as u64,
    )
}

fn observe(stores: &Stores, at: SocketAddr) -> Observation {
    let Some(store) = stores.get(&at) else {
        return Observation {
            presence: Presence::Exited,
            ..Observation::nothing()
        };
    };
    let role = match store.follows {
        Some(primary) => Observed::Following {
            linked: stores.contains_key(&primary),
        },
        None if store.writable => Observed::Writable,
        None => Observed::Fenced,
    };
    let stalled = store
        .frozen_since
        .map_or(0, |since| since.elapsed().as_millis());
    Observation {
        presence: Presence::Running,
        run: store.run,
        health: match store.frozen_since {
            Some(_) => Health::Failing,
            None => Health::Healthy,
        },
        role,
        position: position(store),
        stalled: Millis(stalled as u64),
        writes: match attached(stores, at) {
            Some(_) => Writes::Confirmed,
            None => Writes::Failing,
        },
        ..Observation::nothing()
    }
}

/// What the driver has read.
pub struct MemoryFacts {
    seen: Observation,
    rejoin: Option<(Rejoin, Note)>,
}

/// Applies one aspect of a goal.
#[derive(Debug)]
pub struct MemoryStep {
    goal: Goal,
    aspect: Aspect,
}

impl fmt::Display for MemoryStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "applying {:?} of {:?}", self.aspect, self.goal)
    }
}

impl tenure_client::Store for Memory {
    type Facts = MemoryFacts;
    type Step = MemoryStep;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<MemoryFacts, StoreError> {
        let mut stores = stores();
        let rejoin = match purpose {
            Purpose::Observation => None,
            Purpose::Goal(..) => self.reach(&mut stores)?.rejoin.clone(),
        };
        Ok(MemoryFacts {
            seen: observe(&stores, self.at),
            rejoin,
        })
    }

    fn plan(facts: &MemoryFacts, goal: &Goal, attempt: &Attempt<MemoryStep>) -> Next<MemoryStep> {
        if attempt.aspect != Aspect::Position && attempt.taken.is_empty() {
            let step = MemoryStep {
                goal: goal.clone(),
                aspect: attempt.aspect,
            };
            return Next::step(StepKind::Role, step);
        }
        Next::Reached(Proof {
            rejoin: facts
                .rejoin
                .clone()
                .filter(|_| attempt.aspect == Aspect::Role),
            ..Proof::at(facts.seen.position.clone())
        })
    }

    async fn run(
        &mut self,
        step: &MemoryStep,
        facts: &MemoryFacts,
        _: &WriteAccess,
    ) -> Result<(), StoreError> {
        let mut stores = stores();
        let source = match &step.goal {
            Goal::Replica { primary, .. } => stores
                .get(&address(primary))
                .map(|source| source.data.clone()),
            Goal::Primary(_) | Goal::Idle => None,
        };
        let store = self.reach(&mut stores)?;
        if store.run != facts.seen.run {
            let what = "the store has restarted since it was read".to_owned();
            return Err(StoreError::UnderWay { what });
        }
        store.received.push(StoreRequest::Reach {
            goal: step.goal.clone(),
            aspect: step.aspect,
        });
        obey(store, step, source);
        Ok(())
    }

    async fn fence(&mut self, kind: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        let mut stores = stores();
        let store = self.reach(&mut stores)?;
        store.received.push(StoreRequest::Fence(kind));
        store.writable = false;
        store.paused = false;
        Ok(FenceResult::At(position(store)))
    }

    fn run_number(&self, facts: &MemoryFacts) -> u64 {
        facts.seen.run
    }

    fn report(&mut self, facts: MemoryFacts) -> Observation {
        facts.seen
    }

    async fn answers(&mut self, primary: &Endpoint) -> Result<Option<bool>, StoreError> {
        Ok(Some(answers(&stores(), address(primary))))
    }
}

/// `source` has the data of the primary to follow, if that primary runs.
fn obey(store: &mut Running, step: &MemoryStep, source: Option<Vec<(String, u64)>>) {
    match (&step.goal, step.aspect) {
        (_, Aspect::Position) => {}
        (Goal::Primary(goal), Aspect::Role) => {
            store.follows = None;
            store.writable = true;
            store.paused = false;
            store.write_acks = goal.acks.replicas() as usize;
        }
        (Goal::Primary(goal), Aspect::Pause) => store.paused = goal.pause.is_some(),
        (Goal::Primary(goal), Aspect::Members) => {
            store.permitted = Some(goal.members.values().map(address).collect());
        }
        (Goal::Replica { primary, .. }, _) => {
            store.writable = false;
            store.paused = false;
            store.follows = Some(address(primary));
            store.rejoin = source.map(|source| {
                let (outcome, note) = if source.starts_with(&store.data) {
                    (Rejoin::Behind, "the primary's history covers its position")
                } else {
                    (Rejoin::Diverged, "its extra writes are dropped")
                };
                store.data = source;
                (outcome, Note::new(note).expect("short"))
            });
        }
        (Goal::Idle, _) => store.follows = None,
    }
}
