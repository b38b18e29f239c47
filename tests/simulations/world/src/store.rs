//! A model store: a log of writes. It replicates, fences and pauses as a real store does, and it
//! tells as little about its data.
//!
//! The log is the truth that the checks read. What the store reports about it depends on its
//! [`Flavor`]. `shapes.txt` lists the kinds of report that real stores have given, and the
//! simulation fails if this model never gives one of them.

use std::collections::{BTreeMap, VecDeque};
use tenure_core::failover::store::{FenceKind, Observation, Observed};
use tenure_core::failover::{Presence, Writes};
use tenure_core::records::{Health, InstanceFacts, Rejoin, TestWrite};
use tenure_core::values::{Ancestor, Epoch, HistoryId, Millis, Moment, NodeId, Note, Position};

/// One of this many writes is a test write of the agent.
const TEST_WRITE_EVERY: usize = 20;
/// How long a test write waits for replicas.
const WAITS_FOR: Millis = Millis(100);

/// The state of a store's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Process {
    Running,
    Frozen,
    Gone,
}

/// Which real store the model imitates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flavor {
    /// A store behind the command driver. A replica names its primary's history as soon as it
    /// attaches, and reports no ancestry.
    Plain,
    /// Each promotion begins a history, even one in the same epoch. A replica names it as soon as
    /// it attaches, with one ancestor. A restart may take the name and the offset away.
    Redis,
    /// The first write of a primary records its epoch. A replica is in the earlier epoch until it
    /// has that write.
    Sql,
}

/// The part of a log that one primary wrote.
#[derive(Debug, Clone, Copy)]
struct Span {
    history: u64,
    epoch: Epoch,
    /// The length of the log when that primary began.
    from: usize,
}

/// How far a replica has come with the writes of a slow link.
#[derive(Debug, Clone, Copy, Default)]
struct InTransit {
    /// The length of the primary's log that has been sent.
    sent: usize,
    arrives: Moment,
}

#[derive(Debug, Clone)]
pub struct Store {
    pub flavor: Flavor,
    pub process: Process,
    /// Grows with each restart of the process.
    pub run: u64,
    /// Counts only the restarts. `run` also grows when a replica discards writes that it has
    /// acknowledged.
    pub restarts: u64,
    /// Whether the process has synced each write, and its driver knows that.
    is_synced: bool,
    /// The run whose data this process has loaded completely, until it is attached or promoted.
    continues: Option<u64>,
    /// How far each write moves the offset.
    pub bytes_per_write: u64,
    /// The replica has no login with which it could attach. A link or a copy that it has goes on.
    pub lacks_login: bool,
    /// The writes that copies of all data have replaced, although the primary lacked them. A model
    /// takes them out.
    pub overwritten: Vec<u64>,
    /// The history that the store names. 0 is that of a store which has never been primary or
    /// replica.
    pub history: u64,
    /// The history that Redis named before, and the length of the log then.
    parent: Option<(u64, usize)>,
    /// The histories that it has begun as primary since it last told its position.
    untold_histories: Vec<u64>,
    /// The length of the log at Redis's offset 0.
    base: usize,
    /// Who wrote the log. The last spans may lie beyond its end.
    spans: Vec<Span>,
    /// The writes. No two have the same number.
    pub log: Vec<u64>,
    /// How long writes take to reach this replica.
    pub lag: Millis,
    in_transit: InTransit,
    /// How long a copy of all data takes. The old data are discarded halfway.
    pub copy_time: Millis,
    copying_since: Option<Moment>,
    /// The primary no longer has the writes that this replica lacks.
    pub needs_copy: bool,
    /// The store is loading data until then, and cannot tell its position.
    pub loads_until: Moment,
    /// For how many more observations a fenced or restarted Redis is starting, as while its agent
    /// compares its keys.
    pub compares_for: u32,
    /// The store cannot tell its position.
    pub is_mute: bool,
    /// Its real driver reports no position, because it does not trust the data.
    pub hides_position: bool,
    /// The store needs an operator before it can take over. It says so unless it takes writes.
    pub is_broken: bool,
    /// The agent cannot see the store's process, so it cannot tell whether a store that does not
    /// answer still runs.
    pub is_remote: bool,
    /// The epoch of the primary to which the replica was linked last.
    received_in: Option<Epoch>,
    /// Whether the process has neither followed a primary nor been one since it restarted.
    pub is_fresh: bool,
    /// The position that the agent observed last. It repeats that while the store does not answer.
    shown_position: Position,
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
    /// A restarted Redis may have its link a moment before it has ended its resynchronisation.
    resyncs_until: Moment,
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
    /// How long the program takes to stop in a planned move.
    pub stop_time: Millis,
    /// When the program will have stopped. Nothing takes a request to stop back.
    stops_at: Option<Moment>,
    pub health: Health,
    pub facts: InstanceFacts,
    /// The agent's last observation, while the store refuses the agent's login.
    pub unseen: Option<Observation>,
    /// The number of a step that the driver has given up. The next request that arrives ends it.
    pub abandoned: Option<u64>,
}

