//! The answers to the checks: status 200 or 503, and a line that says why.

use std::time::Duration;

use tenure_core::store::{Observation, Observed};
use tenure_core::{Epoch, Millis, Moment, Presence, ServiceName};

use tenure_client::runner::{RunnerState, TimedObservation};

/// The role that a check asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Primary,
    Replica,
    Peer,
}

impl Check {
    /// Reads the role and the service from a path.
    pub(super) fn of(path: &str) -> Option<(Self, &str)> {
        let (what, service) = path.strip_prefix('/')?.split_once('/')?;
        let check = match what {
            "primary" => Self::Primary,
            "replica" => Self::Replica,
            "peer" => Self::Peer,
            _ => return None,
        };
        Some((check, service))
    }
}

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
    // A primary is moved off its node first. Until then it must stay reachable.
    if let Some(stage) = inner.machine.lifecycle()
        && stage.is_out_of_service()
        && check != Check::Primary
    {
        return Answer {
            is_draining: true,
            ..Answer::no(format!(
                "{name}: this node takes no traffic, because its state is {stage}"
            ))
        };
    }
    let role = seen.observation.role;
    match check {
        Check::Primary => {
            let held = inner.machine.primary_of(&name, now);
            match held.filter(|_| role == Observed::Nothing && seen.observation.is_unseen()) {
                // An earlier process of the agent has seen this process take writes.
                Some(epoch) => Answer::yes(format!("{name}: primary in epoch {epoch:#}")),
                None => primary(&name, held, role),
            }
        }
        Check::Replica if inner.machine.lags(&name) => Answer::no(format!(
            "{name}: is further behind the primary than max_lag allows"
        )),
        Check::Replica => match role {
            Observed::Following { linked: true } => {
                Answer::yes(format!("{name}: replica, connected to the primary"))
            }
            Observed::Following { linked: false } => Answer::no(format!(
                "{name}: the replication link to the primary is down"
            )),
            Observed::Nothing | Observed::Writable | Observed::Fenced | Observed::Peer => {
                Answer::no(format!("{name}: is not a replica"))
            }
        },
        Check::Peer => match role {
            Observed::Peer => Answer::yes(format!("{name}: healthy peer")),
            Observed::Nothing
            | Observed::Writable
            | Observed::Fenced
            | Observed::Following { .. } => Answer::no(format!("{name}: is not a peer")),
        },
    }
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
