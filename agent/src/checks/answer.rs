//! The answers to the checks: status 200 or 503, and a line that says why.

use std::time::Duration;

use tenure_core::failover::Presence;
use tenure_core::failover::store::{Observation, Observed};
use tenure_core::values::{Attributes, Epoch, Millis, Moment, ServiceName};

use super::question::{Check, Limits, Replication};
use tenure_client::runner::{RunnerState, TimedObservation};

/// The attribute in which a replica says by how many bytes it is behind its primary.
const LAG_BYTES: &str = "lag_bytes";
/// The attribute in which a replica says whether its primary's commits count on it.
const SYNCHRONOUS: &str = "synchronous";

/// An answer: the HTTP status, and the line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) line: String,
    /// Whether the instance is refused only because its node takes no load. Its open connections
    /// may finish.
    pub(super) is_draining: bool,
}

impl Answer {
    pub(super) fn yes(line: impl Into<String>) -> Self {
        Self {
            status: 200,
            line: line.into(),
            is_draining: false,
        }
    }

    pub(super) fn no(line: impl Into<String>) -> Self {
        Self {
            status: 503,
            line: line.into(),
            is_draining: false,
        }
    }

    pub(super) fn unknown(line: impl Into<String>) -> Self {
        Self {
            status: 404,
            line: line.into(),
            is_draining: false,
        }
    }
}

/// How old an observation may be. An older one means that three observations in a row were late or
/// missed.
pub(super) fn fresh_for(pace: Millis) -> Duration {
    Duration::from_millis(pace.0.saturating_mul(3).saturating_add(500))
}

/// Answers a check from what is known now.
pub(super) fn answer(
    inner: &RunnerState,
    now: Moment,
    pace: Millis,
    check: Check,
    service: &str,
    limits: Limits,
) -> Answer {
    let name = ServiceName::new(service).ok();
    let Some((name, seen)) = name.and_then(|name| {
        let seen = inner.seen.get(&name)?;
        Some((name, seen))
    }) else {
        return Answer::unknown(format!("this node has no service {service:?}"));
    };
    if let Err(why) = usable(seen, now, pace) {
        return Answer::no(format!("{name}: {why}"));
    }
    let (observation, role) = (&seen.observation, seen.observation.role);
    let held = inner.machine.primary_of(&name, now);
    let as_primary = match held.filter(|_| role == Observed::Nothing && observation.is_unseen()) {
        // An earlier process of the agent has seen this process take writes.
        Some(epoch) => Answer::yes(format!("{name}: primary in epoch {epoch:#}")),
        None => primary(&name, held, role),
    };
    let stage = inner.machine.lifecycle();
    match (check, stage.filter(|stage| stage.is_out_of_service())) {
        (Check::Running, _) => Answer::yes(format!("{name}: is running")),
        // A primary is moved off its node first. Until then it must stay reachable.
        (Check::Primary, _) => as_primary,
        (Check::StandbyLeader, _) => Answer::no(format!("{name}: is no standby cluster")),
        (Check::PrimaryOrReplica(_), _) if as_primary.status == 200 => as_primary,
        (Check::PrimaryOrReplica(_) | Check::Replica(_) | Check::Peer, Some(stage)) => Answer {
            is_draining: true,
            ..Answer::no(format!(
                "{name}: this node takes no traffic, because its state is {stage}"
            ))
        },
        (Check::PrimaryOrReplica(_) | Check::Replica(_), None) if inner.machine.lags(&name) => {
            Answer::no(format!(
                "{name}: is further behind the primary than max_lag allows"
            ))
        }
        (Check::PrimaryOrReplica(_) | Check::Replica(_), None)
            if !limits.needs_primary
                && role != Observed::Writable
                && inner.machine.awaits_primary(&name) =>
        {
            Answer::yes(format!("{name}: replica, in sync with the last primary"))
        }
        (Check::PrimaryOrReplica(replication) | Check::Replica(replication), None) => {
            replica(&name, observation, replication, limits.lag)
        }
        (Check::Peer, None) => match role {
            Observed::Peer => Answer::yes(format!("{name}: healthy peer")),
            Observed::Nothing
            | Observed::Writable
            | Observed::Fenced
            | Observed::Following { .. } => Answer::no(format!("{name}: is not a peer")),
        },
    }
}

fn replica(
    name: &ServiceName,
    observation: &Observation,
    replication: Replication,
    lag_max: Option<u64>,
) -> Answer {
    let attributes = &observation.attributes;
    let fits = match observation.role {
        Observed::Following { linked: true } => {
            is_within(attributes, lag_max).and(replicates(attributes, replication))
        }
        Observed::Following { linked: false } => {
            Err("the replication link to the primary is down".to_owned())
        }
        Observed::Nothing | Observed::Writable | Observed::Fenced | Observed::Peer => {
            Err("is not a replica".to_owned())
        }
    };
    match fits {
        Ok(()) => Answer::yes(format!("{name}: replica, connected to the primary")),
        Err(why) => Answer::no(format!("{name}: {why}")),
    }
}

fn is_within(attributes: &Attributes, lag_max: Option<u64>) -> Result<(), String> {
    let lag = attributes.get(LAG_BYTES).and_then(|lag| lag.parse().ok());
    match (lag_max, lag) {
        (Some(_), None::<u64>) => Err("does not report its lag in bytes".to_owned()),
        (Some(max), Some(lag)) if lag > max => Err(format!(
            "is {lag} bytes behind the primary, and the check allows {max}"
        )),
        (Some(_), Some(_)) | (None, _) => Ok(()),
    }
}

fn replicates(attributes: &Attributes, wanted: Replication) -> Result<(), String> {
    let is_synchronous = attributes.get(SYNCHRONOUS).and_then(|is| is.parse().ok());
    let why = match (wanted, is_synchronous) {
        (Replication::Any, _)
        | (Replication::Synchronous, Some(true))
        | (Replication::Asynchronous, Some(false)) => return Ok(()),
        (Replication::Synchronous, Some(false)) => "is an asynchronous replica",
        (Replication::Asynchronous, Some(true)) => "is a synchronous replica",
        (Replication::Synchronous | Replication::Asynchronous, None) => {
            "does not report whether it is synchronous"
        }
    };
    Err(why.to_owned())
}

fn primary(name: &ServiceName, held: Option<Epoch>, role: Observed) -> Answer {
    match (held, role) {
        (Some(epoch), Observed::Writable) => {
            Answer::yes(format!("{name}: primary in epoch {epoch:#}"))
        }
        (
            Some(epoch),
            Observed::Nothing | Observed::Fenced | Observed::Following { .. } | Observed::Peer,
        ) => Answer::no(format!("{name}: becoming primary in epoch {epoch:#}")),
        (None, _) => Answer::no(format!("{name}: is not primary")),
    }
}

/// Whether the instance can serve requests. The error says why not.
fn usable(seen: &TimedObservation, now: Moment, pace: Millis) -> Result<(), String> {
    let Observation {
        presence,
        health,
        note,
        ..
    } = &seen.observation;
    let age = now.since(seen.at);
    if seen.at == Moment(0) {
        return Err("has not been checked yet".to_owned());
    }
    if Duration::from_millis(age.0) > fresh_for(pace) {
        return Err(format!("was last checked {age} ago"));
    }
    if *presence != Presence::Running && !seen.observation.is_unseen() {
        return Err(format!("is not running ({note})"));
    }
    if health.serves() {
        return Ok(());
    }
    Err(if note.as_str().is_empty() {
        format!("is {health}")
    } else {
        format!("is {health} ({note})")
    })
}
