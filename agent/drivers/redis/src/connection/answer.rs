//! Reads Redis's answers, and turns its errors into messages for people.

use std::fmt;

use redis::{ServerError, Value};
use tenure_client::store::StoreError;

use crate::commands::Words;
use crate::facts::info::Replication;

/// Part of the error that Redis sends to a new client when `maxclients` is reached.
pub(crate) const TOO_MANY: &str = "max number of clients";

/// An error with which Redis has answered a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The first word, such as `NOPERM`.
    pub(crate) code: String,
    details: Option<String>,
}

impl From<&ServerError> for Refusal {
    fn from(error: &ServerError) -> Self {
        Self {
            code: error.code().to_owned(),
            details: error.details().map(str::to_owned),
        }
    }
}

impl Refusal {
    /// Redis has no code for this, only the general `ERR`.
    pub(crate) fn is_unknown_command(&self) -> bool {
        self.details
            .as_ref()
            .is_some_and(|details| details.starts_with("unknown command"))
    }

    /// Redis has no code for this either.
    pub(crate) fn is_too_many_clients(&self) -> bool {
        self.details
            .as_ref()
            .is_some_and(|details| details.contains(TOO_MANY))
    }
}

/// As Redis words it. If a command is unknown, the text says what to do.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = &self.code;
        match &self.details {
            Some(details) if self.is_unknown_command() => write!(
                f,
                "{code} {details}. The agent needs this command, so give its new name in the setting `renamed`, or \
                 remove its rename-command"
            ),
            Some(details) => write!(f, "{code} {details}"),
            None => f.write_str(code),
        }
    }
}

/// Why the answer to one command cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AnswerError {
    #[error("{command} was refused: {refusal}")]
    Refused { command: String, refusal: Refusal },
    #[error("the reply to {command} cannot be read ({why})")]
    Unreadable { command: String, why: String },
}

impl AnswerError {
    pub(crate) fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused { refusal, .. } => Some(refusal),
            Self::Unreadable { .. } => None,
        }
    }

    /// Whether Redis has refused the command with one of these codes.
    pub(crate) fn has_code(&self, codes: &[&str]) -> bool {
        self.refusal()
            .is_some_and(|refusal| codes.contains(&refusal.code.as_str()))
    }

    /// Adds the remedy to an error of a command on accounts.
    pub(crate) fn about_accounts(self) -> StoreError {
        StoreError::Refused {
            what: "creating an ACL user for each replica".to_owned(),
            answer: format!(
                "{self}. Grant the agent's user +acl|setuser, +acl|deluser and +acl|users, or set replication_username"
            ),
        }
    }
}

impl From<AnswerError> for StoreError {
    fn from(error: AnswerError) -> Self {
        match error {
            AnswerError::Refused { command, refusal } => Self::Refused {
                what: command,
                answer: refusal.to_string(),
            },
            AnswerError::Unreadable { command, why } => Self::Unreadable { what: command, why },
        }
    }
}

/// The answers to some commands, and the names of these commands in the same order.
pub(crate) struct Replies {
    names: Vec<String>,
    values: Vec<Value>,
}

/// The first words of a command. Further ones may be secrets.
pub(super) fn name(command: &Words) -> String {
    let is_config = command.first().is_some_and(|word| word == "CONFIG");
    let count = if is_config { 3 } else { 2 };
    command[..count.min(command.len())].join(" ")
}

impl Replies {
    pub(super) fn new(commands: &[Words], values: Vec<Value>) -> Self {
        let names = commands.iter().map(name).collect();
        Self { names, values }
    }

    /// Takes away the replies from this index on, and returns them.
    pub(crate) fn split_off(&mut self, index: usize) -> Self {
        Self {
            names: self.names.split_off(index.min(self.names.len())),
            values: self.values.split_off(index.min(self.values.len())),
        }
    }

    pub(crate) fn values(&self) -> &[Value] {
        &self.values
    }

    fn command(&self, index: usize) -> String {
        self.names.get(index).map_or("?", String::as_str).to_owned()
    }

