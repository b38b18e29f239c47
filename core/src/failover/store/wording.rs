//! The sentences about the goals and the steps of a store.

use crate::failover::store::{
    Goal, Halt, Intent, LOST_JOURNAL, Observed, Precondition, StoreVersion, Withheld,
};
use crate::values::Timestamp;
use crate::values::grammar::size;
use std::fmt;

/// Why a goal is not reached although the store has accepted it.
#[must_use]
pub fn role_not_shown(shown: Observed) -> String {
    let shown = match shown {
        Observed::Writable => "primary",
        Observed::Following { .. } => "a replica",
        Observed::Fenced => "idle",
        Observed::Peer => "a peer",
        Observed::Nothing => "not running",
    };
    format!(
        "this instance's store accepted its new role, but reports that it is {shown}. Check the store's log"
    )
}

/// Says that the agent has begun a destructive act, and when if that is given.
pub(crate) fn act_begun(intent: &Intent, at: Option<Timestamp>) -> String {
    let Intent { what, why, .. } = intent;
    match at {
        Some(at) => format!("the agent began {what} at {at}, because {why}"),
        None => format!("the agent began {what}, because {why}"),
    }
}

/// Adds to an unmet precondition that nobody has to tell Tenure once it is met.
pub(crate) fn checked_again(unmet: &str) -> String {
    format!("{unmet} (Tenure checks again by itself, which can take over a minute)")
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreported => f.write_str(
                "this instance may have lost writes since it was last observed, as in a restart. Tenure decides \
                 again by itself; `tenure explain` shows the outcome",
            ),
            Self::NotYet(why) | Self::Blocked(why) => f.write_str(why),
            Self::Withheld(withheld) => withheld.fmt(f),
            Self::NoEffect { step } => write!(f, "{step} has had no effect so far"),
            Self::NoOpenAct => f.write_str("the store's plan closes an act that is not open"),
        }
    }
}

impl std::error::Error for Halt {}

/// A goal as an activity, for a store that takes it as one step.
impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Primary(goal) => write!(f, "setting up the primary of epoch {:#}", goal.epoch),
            Self::Replica { primary, .. } => write!(f, "setting up replication from {primary}"),
            Self::Idle => f.write_str("stopping replication"),
        }
    }
}

impl fmt::Display for Withheld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Maintenance { what } => write!(
                f,
                "{what} is postponed until the node leaves maintenance. `tenure node activate NODE` ends the maintenance"
            ),
            Self::MaintenanceUnknown { what } => write!(
                f,
                "{what} is postponed until Tenure's servers say whether the node is in maintenance. If this lasts, check \
                 that the agent can reach them"
            ),
            Self::Unmet { what, precondition } => {
                write!(f, "the agent has not begun {what}, because {precondition}")
            }
            Self::JournalLost(Intent { what, .. }) => write!(
                f,
                "the instance cannot be repaired by {what}, because {LOST_JOURNAL}"
            ),
            Self::TriedTooOften(Intent { what, why, .. }) => write!(
                f,
                "the agent stopped {what} after {} attempts that did not help ({why}). Find the cause. To let the \
                 agent try again, run `tenure node maintenance NODE` and `tenure node activate NODE`",
                Intent::TIMES_MAX
            ),
        }
    }
}

impl std::error::Error for Withheld {}

/// Why a precondition is not met, and what to do.
impl fmt::Display for Precondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FreeSpace {
                directory,
                needed,
                free: Some(free),
            } => write!(
                f,
                "that needs {} in {directory}, where only {} are free. Make room there",
                size(*needed),
                size(*free)
            ),
            Self::FreeSpace { directory, .. } => write!(
                f,
                "it cannot measure the free space in {directory}. Check that the agent may enter that directory"
            ),
            Self::WorkingSave {
                instance,
                works: Some(_),
            } => write!(
                f,
                "{instance} would have to save its data, and its latest save failed. Check its log and its disk"
            ),
            Self::WorkingSave { instance, .. } => write!(
                f,
                "{instance} would have to save its data, and does not say whether it can. Check its log"
            ),
            Self::Version {
                instance,
                at_least,
                found: Some(found),
            } => write!(
                f,
                "that needs version {at_least} or later at {instance}, which runs {found}. Upgrade that instance"
            ),
            Self::Version {
                instance, at_least, ..
            } => write!(
                f,
                "that needs version {at_least} or later at {instance}, whose version is unknown"
            ),
        }
    }
}

impl fmt::Display for StoreVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}
