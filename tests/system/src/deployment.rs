//! The model stores of all nodes: replication, writes, acknowledgements, and the check for lost
//! writes.

use std::collections::BTreeMap;

use tenure_client::store::PresenceSender;
use tenure_core::store::{Aspect, FenceKind, Goal, Observation, Observed, Proof};
use tenure_core::{Endpoint, Epoch, Moment, NodeId, Note, Position, Presence, Rejoin};
use tenure_world::store::{Flavor, KnownToFollow, Process, Store, compare};

use crate::hosts::{Apart, NODES, host, node_at};
use crate::kernel;

const UNANSWERED: u64 = 10;
const NO_ANSWER: &str = "no answer";

/// A write that was acknowledged.
#[derive(Clone, Copy, Debug)]
struct Ack {
    number: u64,
    at: usize,
    epoch: Epoch,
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
    dice: tenure_core::Digest,
    abandoned: Vec<Option<Abandoned>>,
    /// How the history of each former primary compared when it began to follow, until its agent has
    /// read that.
    rejoins: [Option<Rejoin>; NODES],
    writes: u64,
    /// The latest acknowledged write, and the count of them.
    latest: Option<Ack>,
    pub acked: u64,
    /// The node that was promoted in each epoch.
    promoted: BTreeMap<Epoch, usize>,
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
    /// Stores that are empty.
    pub fn new() -> Self {
        Self {
            stores: (0..NODES).map(|_| Store::replica(Flavor::Redis)).collect(),
            tellers: vec![None; NODES],
            apart: Apart::new(),
            histories: 0,
            dice: tenure_core::Digest::new(),
            abandoned: vec![None; NODES],
            rejoins: [None; NODES],
            writes: 0,
            latest: None,
            acked: 0,
            promoted: BTreeMap::new(),
            broken: None,
        }
    }

    /// How often a store became the primary.
    pub fn promotions(&self) -> u64 {
        self.promoted.len() as u64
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

    /// Whether the agents have seen all other stores catch up. Until then, a restarted store is no
    /// use for a proof.
    pub fn are_others_seen_complete(&self, node: usize) -> bool {
        (0..NODES).all(|other| other == node || self.stores[other].is_provably_complete())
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
            2 => Delivery::Late(now().after(tenure_core::Millis((roll >> 8) % 2_000))),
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
        self.stores[node].known_to_follow = match goal {
            Goal::Replica { .. } => KnownToFollow::Yes,
            Goal::Primary(_) | Goal::Idle => KnownToFollow::No,
        };
        Ok(())
    }

    fn apply(&mut self, node: usize, change: &Change) -> Result<(), String> {
        let (goal, aspect) = match change {
            Change::Apply(goal, aspect) => (goal, *aspect),
            Change::Fence(kind) => {
                self.arrive(node)?;
                self.stores[node].fence(*kind);
                self.detach_anonymous_clients(node);
                return Ok(());
            }
        };
        self.admit(node, goal, aspect)?;
        match (goal, aspect) {
            (_, Aspect::Position) => {}
            (Goal::Primary(goal), Aspect::Role) => {
                self.histories += 1;
                self.stores[node].promote(goal.epoch, goal.acks.enforced(), self.histories);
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
    fn check_promoted(&mut self, node: usize, epoch: Epoch) {
        let first = *self.promoted.entry(epoch).or_insert(node);
        let log = &self.stores[node].log;
        let what = match self.latest {
            _ if first != node => {
                format!(
                    "{} and {} were both promoted by {epoch:?}",
                    host(first),
                    host(node)
                )
            }
            Some(latest) if log.get(latest.at - 1) != Some(&latest.number) => format!(
                "{} was promoted by {epoch:?} with {} writes, and lacks {latest:?}",
                host(node),
                log.len()
            ),
            Some(_) | None => return,
        };
        self.broken.get_or_insert(what);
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

    /// A write is acknowledged once a replica has it, while its primary lives.
    fn acknowledge(&mut self, node: usize) {
        let store = &mut self.stores[node];
        if store.process != Process::Running {
            return;
        }
        while let Some((number, at)) = store.pending.front().copied() {
            if !store.acks.values().any(|has| *has >= at) {
                break;
            }
            store.pending.pop_front();
            let ack = Ack {
                number,
                at,
                epoch: store.epoch,
            };
            if let Some(latest) = self.latest.filter(|latest| ack.epoch < latest.epoch) {
                let what = format!("{ack:?} was acknowledged after {latest:?}");
                self.broken.get_or_insert(what);
            }
            self.latest = Some(ack);
            self.acked += 1;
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