    /// The section "replication" of `INFO`.
    pub(crate) fn replication(&self, index: usize) -> Result<Replication, AnswerError> {
        Replication::read(&self.text(index)?)
            .ok_or_else(|| self.unreadable(index, "the section \"replication\""))
    }

    /// The answer to one command.
    pub(crate) fn get(&self, index: usize) -> Result<&Value, AnswerError> {
        match self.values.get(index) {
            Some(Value::ServerError(error)) => Err(AnswerError::Refused {
                command: self.command(index),
                refusal: error.into(),
            }),
            Some(value) => Ok(value),
            None => Err(AnswerError::Unreadable {
                command: self.command(index),
                why: "the reply is missing".to_owned(),
            }),
        }
    }

    /// The error with which Redis has answered one command, if it has.
    pub(crate) fn refusal(&self, index: usize) -> Option<Refusal> {
        self.get(index).err()?.refusal().cloned()
    }

    /// The text that answers one command.
    pub(crate) fn text(&self, index: usize) -> Result<String, AnswerError> {
        let value = self.get(index)?;
        text(value).ok_or_else(|| self.unreadable(index, "a string"))
    }

    /// The texts that answer one command as a list.
    pub(crate) fn texts<T: FromIterator<String>>(&self, index: usize) -> Result<T, AnswerError> {
        let listed = self.get(index)?.as_sequence();
        let listed = listed.ok_or_else(|| self.unreadable(index, "a list of strings"))?;
        Ok(listed.iter().filter_map(text).collect())
    }

    /// Reads the value from the answer to a `CONFIG GET` of a single parameter.
    pub(crate) fn parameter(&self, index: usize) -> Result<String, AnswerError> {
        let value = self.get(index)?;
        let pair = value.as_sequence().and_then(<[Value]>::last);
        pair.and_then(text)
            .ok_or_else(|| self.unreadable(index, "a parameter and its value"))
    }

    /// Fails with the first error among the answers.
    pub(crate) fn all_done(&self) -> Result<(), AnswerError> {
        (0..self.values.len()).try_for_each(|index| self.get(index).map(|_| ()))
    }

    /// Whether an answer is an error with this code, such as `BUSY`.
    pub(crate) fn has(&self, code: &str) -> bool {
        let has_code =
            |value: &Value| matches!(value, Value::ServerError(error) if error.code() == code);
        self.values.iter().any(has_code)
    }

    fn unreadable(&self, index: usize, expected: &str) -> AnswerError {
        AnswerError::Unreadable {
            command: self.command(index),
            why: format!(
                "expected {expected}, found {}",
                shown(self.values.get(index))
            ),
        }
    }
}

/// A text or a number as text. None for any other value.
pub(crate) fn text(value: &Value) -> Option<String> {
    if let Value::BulkString(bytes) = value {
        return Some(String::from_utf8_lossy(bytes).into_owned());
    }
    if let Value::SimpleString(text) = value {
        return Some(text.clone());
    }
    if let Value::Int(number) = value {
        return Some(number.to_string());
    }
    matches!(value, Value::Okay).then(|| "OK".to_owned())
}

/// An unexpected reply, for a message.
pub(crate) fn shown(value: Option<&Value>) -> String {
    let Some(value) = value.filter(|value| **value != Value::Nil) else {
        return "nothing".to_owned();
    };
    if let Some(items) = value.as_sequence() {
        return format!(
            "a list of {}",
            tenure_core::values::grammar::counted(items.len(), "value")
        );
    }
    match text(value) {
        Some(text) => format!(
            "\"{}\"",
            text.chars().take(80).collect::<String>().escape_debug()
        ),
        None => "a reply of another type".to_owned(),
    }
}

pub(crate) fn another_run(seen: &str, there: &str) -> StoreError {
    StoreError::Refused {
        what: "a command for the previous Redis process".to_owned(),
        answer: format!("Redis was restarted (its run_id changed from {seen} to {there})"),
    }
}
