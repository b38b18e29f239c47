//! Findings about identities, invites and CAs.

use super::{Finding, Problem, Severity};
use crate::access::{AccessProblem, AccessRole, DAY, Identity};
use crate::records::Subject;
use crate::values::{Millis, Timestamp};

/// A key of this age has missed its renewal by a month.
const OLD_KEY_DAYS: u64 = 60;
/// A user gets a warning in the last quarter of its lifetime, but at most this long before it
/// expires.
const ENDS_SOON: Millis = Millis(14 * DAY.0);

impl AccessProblem {
    /// The concern as a finding about `subject`.
    #[must_use]
    pub fn about(self, subject: Subject) -> Finding {
        let is_theft = matches!(self, Self::ReplacedKeyUsed { .. });
        Finding {
            severity: if is_theft {
                Severity::Critical
            } else {
                Severity::Warning
            },
            subject,
            what: Problem::Access(self),
        }
    }
}

pub(super) fn concern(identity: &Identity, now: Timestamp) -> Option<AccessProblem> {
    if let Some(until) = identity.until {
        let left = Millis(until.0.saturating_sub(now.0));
        let quarter = Millis(until.0.saturating_sub(identity.key.since.0) / 4);
        if left < quarter.min(ENDS_SOON) {
            return Some(AccessProblem::UserExpires(left));
        }
    }
    // Replacing a server's key would protect nothing, because the CA's key is on the same disk.
    let days = identity.next.unwrap_or(identity.key).days(now);
    (days >= OLD_KEY_DAYS && identity.rights.role != AccessRole::Server)
        .then_some(AccessProblem::OldKey { days })
}
