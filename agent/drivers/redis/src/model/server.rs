//! One process of Redis: its settings and accounts, and what each command does to the world's
//! store.

use std::collections::BTreeMap;

use tenure_core::failover::store::{FenceKind, RequestError};
use tenure_core::values::{Endpoint, Epoch, Millis, Moment, NodeId};
use tenure_world::store::{Process, Store};
use tenure_world::world::World;
use tenure_world::world::model::{At, refused};

use crate::commands::{Change, Words};
use crate::facts::account::replica_of;
use crate::facts::info::{Attached, HistoryPosition, Replication, Upstream};
use crate::facts::{CLOSED, NOWHERE, acks};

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
    /// Whether its configuration has `appendonly yes` and `appendfsync always`.
    pub(super) syncs_each_write: bool,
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
            syncs_each_write: false,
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
        if self.syncs_each_write {
            world.store_at(at).have_synced();
        }
    }

    /// Now and then, while clients write, an operator takes the fence off a replica, or makes Redis
    /// sync each write from then on.
    pub(super) fn maybe_drift(&mut self, world: &mut World, at: At) {
        if world.writing && self.following != Following::Nobody && world.dice.percent(1) {
            self.require_replicas(world, at, 0, self.max_lag);
        }
        if world.writing && world.store_at(at).is_open() && world.dice.below(200) == 0 {
            self.syncs_each_write = true;
            world.store_at(at).have_synced();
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
            syncs_each_write: self.syncs_each_write,
            ..Self::default()
        };
        if self.syncs_each_write {
            store.forget_history(history);
        }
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

    /// Runs all commands, and returns the first error.
    pub(super) fn execute(
        &mut self,
        world: &mut World,
        at: At,
        change: &Change,
    ) -> Result<(), RequestError> {
        let commands = change.commands().iter();
        let results = Vec::from_iter(commands.map(|command| self.obey(world, at, command)));
        results.into_iter().collect()
    }

    /// Runs the commands of a fence. Redis refuses `REPLICAOF` while it loads its data, but takes
    /// no writes then either.
    pub(super) fn fence(&mut self, world: &mut World, at: At, fence: &Change) {
        let _is_loading = self.execute(world, at, fence);
    }

    /// As [`Self::execute`], for the commands of a promotion, which the world must check.
    pub(super) fn execute_promotion(
        &mut self,
        world: &mut World,
        at: At,
        change: &Change,
        epoch: Epoch,
    ) -> Result<(), RequestError> {
        // A history that begins now is that of the new epoch.
        world.store_at(at).epoch = epoch;
        let mut result = Ok(());
        for command in change.commands() {
            result = result.and(self.obey(world, at, command));
            if command[0] == "REPLICAOF" && self.following == Following::Nobody {
                // The world's clients are behind durable proxies, which read this number.
                let acks = acks::read(self.announced_ip.as_bytes()).unwrap_or(0);
                world.promote_store(at, epoch, acks);
                self.create_backlog(store_of(world, at));
            }
        }
        result
    }

    fn obey(&mut self, world: &mut World, at: At, command: &Words) -> Result<(), RequestError> {
        match Vec::from_iter(command.iter().map(String::as_str))[..] {
            ["CONFIG", "SET", name, value] => self.set(world, at, name, value),
            ["REPLICAOF", "NO", "ONE"] => self.replicate_from(world, at, Following::Nobody)?,
            ["REPLICAOF", host, _] if host == NOWHERE.0 => {
                self.replicate_from(world, at, Following::Nowhere)?;
            }
            ["REPLICAOF", host, _] => {
                self.replicate_from(world, at, Following::Node(NodeId(node_at(host))))?;
            }
            ["CLIENT", "PAUSE", lasting, "WRITE"] => {
                self.pause(world, at, Millis(lasting.parse().expect("a number")));
            }
            ["CLIENT", "UNPAUSE"] => self.unpause(world, at),
            // A replica's connection has the number of its node.
            ["CLIENT", "KILL", "ID", id] => {
                let node = id.parse().expect("a number");
                world.store_at(At { node, ..at }).unlink();
            }
            ["CLIENT", "KILL", "TYPE", "replica"] => {
                for replica in Vec::from_iter(attached_to(world, at)) {
                    world.store_at(replica).unlink();
                }
            }
            ["ACL", "SETUSER", account, "on", ..] => self.make_account(world, at, account),
            ["ACL", "DELUSER", account] => self.delete_account(world, at, account),
            ["CLIENT", "KILL", "TYPE", "normal" | "pubsub"]
            | ["CONFIG", "GET", _]
            | ["INFO", _] => {}
            _ => unreachable!("the model does not know {command:?}"),
        }
        Ok(())
    }

    fn set(&mut self, world: &mut World, at: At, name: &str, value: &str) {
        let number = || value.parse().expect("a number");
        match (name, value) {
            ("min-replicas-to-write", _) => {
                self.require_replicas(world, at, number(), self.max_lag)
            }
            ("min-replicas-max-lag", _) => {
                self.require_replicas(world, at, self.min_replicas, number());
            }
            ("replica-announce-ip", _) => value.clone_into(&mut self.announced_ip),
            ("replica-announce-port", _) => self.announced_port = value.parse().expect("a port"),
            ("masteruser", _) => value.clone_into(&mut self.masteruser),
            ("masterauth", CLOSED) => world.store_at(at).lacks_login = true,
            ("replica-read-only", "yes") => {}
            _ => unreachable!("the model never sets {name} to {value}"),
        }
    }

    fn require_replicas(&mut self, world: &mut World, at: At, count: u32, max_lag: u32) {
        self.min_replicas = count;
        self.max_lag = max_lag;
        self.enforce(world, at);
    }

    /// `CLIENT PAUSE`, which never shortens a pause.
    fn pause(&mut self, world: &mut World, at: At, lasting: Millis) {
        let until = world.now.after(lasting.min(ENDLESS));
        let store = world.store_at(at);
        store.quiesced_until = store.quiesced_until.max(until);
        self.is_paused_for_good |= lasting >= ENDLESS;
    }

    fn unpause(&mut self, world: &mut World, at: At) {
        world.store_at(at).quiesced_until = Moment(0);
        self.is_paused_for_good = false;
        self.enforce(world, at);
    }

    /// `REPLICAOF`. Redis refuses it while it loads its data.
    fn replicate_from(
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

    fn make_account(&mut self, world: &mut World, at: At, account: &str) {
        let (host, _) = replica_of(account).split_once(':').expect("an address");
        let replica = NodeId(node_at(host));
        self.accounts.insert(account.to_owned(), replica);
        self.enforce(world, at);
    }

    /// The password goes with the account, so the replica's login does not work for a later account
    /// of the same name.
    fn delete_account(&mut self, world: &mut World, at: At, account: &str) {
        let deleted = self.accounts.remove(account);
        let replica = followers(world, at).find(|follower| Some(NodeId(follower.node)) == deleted);
        if let Some(replica) = replica {
            world.store_at(replica).lacks_login = true;
        }
        self.enforce(world, at);
    }
}
