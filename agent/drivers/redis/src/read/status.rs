//! Reads an instance's [`Status`] in one round trip.

use std::collections::BTreeMap;

use redis::Value;
use tenure_core::records::TestWrite;
use tenure_core::values::Epoch;

use crate::commands::{self, Query};
use crate::connection::answer::{AnswerError, Replies, text};
use crate::facts::answers::{BRIEF_PARAMETERS, Scope};
use crate::facts::info::{
    MemoryUse, Persistence, Process, dropped_keys, is_failing_over, keys, link_silent_s, rejected,
};
use crate::facts::status::{SECOND_CHANNEL, Status};

/// The sections of `INFO`, in this order. A brief reading has the first four.
const SECTIONS: [&str; 6] = [
    "server",
    "replication",
    "persistence",
    "keyspace",
    "memory",
    "stats",
];
/// The parameters of a whole reading. Every version knows the first six.
const PARAMETERS: [&str; 17] = [
    "min-replicas-to-write",
    "min-replicas-max-lag",
    "replica-read-only",
    "replica-announce-ip",
    "replica-announce-port",
    "masteruser",
    "replica-priority",
    "replica-ignore-maxmemory",
    SECOND_CHANNEL[0],
    SECOND_CHANNEL[1],
    "save",
    "appendfsync",
    "no-appendfsync-on-rewrite",
    "repl-backlog-size",
    "repl-diskless-sync-delay",
    "stop-writes-on-bgsave-error",
    "replica-ignore-disk-write-errors",
];

fn sections_and_parameters(scope: Scope) -> (&'static [&'static str], &'static [&'static str]) {
    match scope {
        Scope::Whole => (&SECTIONS, &PARAMETERS),
        Scope::Brief => (&SECTIONS[..4], &BRIEF_PARAMETERS),
    }
}

/// Asks for the whole status.
pub(crate) fn query() -> Query {
    query_in(Scope::Whole)
}

/// Reads the answers to [`query`].
pub(crate) fn parse(answers: &Replies) -> Result<Status, AnswerError> {
    parse_in(Scope::Whole, answers)
}

pub(super) fn query_in(scope: Scope) -> Query {
    let (sections, parameters) = sections_and_parameters(scope);
    let mut query = Query::default();
    for section in sections {
        query.push(commands::info(section));
    }
    for name in parameters {
        query.push(commands::get_parameter(name));
    }
    if scope == Scope::Whole {
        query.push(commands::role());
    }
    query
}

/// Reads the answers to [`query_in`], and that to an `EXISTS` or a `GET` of the probe's key if it
/// follows a whole reading.
pub(super) fn parse_in(scope: Scope, answers: &Replies) -> Result<Status, AnswerError> {
    let (sections, parameters) = sections_and_parameters(scope);
    let process = Process::read(&answers.text(0)?);
    let replication = answers.replication(1)?;
    let mut config = BTreeMap::new();
    for (at, name) in parameters.iter().enumerate() {
        match answers.parameter(sections.len() + at) {
            Ok(value) => drop(config.insert(*name, value)),
            Err(error) if at < 6 => return Err(error),
            Err(_) => {}
        }
    }
    let brief = Status {
        process,
        replication,
        persistence: Persistence::read(&answers.text(2)?),
        keys: keys(&answers.text(3)?),
        config,
        memory: MemoryUse::default(),
        rejected: 0,
        dropped_keys: 0,
        is_failing_over: false,
        is_probed: false,
        lacks_probe: false,
        test_write: None,
        link: String::new(),
        link_silent_s: 0,
    };
    if scope == Scope::Brief {
        return Ok(brief);
    }
    let role = sections.len() + parameters.len();
    let link = answers
        .get(role)
        .ok()
        .and_then(|reply| reply.as_sequence()?.get(3));
    Ok(Status {
        memory: MemoryUse::read(&answers.text(4)?),
        rejected: rejected(&answers.text(5)?),
        dropped_keys: dropped_keys(&answers.text(5)?),
        is_failing_over: is_failing_over(&answers.text(1)?),
        is_probed: answers
            .get(role + 1)
            .is_ok_and(|reply| *reply == Value::Int(1)),
        lacks_probe: answers
            .get(role + 1)
            .is_ok_and(|reply| *reply == Value::Int(0)),
        test_write: test_write(answers, role + 1),
        link: link.and_then(text).unwrap_or_default(),
        link_silent_s: link_silent_s(&answers.text(1)?),
        ..brief
    })
}

/// Reads the value of the probe's key from the answer at this index.
pub(super) fn test_write(answers: &Replies, index: usize) -> Option<TestWrite> {
    let value = answers.get(index).ok().and_then(text)?;
    let (epoch, number) = value.split_once(':')?;
    Some(TestWrite {
        epoch: Epoch(epoch.parse().ok()?),
        number: number.parse().ok()?,
    })
}
