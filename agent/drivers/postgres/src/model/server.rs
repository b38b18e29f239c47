//! What a server has beside the world's [`Store`], whose log is its WAL: timelines, settings and
//! slots.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use tenure_core::values::{Epoch, Millis, Moment};
use tenure_world::store::Store;

use crate::facts::history::{History, comment};
use crate::facts::names::StandbyList;
use crate::facts::snapshot::{
    self, Receiver, Retention, Sender, Setting, Slot, Snapshot, Status, Values, WalEnd,
};
use crate::facts::wal::Lsn;

/// The size of each entry of the log.
const RECORD_BYTES: u64 = 16 << 10;
const RECORDS_PER_SEGMENT: usize = 64;
/// `max_slot_wal_keep_size`, in records. Clients write that many in ten seconds.
const SLOTS_KEEP: usize = 2_000;
const CHECKPOINT_EVERY: Millis = Millis(2_000);
/// How long a busy checkpointer takes to tell the other processes that there is a list.
const CHECKPOINTER_HEARS_AFTER: Millis = Millis(300);

/// Where a log of this length ends.
pub(super) fn lsn(length: usize) -> Lsn {
    Lsn(length as u64 * RECORD_BYTES)
}

pub(super) fn length(end: Lsn) -> usize {
    usize::try_from(end.0 / RECORD_BYTES).unwrap()
}

/// Whether a client has written this entry. The servers count theirs down from the highest number.
pub(super) fn is_write(entry: u64) -> bool {
    entry < u64::MAX / 2
}

/// A timeline and its history file. Two are the same only if their addresses are.
#[derive(Debug)]
pub(super) struct Timeline {
    parent: Option<Rc<Timeline>>,
    pub(super) system: String,
    /// The index of its first record, and that record.
    begins: usize,
    record: u64,
    file: String,
    history: History,
}

impl Timeline {
    pub(super) fn number(&self) -> u32 {
        self.history.timeline()
    }

    /// This timeline, and then its ancestors.
    fn path(self: &Rc<Self>) -> impl Iterator<Item = &Rc<Self>> {
        std::iter::successors(Some(self), |timeline| timeline.parent.as_ref())
    }

    /// Whether a replay that has come this far towards `earlier` can turn to this timeline.
    fn continues(self: &Rc<Self>, earlier: &Rc<Self>, replayed: usize) -> bool {
        let mut path = self.path();
        path.find(|timeline| Rc::ptr_eq(timeline, earlier) || timeline.begins < replayed)
            .is_some_and(|timeline| Rc::ptr_eq(timeline, earlier))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Stopped,
    /// It accepts no connections before this moment, nor before its data are consistent.
    Starting(Moment),
    Open,
}

/// The connection of a standby's receiver, with the settings that it had when it began.
#[derive(Debug, Clone)]
pub(super) struct Stream {
    pub(super) source: u64,
    pub(super) source_process: u64,
    pub(super) name: String,
    pub(super) slot: String,
    /// When the replay will end it, because the settings have changed.
    pub(super) ends: Option<Moment>,
}

/// The part of a data directory that a rewind or a copy takes from the primary, beside the WAL.
#[derive(Debug, Clone)]
pub(super) struct Timelines {
    /// The history files by their numbers.
    files: BTreeMap<u32, Rc<Timeline>>,
    /// The timeline that the replay is heading for.
    pub(super) target: Rc<Timeline>,
}

impl Timelines {
    /// The timeline of the last record of a log.
    pub(super) fn of(&self, log: &[u64]) -> &Rc<Timeline> {
        let has_begun = |timeline: &&Rc<Timeline>| {
            timeline.parent.is_none() || log.get(timeline.begins) == Some(&timeline.record)
        };
        self.target.path().find(has_begun).unwrap()
    }

    fn newest(&self) -> &Rc<Timeline> {
        self.files.last_key_value().unwrap().1
    }

