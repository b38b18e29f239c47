//! A store in memory that replicates as directed, with its driver and its writers. It needs no outside program.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use tenure_agent::driver::{Driver, DriverError, DriverFuture, PresenceSender, PresenceWatch};
use tenure_agent::{AgentConfig, Launch};
use tenure_core::agent::{Action, ActionResult, Observation, Observed};
use tenure_core::{Endpoint, Health, Millis, Note, Position, Presence, Rejoin, Writes};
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
    message: Vec<Action>,
}

type Stores = BTreeMap<SocketAddr, Running>;

/// The running stores of all tests. A writer knows only an address, and each store has reserved its own.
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
    /// The actions that the store received, except those that change nothing for a primary that serves.
    pub fn message(&self) -> Vec<Action> {
        use Action::{Measure, Permit, Probe};
        let mut message = stores()[&self.at].message.clone();
        message.retain(|it| !matches!(it, Measure | Probe { .. } | Permit { .. }));
        message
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
        Launch::new(config).with_driver(service, Box::new(self.clone()))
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
        let follows = stores().get(&self.at).and_then(|it| it.follows);
        let is_right = follows.unwrap_or(self.at) == primary;
        is_right
            .then_some(())
            .ok_or(format!("it follows {follows:?}"))
    }
}

fn answers(stores: &Stores, at: SocketAddr) -> bool {
    stores.get(&at).is_some_and(|it| it.frozen_since.is_none())
}

/// The replicas that would get a write of this store. None if it takes no write now.
fn attached(stores: &Stores, at: SocketAddr) -> Option<Vec<SocketAddr>> {
    let primary = stores.get(&at).filter(|it| it.frozen_since.is_none())?;
    let is_permitted = |place| {
        primary
            .permitted
            .as_ref()
            .is_none_or(|it| it.contains(place))
    };
    let follow = stores
        .iter()
        .filter(|(place, it)| it.follows == Some(at) && is_permitted(*place));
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
        let Some(primary) = stores.get(at).filter(|it| it.frozen_since.is_none()) else {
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
        for (_, number) in stores()[&address].data.iter().filter(|it| it.0 == writer) {
            missing.remove(number);
        }
        Ok(missing)
    }
}

fn position(store: &Running) -> Position {
    Position::at(
        tenure_core::HistoryId::new("one").expect("a short name"),
        store.data.len() as u64,
    )
}

impl Driver for Memory {
    fn observe(&mut self) -> DriverFuture<'_, Observation> {
        Box::pin(async {
            let stores = stores();
            let Some(store) = stores.get(&self.at) else {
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
            let stalled = store.frozen_since.map_or(0, |it| it.elapsed().as_millis());
            Observation {
                presence: Presence::Running,
                run: store.run,
                health: Health::Healthy,
                role,
                position: position(store),
                stalled: Millis(stalled as u64),
                writes: match attached(&stores, self.at) {
                    Some(_) => Writes::Confirmed,
                    None => Writes::Failing,
                },
                ..Observation::nothing()
            }
        })
    }

    fn act(&mut self, action: Action) -> DriverFuture<'_, Result<ActionResult, DriverError>> {
        Box::pin(async move {
            let mut stores = stores();
            if let Action::Probe { primary } = &action {
                return Ok(ActionResult::Sees(answers(&stores, address(primary))));
            }
            let mut source = None;
            if let Action::Follow { primary, .. } = &action {
                source = stores.get(&address(primary)).map(|it| it.data.clone());
            }
            let store = stores.get_mut(&self.at);
            let Some(store) = store.filter(|it| it.frozen_since.is_none()) else {
                return Err(DriverError::Unreachable {
                    endpoint: self.at.to_string(),
                    why: "it does not answer".to_owned(),
                });
            };
            store.message.push(action.clone());
            Ok(obey(store, action, source))
        })
    }

    fn presence(&mut self) -> PresenceWatch {
        self.presence.watch()
    }
}

fn obey(store: &mut Running, action: Action, source: Option<Vec<(String, u64)>>) -> ActionResult {
    match action {
        Action::Promote {
            write_acks, strict, ..
        } => {
            (store.follows, store.writable, store.paused) = (None, true, false);
            store.write_acks = if strict { write_acks as usize } else { 0 };
            return ActionResult::Done;
        }
        Action::Follow { primary, .. } => {
            (store.writable, store.paused) = (false, false);
            store.follows = Some(address(&primary));
            return ActionResult::Follows(source.map(|source| {
                let (outcome, note) = match source.starts_with(&store.data) {
                    true => (Rejoin::Behind, "it has no extra writes"),
                    false => (Rejoin::Diverged, "its extra writes are dropped"),
                };
                store.data = source;
                (outcome, Note::new(note).expect("short"))
            }));
        }
        Action::Resume => {
            store.paused = false;
            return ActionResult::Done;
        }
        Action::Permit { members } => {
            store.permitted = Some(members.values().map(address).collect());
            return ActionResult::Permits(position(store));
        }
        Action::Fence { .. } => (store.writable, store.paused) = (false, false),
        Action::Detach => store.follows = None,
        Action::Quiesce { .. } => store.paused = true,
        Action::Measure | Action::Probe { .. } => {}
    }
    ActionResult::At(position(store))
}
