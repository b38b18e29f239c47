//! Reads an instance's [`Status`] in one round trip.

use std::collections::BTreeMap;

use redis::Value;
use tenure_core::{Epoch, TestWrite};

use crate::commands::{self, Query};
use crate::connection::answer::{AnswerError, Replies, text};
use crate::facts::info::{
    MemoryUse, Persistence, Process, is_failing_over, keys, link_silent_s, rejected,
};
use crate::facts::status::{SECOND_CHANNEL, Status};

/// The sections of `INFO` that each reading has, in this order.
const SECTIONS: [&str; 6] = [
    "server",
    "replication",
    "persistence",
    "memory",
    "keyspace",
    "stats",
];
/// The parameters that each reading has. Every version knows the first six.
const PARAMETERS: [&str; 15] = [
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
];

pub(crate) fn query() -> Query {
    let mut query = Query::default();
    for section in SECTIONS {
        query.push(commands::info(section));
    }
    for name in PARAMETERS {
        query.push(commands::get_parameter(name));
    }
    query.and(commands::role())
}

/// Reads the answers to [`query`], and that to an `EXISTS` or a `GET` of the probe's key if it
/// follows.
pub(crate) fn parse(answers: &Replies) -> Result<Status, AnswerError> {
    let process = Process::read(&answers.text(0)?);
    let replication = answers.replication(1)?;
    let mut config = BTreeMap::new();
    for (at, name) in PARAMETERS.into_iter().enumerate() {
        match answers.parameter(SECTIONS.len() + at) {
            Ok(value) => drop(config.insert(name, value)),
            Err(error) if at < 6 => return Err(error),
            Err(_) => {}
        }
    }
    let role = SECTIONS.len() + PARAMETERS.len();
    let link = answers
        .get(role)
        .ok()
        .and_then(|reply| reply.as_sequence()?.get(3));
    Ok(Status {
        process,
        replication,
        persistence: Persistence::read(&answers.text(2)?),
        memory: MemoryUse::read(&answers.text(3)?),
        keys: keys(&answers.text(4)?),
        rejected: rejected(&answers.text(5)?),
        is_failing_over: is_failing_over(&answers.text(1)?),
        is_probed: answers
            .get(role + 1)
            .is_ok_and(|reply| *reply == Value::Int(1)),
        test_write: test_write(answers, role + 1),
        link: link.and_then(text).unwrap_or_default(),
        link_silent_s: link_silent_s(&answers.text(1)?),
        config,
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
