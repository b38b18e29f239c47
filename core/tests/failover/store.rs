//! A model store: a log of writes with a history. It replicates, fences and quiesces like a real
//! store.

use std::collections::{BTreeMap, VecDeque};
use tenure_core::{
    Attributes, Epoch, Health, Millis, Moment, NodeId, Note, Position, Presence, Rejoin, Writes,
    agent::{Action, ActionResult, Observation, Observed},
};

/// How long a test write waits for replicas.
const WAITS_FOR: Millis = Millis(100);

/// The state of a store's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Process {
    Running,
    Frozen,
    Gone,
}

#[derive(Debug, Clone)]
pub struct Store {
    pub process: Process,
    /// Grows with each restart of the process.
    pub run: u64,
    /// The current history, and the earlier ones with their final lengths.
    pub history: u64,
    pub before: Vec<(u64, usize)>,
    pub log: Vec<u64>,
    /// Whether the store was promoted, and in which epoch.
    pub writable: bool,
    pub epoch: Epoch,
    pub fenced: bool,
    pub quiesced_until: Moment,
    pub follows: Option<NodeId>,
    pub linked: bool,
    /// The primary refuses this replica, because its account is gone.
    pub barred: bool,
    /// Writes get stuck: a full disk, a lock.
    pub jammed: bool,
    pub jammed_since: Moment,
    /// The replicas that may attach. None allows all.
    pub permits: Option<Vec<NodeId>>,
    /// How much each replica has acknowledged.
    pub acks: BTreeMap<u64, usize>,
    /// When each replica acknowledged last, and how many replicas a test write waits for.
    pub acked_at: BTreeMap<u64, Moment>,
    pub acks_needed: usize,
    /// Writes whose clients wait, with their places in the log.
    pub pending: VecDeque<(u64, usize)>,
    /// The `run` that the agent observed last.
    pub shown: u64,
    /// Whether this is a peer, which has no data.
    pub is_peer: bool,
    /// Whether this is a program that holds a role. It has no position, and a fence ends its run.
    pub is_stateless: bool,
    pub health: Health,
    pub attributes: Attributes,
    /// The agent's last observation, while the store refuses the agent's login.
    pub unseen: Option<Observation>,
    /// A request that the driver has given up. The next request that arrives ends it.
    pub abandoned: Option<Action>,
}

impl Store {
    pub fn replica(history: u64) -> Self {
        Self {
            process: Process::Running,
            run: 1,
            history,
            before: Vec::new(),
            log: Vec::new(),
            writable: false,
            epoch: Epoch(0),
            fenced: false,
            quiesced_until: Moment(0),
            follows: None,
            linked: false,
            barred: false,
            jammed: false,
            jammed_since: Moment(0),
            permits: None,
            acks: BTreeMap::new(),
            acked_at: BTreeMap::new(),
            acks_needed: 0,
            pending: VecDeque::new(),
            shown: 0,
            is_peer: false,
            is_stateless: false,
            health: Health::Healthy,
            attributes: Attributes::default(),
            unseen: None,
            abandoned: None,
        }
    }

    pub fn peer() -> Self {
        Self {
            is_peer: true,
            ..Self::replica(0)
        }
    }

    pub fn position(&self) -> Position {
        Position {
            history: Note::new(&format!("h{}", self.history)).expect("a valid value"),
            offset: self.log.len() as u64,
        }
    }

    /// Whether a client's write is taken now.
    pub fn takes_writes(&self, now: Moment) -> bool {
        self.process == Process::Running
            && self.writable
            && !self.fenced
            && !self.jammed
            && now >= self.quiesced_until
    }

    pub fn observe(&self, now: Moment) -> Observation {
        let mut seen = Observation::nothing();
        match self.process {
            Process::Gone => {
                seen.presence = Presence::Exited;
                seen.health = Health::Failing;
                return seen;
            }
            Process::Frozen => {
                seen.presence = Presence::Running;
                seen.health = Health::Failing;
                seen.stalled = now.since(self.jammed_since);
                return seen;
            }
            Process::Running => {}
        }
        if let Some(last) = &self.unseen {
            let why = Note::new("it refuses the agent's login").expect("it is short");
            return Observation::unseen(self.run, last.role, last.position.clone(), why);
        }
        seen.presence = Presence::Running;
        seen.run = self.run;
        seen.health = self.health;
        seen.attributes = self.attributes.clone();
        if self.is_peer {
            seen.role = Observed::Peer;
            return seen;
        }
        seen.position = (!self.is_stateless).then(|| self.position());
        seen.role = if self.writable && self.fenced {
            Observed::Fenced
        } else if self.writable {
            Observed::Writable
        } else {
            let linked = self.linked;
            Observed::Following { linked }
        };
        let recent = self
            .acked_at
            .values()
            .filter(|at| now.since(**at) < WAITS_FOR);
        seen.writes = match self.takes_writes(now) && recent.count() >= self.acks_needed {
            true => Writes::Confirmed,
            false => Writes::Failing,
        };
        if self.jammed {
            seen.stalled = now.since(self.jammed_since).max(Millis(1));
        }
        seen
    }

