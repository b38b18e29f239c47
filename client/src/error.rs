//! The errors of the client.

use std::time::Duration;
use tenure_core::access::Denied;
use tenure_core::failover::decision::{Blocker, BlockerKind};
use tenure_core::state::{Reject, RejectCode};
use tenure_core::values::{Millis, ServerId};

/// A server and its address for clients.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerAddress {
    /// The server's id.
    pub id: ServerId,
    /// The server's address for clients, as `HOST:PORT`.
    pub api: String,
}

/// Why a server refused a call. The call had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// The server is not the leader.
    NotLeader,
    /// There is no leader at the moment.
    NoLeader,
    /// The state of every server is older than the read permits.
    TooStale {
        /// The age of the answering server's state in milliseconds. `u64::MAX` if the server was
        /// never up to date.
        age_ms: u64,
    },
    /// The server is shutting down.
    ShuttingDown,
    /// The server has too many open requests.
    Overloaded,
    /// The cluster is not formed yet.
    NotFormed,
    /// A record that the call names does not exist.
    NotFound,
    /// The service is not of the kind that the call needs.
    WrongKind,
    /// This change of the servers is not possible now.
    Membership,
    /// The caller's role or services do not allow the call.
    NotAllowed,
    /// The caller has no credentials file, or its user or join token is not valid.
    UnknownCaller,
    /// The leader has lost its quorum.
    NoQuorum,
    /// The leader decided not to act. [`Error::blocked`] gives the reason.
    Blocked {
        /// The numeric code of the blocker.
        code: u32,
    },
    /// The cluster rejected the command for a reason that this build does not know. Nothing
    /// changed.
    RejectedForNewReason,
    /// This build cannot read the answer, because the server is newer.
    Unreadable,
    /// The server failed, or is not a server of Tenure.
    Other,
}

/// The leader's reason for not acting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Blocked<'a> {
    /// The kind of reason. None if this build does not know it.
    pub code: Option<BlockerKind>,
    /// The numeric value of `code`. It is set even if this build does not know the code.
    pub number: u32,
    /// A sentence that says what is missing and what would help.
    pub why: &'a str,
    /// The blocker and its values. None if this build does not know its kind.
    pub blocker: Option<&'a Blocker>,
}

/// Why a call failed. `to_string` returns a sentence for people.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[must_use]
#[non_exhaustive]
pub enum Error {
    /// The cluster rejected the command. Nothing changed.
    #[error("{0}")]
    Rejected(Reject),
    /// A server refused the call. The call had no effect.
    #[error("{detail}")]
    Refused {
        /// The kind of reason.
        reason: Refusal,
        /// The reason as a sentence.
        detail: String,
        /// The leader, if the server knows it.
        leader: Option<ServerAddress>,
        /// With [`Refusal::Blocked`]: the blocker and its values, if this build knows its kind.
        blocker: Option<Box<Blocker>>,
        /// With [`Refusal::NotAllowed`] or [`Refusal::UnknownCaller`]: why the caller is refused,
        /// if this build knows the reason.
        denied: Option<Box<Denied>>,
    },
    /// No server was reachable. The call had no effect.
    #[error("no server could be reached at {} ({last})", tried.join(", "))]
    Unreachable {
        /// The endpoints of the servers.
        tried: Vec<String>,
        /// The last problem.
        last: String,
    },
    /// The call did not succeed before its deadline. It had no effect.
    #[error("timed out after {} ({last})", Millis::from(*after))]
    Deadline {
        /// How long the client tried.
        after: Duration,
        /// The last problem.
        last: String,
        /// The leader that the servers named last.
        leader: Option<ServerAddress>,
    },
    /// The change may have taken effect, or may still do so. Check the state before you repeat it.
    #[error(
        "the outcome is unknown, so check whether the change was made before you repeat it: {last}"
    )]
    OutcomeUnknown {
        /// The last problem.
        last: String,
    },
    /// The call is invalid. The client did not send it, or the server refused it. It had no effect.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    /// Whether a retry of the same call is safe and may succeed.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Rejected(reject) => reject.code == RejectCode::RequestWindowFull,
            Self::Refused { reason, .. } => match reason {
                Refusal::NotLeader
                | Refusal::NoLeader
                | Refusal::TooStale { .. }
                | Refusal::ShuttingDown
                | Refusal::Overloaded
                | Refusal::NotFormed
                | Refusal::NoQuorum => true,
                Refusal::NotFound
                | Refusal::WrongKind
                | Refusal::Membership
                | Refusal::NotAllowed
                | Refusal::UnknownCaller
                | Refusal::Blocked { .. }
                | Refusal::RejectedForNewReason
                | Refusal::Unreadable
                | Refusal::Other => false,
            },
            Self::Unreachable { .. } | Self::Deadline { .. } => true,
            Self::OutcomeUnknown { .. } | Self::Invalid(_) => false,
        }
    }

    /// Whether the change may have taken effect, or may still do so. Never true for reads.
    #[must_use]
    pub fn may_have_happened(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. })
    }

    /// The leader that the servers named, if any. This is for people: the client finds the leader
    /// by itself.
    #[must_use]
    pub fn leader_hint(&self) -> Option<&ServerAddress> {
        match self {
            Self::Refused { leader, .. } | Self::Deadline { leader, .. } => leader.as_ref(),
            Self::Rejected(_)
            | Self::Unreachable { .. }
            | Self::OutcomeUnknown { .. }
            | Self::Invalid(_) => None,
        }
    }

    /// The reason if the leader decided not to act. The call had no effect. A retry can succeed
    /// once the reason no longer applies.
    #[must_use]
    pub fn blocked(&self) -> Option<Blocked<'_>> {
        match self {
            Self::Refused {
                reason: Refusal::Blocked { code },
                detail,
                blocker,
                ..
            } => Some(Blocked {
                code: BlockerKind::ALL
                    .iter()
                    .copied()
                    .find(|kind| kind.number() == *code),
                number: *code,
                why: detail,
                blocker: blocker.as_deref(),
            }),
            Self::Refused { .. }
            | Self::Rejected(_)
            | Self::Unreachable { .. }
            | Self::Deadline { .. }
            | Self::OutcomeUnknown { .. }
            | Self::Invalid(_) => None,
        }
    }

    /// Why the server refused the caller's identity or rights, if it did.
    #[must_use]
    pub fn denied(&self) -> Option<&Denied> {
        let Self::Refused { denied, .. } = self else {
            return None;
        };
        denied.as_deref()
    }

    /// A refusal with no values beside its sentence.
    pub(crate) fn refused(reason: Refusal, detail: String) -> Self {
        Self::Refused {
            reason,
            detail,
            leader: None,
            blocker: None,
            denied: None,
        }
    }

    pub(crate) fn unreadable(why: impl std::fmt::Display) -> Self {
        Self::refused(
            Refusal::Unreadable,
            format!("cannot read the server's answer ({why})"),
        )
    }
}
