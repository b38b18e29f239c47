//! What the servers do without a step: they restart, connect to their primaries, and apply their
//! relay logs.

use tenure_core::values::{Millis, NodeId};
use tenure_world::store::{Process, common};
use tenure_world::world::World;

use super::Sql;
use super::server::{Receiver, Server};
use crate::facts::dialect::Dialect;

/// How often the world lets the servers work.
pub(super) const TICK: Millis = Millis(5);

const PURGED: &str = "the primary has purged binary logs that the replica needs";
const DIVERGED: &str = "the replica has GTIDs that are not in the primary's binary log";

impl Sql {
    /// Deals with what the world has done to the stores since the model was called last.
    pub(super) fn follow_world(&mut self, world: &mut World) {
        let dialect = self.dialect();
        for (&node, instance) in &mut self.instances {
            let store = world.node_mut(node).stores[self.service].as_mut().unwrap();
            let server = &mut instance.server;
            if server.restarts != store.restarts {
                store.pause(tenure_core::values::Moment(0), None);
                server.restarted(&self.transactions, store);
                if store.log.is_empty() {
                    // A new data directory has a new `server_uuid`. MariaDB's `server_id` is in the
                    // configuration.
                    if dialect == Dialect::MySql {
                        server.author = self.next_author;
                        self.next_author += 1;
                    }
                    *server = Server::new(dialect, server.author, server.apply_time);
                    server.restarts = store.restarts;
                }
            }
            if store.writable {
                server.apply(&mut self.transactions, &store.log, store.log.len());
            }
        }
    }

    pub(super) fn let_servers_work(&mut self, world: &mut World) {
        for node in world.node_ids() {
            if self.instances.contains_key(&node) && self.store(world, node).writable {
                self.admit_replicas(world, node);
                self.check_wait(world, node);
            }
        }
        for node in world.node_ids() {
            if !self.instances.contains_key(&node) {
                continue;
            }
            self.end_work_of_dead_agent(world, node);
            self.go_on_copying(world, node);
            if !world.runs(node) || self.store(world, node).process != Process::Running {
                continue;
            }
            self.connect(world, node);
            self.go_on_deposing(world, node);
            self.let_operator_rebuild(world, node);
            let log = &self.store(world, node).log;
            let server = &mut self.instances.get_mut(&node).unwrap().server;
            server.keep_applying(&mut self.transactions, log, world.now);
        }
    }

    /// The nodes whose replicas are connected to this server.
    pub(super) fn attached<'a>(
        &'a self,
        world: &'a World,
        primary: u64,
    ) -> impl Iterator<Item = u64> + 'a {
        self.instances.keys().copied().filter(move |node| {
            let store = self.store(world, *node);
            store.linked && store.follows == Some(NodeId(primary))
        })
    }

    /// A replica needs an unlocked account to connect. A lock does not end the connection that it
    /// has.
    pub(super) fn admit_replicas(&self, world: &mut World, primary: u64) {
        let tables = &self.server(primary).tables;
        let mut admitted = Vec::from_iter(self.attached(world, primary).map(NodeId));
        for (&node, instance) in &self.instances {
            if !admitted.contains(&NodeId(node))
                && tables
                    .account(&instance.account)
                    .is_some_and(|account| !account.is_locked)
            {
                admitted.push(NodeId(node));
            }
        }
        world.store_at(self.at(primary)).permits = Some(admitted);
    }

    /// Promise 3. The clients of the world wait for replicas by themselves, but real clients rely
    /// on the server.
    fn check_wait(&self, world: &mut World, node: u64) {
        let instance = &self.instances[&node];
        let waits_for = instance.server.variables.waits_for;
        let promised = instance.promised_acks;
        if self.store(world, node).is_open() && waits_for < u64::from(promised) {
            world.broken(&format!(
                "n{node} takes writes that wait for {waits_for} of {promised} replicas"
            ));
        }
    }

    /// Stops a receiver that its primary refuses. The world would copy all data instead, which no
    /// server does.
    fn connect(&mut self, world: &mut World, node: u64) {
        let store = self.store(world, node);
        if store.linked || store.barred {
            return;
        }
        let Some(primary) = world.upstream(node, self.service) else {
            return;
        };
        self.skip_empty_transactions(world, node, primary);
        let store = self.store(world, node);
        let error = if common(store, self.store(world, primary)) < store.log.len() {
            DIVERGED
        } else if store.needs_copy || store.log.len() < self.server(primary).binlog_start {
            PURGED
        } else {
            return;
        };
        world.store_at(self.at(node)).detach();
        if let Some(channel) = &mut self.instance(node).server.channel {
            channel.receiver = Receiver::Failed(error);
        }
    }

    /// Whether the primary has committed the GTIDs of all that only this instance has as empty
    /// transactions.
    pub(super) fn has_empty_twins(&self, world: &World, node: u64, primary: u64) -> bool {
        let all = &self.transactions;
        let own = self.store(world, node);
        let theirs = self.store(world, primary);
        let shared = common(own, theirs);
        let empty = theirs.log[shared..]
            .iter()
            .filter(|entry| all.is_empty(**entry));
        let empty = Vec::from_iter(empty.map(|entry| all.gtid(*entry)));
        let has_twin = |entry: &u64| !all.is_change(*entry) && empty.contains(&all.gtid(*entry));
        own.log[shared..].iter().all(has_twin)
    }

    /// The world needs a replica's log to be a prefix of its primary's. So transactions that the
    /// primary has committed again as empty ones leave the log here, and only their GTIDs stay.
    fn skip_empty_transactions(&mut self, world: &mut World, node: u64, primary: u64) {
        let store = self.store(world, node);
        let shared = common(store, self.store(world, primary));
        if shared == store.log.len() || !self.has_empty_twins(world, node, primary) {
            return;
        }
        let store = world.store_at(self.at(node));
        let server = &mut self.instances.get_mut(&node).unwrap().server;
        server.apply(&mut self.transactions, &store.log, store.log.len());
        server.applied = shared;
        server.binlog_start = server.binlog_start.min(shared);
        server.discard_relay_log(store);
    }

    /// A pause, a copy and the fence of a former primary all end with the agent that began them.
    fn end_work_of_dead_agent(&mut self, world: &mut World, node: u64) {
        let session = world.node(node).session;
        let at = self.at(node);
        let driver = self.driver(node);
        if std::mem::replace(&mut driver.session, session) != session {
            driver.end_tasks();
            let now = world.now;
            world.store_at(at).pause(now, None);
        }
    }
}