    /// Fetches the missing history files up to that of `latest`. One that exists is never replaced.
    pub(super) fn fetch(&mut self, theirs: &Self, latest: u32, replayed: usize) {
        for (number, timeline) in theirs.files.range(..=latest) {
            self.files
                .entry(*number)
                .or_insert_with(|| Rc::clone(timeline));
        }
        if self.newest().continues(&self.target, replayed) {
            self.target = Rc::clone(self.newest());
        }
    }

    /// Begins a timeline with the last record of the log. Its parent is the target, even if the
    /// replay has not got there.
    pub(super) fn branch(&mut self, epoch: Epoch, log: &[u64]) {
        let (parent, begins) = (Rc::clone(&self.target), log.len() - 1);
        let number = self.newest().number() + 1;
        let fork = format!("{}\t{}\tno reason", parent.number(), lsn(begins));
        let file = format!("{}{}\n\n{fork}\n", parent.file, comment(epoch));
        self.target = Rc::new(Timeline {
            history: History::parse(&parent.system, number, &file).unwrap(),
            system: parent.system.clone(),
            parent: Some(parent),
            begins,
            record: log[begins],
            file,
        });
        self.files.insert(number, Rc::clone(&self.target));
    }
}

#[derive(Debug, Clone)]
pub(super) struct Server {
    pub(super) phase: Phase,
    /// No two processes have the same number.
    pub(super) process: u64,
    about: Arc<snapshot::Server>,
    pub(super) timelines: Timelines,
    pub(super) settings: Values,
    pub(super) quorum: Quorum,
    pub(super) has_signal: bool,
    pub(super) passfile: Option<String>,
    pub(super) kept: KeptWal,
    pub(super) receiver: WalReceiver,
    pub(super) replay: Replay,
    pub(super) promotion: Option<Epoch>,
    /// Whether a rewind has begun and not ended.
    pub(super) is_damaged: bool,
}

/// `synchronous_standby_names`, parsed.
#[derive(Debug, Clone)]
pub(super) struct Quorum {
    pub(super) names: Vec<String>,
    pub(super) count: u32,
    /// Until then, commits wait for nobody.
    pub(super) counts_from: Moment,
}

/// How far back `pg_wal` reaches, and what keeps it there.
#[derive(Debug, Clone)]
pub(super) struct KeptWal {
    /// From which index each slot keeps WAL. None if it was invalidated.
    pub(super) slots: BTreeMap<String, Option<usize>>,
    /// The index of the oldest record.
    pub(super) oldest: usize,
    pub(super) checkpoint: Checkpoint,
}

/// How a standby gets WAL from its source.
#[derive(Debug, Clone)]
pub(super) struct WalReceiver {
    pub(super) stream: Option<Stream>,
    /// When the standby next tries to connect.
    pub(super) connects_at: Moment,
    /// Whether this process has asked a source for WAL.
    pub(super) has_asked: bool,
}

/// How a standby applies the WAL that it has.
#[derive(Debug, Clone)]
pub(super) struct Replay {
    /// The length of the log that has been replayed.
    pub(super) reached: usize,
    /// How long the replay takes for all that has been received.
    pub(super) takes: Millis,
    /// The length up to which the replay is working, and when it will be there.
    working: (usize, Moment),
    /// After a rewind: the index of the primary's last record, and that record.
    pub(super) consistent_at: Option<(usize, u64)>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Checkpoint {
    pub(super) at: usize,
    pub(super) timeline: u32,
    pub(super) next: Moment,
}

impl Server {
    /// A stopped server after `initdb`.
    pub(super) fn new(system: u64, replay_time: Millis) -> Self {
        let first = Rc::new(Timeline {
            parent: None,
            system: system.to_string(),
            begins: 0,
            record: 0,
            file: String::new(),
            history: History::parse(&system.to_string(), 1, "").unwrap(),
        });
        let mut settings = Values::from(Setting::ALL.map(|setting| (setting, String::new())));
        settings.insert(Setting::SynchronousCommit, "on".to_owned());
        Self {
            phase: Phase::Stopped,
            process: 0,
            about: about(&first.system),
            timelines: Timelines {
                files: BTreeMap::from([(1, Rc::clone(&first))]),
                target: first,
            },
            settings,
            quorum: Quorum {
                names: Vec::new(),
                count: 0,
                counts_from: Moment(0),
            },
            has_signal: false,
            passfile: None,
            kept: KeptWal {
                slots: BTreeMap::new(),
                oldest: 0,
                checkpoint: Checkpoint {
                    at: 0,
                    timeline: 1,
                    next: Moment(0),
                },
            },
            receiver: WalReceiver {
                stream: None,
                connects_at: Moment(0),
                has_asked: false,
            },
            replay: Replay {
                reached: 0,
                takes: replay_time,
                working: (0, Moment(0)),
                consistent_at: None,
            },
            promotion: None,
            is_damaged: false,
        }
    }

