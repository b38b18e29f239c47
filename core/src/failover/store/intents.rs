//! The journal's record of destructive acts. It keeps promise 11: nothing is destroyed on a guess.
//!
//! The journal refuses a third destructive act for the same reason. After a restart of the agent,
//! the plan sees the act that was still open and resumes it, which does not count as another act.
//! The instance reports its latest act for ten minutes, and each new one is recorded in the
//! cluster's history.
//!
//! If the journal cannot be read, the instance's position is unknown until an operator has looked
//! at it, or until the instance serves as primary.

use super::Precondition;
use crate::values::Timestamp;
use serde::{Deserialize, Serialize};

/// How many earlier acts the journal keeps.
const KEPT: usize = 32;
/// How long the agent reports an act, in milliseconds. A server that has forgotten an old act would
/// take it for new.
const REPORTED_FOR: u64 = 600_000;

/// What operators read about a lost journal.
pub const LOST_JOURNAL: &str = "the agent could not read its journal, so this instance may lack writes and does not count in a failover. Check \
     or replace its data, then run `tenure node maintenance NODE` and `tenure node activate NODE`. Those commands \
     make Tenure trust that data again, so a failover to this instance would lose any writes that it still lacks";

/// What a step is about to destroy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    /// The act, such as "copying all data".
    pub what: String,
    /// Why. It names the epoch, so that the same problem under a later primary counts as another
    /// reason.
    pub why: String,
    /// What a restarted agent needs to finish or undo the act.
    pub detail: String,
}

impl Intent {
    /// The agent destroys something at most this often for one reason.
    pub const TIMES_MAX: usize = 2;

    fn is_same_act(&self, other: &Self) -> bool {
        self.what == other.what && self.why == other.why
    }
}

/// What the journal needs before an admitted step is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admitted {
    /// Nothing: the step destroys nothing.
    Harmless,
    /// The step begins a destructive act. The journal must be on disk first.
    Begins,
    /// The step continues the open act. The journal must be on disk first.
    Continues,
}

/// Why a step is not taken now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Withheld {
    /// The node is in maintenance.
    Maintenance {
        /// The activity that waits, such as "replacing all its data".
        what: String,
    },
    /// No leader has said yet whether the node is in maintenance.
    MaintenanceUnknown {
        /// The activity that waits.
        what: String,
    },
    /// The step would fail, or do harm.
    Unmet {
        /// The activity that is not tried.
        what: String,
        /// What is missing.
        precondition: Box<Precondition>,
    },
    /// An earlier journal could not be read, so the agent destroys nothing.
    JournalLost(Intent),
    /// The same destructive act has not helped before.
    TriedTooOften(Intent),
}

/// The destructive acts on one instance.
///
/// A journal that cannot be read may have said that the instance lacks writes, or that the agent
/// was replacing its data. So the instance's position is unknown from then on, and the agent
/// destroys nothing until an operator has looked at it.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intents {
    /// The act that has begun, and is not known to have ended.
    open: Option<Intent>,
    /// The acts that have begun, the latest last.
    begun: Vec<Intent>,
    /// When the latest of them began.
    begun_at: Option<Timestamp>,
    /// Whether an earlier journal could not be read, and no operator has looked at the instance
    /// since.
    is_lost: bool,
}

impl Intents {
    /// What is known after a journal could not be read.
    #[must_use]
    pub fn lost() -> Self {
        Self {
            is_lost: true,
            ..Self::default()
        }
    }

    /// Whether an earlier journal could not be read.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// The act that has begun, and is not known to have ended.
    #[must_use]
    pub fn open(&self) -> Option<&Intent> {
        self.open.as_ref()
    }

    /// The latest act and its time, if it is recent.
    #[must_use]
    pub fn recent(&self, now: Timestamp) -> Option<(&Intent, Timestamp)> {
        let at = self.begun_at?;
        let latest = self.begun.last()?;
        (now.0.abs_diff(at.0) < REPORTED_FOR).then_some((latest, at))
    }

    /// Notes that the open act has ended. The same act then counts as another one.
    pub fn close(&mut self) {
        self.open = None;
    }

    /// Takes the open act back, because the store has refused to begin it.
    pub fn withdraw(&mut self) {
        self.begun.pop();
        self.open = None;
        self.begun_at = None;
    }

    /// Forgets how often each act was done, and a lost journal, because an operator has looked at
    /// the instance.
    pub fn reset(&mut self) {
        self.forget_attempts();
        self.accept_loss();
    }

    /// Forgets how often each act was done, because an operator has asked for another attempt.
    pub fn forget_attempts(&mut self) {
        self.begun.clear();
    }

    /// Accepts that nothing is known of the time before a lost journal.
    pub fn accept_loss(&mut self) {
        self.is_lost = false;
    }

    pub(super) fn begin(&mut self, intent: &Intent, now: Timestamp) -> Result<Admitted, Withheld> {
        if self.is_lost {
            return Err(Withheld::JournalLost(intent.clone()));
        }
        if self.open().is_some_and(|open| open.is_same_act(intent)) {
            self.open = Some(intent.clone());
            return Ok(Admitted::Continues);
        }
        let earlier = self.begun.iter().filter(|begun| begun.is_same_act(intent));
        if earlier.count() >= Intent::TIMES_MAX {
            return Err(Withheld::TriedTooOften(intent.clone()));
        }
        self.open = Some(intent.clone());
        self.begun.push(intent.clone());
        self.begun_at = Some(now);
        self.begun.drain(..self.begun.len().saturating_sub(KEPT));
        Ok(Admitted::Begins)
    }
}