impl Store {
    pub fn replica(flavor: Flavor) -> Self {
        Self {
            flavor,
            process: Process::Running,
            run: 1,
            restarts: 0,
            is_synced: false,
            continues: None,
            bytes_per_write: 1,
            lacks_login: false,
            overwritten: Vec::new(),
            history: 0,
            parent: None,
            untold_histories: Vec::new(),
            base: 0,
            spans: Vec::new(),
            lag: Millis(0),
            in_transit: InTransit::default(),
            copy_time: Millis(0),
            copying_since: None,
            needs_copy: false,
            loads_until: Moment(0),
            compares_for: 0,
            is_mute: false,
            hides_position: false,
            is_broken: false,
            is_remote: false,
            received_in: None,
            is_fresh: false,
            shown_position: Position::Unknown,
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
            resyncs_until: Moment(0),
            permits: None,
            acks: BTreeMap::new(),
            acked_at: BTreeMap::new(),
            acks_needed: 0,
            pending: VecDeque::new(),
            shown: 0,
            is_peer: false,
            is_stateless: false,
            stop_time: Millis(0),
            stops_at: None,
            health: Health::Healthy,
            facts: InstanceFacts::default(),
            unseen: None,
            abandoned: None,
        }
    }

    pub fn peer() -> Self {
        Self {
            is_peer: true,
            ..Self::replica(Flavor::Plain)
        }
    }

    /// What the store says about its data.
    pub fn position(&self, now: Moment) -> Position {
        if self.is_stateless || self.is_peer || self.is_mute || now < self.loads_until {
            return Position::Unknown;
        }
        let name = |history| HistoryId::new(&format!("h{history}")).expect("a short name");
        let ancestor = |(history, until): (u64, usize)| Ancestor {
            history: name(history),
            until: self.offset_at(until),
        };
        let offset = self.offset_at(self.log.len());
        match self.flavor {
            Flavor::Plain => Position::at(name(self.history), offset),
            Flavor::Redis if self.history == 0 && self.log.is_empty() => Position::Empty,
            Flavor::Redis => {
                Position::descended(name(self.history), offset, self.parent.map(ancestor))
            }
            Flavor::Sql => {
                let written = &self.spans[..self
                    .spans
                    .partition_point(|span| span.from < self.log.len())];
                let Some(latest) = written.last() else {
                    return if self.follows.is_some() {
                        Position::Empty
                    } else {
                        Position::Unknown
                    };
                };
                let forks = written.windows(2).rev().map(|pair| Ancestor {
                    history: HistoryId::of_epoch(pair[0].epoch),
                    until: self.offset_at(pair[1].from),
                });
                Position::descended(HistoryId::of_epoch(latest.epoch), offset, forks)
            }
        }
    }

    /// The offset at which the log has this length.
    pub fn offset_at(&self, length: usize) -> u64 {
        length.saturating_sub(self.base) as u64 * self.bytes_per_write
    }

    /// The history that Redis named before, and the last offset that it shares with the present
    /// one.
    pub fn previous_history(&self) -> Option<(u64, u64)> {
        self.parent
            .map(|(history, until)| (history, self.offset_at(until)))
    }

    /// Whether a copy of all data from the primary is running.
    pub fn is_receiving_all(&self) -> bool {
        self.copying_since.is_some()
    }

    /// The latest test write in the data. Only Redis reports it.
    pub fn test_write(&self) -> Option<TestWrite> {
        let span = self.spans.iter().rfind(|span| span.from < self.log.len())?;
        // The numbers keep growing when a primary resumes in its epoch.
        let number = (self.log.len() / TEST_WRITE_EVERY) as u64;
        (self.flavor == Flavor::Redis).then_some(TestWrite {
            epoch: span.epoch,
            number,
        })
    }

