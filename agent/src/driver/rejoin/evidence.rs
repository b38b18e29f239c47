//! What a driver tells the machine. Where a driver cannot tell, it chooses the value that keeps the
//! data.

use std::path::PathBuf;

use tenure_core::values::{Endpoint, Epoch};

use crate::driver::settings::OnDiverged;

/// All that the decision on one instance depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejoinEvidence<'a> {
    /// The instance, as messages name it.
    pub here: &'a Endpoint,
    /// The primary that it is to follow.
    pub primary: &'a Endpoint,
    /// The epoch of that goal.
    pub epoch: Epoch,
    /// Whether the primary is still that of this epoch.
    pub goal: GoalAge,
    /// Whether an operator has given up the instance's data in favour of this very primary.
    pub is_ordered: bool,
    /// Whether the instance's latest role was primary. A receipt then waits for the result.
    pub was_primary: bool,
    /// How its data compare with the primary's.
    pub data: OwnData,
    /// What has become of the writes that only it may have. It must be about the present data, so a
    /// driver goes back to [`SetAside::Due`] whenever a client may have written since.
    pub set_aside: SetAside,
    /// The least that the store needs in order to follow. The machine may demand more.
    pub method: RejoinMethod,
    /// The operator's setting.
    pub on_diverged: OnDiverged,
    /// Whether the primary can do without the instance for as long as a copy takes.
    pub acknowledging: Acknowledging,
    /// Why the latest copy has failed, while the pause before the next one lasts.
    pub failed_copy: Option<String>,
}

impl RejoinEvidence<'_> {
    /// Whether the instance can follow as it is, by what was just read from the primary itself.
    /// That holds in whichever epoch the primary is.
    pub(super) fn is_simply_behind(&self) -> bool {
        let is_compared = matches!(
            self.data,
            OwnData::Empty | OwnData::Covered(Coverage::Position { .. } | Coverage::Contents)
        );
        is_compared && self.method == RejoinMethod::Attach && !self.is_ordered
    }
}

/// Whether the servers have changed the primary since they gave the agent its goal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GoalAge {
    /// The primary's data record no later epoch.
    Current,
    /// They do.
    Outdated,
}

impl GoalAge {
    /// Compares the goal with the latest epochs in the data of the instance and of its primary.
    ///
    /// A dump may have brought both an epoch of another cluster, which the goal would never catch
    /// up with. So an epoch that the instance records too does not count as a later one.
    #[must_use]
    pub fn of(goal: Epoch, own: Option<Epoch>, primary: Option<Epoch>) -> Self {
        if primary > own.max(Some(goal)) {
            return Self::Outdated;
        }
        Self::Current
    }
}

/// How the data of an instance compare with those of its primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnData {
    /// It is known to have no data. A store that is still loading is not.
    Empty,
    /// The primary has all of its writes.
    Covered(Coverage),
    /// Positions show writes that the primary lacks.
    Extra {
        /// Names them, such as "3 changes".
        writes: String,
        /// Whether the primary also has writes that the instance lacks.
        lacks_writes: bool,
    },
    /// The data are the service's own, but nothing shows whether the primary has all of their
    /// writes. Only an instance that has had a role in the service can have such data.
    NotCompared {
        /// Continues "because". It must be the same at each attempt, so that the journal can count
        /// the attempts.
        why: String,
    },
    /// Nothing shows that the data have come from this service. They may be another application's.
    Foreign {
        /// Continues "because".
        why: String,
    },
    /// The data are what a replacement has left, and that is unfinished or has failed the driver's
    /// verification. The instance has not been primary since.
    BadCopy {
        /// Continues "because".
        why: String,
    },
    /// The primary has lost writes that the instance got from it in this epoch. No failover has
    /// accepted that loss, and this may be their last copy.
    LostByPrimary {
        /// Says so, and what an operator can do.
        finding: String,
    },
}

/// How a driver knows that the primary has all writes of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// The primary's history contains the instance's position.
    Position {
        /// Whether the primary has more.
        lacks_writes: bool,
    },
    /// The data themselves were compared, and are equal.
    Contents,
    /// The instance has no usable position, but it has had all its data from the primary's history,
    /// as a replica that refused writes.
    Replicated,
}

/// What has become of the writes that may exist only on one instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SetAside {
    /// They have not been read to their end.
    Due,
    /// All were read, and none changes the data of a client.
    Harmless,
    /// They were only counted.
    Counted,
    /// All are in a file, which is on disk.
    Saved(SavedWrites),
    /// The driver's replacement keeps them, and does not begin if it cannot.
    ByReplacement {
        /// Where, such as "its old data directory".
        place: &'static str,
        /// Those that are in a file too.
        saved: Option<SavedWrites>,
    },
    /// The driver cannot keep all of them.
    Impossible {
        /// A clause, such as "its logs no longer have them all".
        why: &'static str,
    },
}

/// A file with writes that were set aside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedWrites {
    /// What it contains, such as "3 changes" or "all its data".
    pub what: String,
    /// Its size.
    pub bytes: u64,
    /// Where it is.
    pub path: PathBuf,
}

/// How a store comes to follow its primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RejoinMethod {
    /// It is pointed at the primary, and fetches what it lacks.
    Attach,
    /// It is first set back to a point in the primary's history. That destroys logs, or the writes
    /// after that point.
    Rewind {
        /// The act for the journal, such as "replacing its binary logs".
        what: &'static str,
        /// Continues "because".
        why: String,
    },
    /// All its data are replaced with a copy of the primary.
    Copy {
        /// Continues "because".
        why: String,
    },
}

impl RejoinMethod {
    /// A copy for this reason.
    #[must_use]
    pub fn copy(why: &str) -> Self {
        let why = why.to_owned();
        Self::Copy { why }
    }
}

/// Whether a working primary depends on the acknowledgements of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledging {
    /// The leader has taken the instance out of the members, or the store cannot follow in any
    /// other way than as a member.
    NotNeeded,
    /// The instance is a member.
    MayBeNeeded,
    /// It is a member, and the leader has heard that it needs a copy.
    AskedToLeave,
}
