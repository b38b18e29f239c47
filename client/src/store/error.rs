//! Why a store could not be read or changed.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use tenure_core::failover::store::{Halt, RequestError, Withheld};
use tenure_core::values::{Millis, Note};

/// Why a store could not be read or changed. An [`io::Error`] converts into this with `?`.
///
/// A retry is always safe. [`StoreError::retry_helps`] says whether it can succeed before an
/// operator has done something.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The instance cannot be reached.
    #[error("{endpoint} cannot be reached ({why})")]
    Unreachable {
        /// The address of the instance, or a name for the connection.
        endpoint: String,
        /// What the system or the instance said.
        why: String,
    },
    /// No answer came in time. The action may have been carried out.
    #[error("{what} timed out after {within}, and may still have taken effect")]
    TimedOut {
        /// The action, and where it was sent.
        what: String,
        /// How long the agent waited.
        within: Millis,
    },
    /// The instance refused the action, and nothing was done.
    #[error("{what} was refused: {answer}")]
    Refused {
        /// The action or command that the instance refused.
        what: String,
        /// The instance's answer.
        answer: String,
    },
    /// This build cannot read the instance's answer.
    #[error("the reply to {what} cannot be read ({why})")]
    Unreadable {
        /// The action or command that the instance answered.
        what: String,
        /// What was expected, and what came.
        why: String,
    },
    /// The action is still running, and has outlasted the timeout of one call. A retry waits for
    /// the same action.
    #[error("{what}")]
    UnderWay {
        /// The action and its progress.
        what: String,
    },
    /// The store has not answered, or a step has not had its effect. Unlike [`Self::UnderWay`],
    /// nothing shows any progress, so a promotion that keeps ending like this counts as failed.
    #[error("{what}")]
    Stalled {
        /// What has not happened.
        what: String,
    },
    /// Something on this machine failed: a file, a program.
    #[error("{what}: {why}")]
    Local {
        /// The operation that failed.
        what: String,
        /// The operating system's error, or the program's.
        why: String,
    },
    /// Nothing was done, because an operator has to decide first.
    #[error("{0}")]
    Blocked(String),
    /// The next step was not taken, because of maintenance, a precondition or the journal.
    #[error(transparent)]
    Withheld(#[from] Withheld),
    /// Any other error of a store. The action may have been carried out.
    #[error(transparent)]
    Other(StoreCause),
    /// The action was refused or blocked after it had changed something.
    #[error(transparent)]
    Unfinished(Box<StoreError>),
    /// This kind of driver does not support the action.
    #[error("a {driver} instance {why}")]
    Unsupported {
        /// The driver's kind.
        driver: &'static str,
        /// The reason, as the rest of a sentence.
        why: &'static str,
    },
}

impl StoreError {
    /// Whether a retry can succeed without the help of an operator.
    #[must_use]
    pub fn retry_helps(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::TimedOut { .. }
            | Self::Refused { .. }
            | Self::UnderWay { .. }
            | Self::Stalled { .. }
            | Self::Local { .. }
            | Self::Other(_)
            | Self::Withheld(
                Withheld::Maintenance { .. }
                | Withheld::MaintenanceUnknown { .. }
                | Withheld::Unmet { .. },
            ) => true,
            Self::Unreadable { .. }
            | Self::Blocked(_)
            | Self::Unsupported { .. }
            | Self::Withheld(Withheld::JournalLost(_) | Withheld::TriedTooOften(_)) => false,
            Self::Unfinished(error) => error.retry_helps(),
        }
    }

    /// Whether the action may have taken effect, or still may.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        !matches!(
            self,
            Self::Refused { .. } | Self::Blocked(_) | Self::Withheld(_) | Self::Unsupported { .. }
        )
    }

    /// Marks an error that came after a step was sent.
    pub(crate) fn after_a_step(self) -> Self {
        if self.is_unknown() {
            return self;
        }
        Self::Unfinished(Box::new(self))
    }

    /// The error for a request that was not answered in time.
    pub fn timed_out(what: impl Into<String>, within: Duration) -> Self {
        Self::TimedOut {
            what: what.into(),
            within: within.into(),
        }
    }

    /// The error of a store that has no comparison of data.
    #[must_use]
    pub fn not_compared() -> Self {
        Self::Blocked("this driver does not compare data".to_owned())
    }

    /// The error for an operation on a file.
    pub fn file(what: &str, path: &Path, why: impl fmt::Display) -> Self {
        Self::Local {
            what: format!("{what} {}", path.display()),
            why: why.to_string(),
        }
    }
}

/// The error behind [`StoreError::Other`]. Two causes are equal if they read the same.
#[derive(Debug, Clone, thiserror::Error)]
#[error(transparent)]
pub struct StoreCause(Arc<io::Error>);

impl PartialEq for StoreCause {
    fn eq(&self, other: &Self) -> bool {
        self.to_string() == other.to_string()
    }
}

impl Eq for StoreCause {}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> Self {
        Self::Other(StoreCause(Arc::new(error)))
    }
}

impl From<Halt> for StoreError {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Unreported => Self::Refused {
                what: "the leader's request".to_owned(),
                answer: halt.to_string(),
            },
            Halt::NotYet(what) => Self::UnderWay { what },
            Halt::Blocked(why) => Self::Blocked(why),
            Halt::Withheld(withheld) => Self::Withheld(withheld),
            Halt::NoEffect { .. } | Halt::NoOpenAct => Self::Stalled {
                what: halt.to_string(),
            },
        }
    }
}

impl From<&StoreError> for RequestError {
    fn from(error: &StoreError) -> Self {
        let why = Note::truncated(&error.to_string());
        if matches!(error, StoreError::UnderWay { .. }) {
            Self::NotYet(why)
        } else if error.is_unknown() {
            Self::Unknown(why)
        } else {
            Self::Refused(why)
        }
    }
}