    fn reported_health(&self, now: Moment) -> Health {
        let has_applied_nothing = self.flavor == Flavor::Sql && self.linked && self.log.is_empty();
        let is_resyncing = self.copying_since.is_some() || now < self.resyncs_until;
        if now < self.loads_until || is_resyncing || has_applied_nothing {
            return Health::Starting;
        }
        if self.is_broken && (self.fenced || !self.writable) {
            return Health::Failing;
        }
        let is_unlinked = self.follows.is_some() && !self.linked;
        match self.flavor {
            Flavor::Sql if is_unlinked && self.barred => Health::Failing,
            Flavor::Redis | Flavor::Sql if is_unlinked && self.health == Health::Healthy => {
                Health::Degraded
            }
            Flavor::Plain | Flavor::Redis | Flavor::Sql => self.health,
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

    pub fn observe(&mut self, now: Moment) -> Observation {
        let mut seen = Observation::nothing();
        seen.position = self.shown_position.clone();
        match self.process {
            Process::Gone => {
                seen.presence = Presence::Exited;
                seen.health = Health::Failing;
                return seen;
            }
            Process::Frozen => {
                seen.presence = if self.is_remote {
                    Presence::Unknown
                } else {
                    Presence::Running
                };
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
        self.stop_if_due(now);
        seen.presence = Presence::Running;
        seen.run = self.run;
        seen.health = self.reported_health(now);
        seen.facts = InstanceFacts {
            test_write: self.test_write(),
            ..self.facts.clone()
        };
        if self.is_peer {
            seen.role = Observed::Peer;
            return seen;
        }
        seen.position = self.position(now);
        self.shown_position = seen.position.clone();
        seen.continues = self.continues.filter(|_| seen.position.history().is_some());
        if self.is_open() && seen.position.history().is_some() {
            self.untold_histories.clear();
        }
        seen.role = if self.writable && self.fenced {
            Observed::Fenced
        } else if self.writable {
            Observed::Writable
        } else {
            let linked = self.linked;
            Observed::Following { linked }
        };
        let is_restarted = self.is_fresh && self.follows.is_none();
        let stands_alone = seen.role == Observed::Fenced || is_restarted;
        if self.flavor == Flavor::Redis && stands_alone && self.compares_for > 0 {
            seen.role = Observed::Fenced;
            self.compares_for -= 1;
            seen.health = Health::Starting;
        }
        (seen.writes, seen.stalled) = (self.writes(now), self.stalled(now));
        seen
    }

    /// What becomes of a test write.
    pub fn writes(&self, now: Moment) -> Writes {
        let recent = self
            .acked_at
            .values()
            .filter(|at| now.since(**at) < WAITS_FOR);
        match self.takes_writes(now) && recent.count() >= self.acks_needed {
            true => Writes::Confirmed,
            false => Writes::Failing,
        }
    }

    /// For how long writes have been stuck.
    pub fn stalled(&self, now: Moment) -> Millis {
        match self.jammed {
            true => now.since(self.jammed_since).max(Millis(1)),
            false => Millis(0),
        }
    }

    fn stop_if_due(&mut self, now: Moment) {
        if self.stops_at.is_some_and(|at| now >= at) {
            self.fence(FenceKind::Full);
            self.facts.resigned = true;
        }
    }

    /// Whether the positions of two replicas show which has more.
    pub fn is_comparable_with(&self, other: &Self) -> bool {
        let is_child = |a: &Self, b: &Self| {
            a.parent
                .is_some_and(|(history, until)| history == b.history && until >= b.log.len())
        };
        self.flavor != Flavor::Redis
            || self.is_stateless
            || self.history == other.history
            || is_child(self, other)
            || is_child(other, self)
    }

    /// Whether nobody can know that this Redis has its data from that primary. Redis names only its
    /// latest two histories, and after a restart only the latest.
    pub fn has_untold_origin(&self, primary: &Self) -> bool {
        let oldest = self.parent.map_or(self.history, |(history, _)| history);
        self.flavor == Flavor::Redis && primary.untold_histories.contains(&oldest)
    }

    /// Whether the store has attached to the primary of this epoch.
    pub fn follows_history_of(&self, epoch: Epoch) -> bool {
        self.spans.iter().any(|span| span.epoch == epoch)
    }

    /// Says that the store has synced each write before it acknowledged it. An SQL replica may
    /// still lose what is only in its relay log.
    pub fn have_synced(&mut self) {
        let keeps_all = self.flavor != Flavor::Sql || self.writable || self.continues.is_some();
        self.is_synced |= self.process == Process::Running && keeps_all;
    }

    /// Restarts the process, which loses the last `lost` writes unless they were synced.
    pub fn restart(&mut self, lost: usize) {
        self.continues = std::mem::take(&mut self.is_synced).then_some(self.run);
        let lost = if self.continues.is_some() { 0 } else { lost };
        self.process = Process::Running;
        self.run += 1;
        self.restarts += 1;
        (self.stops_at, self.facts.resigned) = (None, false);
        (self.abandoned, self.unseen) = (None, None);
        self.log.truncate(self.log.len().saturating_sub(lost));
        let kept = self.log.len();
        self.spans.retain(|span| span.from <= kept);
        // The file names the history that the store had when it was written.
        if self.flavor == Flavor::Plain || self.parent.take().is_some_and(|(_, until)| kept < until)
        {
            self.history = self.spans.last().map_or(0, |span| span.history);
        }
        if kept < self.base || (kept == 0 && self.flavor != Flavor::Plain) {
            self.wipe();
        }
        (self.received_in, self.is_fresh) = (None, true);
        (self.writable, self.fenced, self.permits) = (false, false, None);
        self.follows = None;
        self.unlink();
        self.cut_off();
    }

    /// Redis has loaded its append-only file. That has no replication id, so the data begin
    /// `history` at offset 0.
    pub fn forget_history(&mut self, history: u64) {
        if self.flavor == Flavor::Redis && !self.log.is_empty() {
            (self.history, self.base) = (history, self.log.len());
            self.spans
                .iter_mut()
                .for_each(|span| span.history = history);
        }
    }

    /// A new agent does not know what its predecessor has observed.
    pub fn forget_observations(&mut self) {
        self.shown_position = Position::Unknown;
        if let Some(last) = &mut self.unseen {
            (last.role, last.position) = (Observed::Nothing, Position::Unknown);
        }
    }

    /// Erases all data.
    pub fn wipe(&mut self) {
        (self.is_synced, self.continues) = (false, None);
        self.log.clear();
        self.spans.clear();
        (self.history, self.parent, self.base) = (0, None, 0);
    }

    /// Breaks the link to the primary, and with it a copy of all data.
    pub fn unlink(&mut self) {
        (self.linked, self.copying_since) = (false, None);
    }

    /// Drops the waiting clients, and forgets the replicas' acknowledgements.
    pub fn cut_off(&mut self) {
        self.pending.clear();
        self.acks.clear();
    }

    pub fn follow(&mut self, primary: NodeId) {
        (self.abandoned, self.continues) = (None, None);
        (self.writable, self.fenced, self.permits) = (false, false, None);
        if self.follows.replace(primary) != Some(primary) {
            self.copying_since = None;
        }
        self.linked = false;
        self.cut_off();
    }

    /// Links to the primary before it has caught up. If the replica cannot continue its log, it
    /// copies all data first.
    pub fn attach(&mut self, now: Moment, primary: &Self) {
        if (now < self.loads_until || self.lacks_login) && self.copying_since.is_none() {
            return;
        }
        if self.copying_since.is_some() || !self.can_continue(primary) {
            if !self.copy(now, primary) {
                return;
            }
        } else if self.history != primary.history {
            self.parent = Some((self.history, self.log.len()));
        }
        self.history = primary.history;
        self.spans.clone_from(&primary.spans);
        (self.linked, self.received_in) = (true, Some(primary.epoch));
        self.in_transit = InTransit::default();
        if self.flavor == Flavor::Redis && self.is_fresh && self.restarts > 0 {
            self.resyncs_until = now.after(Millis(20));
        }
        self.is_fresh = false;
    }

    fn can_continue(&self, primary: &Self) -> bool {
        let is_in_parent = |(history, until)| self.history == history && self.log.len() <= until;
        let is_known = self.history == primary.history || primary.parent.is_some_and(is_in_parent);
        !self.needs_copy
            && common(self, primary) == self.log.len()
            && (self.flavor != Flavor::Redis || (is_known && self.base == primary.base))
    }

    /// Goes on with a copy of all data. Returns whether it has ended.
    fn copy(&mut self, now: Moment, primary: &Self) -> bool {
        let spent = now.since(*self.copying_since.get_or_insert(now));
        let halfway = Millis(self.copy_time.0 / 2);
        if spent >= halfway {
            let shared = common(self, primary);
            self.overwritten.extend_from_slice(&self.log[shared..]);
        }
        if spent < self.copy_time {
            if spent >= halfway {
                self.discard(primary.epoch);
                self.loads_until = now.after(Millis(20));
            }
            return false;
        }
        self.log.clone_from(&primary.log);
        (self.parent, self.base) = (None, primary.base);
        (self.copying_since, self.needs_copy, self.loads_until) = (None, false, now);
        true
    }

    /// The driver reports a new run if the replica may have acknowledged the discarded writes to
    /// its present primary.
    fn discard(&mut self, epoch: Epoch) {
        if self.received_in.take() == Some(epoch) {
            self.run += 1;
        }
        self.wipe();
    }

    /// Receives the writes that have passed the link by now.
    pub fn receive(&mut self, now: Moment, primary: &Self) {
        let arrived = if self.lag == Millis(0) {
            primary.log.len()
        } else if now >= self.in_transit.arrives {
            let (sent, arrives) = (primary.log.len(), now.after(self.lag));
            std::mem::replace(&mut self.in_transit, InTransit { sent, arrives }).sent
        } else {
            0
        };
        let new = primary.log.get(self.log.len()..arrived);
        self.log.extend_from_slice(new.unwrap_or_default());
    }

    /// Why the store refuses every command. A frozen one does not even refuse.
    pub fn refusal(&self) -> Result<(), &'static str> {
        match self.process {
            Process::Gone => Err("no process"),
            Process::Running if self.unseen.is_some() => Err("no login"),
            Process::Running | Process::Frozen => Ok(()),
        }
    }

    /// Whether the store is a primary that is not fenced. It may be paused or jammed.
    pub fn is_open(&self) -> bool {
        self.writable && !self.fenced
    }

    /// The role that a store of the client library would show.
    pub fn mode(&self) -> Observed {
        match self.follows {
            _ if self.is_open() => Observed::Writable,
            Some(_) => Observed::Following {
                linked: self.linked,
            },
            None => Observed::Fenced,
        }
    }

    pub fn fence(&mut self, kind: FenceKind) {
        self.run += u64::from(self.is_stateless && self.is_open());
        (self.fenced, self.stops_at) = (true, None);
        if kind == FenceKind::Full {
            self.permits = Some(Vec::new());
            self.cut_off();
        }
    }

    pub fn detach(&mut self) {
        self.follows = None;
        self.unlink();
    }

    /// Holds writes back for this long. None ends a pause. A program begins to stop instead, and
    /// has this long for it.
    pub fn pause(&mut self, now: Moment, lasting: Option<Millis>) {
        if self.facts.program.is_some() {
            let asked = lasting.map(|within| now.after(self.stop_time.min(within)));
            self.stops_at = self.stops_at.or(asked);
            return;
        }
        self.quiesced_until = lasting.map_or(Moment(0), |lasting| now.after(lasting));
    }

    /// Continues the log under the new name `next`, for the primary of `epoch`.
    pub fn branch(&mut self, epoch: Epoch, next: u64) {
        let from = self.log.len();
        self.spans.retain(|span| span.from < from);
        self.spans.push(Span {
            history: next,
            epoch,
            from,
        });
        self.parent = (self.history != 0).then_some((self.history, from));
        self.history = next;
    }

    /// Lets the store take writes, which wait for `acks` replicas. `next` names its history if it
    /// begins one.
    pub fn promote(&mut self, epoch: Epoch, acks: u32, next: u64) {
        self.acks_needed = acks as usize;
        self.facts.resigned = false;
        self.continues = None;
        let is_new = match self.flavor {
            Flavor::Plain => !self.writable,
            // A fence that detaches the replicas makes Redis a replica of nowhere.
            Flavor::Redis => {
                !self.writable
                    || self.history == 0
                    || (self.fenced && self.permits == Some(Vec::new()))
            }
            Flavor::Sql => self
                .spans
                .iter()
                .rfind(|span| span.from < self.log.len())
                .is_none_or(|span| span.epoch != epoch),
        };
        if is_new {
            self.branch(epoch, next);
            self.untold_histories.push(self.history);
            self.log
                .extend((self.flavor == Flavor::Sql).then_some(u64::MAX - next));
        }
        if !self.writable {
            self.cut_off();
        }
        (self.is_fresh, self.loads_until) = (false, Moment(0));
        self.epoch = epoch;
        (self.writable, self.fenced, self.permits) = (true, false, None);
        self.quiesced_until = Moment(0);
        self.follows = None;
        self.unlink();
    }
}

/// The length of the common prefix of two logs.
pub fn common(a: &Store, b: &Store) -> usize {
    let mut places = (0..a.log.len().min(b.log.len())).rev();
    places
        .find(|at| a.log[*at] == b.log[*at])
        .map_or(0, |at| at + 1)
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
