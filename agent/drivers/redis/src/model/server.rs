//! One process of Redis: its settings and accounts, and what each command does to the world's
//! store.

use std::collections::BTreeMap;

use tenure_core::store::{FenceKind, RequestError};
use tenure_core::{Endpoint, Millis, Moment, NodeId};
use tenure_world::store::{Process, Store};
use tenure_world::world::World;
use tenure_world::world::model::{At, refused};

use crate::facts::info::{Attached, HistoryPosition, Replication, Upstream};
use crate::facts::{CLOSED, NOWHERE};

/// [`FENCED`](crate::facts::FENCED) as a number.
pub(super) const FENCE: u32 = 2_147_483_647;
/// The driver's default of `min-replicas-max-lag`.
pub(super) const MAX_LAG: u32 = 3;
/// The offset 1 means that a replica has no position, and no real write is so short.
const BYTES_PER_WRITE: u64 = 2;
const BACKLOG_BYTES: u64 = 100 * BYTES_PER_WRITE;
const ENDLESS: Millis = Millis(365 * 86_400_000);

/// The argument of the latest `REPLICAOF`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Following {
    Nobody,
    Nowhere,
    Node(NodeId),
}

#[derive(Clone)]
pub(super) struct Server {
    /// The world's count of restarts when this process began. None before the model has seen the
    /// store.
    restarts: Option<u64>,
    pub(super) run: String,
    pub(super) following: Following,
    pub(super) min_replicas: u32,
    pub(super) max_lag: u32,
    pub(super) is_paused_for_good: bool,
    pub(super) masteruser: String,
    pub(super) announced_ip: String,
    pub(super) announced_port: u16,
    /// The replicas' accounts, with the node that each is for.
    pub(super) accounts: BTreeMap<String, NodeId>,
    /// The offset at which the backlog was created. None without a backlog.
    backlog_since: Option<u64>,
}

/// A process that has started with the fence in its configuration file.
impl Default for Server {
    fn default() -> Self {
        Self {
            restarts: None,
            run: String::new(),
            following: Following::Nobody,
            min_replicas: FENCE,
            max_lag: MAX_LAG,
            is_paused_for_good: false,
            masteruser: String::new(),
            announced_ip: String::new(),
            announced_port: 0,
            accounts: BTreeMap::new(),
            backlog_since: None,
        }
    }
}

/// The host and the port of an instance.
pub(super) fn address(at: At) -> (String, u16) {
    let port = u16::try_from(at.service + 1).expect("in range");
    (format!("n{}", at.node), port)
}

pub(super) fn endpoint(at: At) -> Endpoint {
    let (host, port) = address(at);
    Endpoint::new(&format!("{host}:{port}")).expect("a valid value")
}

/// The node that has this host name.
pub(super) fn node_at(host: &str) -> u64 {
    host.trim_start_matches('n')
        .parse()
        .expect("the name of a node")
}

pub(super) fn store_of(world: &World, at: At) -> &Store {
    world
        .store_of(at.node, at.service)
        .expect("the node has a store")
}

/// The instances that follow this one, with or without a link.
fn followers(world: &World, primary: At) -> impl Iterator<Item = At> {
    let follows = move |node: &u64| {
        let store = world.store_of(*node, primary.service);
        store.is_some_and(|store| store.follows == Some(NodeId(primary.node)))
    };
    world
        .node_ids()
        .filter(follows)
        .map(move |node| At { node, ..primary })
}

/// The replicas that have a connection to this instance.
pub(super) fn attached_to(world: &World, primary: At) -> impl Iterator<Item = At> {
    followers(world, primary).filter(|follower| {
        let store = store_of(world, *follower);
        store.linked || store.is_receiving_all()
    })
}

impl Server {
    /// Follows a restart, a link that has come up, and an operator's fence.
    pub(super) fn catch_up(&mut self, world: &mut World, at: At) {
        let store = store_of(world, at);
        if self.restarts != Some(store.restarts) && store.process != Process::Gone {
            self.start(world, at);
        }
        let store = store_of(world, at);
        if store.linked {
            self.backlog_since
                .get_or_insert(store.offset_at(store.log.len()));
        }
        if store.fenced && self.min_replicas != FENCE {
            self.min_replicas = FENCE;
        }
    }