    /// Restarts the process, which loses the last `lost` writes.
    pub fn restart(&mut self, lost: usize) {
        self.process = Process::Running;
        self.run += 1;
        self.abandoned = None;
        self.log.truncate(self.log.len().saturating_sub(lost));
        let kept = self.log.len();
        // Drop the histories that began in the lost part of the log.
        while let Some((history, length)) = self.before.pop() {
            if length <= kept {
                self.before.push((history, length));
                break;
            }
            self.history = history;
        }
        (self.writable, self.fenced, self.permits) = (false, false, None);
        (self.follows, self.linked) = (None, false);
        self.cut_off();
    }

    /// Erases all data.
    pub fn wipe(&mut self) {
        self.log.clear();
        self.before.clear();
        self.history = 0;
    }

    /// Drops the waiting clients, and forgets the replicas' acknowledgements.
    pub fn cut_off(&mut self) {
        self.pending.clear();
        self.acks.clear();
    }

    pub fn follow(&mut self, primary: NodeId) {
        self.abandoned = None;
        (self.writable, self.fenced, self.permits) = (false, false, None);
        (self.follows, self.linked) = (Some(primary), false);
        self.cut_off();
    }

    /// Links to the primary. The replica keeps its log unless that log has diverged.
    pub fn attach(&mut self, primary: &Self) {
        if common(self, primary) < self.log.len() {
            self.log.clone_from(&primary.log);
        }
        self.history = primary.history;
        self.before.clone_from(&primary.before);
        self.linked = true;
    }

    /// Runs an action. Returns None if the process is frozen and does not answer.
    pub fn act(
        &mut self,
        now: Moment,
        what: &Action,
        next: u64,
    ) -> Option<Result<ActionResult, String>> {
        match self.process {
            Process::Frozen => return None,
            Process::Gone => return Some(Err("no process".to_owned())),
            Process::Running if self.unseen.is_some() => return Some(Err("no login".to_owned())),
            Process::Running => {}
        }
        self.abandoned = None;
        if matches!(what, Action::Promote { .. }) && self.shown != self.run {
            return Some(Err("another process than was shown".to_owned()));
        }
        let at = (!self.is_stateless).then(|| self.position());
        Some(Ok(match what {
            Action::Promote {
                epoch,
                write_acks,
                strict,
            } => {
                self.acks_needed = if *strict { *write_acks as usize } else { 0 };
                self.promote(*epoch, next);
                ActionResult::Done
            }
            Action::Fence { orderly } => {
                self.run += u64::from(self.is_stateless && self.writable && !self.fenced);
                self.fenced = true;
                if !orderly {
                    self.permits = Some(Vec::new());
                    self.cut_off();
                }
                ActionResult::At(at)
            }
            Action::Detach => {
                (self.follows, self.linked) = (None, false);
                ActionResult::At(at)
            }
            Action::Quiesce { lasting } => {
                self.quiesced_until = now.after(*lasting);
                ActionResult::At(at)
            }
            Action::Resume => {
                self.quiesced_until = Moment(0);
                ActionResult::Done
            }
            Action::Permit { members } => {
                self.permits = Some(members.keys().copied().collect());
                ActionResult::Permits(at)
            }
            Action::Measure => ActionResult::At(at),
            Action::Follow { .. } | Action::Probe { .. } => {
                unreachable!("the world handles actions on two stores")
            }
        }))
    }

    fn promote(&mut self, epoch: Epoch, next: u64) {
        if !self.writable {
            self.before.push((self.history, self.log.len()));
            self.history = next;
            self.cut_off();
        }
        self.epoch = epoch;
        (self.writable, self.fenced, self.permits) = (true, false, None);
        self.quiesced_until = Moment(0);
        (self.follows, self.linked) = (None, false);
    }
}

/// The histories of a store, each with the length at which it ended there.
fn lineage(store: &Store) -> Vec<(u64, usize)> {
    let mut all = store.before.clone();
    all.push((store.history, store.log.len()));
    all
}

/// The length of the common prefix of two logs, judged by their histories.
fn common(a: &Store, b: &Store) -> usize {
    let mut most = 0;
    for ((of_a, until_a), (of_b, until_b)) in lineage(a).into_iter().zip(lineage(b)) {
        if of_a != of_b {
            break;
        }
        most = until_a.min(until_b);
        if until_a != until_b {
            break;
        }
    }
    most
}

/// How the history of one store compares with that of another.
pub fn compare(own: &Store, theirs: &Store) -> Rejoin {
    let common = common(own, theirs);
    match (own.log.len() > common, theirs.log.len() > common) {
        (false, false) => Rejoin::Identical,
        (false, true) => Rejoin::Behind,
        (true, false) => Rejoin::Ahead,
        (true, true) => Rejoin::Diverged,
    }
}
