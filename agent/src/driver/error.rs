//! The errors of drivers: failed actions and invalid settings.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use tenure_core::{Millis, Note, agent::ActionError};

/// Why an action failed.
///
/// A retry is always safe. [`DriverError::retry_helps`] says whether it can succeed before an operator has
/// done something.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DriverError {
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
    /// The action is still running, and has outlasted the timeout of one call. A retry waits for the same action.
    #[error("{what}")]
    UnderWay {
        /// The action and its progress.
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
    /// The action was refused or held after it had changed something.
    #[error(transparent)]
    Unfinished(Box<DriverError>),
    /// This kind of driver does not support the action.
    #[error("a {driver} instance {why}")]
    Unsupported {
        /// The driver's kind.
        driver: &'static str,
        /// The reason, as the rest of a sentence.
        why: &'static str,
    },
}

impl DriverError {
    /// Whether a retry can succeed without the help of an operator.
    #[must_use]
    pub fn retry_helps(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::TimedOut { .. }
            | Self::Refused { .. }
            | Self::UnderWay { .. }
            | Self::Local { .. } => true,
            Self::Unreadable { .. } | Self::Blocked(_) | Self::Unsupported { .. } => false,
            Self::Unfinished(error) => error.retry_helps(),
        }
    }

    /// Whether the action may have taken effect, or still may.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        !matches!(
            self,
            Self::Refused { .. } | Self::Blocked(_) | Self::Unsupported { .. }
        )
    }

    /// Marks an error that came after a step was sent.
    pub(crate) fn after_a_step(self) -> Self {
        match self.is_unknown() {
            true => self,
            false => Self::Unfinished(Box::new(self)),
        }
    }

    /// The error for a request that was not answered in time.
    pub fn timed_out(what: impl Into<String>, within: Duration) -> Self {
        Self::TimedOut {
            what: what.into(),
            within: millis(within),
        }
    }

    /// The error for an operation on a file.
    pub fn file(what: &str, path: &Path, why: impl fmt::Display) -> Self {
        Self::Local {
            what: format!("{what} {}", path.display()),
            why: why.to_string(),
        }
    }
}

impl From<&DriverError> for ActionError {
    fn from(error: &DriverError) -> Self {
        let why = Note::truncated(&error.to_string());
        match error.is_unknown() {
            true => Self::Unknown(why),
            false => Self::Refused(why),
        }
    }
}

/// A duration in whole milliseconds.
pub fn millis(duration: Duration) -> Millis {
    Millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

/// Why the settings of a driver are invalid. The sentence names the key, the value and the right form. A
/// retry cannot help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub String);