    /// Now and then, while clients write, an operator takes the fence off a replica.
    pub(super) fn maybe_drift(&mut self, world: &mut World, at: At) {
        if world.writing && self.following != Following::Nobody && world.dice.percent(1) {
            self.require_replicas(world, at, 0, self.max_lag);
        }
    }

    /// A new process is a primary under a new replication id. Only an RDB file names the previous
    /// id.
    fn start(&mut self, world: &mut World, at: At) {
        let history = world.new_history();
        let store = world.store_at(at);
        *self = Self {
            restarts: Some(store.restarts),
            run: format!("{:08x}{:08x}", at.node, store.restarts),
            ..Self::default()
        };
        store.bytes_per_write = BYTES_PER_WRITE;
        let offset = store.offset_at(store.log.len());
        if offset > 0 {
            store.branch(store.epoch, history);
            self.backlog_since = Some(offset);
        } else {
            store.forget_history(history);
        }
        store.lacks_login = true;
        store.quiesced_until = Moment(0);
        for replica in Vec::from_iter(followers(world, at)) {
            world.store_at(replica).lacks_login = true;
        }
        self.enforce(world, at);
    }

    /// Makes the world's store obey the present settings and accounts.
    fn enforce(&self, world: &mut World, at: At) {
        let store = world.store_at(at);
        store.writable = self.following == Following::Nobody;
        // With a maximum lag of 0, Redis ignores `min-replicas-to-write`.
        let is_closed = self.min_replicas == FENCE && (self.max_lag > 0 || self.is_paused_for_good);
        store.fenced = store.writable && is_closed;
        world.permit(at, Some(self.accounts.values().copied().collect()));
    }

    /// The section `replication` of `INFO`.
    pub(super) fn replication(&self, world: &World, at: At) -> Replication {
        let store = store_of(world, at);
        let upstream = |(host, port)| Upstream {
            host,
            port,
            linked: store.linked,
            syncing: store.is_receiving_all(),
            read_only: true,
        };
        // The history is the last thing that Redis takes from a file.
        let has_history = store.history != 0 && world.now >= store.loads_until;
        let track = if has_history {
            HistoryPosition {
                history: format!("h{}", store.history),
                offset: store.offset_at(store.log.len()),
                before: store
                    .previous_history()
                    .map(|(history, until)| (format!("h{history}"), until)),
            }
        } else {
            HistoryPosition {
                history: self.run.clone(),
                offset: 0,
                before: None,
            }
        };
        let attached = |replica| {
            let (host, port) = address(replica);
            Attached {
                host,
                port,
                state: crate::facts::info::LinkState::Online,
            }
        };
        let oldest =
            |since: u64| since.clamp(track.offset.saturating_sub(BACKLOG_BYTES), track.offset) + 1;
        Replication {
            upstream: match self.following {
                Following::Nobody => None,
                Following::Nowhere => Some(upstream((NOWHERE.0.to_owned(), NOWHERE.1))),
                Following::Node(NodeId(node)) => Some(upstream(address(At { node, ..at }))),
            },
            attached: attached_to(world, at).map(attached).collect(),
            backlog_from: self.backlog_since.filter(|_| has_history).map(oldest),
            is_at_start: track.offset == 0,
            track,
        }
    }

