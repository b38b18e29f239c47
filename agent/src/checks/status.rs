//! The answer to `GET /status`: the agent's own view.

use std::collections::BTreeMap;

use serde::Serialize;
use tenure_client::SessionState;
use tenure_core::failover::Presence;
use tenure_core::failover::store::Observed;
use tenure_core::records::{Health, InstanceFacts};
use tenure_core::values::{Attributes, Member, Moment, Position, ServiceName};

use crate::proxy::ProxyReport;
use tenure_client::runner::RunnerState;

/// The agent's own view. Fields may be added, but never changed.
#[derive(Debug, Serialize)]
pub(super) struct Status<'a> {
    pub(super) cluster: &'a str,
    pub(super) node: &'a str,
    pub(super) version: &'static str,
    /// None until the node has joined.
    pub(super) member: Option<Member>,
    /// The present problems, one sentence each.
    pub(super) errors: Vec<String>,
    pub(super) servers: Vec<Server>,
    pub(super) services: BTreeMap<ServiceName, Service>,
    pub(super) proxies: Vec<ProxyReport>,
}

/// A server, and the state of the session with it.
#[derive(Debug, Serialize)]
pub(super) struct Server {
    api: String,
    /// The server's id. None while the agent has no session with the server.
    server: Option<u64>,
    error: Option<String>,
}

impl From<SessionState> for Server {
    fn from(attended: SessionState) -> Self {
        Self {
            api: attended.api.to_string(),
            server: attended.server.map(|id| id.0),
            error: attended.error,
        }
    }
}

/// An instance, as the agent last saw it.
#[derive(Debug, Serialize)]
pub(super) struct Service {
    /// The epoch in which the instance may take writes now. None if it may not.
    primary_by: Option<u64>,
    presence: &'static str,
    health: Health,
    role: &'static str,
    /// Whether a replica's link to its primary is up. None for other roles.
    linked: Option<bool>,
    position: Position,
    stalled_ms: u64,
    note: String,
    attributes: Attributes,
    facts: InstanceFacts,
    /// How long ago the agent observed the instance. None if it never did.
    seen_ms_ago: Option<u64>,
    /// Why the latest order failed. None if it succeeded.
    failure: Option<String>,
}

/// The status of each instance on this node, by service.
pub(super) fn services(inner: &RunnerState, now: Moment) -> BTreeMap<ServiceName, Service> {
    let service = |(name, seen): (&ServiceName, &tenure_client::runner::TimedObservation)| {
        let observation = &seen.observation;
        let (role, linked) = role(observation.role);
        let service = Service {
            primary_by: inner.machine.primary_of(name, now).map(|epoch| epoch.0),
            presence: match observation.presence {
                Presence::Running => "running",
                Presence::Exited => "exited",
                Presence::Unknown => "unknown",
            },
            health: observation.health,
            role,
            linked,
            position: observation.position.clone(),
            stalled_ms: observation.stalled.0,
            note: observation.note.as_str().to_owned(),
            attributes: observation.attributes.clone(),
            facts: observation.facts.clone(),
            seen_ms_ago: (seen.at > Moment(0)).then(|| now.since(seen.at).0),
            failure: seen.failure.clone(),
        };
        (name.clone(), service)
    };
    inner.seen.iter().map(service).collect()
}

fn role(role: Observed) -> (&'static str, Option<bool>) {
    match role {
        Observed::Nothing => ("unknown", None),
        Observed::Writable => ("primary", None),
        Observed::Fenced => ("fenced", None),
        Observed::Following { linked } => ("replica", Some(linked)),
        Observed::Peer => ("peer", None),
    }
}
