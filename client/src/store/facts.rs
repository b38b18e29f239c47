//! The facts, the plan and the report of a store that applies a whole goal at once.

use tenure_core::failover::store::{
    Attempt, Goal, Next, Observation, Observed, Proof, in_one_step,
};
use tenure_core::failover::{Presence, Writes};
use tenure_core::records::{Health, InstanceFacts, Rejoin};
use tenure_core::values::{Epoch, HistoryId, Note, Position};

/// What an instance is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum InstanceMode {
    /// It is primary, paused or not.
    Primary {
        /// Whether enough replicas confirm writes now. `tenure status` says that the service serves
        /// only then.
        confirms: bool,
    },
    /// It follows a primary.
    Replica {
        /// Whether it is connected, and has caught up since it connected. Only then can it be
        /// trusted with a failover.
        linked: bool,
    },
    /// It takes no writes, and receives nothing.
    Idle,
    /// Its process has exited. The leader takes this as proof that it takes no writes.
    Gone,
}

/// What [`Store::read`](super::Store::read) has found, for a store whose only kind of step is a
/// [`Goal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    mode: InstanceMode,
    position: Position,
    run: u64,
    error: Option<String>,
    rejoin: Option<Rejoin>,
    has_resigned: bool,
}

impl Facts {
    /// The facts of a healthy instance that cannot tell its position. It counts in no proof that a
    /// failover loses nothing until [`Self::at`] or [`Self::empty`] says more.
    #[must_use]
    pub fn new(mode: InstanceMode) -> Self {
        Self {
            mode,
            position: Position::Unknown,
            run: 1,
            error: None,
            rejoin: None,
            has_resigned: false,
        }
    }

    /// Sets the position: the instance has the history of the primary of `epoch`, up to `offset`.
    /// The offset grows with each write. A new primary says its own epoch from its promotion on,
    /// and a replica once it has its data.
    #[must_use]
    pub fn at(mut self, epoch: Epoch, offset: u64) -> Self {
        self.position = Position::at(HistoryId::of_epoch(epoch), offset);
        self
    }

    /// Says that the instance has no data yet.
    #[must_use]
    pub fn empty(mut self) -> Self {
        self.position = Position::Empty;
        self
    }

    /// Sets the number of the store's run, for a store in another process. It must change whenever
    /// the instance may have lost acknowledged writes. 0 means unknown.
    #[must_use]
    pub fn in_run(mut self, run: u64) -> Self {
        self.run = run;
        self
    }

    /// Says why the instance cannot serve, such as a full disk. It counts as failing then.
    #[must_use]
    pub fn failing(mut self, why: impl ToString) -> Self {
        self.error = Some(why.to_string());
        self
    }

    /// Tells how the history of a former primary compared with its successor's. The receipt of the
    /// failover shows it, if the store says so right after [`Goal::Replica`].
    #[must_use]
    pub fn rejoined(mut self, rejoin: Rejoin) -> Self {
        self.rejoin = Some(rejoin);
        self
    }

    /// Says that the program has given up its role on purpose.
    pub(crate) fn resigned(mut self, has_resigned: bool) -> Self {
        self.has_resigned = has_resigned;
        self
    }

    /// The body of [`Store::plan`](super::Store::plan): run the goal once, and then check the
    /// [`InstanceMode`].
    #[must_use]
    pub fn plan(&self, goal: &Goal, attempt: &Attempt<Goal>) -> Next<Goal> {
        let proof = Proof {
            rejoin: self.rejoin.map(|rejoin| (rejoin, fate_of_tail(rejoin))),
            ..Proof::at(self.position.clone())
        };
        in_one_step(goal, attempt, self.role(), proof)
    }

    /// The body of [`Store::report`](super::Store::report).
    #[must_use]
    pub fn report(self) -> Observation {
        let is_gone = self.mode == InstanceMode::Gone;
        Observation {
            presence: if is_gone {
                Presence::Exited
            } else {
                Presence::Running
            },
            run: self.run,
            health: if is_gone || self.error.is_some() {
                Health::Failing
            } else {
                Health::Healthy
            },
            role: self.role(),
            writes: match self.mode {
                InstanceMode::Primary { confirms: true } => Writes::Confirmed,
                InstanceMode::Primary { confirms: false } => Writes::Failing,
                InstanceMode::Replica { .. } | InstanceMode::Idle | InstanceMode::Gone => {
                    Writes::Unknown
                }
            },
            note: Note::truncated(self.error.as_deref().unwrap_or_default()),
            facts: InstanceFacts {
                resigned: self.has_resigned,
                ..InstanceFacts::default()
            },
            position: self.position,
            ..Observation::nothing()
        }
    }

    /// The body of [`Store::run_number`](super::Store::run_number).
    #[must_use]
    pub fn run_number(&self) -> u64 {
        self.run
    }

    fn role(&self) -> Observed {
        match self.mode {
            InstanceMode::Primary { .. } => Observed::Writable,
            InstanceMode::Replica { linked } => Observed::Following { linked },
            InstanceMode::Idle => Observed::Fenced,
            InstanceMode::Gone => Observed::Nothing,
        }
    }
}

fn fate_of_tail(rejoin: Rejoin) -> Note {
    match rejoin {
        Rejoin::Identical | Rejoin::Behind => Note::default(),
        Rejoin::Ahead | Rejoin::Diverged | Rejoin::NotCompared => Note::truncated(
            "Tenure kept no copy of the writes that only this instance had, so they are lost unless your program saved them",
        ),
    }
}