    /// The state of the link, as `ROLE` shows it.
    pub(super) fn link(&self, store: &Store) -> &'static str {
        match self.following {
            Following::Nobody => "",
            Following::Node(_) if store.linked => "connected",
            Following::Node(_) if store.is_receiving_all() => "sync",
            Following::Node(_) if !store.lacks_login && !store.barred => "connecting",
            Following::Node(_) | Following::Nowhere => "connect",
        }
    }

    /// `CONFIG SET` of `min-replicas-to-write` and `min-replicas-max-lag`.
    pub(super) fn require_replicas(&mut self, world: &mut World, at: At, count: u32, max_lag: u32) {
        self.min_replicas = count;
        self.max_lag = max_lag;
        self.enforce(world, at);
    }

    /// `CLIENT PAUSE`, which never shortens a pause. None stands for
    /// [`commands::ENDLESS`](crate::commands::ENDLESS).
    pub(super) fn pause(&mut self, world: &mut World, at: At, lasting: Option<Millis>) {
        let until = world.now.after(lasting.unwrap_or(ENDLESS));
        let store = world.store_at(at);
        store.quiesced_until = store.quiesced_until.max(until);
        self.is_paused_for_good |= lasting.is_none();
    }

    pub(super) fn unpause(&mut self, world: &mut World, at: At) {
        world.store_at(at).quiesced_until = Moment(0);
        self.is_paused_for_good = false;
        self.enforce(world, at);
    }

    /// `REPLICAOF`. Redis refuses it while it loads its data.
    pub(super) fn replicate_from(
        &mut self,
        world: &mut World,
        at: At,
        wanted: Following,
    ) -> Result<(), RequestError> {
        if world.now < store_of(world, at).loads_until {
            return Err(refused("LOADING Redis is loading the dataset in memory"));
        }
        let before = std::mem::replace(&mut self.following, wanted);
        world.detach_store(at);
        match wanted {
            Following::Nobody if before == Following::Nobody => {}
            Following::Nobody => self.begin_history(world, at),
            Following::Nowhere => drop(world.fence_store(at, FenceKind::Full)),
            Following::Node(node) => world.store_at(at).follow(node),
        }
        self.enforce(world, at);
        Ok(())
    }

    fn begin_history(&self, world: &mut World, at: At) {
        let history = world.new_history();
        let store = world.store_at(at);
        store.branch(store.epoch, history);
    }

    /// A primary creates its backlog for its first replica.
    pub(super) fn create_backlog(&mut self, store: &Store) {
        self.backlog_since
            .get_or_insert(store.offset_at(store.log.len()));
    }

    /// `PSYNC` for all data. Without a backlog, Redis takes a new replication id for that and
    /// forgets the previous one.
    pub(super) fn send_all(&mut self, world: &mut World, at: At) {
        if self.backlog_since.is_none() {
            let history = world.new_history();
            world.store_at(at).forget_history(history);
        }
        self.create_backlog(store_of(world, at));
    }

    /// [`commands::fence`](crate::commands::fence) and
    /// [`commands::orderly_fence`](crate::commands::orderly_fence).
    pub(super) fn fence(&mut self, world: &mut World, at: At, kind: FenceKind) {
        match kind {
            FenceKind::Full => {
                self.require_replicas(world, at, FENCE, MAX_LAG);
                let _takes_no_writes_while_loading =
                    self.replicate_from(world, at, Following::Nowhere);
                self.unpause(world, at);
            }
            FenceKind::Switchover => {
                self.pause(world, at, None);
                self.require_replicas(world, at, FENCE, 0);
            }
        }
    }

    pub(super) fn make_account(
        &mut self,
        world: &mut World,
        at: At,
        account: &str,
        replica: NodeId,
    ) {
        self.accounts.insert(account.to_owned(), replica);
        self.enforce(world, at);
    }

    /// The password goes with the account, so the replica's login does not work for a later account
    /// of the same name.
    pub(super) fn delete_account(&mut self, world: &mut World, at: At, account: &str) {
        let deleted = self.accounts.remove(account);
        let replica = followers(world, at).find(|follower| Some(NodeId(follower.node)) == deleted);
        if let Some(replica) = replica {
            world.store_at(replica).lacks_login = true;
        }
        self.enforce(world, at);
    }

    pub(super) fn close_login(&mut self, world: &mut World, at: At) {
        CLOSED.clone_into(&mut self.masteruser);
        world.store_at(at).lacks_login = true;
    }
}
