//! Command-line arguments: those that several commands share, and the parsers of values.

use clap::Args;
use std::{path::PathBuf, time::Duration};
use tenure_client::{
    Error,
    ops::{End, Ops, values::Pair},
};
use tenure_core::records::{Discard, NodeRef};
use tenure_core::values::{Endpoint, Note, Period, Revision, ServiceName, Timestamp};

/// The options that every command shares.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Servers to contact first; a single one may be a tunnel or a TCP balancer [default: those of
    /// the credentials file, or else 127.0.0.1:7400]
    #[arg(long, global = true, value_name = "HOST:PORT,..", env = "TENURE_SERVERS", value_delimiter = ',', value_parser = Endpoint::new)]
    pub server: Vec<Endpoint>,

    /// Credentials file for a secure cluster [default: the one that `tenure join` wrote here]
    #[arg(long, global = true, value_name = "FILE", env = "TENURE_CREDENTIALS")]
    pub credentials: Option<PathBuf>,

    /// Print JSON; errors are printed as JSON too, on stderr
    #[arg(long, global = true)]
    pub json: bool,

    /// Read from any server, even without a quorum, and say how old its data may be
    #[arg(long, global = true)]
    pub stale: bool,
    /// Timeout, such as 500ms or 1h [default: 10s, or 2m for commands that wait for the cluster]
    #[arg(long, global = true, value_name = "TIME", value_parser = duration)]
    deadline: Option<Duration>,

    /// Name to record in the history as the author of the change
    #[arg(long, global = true, value_name = "NAME", env = "TENURE_ACTOR", value_parser = Note::new, hide = true)]
    pub actor: Option<Note>,
}

impl Global {
    /// The time limit of one call.
    pub fn deadline(&self) -> Duration {
        self.deadline.unwrap_or(Duration::from_secs(10))
    }

    /// How long a command waits for work in the cluster, such as a move of a primary.
    pub fn time_limit(&self) -> Duration {
        self.deadline_or(Duration::from_secs(120))
    }

    /// The time limit of a command that has a default of its own.
    pub fn deadline_or(&self, default: Duration) -> Duration {
        self.deadline.unwrap_or(default)
    }
}

/// Names a service.
#[derive(Debug, Args)]
pub struct OfService {
    /// Name of the service [default: the only one]
    service: Option<ServiceName>,
}

impl OfService {
    /// The name that was given, or else that of the cluster's only service.
    pub async fn name(&self, ops: &Ops) -> Result<ServiceName, Error> {
        match &self.service {
            Some(name) => Ok(name.clone()),
            None => ops.only_service().await,
        }
    }
}

/// Names a node.
#[derive(Debug, Args)]
pub struct OfNode {
    /// Name of the node, or its id in the form id:7
    pub node: NodeRef,
}

/// The revision that a record must still have.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Expected {
    /// Make the change only if the record is still at this revision (`modified` in --json output)
    #[arg(long, value_name = "REVISION")]
    expected: Option<u64>,
}

impl Expected {
    /// The revision, if one was given.
    pub fn given(self) -> Option<Revision> {
        self.expected.map(Revision)
    }

    /// The revision that was given, or else the current one.
    pub fn or(self, current: Revision) -> Revision {
        self.given().unwrap_or(current)
    }
}

/// An optional reason.
#[derive(Debug, Clone, Args)]
pub struct ReasonArgs {
    /// Why you do this; other operators see it
    #[arg(long, value_parser = Note::new, default_value = "", hide_default_value = true)]
    pub reason: Note,
}

/// The reason for a pause or a pin, and its end.
#[derive(Debug, Args)]
pub struct ExpiryArgs {
    /// Why you do this; other operators see it
    #[arg(long, value_parser = Note::new)]
    pub reason: Note,
    /// End after this time, such as 2h [default: no end]
    #[arg(long = "for", value_name = "TIME", conflicts_with = "until")]
    length: Option<Period>,
    /// End at this time in UTC, such as 2025-03-04T05:06:07Z
    #[arg(long, value_name = "TIME")]
    until: Option<Timestamp>,
}

impl ExpiryArgs {
    /// The end that the options name.
    pub fn end(&self) -> Result<End, Error> {
        End::of(self.length, self.until)
    }
}

/// Values to change.
#[derive(Debug, Args)]
pub struct Values {
    /// Keys and their new values; all are applied together
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = pair)]
    pub values: Vec<Pair>,
}

/// Why an argument is not a usable duration.
#[derive(Debug, thiserror::Error)]
pub enum DurationError {
    /// The text is not a duration.
    #[error(transparent)]
    Syntax(tenure_core::values::PeriodError),
    /// The duration is 0.
    #[error("it must be longer than 0")]
    Zero,
}

/// A [`Period`] that is longer than 0.
pub fn duration(text: &str) -> Result<Duration, DurationError> {
    let length = Duration::from(text.parse::<Period>().map_err(DurationError::Syntax)?);
    if length.is_zero() {
        return Err(DurationError::Zero);
    }
    Ok(length)
}

/// Parses an argument of the form `KEY=VALUE`.
pub fn pair(text: &str) -> Result<Pair, &'static str> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    pair.map(|(key, value)| (key.to_owned(), value.to_owned()))
        .ok_or("expected KEY=VALUE, such as weight=50")
}

/// An operator's consent to lose what a move of the primary cannot carry.
#[derive(Debug, Args)]
pub struct DiscardArgs {
    /// Accept the loss of what a move cannot carry: unlogged_tables, slots or unarchived_wal,
    /// separated by commas
    #[arg(
        long,
        value_name = "KINDS",
        default_value = "",
        hide_default_value = true
    )]
    pub discard: Discard,
}

#[cfg(test)]
#[path = "args_tests.rs"]
mod tests;

/// Reads an epoch as Tenure's messages give it.
pub fn epoch(text: &str) -> Result<tenure_core::values::Epoch, &'static str> {
    tenure_core::values::Epoch::of_argument(text)
        .ok_or("expected a number, or ERA:NUMBER such as 1:3")
}
