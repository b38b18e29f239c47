//! The model stores of all nodes: replication, writes, acknowledgements, and the check for lost
//! writes.
//!
//! A client counts a write as acknowledged once the replicas have it for which the store itself
//! waits, and under a policy that allows a loss the store waits for none. The stores know nothing
//! of policies, so they report every lost write, and [`crate::receipts`] says which are excused.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;

use tenure_client::store::PresenceSender;
use tenure_core::failover::Presence;
use tenure_core::failover::store::{Aspect, FenceKind, Goal, Observation, Observed, Proof};
use tenure_core::records::Rejoin;
use tenure_core::values::{Endpoint, Epoch, Millis, Moment, NodeId, Note, Position};
use tenure_world::store::{Flavor, Process, Store, compare};

use crate::hosts::{Apart, NODES, host, node_at};
use crate::kernel;

const UNANSWERED: u64 = 10;
const NO_ANSWER: &str = "no answer";

/// A write that was acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct Ack {
    number: u64,
    at: usize,
    pub epoch: Epoch,
}

impl Ack {
    fn is_in(&self, log: &[u64]) -> bool {
        log.get(self.at - 1) == Some(&self.number)
    }
}

/// An acknowledged write that a later primary lacks.
pub struct LostWrite {
    pub write: Ack,
    /// The node that was promoted, its epoch, and the number of writes that it had then.
    node: usize,
    pub by: Epoch,
    pub inherited: usize,
    /// Whether another store still had the write when its loss showed.
    pub had_survived: bool,
}

impl fmt::Display for LostWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} was promoted by {:?} with {} writes, and lacks {:?}",
            host(self.node),
            self.by,
            self.inherited,
            self.write
        )
    }
}

/// The store with which an epoch began, and the writes that it had then.
struct Promoted {
    node: usize,
    log: Vec<u64>,
}

/// The two ways in which a primary is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    Switchover,
    Failover,
}

/// What an agent sends to its store.
#[derive(Clone, Debug)]
pub enum Change {
    /// One aspect of a goal.
    Apply(Goal, Aspect),
    /// A fence.
    Fence(FenceKind),
}

/// A change that the agent has given up, and that the store may still get to.
#[derive(Clone)]
struct Abandoned {
    change: Change,
    due: Moment,
}

/// What becomes of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Answered,
    Lost,
    AnswerLost,
    /// It takes effect at this time.
    Late(Moment),
}

/// The stores, and their history.
pub struct Deployment {
    stores: Vec<Store>,
    tellers: Vec<Option<PresenceSender>>,
    apart: Apart,
    histories: u64,
    /// Decides which requests get no answer.
    dice: tenure_core::values::Digest,
    abandoned: Vec<Option<Abandoned>>,
    /// How the history of each former primary compared when it began to follow, until its agent has
    /// read that.
    rejoins: [Option<Rejoin>; NODES],
    writes: u64,
    /// The latest acknowledged write that is not lost yet.
    latest: Option<Ack>,
    /// The number of writes that were acknowledged before their primary had a successor.
    pub acked: u64,
    promoted: BTreeMap<Epoch, Promoted>,
    /// The losses that the run has yet to judge.
    pub lost: Vec<LostWrite>,
    /// For a drained node, the first epoch in which it is known not to be the primary.
    pub drained_since: [Option<Epoch>; NODES],
    /// Set when a store takes the last step before the leader can propose a new primary.
    pub imminent: Option<Move>,
    /// The promise that was broken first.
    pub broken: Option<String>,
}

fn now() -> Moment {
    Moment(kernel::elapsed().unwrap_or_default().as_micros() as u64)
}

/// The model's own id for a node.
fn id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

impl Deployment {
    /// Stores that are empty. As a replica, each gets its writes after its lag.
    pub fn new(lags: [Millis; NODES]) -> Self {
        let store = |lag| {
            let mut store = Store::replica(Flavor::Redis);
            store.lag = lag;
            store
        };
        Self {
            stores: lags.map(store).into(),
            tellers: vec![None; NODES],
            apart: Apart::new(),
            histories: 0,
            dice: tenure_core::values::Digest::new(),
            abandoned: vec![None; NODES],
            rejoins: [None; NODES],
            writes: 0,
            latest: None,
            acked: 0,
            promoted: BTreeMap::new(),
            lost: Vec::new(),
            drained_since: [None; NODES],
            imminent: None,
            broken: None,
        }
    }

