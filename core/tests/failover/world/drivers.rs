//! Model drivers: they observe the stores and run the agents' actions.

use super::{Event, Place, World, checks::Fence};
use crate::failover::store::{Flavor, Process, Store, compare};
use std::rc::Rc;
use tenure_core::{
    Endpoint, Millis, Moment, NodeId, Note, ServiceName,
    agent::{Action, ActionError, ActionResult, AgentInput},
};

/// How often a driver observes its store.
const LOOK: Millis = Millis(40);
/// A driver reports a store as failed after this long without an answer.
const NO_ANSWER: Millis = Millis(200);

/// The longest delay of a request, in milliseconds.
const LATE_MOST: u64 = 3_000;

impl World {
    pub fn index(&self, service: &ServiceName) -> usize {
        let found = self.services.iter().position(|it| it == service);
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
            tens => usize::try_from(tens * 4).expect("in range"),
        };
        self.unlink_from(node, service);
        // An action of an earlier agent was meant for the old process.
        let it = self.node_mut(node);
        if it.latest_by[service] != it.session {
            it.latest[service] = 0;
        }
        let (now, history) = (self.now, self.next_history);
        self.next_history += 1;
        let is_plain = self
            .store_of(node, service)
            .is_none_or(|it| it.flavor == Flavor::Plain);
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
            store.unseen = Some(store.observe(now));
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

    pub(super) fn observe(&mut self, node: u64, session: u64, again: bool) {
        if self.node(node).session != session || self.node(node).agent.is_none() {
            return;
        }
        if self.runs(node) {
            for service in 0..self.services.len() {
                let now = self.now;
                let Some(store) = &mut self.node_mut(node).stores[service] else {
                    continue;
                };
                let seen = store.observe(now);
                if seen.run != 0 {
                    store.shown = seen.run;
                }
                self.shapes.insert(seen.shape());
                let service = self.services[service].clone();
                self.tell_agent(node, AgentInput::Observed { service, seen });
            }
            self.say_stored(node);
        }
        if again {
            let look = Event::Observe {
                node,
                session,
                again,
            };
            self.later(LOOK, look);
        }
    }

    /// Gives a driver an action, which replaces any action that has not begun.
    pub(super) fn begin(&mut self, node: u64, service: &ServiceName, action: u64, what: Action) {
        let service = self.index(service);
        let begins = self.lasts(400, self.net.weather.slow_driver);
        if matches!(what, Action::Fence { .. }) {
            self.checks
                .fences
                .insert((node, service), Fence::Running(action));
        }
        let it = self.node_mut(node);
        it.latest[service] = action;
        it.latest_by[service] = it.session;
        let event = Event::Act {
            node,
            session: it.session,
            service,
            action,
            what: Rc::new(what),
        };
        self.at(begins, event);
    }

    pub(super) fn act(
        &mut self,
        node: u64,
        session: u64,
        service: usize,
        action: u64,
        what: &Rc<Action>,
    ) {
        let it = self.node(node);
        // An action may still run after its agent was killed.
        let orphaned = it.session != session;
        if it.latest[service] != action || (orphaned && self.dice.percent(50)) {
            return;
        }
        if !self.runs(node) {
            let when = Moment(self.node(node).stalled_until.0 + 1);
            let event = Event::Act {
                node,
                session,
                service,
                action,
                what: what.clone(),
            };
            return self.at(when, event);
        }
        let (result, arrives) = match self.send_action(node, service, what) {
            Some(result) => (
                result.map_err(|why| ActionError::Refused(Note::truncated(&why))),
                self.lasts(200, self.net.weather.slow_driver),
            ),
            None => (
                Err(ActionError::Unknown(Note::truncated("no answer"))),
                self.now.after(NO_ANSWER),
            ),
        };
        let input = AgentInput::Acted {
            service: self.services[service].clone(),
            action,
            result,
        };
        let event = Event::Tell {
            node,
            session,
            input: Rc::new(input),
        };
        self.at(arrives, event);
    }

