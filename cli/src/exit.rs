//! The result of a command: its exit code, and one sentence that explains a failure.

use serde::Serialize;
use std::process::ExitCode;
use tenure_core::wording::Worded;

/// Exit codes with the meaning that monitoring plug-ins use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exit {
    /// 0: all is well, or the command was carried out.
    Ok,
    /// 1: a warning, a rejected command, or a difference.
    Warning,
    /// 2: an operator must act.
    Critical,
    /// 3: no server answered, the outcome is unknown, or the arguments are invalid.
    Unknown,
}

impl Exit {
    /// The number that the shell sees.
    pub fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Warning => 1,
            Self::Critical => 2,
            Self::Unknown => 3,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// The kind of a failure. Programs read these words with `--json`, so they are stable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Why {
    /// The arguments, or a file that they name, are invalid. The cluster received no command.
    Invalid,
    /// The cluster committed the command and rejected it. Nothing changed.
    Rejected,
    /// A server refused the command before it was committed.
    Refused,
    /// The caller has no valid login, or lacks the right. Nothing happened.
    Denied,
    /// The leader decided not to act. Nothing happened.
    Held,
    /// A named record does not exist.
    NotFound,
    /// No server answered, or no leader has a quorum.
    Unreachable,
    /// The deadline passed first. Nothing happened.
    Deadline,
    /// The command may have taken effect, or may still do so.
    OutcomeUnknown,
    /// A server process could not start or had to stop.
    Server,
    /// An agent could not start or had to stop.
    Agent,
    /// Something on this machine failed: a file, a process, or the terminal.
    Local,
}

impl Why {
    /// What the caller should do.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Invalid => "Nothing happened. Correct the request.",
            Self::Denied => "Use a login that has the right. For a browser, run `tenure ui`.",
            Self::NotFound => "Nothing happened. Check the name.",
            Self::Rejected => {
                "Nothing changed. Read the state again before you repeat the request."
            }
            Self::Refused | Self::Held => "Nothing changed. Remove the cause, then try again.",
            Self::Unreachable | Self::Deadline => {
                "Nothing happened. Try again; `tenure status` shows which servers answer."
            }
            Self::OutcomeUnknown => {
                "The change may have happened. Check `tenure history` before you repeat it."
            }
            Self::Server | Self::Agent | Self::Local => {
                "Remove the cause on that machine, then try again."
            }
        }
    }

    fn exit(self) -> Exit {
        match self {
            Self::Rejected | Self::Refused | Self::Denied | Self::Held | Self::NotFound => {
                Exit::Warning
            }
            Self::Server | Self::Agent => Exit::Critical,
            Self::Invalid
            | Self::Unreachable
            | Self::Deadline
            | Self::OutcomeUnknown
            | Self::Local => Exit::Unknown,
        }
    }
}

/// Why a command failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{sentence}")]
pub struct Failure {
    /// The kind of the failure.
    pub why: Why,
    /// One sentence for people.
    pub sentence: String,
    /// The exit code that the command ends with.
    pub exit: Exit,
    /// The cluster's reason as programs get it: code, values and sentence.
    pub reason: Option<serde_json::Value>,
}

impl Failure {
    /// A failure with the exit code of its kind.
    pub fn new(why: Why, sentence: impl ToString) -> Self {
        Self {
            why,
            sentence: sentence.to_string(),
            exit: why.exit(),
            reason: None,
        }
    }

    /// The arguments, or a file that they name, are invalid.
    pub fn invalid(sentence: impl ToString) -> Self {
        Self::new(Why::Invalid, sentence)
    }

    /// A named record does not exist.
    pub fn not_found(sentence: impl ToString) -> Self {
        Self::new(Why::NotFound, sentence)
    }

    /// Something on this machine failed.
    pub fn local(sentence: impl ToString) -> Self {
        Self::new(Why::Local, sentence)
    }

    /// The same failure with the cluster's reason.
    pub fn with_reason(self, reason: impl Serialize + std::fmt::Display) -> Self {
        let reason = serde_json::to_value(Worded::new(reason)).ok();
        Self { reason, ..self }
    }

    /// The same failure with another exit code.
    pub fn with_exit(self, exit: Exit) -> Self {
        Self { exit, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_failure_has_its_exit_code() {
        let table = [
            (Why::Invalid, 3),
            (Why::Rejected, 1),
            (Why::Refused, 1),
            (Why::Held, 1),
            (Why::NotFound, 1),
            (Why::Unreachable, 3),
            (Why::Deadline, 3),
            (Why::OutcomeUnknown, 3),
            (Why::Server, 2),
            (Why::Agent, 2),
            (Why::Local, 3),
        ];
        for (why, code) in table {
            assert_eq!(Failure::new(why, "x").exit.code(), code, "{why:?}");
        }
    }
}
