//! The result of a command: its exit code, and one sentence that explains a failure.

use std::process::ExitCode;
use tenure_client::{
    Error, Refusal,
    ops::{self, OpsErrorKind},
};
use tenure_core::health::Severity;

/// Exit codes with the meaning that monitoring plug-ins use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exit {
    /// All is well, or the command was carried out.
    Ok = 0,
    /// A warning, a rejected command, or a difference.
    Warning = 1,
    /// An operator must act.
    Critical = 2,
    /// No server answered, the outcome is unknown, or the arguments are invalid.
    Unknown = 3,
}

impl Exit {
    /// The number that the shell sees.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// Ok, or else a warning.
    pub fn ok_if(is_well: bool) -> Self {
        if is_well { Self::Ok } else { Self::Warning }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

impl From<Severity> for Exit {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Ok => Self::Ok,
            Severity::Warning => Self::Warning,
            Severity::Unknown => Self::Unknown,
            Severity::Critical => Self::Critical,
        }
    }
}

/// Why a command failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{shown}")]
pub struct CommandError {
    /// What the command prints.
    pub shown: ops::OpsError,
    /// The exit code that the command ends with.
    pub exit: Exit,
}

impl CommandError {
    /// A failure with the exit code of its kind.
    pub fn new(kind: OpsErrorKind, sentence: impl ToString) -> Self {
        ops::OpsError::new(kind, sentence).into()
    }

    /// The arguments, or a file that they name, are invalid.
    pub fn invalid(sentence: impl ToString) -> Self {
        Self::new(OpsErrorKind::Invalid, sentence)
    }

    /// Something on this machine failed.
    pub fn local(sentence: impl ToString) -> Self {
        Self::new(OpsErrorKind::Local, sentence)
    }

    /// A server or an agent could not start, or had to stop.
    pub fn fatal(sentence: impl ToString) -> Self {
        Self::local(sentence).with_exit(Exit::Critical)
    }

    /// The same failure with another exit code.
    pub fn with_exit(self, exit: Exit) -> Self {
        Self { exit, ..self }
    }

    /// The same failure with one more line.
    pub fn and(mut self, line: &str) -> Self {
        self.shown.message += &format!("\n{line}");
        self
    }
}

impl From<ops::OpsError> for CommandError {
    fn from(shown: ops::OpsError) -> Self {
        use OpsErrorKind::*;
        let exit = match shown.kind {
            Rejected | Refused | Denied | Blocked | NotFound => Exit::Warning,
            Invalid | Unreachable | Deadline | OutcomeUnknown | Local => Exit::Unknown,
        };
        Self { shown, exit }
    }
}

impl From<Error> for CommandError {
    fn from(error: Error) -> Self {
        // A monitoring check without a valid credentials file cannot tell the cluster's health.
        let has_no_credentials = matches!(
            error,
            Error::Refused {
                reason: Refusal::UnknownCaller,
                ..
            }
        );
        let failure = Self::from(ops::OpsError::from(error));
        if has_no_credentials {
            failure.with_exit(Exit::Unknown)
        } else {
            failure
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_outcomes_are_distinguished_from_refusals() {
        let refused = |reason| Error::Refused {
            reason,
            detail: String::new(),
            leader: None,
            blocker: None,
            denied: None,
        };
        let table = [
            (
                Error::OutcomeUnknown {
                    last: String::new(),
                },
                3,
            ),
            (Error::Invalid(String::new()), 3),
            (refused(Refusal::NoLeader), 3),
            (refused(Refusal::UnknownCaller), 3),
            (refused(Refusal::NotAllowed), 1),
            (refused(Refusal::NotFound), 1),
            (refused(Refusal::Membership), 1),
            (refused(Refusal::Blocked { code: 5 }), 1),
        ];
        for (error, code) in table {
            assert_eq!(
                CommandError::from(error.clone()).exit.code(),
                code,
                "{error:?}"
            );
        }
    }
}
