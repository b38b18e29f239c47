//! What faults and steps do to the stores of the world.

use super::{Event, Place, World, model::At};
use crate::store::{Flavor, Process, Store, compare};
use tenure_core::failover::store::FenceKind;
use tenure_core::records::Rejoin;
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId, Position, ServiceName};

impl World {
    pub fn index(&self, service: &ServiceName) -> usize {
        let found = self.services.iter().position(|name| name == service);
        found.expect("the service exists")
    }

    /// The store of the first service.
    pub fn store(&self, node: u64) -> &Store {
        self.store_of(node, 0).expect("the node has a store")
    }

    pub fn store_mut(&mut self, node: u64) -> &mut Store {
        self.node_mut(node).stores[0]
            .as_mut()
            .expect("the node has a store")
    }

    pub fn store_of(&self, node: u64, service: usize) -> Option<&Store> {
        self.node(node).stores[service].as_ref()
    }

    /// Makes the instances of the first service, which is stateless, programs that take this long
    /// to stop.
    pub fn run_programs(&mut self, stop_time: Millis) {
        for store in self
            .nodes
            .iter_mut()
            .filter_map(|node| node.stores[0].as_mut())
        {
            store.facts.program = Some(tenure_core::records::ProgramLease::Released);
            store.stop_time = stop_time;
        }
    }

    pub fn kill_store(&mut self, node: u64) {
        self.kill_store_of(node, 0);
    }

    pub fn kill_store_of(&mut self, node: u64, service: usize) {
        if let Some(store) = &mut self.node_mut(node).stores[service] {
            store.process = Process::Gone;
            store.unlink();
            store.cut_off();
        }
        let session = self.node(node).session;
        let again = false;
        let look = Event::Observe {
            node,
            session,
            again,
        };
        self.at(self.now, look);
    }

    /// Stops the first service's store, which has synced each write.
    pub fn stop_store(&mut self, node: u64) {
        self.store_mut(node).have_synced();
        self.kill_store(node);
    }

    /// A node's disks are replaced while it is off.
    pub fn wipe(&mut self, node: u64) {
        for store in self.node_mut(node).stores.iter_mut().flatten() {
            store.wipe();
        }
        self.wipe_items(node);
    }

    /// Restarts the first service's store, unless its machine is off.
    pub fn restart_store(&mut self, node: u64) {
        if self.node(node).kept.is_some() {
            self.restart_store_of(node, 0);
        }
    }

    /// Restarts the process. As its driver configured, it takes no writes and follows no primary.
    /// Its latest writes were not on disk yet, and are lost.
    pub fn restart_store_of(&mut self, node: u64, service: usize) {
        let lost = match self.dice.below(10) {
            0 => usize::MAX,
            1 => 0,
            tens => usize::try_from(tens * 4).expect("in range"),
        };
        self.unlink_from(node, service);
        // An action of an earlier agent was meant for the old process.
        let machine = self.node_mut(node);
        if machine.latest_by[service] != machine.session {
            machine.latest[service] = 0;
        }
        let (now, history) = (self.now, self.next_history);
        self.next_history += 1;
        let is_plain = self
            .store_of(node, service)
            .is_none_or(|store| store.flavor == Flavor::Plain);
        let has_append_only_file = !is_plain && self.dice.percent(40);
        let loads_for = Millis(if is_plain { 0 } else { self.dice.below(200) });
        if let Some(store) = &mut self.node_mut(node).stores[service] {
            store.restart(lost);
            store.loads_until = now.after(loads_for);
            if has_append_only_file {
                store.forget_history(history);
            }
        }
    }

    /// Breaks the links of all replicas of `primary`.
    fn unlink_from(&mut self, primary: u64, service: usize) {
        for other in &mut self.nodes {
            if let Some(store) = &mut other.stores[service]
                && store.follows == Some(NodeId(primary))
            {
                store.unlink();
            }
        }
    }

    /// The store refuses its agent's login from now on, and serves clients as before.
    pub fn bar_agent(&mut self, node: u64) {
        let now = self.now;
        let store = self.store_mut(node);
        if store.process == Process::Running && store.unseen.is_none() {
            // No agent makes this observation, so it must leave no evidence.
            store.unseen = Some(store.clone().observe(now));
        }
    }

