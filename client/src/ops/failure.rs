//! An error as people and programs get it from the command line and from HTTP.

use crate::{Error, Refusal};
use serde::Serialize;
use std::fmt::Display;
use tenure_core::failover::decision::Blocker;
use tenure_core::values::Worded;

/// The kind of a failure. Programs read these words, so they are stable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum OpsErrorKind {
    /// The request, or a file that it names, is invalid. The cluster received no command.
    Invalid,
    /// The cluster committed the command and rejected it. Nothing changed.
    Rejected,
    /// A server refused the command before it was committed.
    Refused,
    /// The caller has no valid credentials file, or lacks the right. Nothing happened.
    Denied,
    /// The leader decided not to act. Nothing happened.
    Blocked,
    /// A named record does not exist.
    NotFound,
    /// No server answered, or no leader has a quorum.
    Unreachable,
    /// The deadline passed first. Nothing happened.
    Deadline,
    /// The command may have taken effect, or may still do so.
    OutcomeUnknown,
    /// Something on the caller's machine failed: a file, a process, or the terminal.
    Local,
}

impl OpsErrorKind {
    fn advice(self) -> &'static str {
        match self {
            Self::Invalid => "Nothing was changed. Correct the request and try again.",
            Self::Denied => {
                "Use the credentials of a user who has this permission. To use them in a browser, run `tenure ui`."
            }
            Self::NotFound => "Nothing was changed. Check the name.",
            Self::Rejected => {
                "Nothing was changed. Check the current state before you repeat the request."
            }
            Self::Refused | Self::Blocked => "Nothing was changed. Fix the cause, then try again.",
            Self::Unreachable | Self::Deadline => {
                "Nothing was changed. Try again, or run `tenure status` to see which servers answer."
            }
            Self::OutcomeUnknown => {
                "The change may or may not have been made. Check `tenure history` before you repeat it."
            }
            Self::Local => {
                "The problem is on the machine that ran the command. Fix it there, then try again."
            }
        }
    }

    fn of(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NotFound => Self::NotFound,
            Refusal::WrongKind => Self::Invalid,
            Refusal::NotLeader
            | Refusal::NoLeader
            | Refusal::NoQuorum
            | Refusal::NotFormed
            | Refusal::TooStale { .. }
            | Refusal::ShuttingDown
            | Refusal::Unreadable => Self::Unreachable,
            Refusal::Blocked { .. } => Self::Blocked,
            Refusal::NotAllowed | Refusal::UnknownCaller => Self::Denied,
            Refusal::Overloaded
            | Refusal::Membership
            | Refusal::RejectedForNewReason
            | Refusal::Other => Self::Refused,
        }
    }
}

/// Why a request failed, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, thiserror::Error)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[error("{message}")]
#[non_exhaustive]
pub struct OpsError {
    /// The kind of the failure.
    #[serde(rename = "error")]
    pub kind: OpsErrorKind,
    /// One sentence for people.
    pub message: String,
    /// What to do about this kind of failure.
    pub advice: &'static str,
    /// The cluster's reason with its code and values, if it gave one.
    #[cfg_attr(feature = "schema", schemars(with = "Option<Worded<()>>"))]
    pub reason: Option<serde_json::Value>,
}

impl OpsError {
    /// A failure without a reason of the cluster.
    pub fn new(kind: OpsErrorKind, message: impl ToString) -> Self {
        Self {
            kind,
            message: message.to_string(),
            advice: kind.advice(),
            reason: None,
        }
    }

    fn because(self, reason: Option<impl Serialize + Display>) -> Self {
        let reason = reason.and_then(|reason| serde_json::to_value(Worded::new(reason)).ok());
        Self { reason, ..self }
    }
}

impl From<Error> for OpsError {
    fn from(error: Error) -> Self {
        if let Some(blocked) = error.blocked() {
            let message = match blocked.blocker.and_then(Blocker::runbook) {
                Some(code) => format!("{} [{code}]", blocked.why),
                None => blocked.why.to_owned(),
            };
            return Self::new(OpsErrorKind::Blocked, message).because(blocked.blocker);
        }
        match &error {
            Error::Rejected(reject) => {
                Self::new(OpsErrorKind::Rejected, &error).because(Some(reject))
            }
            Error::Refused { reason, detail, .. } => Self::new(OpsErrorKind::of(*reason), detail),
            Error::Unreachable { .. } => Self::new(OpsErrorKind::Unreachable, &error),
            Error::Deadline { .. } => Self::new(OpsErrorKind::Deadline, &error),
            Error::OutcomeUnknown { .. } => Self::new(OpsErrorKind::OutcomeUnknown, &error),
            Error::Invalid(why) => Self::new(OpsErrorKind::Invalid, why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::failover::decision::Blocker;

    #[test]
    fn a_blocked_command_has_the_code_and_values_of_its_blocker() {
        let blocker = Blocker::NoPrimary {
            service: "db".parse().unwrap(),
        };
        let blocked = OpsError::from(Error::Refused {
            reason: Refusal::Blocked {
                code: blocker.kind().number(),
            },
            detail: "choose one".to_owned(),
            leader: None,
            blocker: Some(Box::new(blocker)),
            denied: None,
        });
        assert_eq!(blocked.kind, OpsErrorKind::Blocked);
        assert_eq!(blocked.message, "choose one [no-primary]");
        let reason = blocked.reason.unwrap();
        assert_eq!(reason["code"], "no_primary");
        assert_eq!(reason["values"]["service"], "db");
    }
}