    /// Sends an action to a store. None if no answer comes: the request or the answer is lost, or the request is late.
    fn send_action(
        &mut self,
        node: u64,
        service: usize,
        what: &Rc<Action>,
    ) -> Option<Result<ActionResult, String>> {
        let chance = self.net.weather.unanswered;
        let is_frozen = self.store_at(node, service).process == Process::Frozen;
        if matches!(**what, Action::Probe { .. })
            || !(is_frozen || (chance > 0 && self.dice.percent(chance)))
        {
            return self.act_on_store(node, service, what);
        }
        let fate = if is_frozen { 2 } else { self.dice.below(3) };
        if fate != 1 && matches!(**what, Action::Fence { .. }) {
            let epoch = self.store_at(node, service).epoch;
            self.prober.unfenced.insert((node, service, epoch));
        }
        match fate {
            0 => self.count("unknown outcome: no effect"),
            1 => {
                self.count("unknown outcome: effect");
                self.act_on_store(node, service, what);
            }
            _ => {
                self.tell_act(node, what, None);
                self.store_at(node, service).abandoned = Some((**what).clone());
                let (delay, what) = (Millis(self.dice.below(LATE_MOST)), what.clone());
                self.later(
                    delay,
                    Event::Late {
                        node,
                        service,
                        what,
                    },
                );
            }
        }
        None
    }

    pub(super) fn act_late(&mut self, node: u64, service: usize, what: &Rc<Action>) {
        let runs = self.runs(node);
        let store = self.store_at(node, service);
        if store.abandoned.as_ref() != Some(what) || store.process == Process::Gone {
            return;
        }
        if !runs || store.process == Process::Frozen {
            let what = what.clone();
            return self.later(
                LOOK,
                Event::Late {
                    node,
                    service,
                    what,
                },
            );
        }
        self.count("unknown outcome: late effect");
        self.act_on_store(node, service, what);
    }

    /// Runs an action on a store. Returns None if the store does not answer.
    fn act_on_store(
        &mut self,
        node: u64,
        service: usize,
        what: &Action,
    ) -> Option<Result<ActionResult, String>> {
        let (now, next) = (self.now, self.next_history);
        self.next_history += 1;
        let answered = match what {
            Action::Probe { primary } => {
                Some(Ok(ActionResult::Sees(self.sees(node, primary, service))))
            }
            Action::Follow { primary, .. } => self.follow(node, service, node_of(primary)),
            Action::Detach => {
                self.last_word(node, service);
                self.store_at(node, service).act(now, what, next)
            }
            Action::Promote { .. }
            | Action::Fence { .. }
            | Action::Quiesce { .. }
            | Action::Resume
            | Action::Permit { .. }
            | Action::Measure => self.store_at(node, service).act(now, what, next),
        };
        self.tell_act(node, what, answered.as_ref());
        if matches!((what, &answered), (Action::Fence { .. }, Some(Err(_)))) {
            let epoch = self.store_at(node, service).epoch;
            self.prober.unfenced.insert((node, service, epoch));
        }
        if matches!(what, Action::Promote { .. }) && matches!(answered, Some(Ok(_))) {
            self.check_promoted(node, service);
            self.check_bound(node, service);
        }
        if matches!(what, Action::Permit { .. } | Action::Fence { .. }) {
            self.detach_non_members(node, service);
        }
        answered
    }

    fn store_at(&mut self, node: u64, service: usize) -> &mut Store {
        self.node_mut(node).stores[service]
            .as_mut()
            .expect("the node has a store")
    }

    fn sees(&self, node: u64, primary: &Endpoint, service: usize) -> bool {
        let target = node_of(primary);
        let store = self.store_of(target.0, service);
        self.net.talk(Place::Node(node), Place::Node(target.0))
            && self.runs(target.0)
            && store.is_some_and(|it| it.process == Process::Running)
    }

    fn follow(
        &mut self,
        node: u64,
        service: usize,
        primary: NodeId,
    ) -> Option<Result<ActionResult, String>> {
        let theirs = self.store_of(primary.0, service).cloned();
        let store = self.store_at(node, service);
        match store.process {
            Process::Frozen => return None,
            Process::Gone => return Some(Err("no process".to_owned())),
            Process::Running if store.unseen.is_some() => return Some(Err("no login".to_owned())),
            Process::Running => {}
        }
        let rejoin = theirs
            .filter(|_| store.writable)
            .map(|theirs| (compare(store, &theirs), Note::default()));
        store.follow(primary);
        Some(Ok(ActionResult::Follows(rejoin)))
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
        let known = |node: u64| permits.as_ref().is_none_or(|it| it.contains(&NodeId(node)));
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