    pub fn let_agent_in(&mut self, node: u64) {
        self.store_mut(node).unseen = None;
    }

    /// Writes of the first service get stuck: a full disk, a lock.
    pub fn jam_store(&mut self, node: u64) {
        let now = self.now;
        let store = self.store_mut(node);
        (store.jammed, store.jammed_since) = (true, now);
    }

    pub fn freeze_store(&mut self, node: u64) {
        let now = self.now;
        let store = self.store_mut(node);
        if store.process == Process::Running {
            (store.process, store.jammed_since) = (Process::Frozen, now);
        }
    }

    pub fn thaw_store(&mut self, node: u64) {
        let store = self.store_mut(node);
        if store.process == Process::Frozen {
            store.process = Process::Running;
        }
    }

    pub fn store_at(&mut self, at: At) -> &mut Store {
        self.node_mut(at.node).stores[at.service]
            .as_mut()
            .expect("the node has a store")
    }

    /// Whether the instance at an endpoint answers one of the same service.
    pub fn sees(&self, at: At, other: &Endpoint) -> bool {
        let target = node_of(other);
        let store = self.store_of(target.0, at.service);
        self.net.talk(Place::Node(at.node), Place::Node(target.0))
            && self.runs(target.0)
            && store.is_some_and(|store| store.process == Process::Running)
    }

    /// Lets a store take writes, which wait for `acks` replicas. Checks that it has all that it
    /// must have.
    pub fn promote_store(&mut self, at: At, epoch: Epoch, acks: u32) {
        let history = self.new_history();
        self.store_at(at).promote(epoch, acks, history);
        self.check_promoted(at.node, at.service);
        self.check_bound(at.node, at.service);
    }

    /// A number that no history has yet.
    pub fn new_history(&mut self) -> u64 {
        self.next_history += 1;
        self.next_history - 1
    }

    pub fn fence_store(&mut self, at: At, kind: FenceKind) -> Position {
        let now = self.now;
        self.store_at(at).fence(kind);
        self.detach_non_members(at.node, at.service);
        self.store_at(at).position(now)
    }

    /// Lets only these replicas attach to a store. None allows all.
    pub fn permit(&mut self, at: At, replicas: Option<Vec<NodeId>>) {
        self.store_at(at).permits = replicas;
        self.detach_non_members(at.node, at.service);
    }

    pub fn detach_store(&mut self, at: At) {
        self.last_word(at.node, at.service);
        self.store_at(at).detach();
    }

    /// Points a store at a primary. If it was a primary itself, this returns how their histories
    /// compare.
    pub fn follow(&mut self, at: At, primary: &Endpoint) -> Option<Rejoin> {
        let primary = node_of(primary);
        let own = self
            .store_of(at.node, at.service)
            .filter(|store| store.writable);
        let both = own.zip(self.store_of(primary.0, at.service));
        let rejoin = both.map(|(own, theirs)| compare(own, theirs));
        self.store_at(at).follow(primary);
        rejoin
    }

    /// Detaches the replicas that are not permitted, so that they stop acknowledging.
    fn detach_non_members(&mut self, primary: u64, service: usize) {
        let Some(store) = &mut self.node_mut(primary).stores[service] else {
            return;
        };
        if store.process != Process::Running {
            return;
        }
        let permits = store.permits.clone();
        let known = |node: u64| {
            permits
                .as_ref()
                .is_none_or(|permits| permits.contains(&NodeId(node)))
        };
        store.acks.retain(|node, _| known(*node));
        for node in self.node_ids() {
            if let Some(other) = &mut self.node_mut(node).stores[service]
                && other.follows == Some(NodeId(primary))
                && !known(node)
            {
                other.unlink();
            }
        }
    }
}

pub fn node_of(endpoint: &Endpoint) -> NodeId {
    let digits = endpoint.as_str().trim_start_matches('n');
    let (digits, _) = digits.split_once(':').expect("an endpoint");
    NodeId(digits.parse().expect("a valid value"))
}