    pub(super) fn stop(&mut self) {
        (self.phase, self.receiver.stream, self.promotion) = (Phase::Stopped, None, None);
    }

    /// Starts as a standby, which opens before it has replayed all of its WAL.
    pub(super) fn start(&mut self, process: u64, log: &[u64], opens: Moment) {
        self.stop();
        (self.phase, self.process) = (Phase::Starting(opens), process);
        (self.has_signal, self.receiver.has_asked) = (true, false);
        (self.receiver.connects_at, self.quorum.counts_from) = (Moment(0), Moment(0));
        self.about = about(&self.timelines.target.system);
        self.kept.checkpoint.at = self.kept.checkpoint.at.min(log.len());
        self.kept.oldest = self.kept.oldest.min(self.kept.checkpoint.at);
        self.replay.reached = self.kept.checkpoint.at;
        self.replay.working = (log.len(), opens.after(self.replay.takes));
        let (own, newest) = (self.timelines.of(log), self.timelines.newest());
        let can_turn = newest.continues(own, log.len());
        self.timelines.target = Rc::clone(if can_turn { newest } else { own });
    }

    /// `ALTER SYSTEM`, and a reload.
    pub(super) fn configure(&mut self, values: &Values, now: Moment) {
        let conninfo = values.get(&Setting::PrimaryConninfo);
        if conninfo.is_some_and(|new| *new != self.settings[&Setting::PrimaryConninfo])
            && let Some(stream) = &mut self.receiver.stream
        {
            stream.ends.get_or_insert(self.replay.working.1.max(now));
        }
        self.settings.extend(values.clone());
        let list = StandbyList::new(&self.settings[&Setting::SynchronousStandbyNames]);
        if self.quorum.count == 0 {
            self.quorum.counts_from = now.after(CHECKPOINTER_HEARS_AFTER);
        }
        self.quorum.names = list.names().map(str::to_owned).collect();
        (self.quorum.count, self.receiver.connects_at) = (list.count(), now);
    }

    /// For how many standbys a commit really waits.
    pub(super) fn waits_for(&self, now: Moment) -> u32 {
        match now >= self.quorum.counts_from {
            true => self.quorum.count,
            false => 0,
        }
    }

    pub(super) fn replay(&mut self, store: &Store, now: Moment) {
        let (length, (until, done_at)) = (store.log.len(), self.replay.working);
        if store.writable || (now >= done_at && self.replay.takes == Millis(0)) {
            self.replay.reached = length;
        } else if now >= done_at {
            self.replay.reached = self.replay.reached.max(until);
            if self.replay.reached < length {
                self.replay.working = (length, now.after(self.replay.takes));
            }
        }
    }