    /// How often a store became the primary.
    pub fn promotions(&self) -> u64 {
        self.promoted.len() as u64
    }

    /// The latest epoch in which a store was promoted.
    pub fn epoch(&self) -> Epoch {
        self.promoted
            .keys()
            .next_back()
            .copied()
            .unwrap_or(Epoch(0))
    }

    /// The node whose store was promoted in an epoch.
    pub fn promoted_in(&self, epoch: Epoch) -> Option<usize> {
        self.promoted.get(&epoch).map(|promoted| promoted.node)
    }

    /// For how many replicas the writes of the primary wait.
    pub fn acks_needed(&self) -> Option<usize> {
        self.primary().map(|node| self.stores[node].acks_needed)
    }

    /// Registers the channel that tells an agent of its store's exit.
    pub fn tell_by(&mut self, node: usize, teller: PresenceSender) {
        if self.stores[node].process == Process::Gone {
            teller.say(Presence::Exited);
        }
        self.tellers[node] = Some(teller);
    }

    /// Sets the pairs of nodes that cannot reach each other.
    pub fn set_apart(&mut self, apart: Apart) {
        self.apart = apart;
    }

    fn talk(&self, one: usize, other: usize) -> bool {
        !self.apart.contains(&(one.min(other), one.max(other)))
    }

    /// The writable store with the highest epoch.
    pub fn primary(&self) -> Option<usize> {
        let writable = (0..NODES).filter(|node| self.stores[*node].takes_writes(now()));
        writable.max_by_key(|node| self.stores[*node].epoch)
    }

    /// A store's process dies.
    pub fn kill(&mut self, node: usize) {
        let store = &mut self.stores[node];
        store.process = Process::Gone;
        store.linked = false;
        store.cut_off();
        self.unlink_from(node);
        if let Some(teller) = &self.tellers[node] {
            teller.say(Presence::Exited);
        }
    }

    /// Restarts a store, which loses its last `lost` writes.
    pub fn restart(&mut self, node: usize, lost: usize) {
        if self.stores[node].process == Process::Gone {
            self.stores[node].restart(lost);
            self.abandoned[node] = None;
            if let Some(teller) = &self.tellers[node] {
                teller.say(Presence::Running);
            }
        }
    }

    fn unlink_from(&mut self, primary: usize) {
        for store in &mut self.stores {
            if store.follows == Some(id(primary)) {
                store.linked = false;
            }
        }
    }

    /// What an agent sees of its store.
    pub fn observe(&mut self, node: usize) -> Observation {
        let seen = self.stores[node].observe(now());
        if seen.run != 0 {
            self.stores[node].shown = seen.run;
        }
        seen
    }

    /// Ends the store's abandoned change, and reads its role and what it could prove of a goal.
    ///
    /// # Errors
    /// Why the store gives no facts.
    pub fn read(&mut self, node: usize, aspect: Aspect) -> Result<(Observed, Proof), String> {
        // No step is sent for a position, so here the read may get no answer.
        if aspect == Aspect::Position && self.delivery() != Delivery::Answered {
            return Err(NO_ANSWER.to_owned());
        }
        self.arrive(node)?;
        let store = &self.stores[node];
        let proof = Proof {
            rejoin: self.rejoins[node]
                .take()
                .map(|rejoin| (rejoin, Note::default())),
            ..Proof::at(store.position(now()))
        };
        Ok((store.mode(), proof))
    }

    /// The number of a store's present process.
    pub fn run_of(&self, node: usize) -> u64 {
        self.stores[node].run
    }

    /// Whether a node gets an answer from the store at this endpoint.
    pub fn sees(&self, node: usize, primary: &Endpoint) -> bool {
        node_at(primary.as_str()).is_some_and(|other| {
            self.talk(node, other) && self.stores[other].process == Process::Running
        })
    }

    /// One in [`UNANSWERED`] requests gets no answer.
    fn delivery(&mut self) -> Delivery {
        self.dice.update(&now().0.to_le_bytes());
        let roll = self.dice.value() >> 16;
        match roll % (3 * UNANSWERED) {
            0 => Delivery::Lost,
            1 => Delivery::AnswerLost,
            2 => Delivery::Late(now().after(Millis((roll >> 8) % 2_000))),
            _ => Delivery::Answered,
        }
    }

