//! Reads Redis's answers, and turns its errors into messages for people.

use redis::{ServerError, Value};

use tenure_agent::driver::DriverError;

use super::info::Replication;

/// The answers to a pipeline, and the names of its commands in the same order.
pub(crate) struct Answers {
    words: Vec<String>,
    values: Vec<Value>,
}

/// The name and the arguments of a command.
pub(crate) fn words(command: &redis::Cmd) -> impl Iterator<Item = &[u8]> {
    command.args_iter().filter_map(|it| match it {
        redis::Arg::Simple(word) => Some(word),
        redis::Arg::Cursor | _ => None,
    })
}

/// The first words of a command. Further ones may be secrets.
pub(crate) fn name(command: &redis::Cmd) -> String {
    let words: Vec<_> = words(command)
        .take(3)
        .map(String::from_utf8_lossy)
        .collect();
    let count = if words.first().is_some_and(|it| it == "CONFIG") {
        3
    } else {
        2
    };
    words[..count.min(words.len())].join(" ")
}

/// An error as Redis words it. If a command is unknown, the text says what to do.
pub(crate) fn refusal(error: &ServerError) -> String {
    match error.details() {
        Some(details) if details.starts_with("unknown command") => format!(
            "{} {details}. The agent needs this command, so give its new name in the setting `renamed`, or remove \
             its rename-command",
            error.code()
        ),
        Some(details) => format!("{} {details}", error.code()),
        None => error.code().to_owned(),
    }
}

impl Answers {
    pub(crate) fn new(pipe: &redis::Pipeline, values: Vec<Value>) -> Self {
        let words = pipe.cmd_iter().map(name).collect();
        Self { words, values }
    }

    fn what(&self, index: usize) -> String {
        self.words.get(index).map_or("?", String::as_str).to_owned()
    }

    /// The section "replication" of `INFO`.
    pub(crate) fn replication(&self, index: usize) -> Result<Replication, DriverError> {
        Replication::read(&self.text(index)?)
            .ok_or_else(|| self.unreadable(index, "the section \"replication\""))
    }

    /// The answer to one command.
    pub(crate) fn get(&self, index: usize) -> Result<&Value, DriverError> {
        match self.values.get(index) {
            Some(Value::ServerError(error)) => Err(DriverError::Refused {
                what: self.what(index),
                answer: refusal(error),
            }),
            Some(value) => Ok(value),
            None => Err(DriverError::Unreadable {
                what: self.what(index),
                why: "the reply is missing".to_owned(),
            }),
        }
    }

    /// The text that answers one command.
    pub(crate) fn text(&self, index: usize) -> Result<String, DriverError> {
        let value = self.get(index)?;
        text(value).ok_or_else(|| self.unreadable(index, "a string"))
    }

    /// The texts that answer one command as a list.
    pub(crate) fn texts<T: FromIterator<String>>(&self, index: usize) -> Result<T, DriverError> {
        let listed = self.get(index)?.as_sequence();
        let listed = listed.ok_or_else(|| self.unreadable(index, "a list of strings"))?;
        Ok(listed.iter().filter_map(text).collect())
    }

    /// Reads the value from the answer to a `CONFIG GET` of a single parameter.
    pub(crate) fn parameter(&self, index: usize) -> Result<String, DriverError> {
        let value = self.get(index)?;
        let pair = value.as_sequence().and_then(<[Value]>::last);
        pair.and_then(text)
            .ok_or_else(|| self.unreadable(index, "a parameter and its value"))
    }

    /// Fails with the first error among the answers.
    pub(crate) fn all_done(&self) -> Result<(), DriverError> {
        (0..self.values.len()).try_for_each(|index| self.get(index).map(|_| ()))
    }

    /// Whether an answer is an error with this code, such as `BUSY`.
    pub(crate) fn has(&self, code: &str) -> bool {
        self.values.iter().any(|value| is_refusal(value, code))
    }

    pub(crate) fn unreadable(&self, index: usize, expected: &str) -> DriverError {
        DriverError::Unreadable {
            what: self.what(index),
            why: format!(
                "expected {expected}, found {}",
                shown(self.values.get(index))
            ),
        }
    }
}

/// Whether this answer is an error with this code.
fn is_refusal(value: &Value, code: &str) -> bool {
    matches!(value, Value::ServerError(error) if error.code() == code)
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
    let Some(value) = value.filter(|it| **it != Value::Nil) else {
        return "nothing".to_owned();
    };
    if let Some(items) = value.as_sequence() {
        return format!(
            "a list of {}",
            tenure_core::wording::counted(items.len(), "value")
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

pub(crate) fn another_run(seen: &str, there: &str) -> DriverError {
    DriverError::Refused {
        what: "a command for the previous Redis process".to_owned(),
        answer: format!("Redis was restarted (its run_id changed from {seen} to {there})"),
    }
}

/// A pipeline of commands whose words are separated by spaces. No word may come from outside.
pub(crate) fn commands(lines: &[&str]) -> redis::Pipeline {
    let mut pipe = redis::Pipeline::new();
    for line in lines {
        let mut words = line.split(' ');
        pipe.cmd(words.next().unwrap_or_default())
            .arg(Vec::from_iter(words));
    }
    pipe
}