    /// Also removes the WAL that neither the previous checkpoint nor a slot needs.
    pub(super) fn make_checkpoint(&mut self, log: &[u64], now: Moment) {
        let mut needed = self.kept.checkpoint.at;
        for slot in self.kept.slots.values_mut() {
            slot.take_if(|from| *from + SLOTS_KEEP < self.replay.reached);
            needed = needed.min(slot.unwrap_or(needed));
        }
        self.kept.oldest = self.kept.oldest.max(needed - needed % RECORDS_PER_SEGMENT);
        self.quorum.counts_from = self.quorum.counts_from.min(now);
        self.kept.checkpoint = Checkpoint {
            at: self.replay.reached,
            timeline: self.timelines.of(&log[..self.replay.reached]).number(),
            next: now.after(CHECKPOINT_EVERY),
        };
    }

    /// The answers to the queries of a reading.
    pub(super) fn snapshot(&self, store: &Store, senders: Vec<Sender>) -> Snapshot {
        let (timeline, end) = (self.timelines.of(&store.log), lsn(store.log.len()));
        let in_recovery = !store.writable;
        let replayed = if in_recovery {
            lsn(self.replay.reached)
        } else {
            end
        };
        let slot = |(name, from): (&String, &Option<usize>)| Slot {
            name: name.clone(),
            is_logical: false,
            is_active: senders.iter().any(|user| user.slot.as_ref() == Some(name)),
            keeps_from: from.map(lsn),
            keeps_rows: false,
            fails_over: false,
            is_synced: false,
            is_temporary: false,
        };
        let waits_for_wal = in_recovery && self.receiver.stream.is_none() && replayed == end;
        let status = Status {
            in_recovery,
            starts_fenced: self.has_signal,
            has_data: store.log.iter().any(|entry| is_write(*entry)),
            passfile: self.passfile.clone(),
            settings: self.settings.clone(),
            fsync: true,
            allows_alter_system: true,
            limits_slot_wal: true,
            slots: self.kept.slots.iter().map(slot).collect(),
            senders,
            replay_wait: waits_for_wal.then(|| "RecoveryRetrieveRetryInterval".to_owned()),
            receiver: self.receiver.stream.as_ref().map(|_| Receiver {
                pid: 1,
                is_streaming: true,
                timeline: Some(timeline.number()),
                flushed: Some(end),
                primary_end: None,
                host: None,
                port: None,
            }),
            lsn: replayed,
            timeline: store.writable.then(|| timeline.number()),
            ..Status::default()
        };
        let announced = Some(self.timelines.newest())
            .filter(|newest| self.receiver.stream.is_none() && newest.number() > timeline.number());
        Snapshot {
            server: Arc::clone(&self.about),
            status,
            wal: WalEnd {
                history: timeline.history.clone(),
                announced: announced.map(|newest| newest.history.clone()),
                received: (in_recovery && self.receiver.has_asked).then_some(end),
                replayed,
            },
            files: None,
            retention: Some(Retention {
                oldest: lsn(self.kept.oldest),
                timelines: timeline.path().map(|timeline| timeline.number()).collect(),
                unarchived: None,
                archiver_fails_at: None,
                checkpoint: lsn(self.kept.checkpoint.at),
                checkpoint_timeline: self.kept.checkpoint.timeline,
            }),
        }
    }
}

/// A server that is configured as the guide says.
fn about(system: &str) -> Arc<snapshot::Server> {
    let segment_bytes = RECORD_BYTES * RECORDS_PER_SEGMENT as u64;
    Arc::new(snapshot::Server {
        version: "18.0".to_owned(),
        major: 18,
        system: system.to_owned(),
        datadir: "/data".into(),
        bindir: "/bin".into(),
        pid_file: String::new(),
        segment_size: segment_bytes.try_into().unwrap(),
        limits: BTreeMap::from([("max_wal_senders".to_owned(), 10)]),
        wal_level: "replica".to_owned(),
        hot_standby: true,
        follows_latest_timeline: true,
        has_recovery_target: false,
        archives: false,
        logs_hints: true,
        max_slots: 10,
    })
}