    /// Sends a change to a store, and returns the store's position after it.
    ///
    /// # Errors
    /// Why there is no such answer. The change may have taken effect, or may do so later.
    pub fn send(&mut self, node: usize, change: Change) -> Result<Position, String> {
        match self.delivery() {
            Delivery::Answered => {
                self.apply(node, &change)?;
                return Ok(self.stores[node].position(now()));
            }
            Delivery::Lost => {}
            Delivery::AnswerLost => drop(self.apply(node, &change)),
            Delivery::Late(due) => self.abandoned[node] = Some(Abandoned { change, due }),
        }
        Err(NO_ANSWER.to_owned())
    }

    /// Lets a late change take effect, if it is due.
    pub fn catch_up(&mut self, node: usize) {
        let runs = self.stores[node].process == Process::Running;
        if let Some(late) = self.abandoned[node].take_if(|late| runs && now() >= late.due) {
            let _unanswered = self.apply(node, &late.change);
        }
    }

    /// A request arrives at a store, and ends the one that was abandoned before it.
    fn arrive(&mut self, node: usize) -> Result<(), String> {
        self.stores[node].refusal()?;
        self.abandoned[node] = None;
        Ok(())
    }

    fn admit(&mut self, node: usize, goal: &Goal, aspect: Aspect) -> Result<(), String> {
        self.arrive(node)?;
        let store = &self.stores[node];
        if goal.relies_on_data(aspect) && store.shown != store.run {
            return Err("another process than was shown".to_owned());
        }
        Ok(())
    }

    fn apply(&mut self, node: usize, change: &Change) -> Result<(), String> {
        let (goal, aspect) = match change {
            Change::Apply(goal, aspect) => (goal, *aspect),
            Change::Fence(kind) => {
                self.arrive(node)?;
                self.stores[node].fence(*kind);
                if *kind == FenceKind::Switchover {
                    self.imminent = Some(Move::Switchover);
                }
                self.detach_anonymous_clients(node);
                return Ok(());
            }
        };
        self.admit(node, goal, aspect)?;
        match (goal, aspect) {
            (_, Aspect::Position) => {}
            (Goal::Primary(goal), Aspect::Role) => {
                self.histories += 1;
                self.stores[node].promote(goal.epoch, goal.acks.replicas(), self.histories);
                self.check_promoted(node, goal.epoch);
            }
            (Goal::Primary(goal), Aspect::Pause) => self.stores[node].pause(now(), goal.pause),
            (Goal::Primary(goal), Aspect::Members) => {
                let nodes = goal.members.values().filter_map(|at| node_at(at.as_str()));
                self.stores[node].permits = Some(nodes.map(id).collect());
                self.detach_anonymous_clients(node);
            }
            (Goal::Replica { primary, .. }, _) => self.follow(node, primary.as_str())?,
            (Goal::Idle, _) => {
                // A survey detaches the replicas.
                if self.stores[node].follows.is_some() {
                    self.imminent = Some(Move::Failover);
                }
                self.last_word(node);
                self.stores[node].detach();
            }
        }
        Ok(())
    }

    fn follow(&mut self, node: usize, primary: &str) -> Result<(), String> {
        let other = node_at(primary).ok_or_else(|| format!("{primary} is no store"))?;
        let store = &self.stores[node];
        self.rejoins[node] = store.writable.then(|| compare(store, &self.stores[other]));
        self.stores[node].follow(id(other));
        Ok(())
    }

    /// Promises 1 and 3: no other node has the epoch, and the store has every acknowledged write.
    /// Its node must not be drained either.
    fn check_promoted(&mut self, node: usize, epoch: Epoch) {
        let log = &self.stores[node].log;
        let first = self.promoted.entry(epoch).or_insert_with(|| Promoted {
            node,
            log: log.clone(),
        });
        if first.node != node {
            let (first, second) = (host(first.node), host(node));
            let what = format!("{first} and {second} were both promoted by {epoch:?}");
            self.broken.get_or_insert(what);
        }
        if self.drained_since[node].is_some_and(|since| epoch >= since) {
            let what = format!("{} is drained, but was promoted by {epoch:?}", host(node));
            self.broken.get_or_insert(what);
        }
        if let Some(write) = self.latest.take_if(|latest| !latest.is_in(log)) {
            self.lost.push(LostWrite {
                write,
                node,
                by: epoch,
                inherited: log.len(),
                had_survived: self.stores.iter().any(|store| write.is_in(&store.log)),
            });
        }
    }

    fn detach_anonymous_clients(&mut self, primary: usize) {
        let Some(permits) = self.stores[primary].permits.clone() else {
            return;
        };
        if self.stores[primary].process != Process::Running {
            return;
        }
        let known = |node: u64| permits.contains(&NodeId(node));
        self.stores[primary].acks.retain(|node, _| known(*node));
        for (node, store) in self.stores.iter_mut().enumerate() {
            if store.follows == Some(id(primary)) && !known(id(node).0) {
                store.linked = false;
            }
        }
    }

    /// The node that a replica is linked to, if any.
    fn upstream(&self, node: usize) -> Option<usize> {
        let from = self.stores[node].follows?.0 as usize - 1;
        let (replica, primary) = (&self.stores[node], &self.stores[from]);
        let permits = primary.permits.as_ref();
        let permitted = permits.is_none_or(|permits| permits.contains(&id(node)));
        let run = [replica, primary].map(|store| store.process == Process::Running);
        let linked = run == [true; 2] && primary.writable && permitted && self.talk(from, node);
        linked.then_some(from)
    }

    /// A replica that detaches still acknowledges the writes that it has.
    fn last_word(&mut self, node: usize) {
        if let Some(from) = self.upstream(node).filter(|_| self.stores[node].linked) {
            let has = self.stores[node].log.len();
            self.stores[from].acks.insert(id(node).0, has);
        }
    }

    /// One step: replicates, acknowledges, and writes to every store that takes writes.
    pub fn data(&mut self) {
        for node in 0..NODES {
            self.replicate_to(node);
        }
        for node in 0..NODES {
            self.acknowledge(node);
            if self.stores[node].takes_writes(now()) {
                self.writes += 1;
                let (number, store) = (self.writes, &mut self.stores[node]);
                store.log.push(number);
                store.pending.push_back((number, store.log.len()));
            }
        }
    }

    fn replicate_to(&mut self, node: usize) {
        let Some(from) = self.upstream(node) else {
            self.stores[node].linked = false;
            return;
        };
        let Ok([primary, replica]) = self.stores.get_disjoint_mut([from, node]) else {
            return;
        };
        if !replica.linked {
            replica.attach(now(), primary);
            return;
        }
        primary.acks.insert(id(node).0, replica.log.len());
        primary.acked_at.insert(id(node).0, now());
        replica.receive(now(), primary);
    }

    /// A write is acknowledged once enough replicas have it, while its primary lives.
    fn acknowledge(&mut self, node: usize) {
        let store = &mut self.stores[node];
        if store.process != Process::Running {
            return;
        }
        while let Some((number, at)) = store.pending.front().copied() {
            if store.acks.values().filter(|has| **has >= at).count() < store.acks_needed {
                break;
            }
            store.pending.pop_front();
            let epoch = store.epoch;
            let write = Ack { number, at, epoch };
            let mut successors = self
                .promoted
                .range((Bound::Excluded(epoch), Bound::Unbounded));
            if successors.clone().next().is_none() {
                self.latest = Some(write);
                self.acked += 1;
            } else if let Some((by, promoted)) =
                successors.find(|(_, promoted)| !write.is_in(&promoted.log))
            {
                self.lost.push(LostWrite {
                    write,
                    node: promoted.node,
                    by: *by,
                    inherited: promoted.log.len(),
                    had_survived: true,
                });
            }
        }
    }

    /// Checks that one store takes writes and the others follow it.
    ///
    /// # Errors
    /// The condition that does not hold yet.
    pub fn is_whole(&self) -> Result<(), String> {
        let state = |node: usize| {
            let store = &self.stores[node];
            format!(
                "{}: {:?}, writable {}, fenced {}, {:?}, follows {:?}, linked {}",
                host(node),
                store.process,
                store.writable,
                store.fenced,
                store.epoch,
                store.follows,
                store.linked
            )
        };
        let all = || (0..NODES).map(state).collect::<Vec<_>>().join("; ");
        let primary = self.primary().ok_or_else(all)?;
        let replicas = (0..NODES).filter(|node| *node != primary);
        let mut linked = replicas.map(|node| self.stores[node].linked);
        if linked.all(|linked| linked) {
            Ok(())
        } else {
            Err(all())
        }
    }
}
