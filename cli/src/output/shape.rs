//! The records that `--json` prints. Programs depend on them: fields may be added, but never renamed, removed
//! or given another meaning. A missing value is `null`; its field is never left out.
//!
//! A record of the core or the client prints as its own `Serialize`. The types here only add what needs a
//! lookup, such as the names of nodes.

mod copies;
mod instance;
mod operate;
mod receipt;

pub use copies::{CopiesOf, DryRun, Item, holder_name};
pub use instance::{Assigned, Instance};
pub use operate::{Explanation, Forecast, Hold, Moved, Pause};
pub use receipt::Receipt;

use serde::Serialize;
use std::collections::BTreeSet;
use tenure_core as core;

/// A service. `assignment` is null for kinds without a primary.
#[derive(Debug, Serialize)]
pub struct Service {
    name: core::ServiceName,
    policy: serde_json::Map<String, serde_json::Value>,
    modified: core::Revision,
    assignment: Option<Assignment>,
    instances: usize,
}

impl Service {
    /// The service, with its assignment from the state.
    pub fn new(state: &core::State, service: &core::Service) -> Self {
        Self {
            name: service.name.clone(),
            policy: crate::fields::of_policy(&service.policy),
            modified: service.modified,
            assignment: state
                .assignment(&service.name)
                .map(|now| Assignment::new(state, now)),
            instances: state.instances(&service.name).count(),
        }
    }
}

/// The assigned primary of a service. `epoch` is the fencing token; `--expected-epoch` compares it.
#[derive(Debug, Serialize)]
pub struct Assignment {
    service: String,
    primary: Option<Primary>,
    epoch: u64,
    loss: u64,
    /// Names of the nodes that hold every acknowledged write.
    in_sync: Vec<String>,
    /// Names of the nodes that replicate and may acknowledge writes, but may lack older writes.
    syncing: Vec<String>,
    reason: String,
    modified: u64,
}

/// The primary of a service.
#[derive(Debug, Serialize)]
pub struct Primary {
    node: String,
    node_id: u64,
    incarnation: u64,
    /// Null when the instance was removed.
    endpoint: Option<String>,
}

impl Assignment {
    /// The assignment, with names from the state.
    pub fn new(state: &core::State, now: &core::Assignment) -> Self {
        let primary = now.primary.map(|member| Primary {
            node: node_name(state, member.node),
            node_id: member.node.0,
            incarnation: member.incarnation.0,
            endpoint: state
                .instance(&now.service, member.node)
                .map(|instance| instance.endpoint.to_string()),
        });
        Self {
            service: now.service.to_string(),
            primary,
            epoch: now.epoch.0,
            loss: now.loss.0,
            in_sync: node_names(state, &now.in_sync),
            syncing: node_names(state, &now.syncing),
            reason: now.reason.to_string(),
            modified: now.modified.0,
        }
    }
}

/// The name of a node, or its number when the state does not contain the node.
pub fn node_name(state: &core::State, id: core::NodeId) -> String {
    state
        .nodes()
        .get(&id)
        .map_or_else(|| id.to_string(), |node| node.name.to_string())
}

/// The names of nodes, in the order of their numbers.
pub fn node_names(state: &core::State, ids: &BTreeSet<core::NodeId>) -> Vec<String> {
    ids.iter().map(|id| node_name(state, *id)).collect()
}

/// A node's pin. `until_ms` is wall-clock milliseconds since 1970, null for no end.
#[derive(Debug, Serialize)]
pub struct Pin {
    node: String,
    #[serde(flatten)]
    pin: core::Pin,
}

impl Pin {
    /// The pin, with the name of its node.
    pub fn new(state: &core::State, pin: &core::Pin) -> Self {
        Self {
            node: node_name(state, pin.node),
            pin: pin.clone(),
        }
    }
}

/// The result of a command: the new revision, and the node or the epoch that the command created.
#[derive(Debug, Serialize)]
pub struct Done {
    revision: u64,
    node: Option<u64>,
    epoch: Option<u64>,
}

impl From<core::Done> for Done {
    fn from(done: core::Done) -> Self {
        let (node, epoch) = match done.created {
            Some(core::Created::Node(id)) => (Some(id.0), None),
            Some(core::Created::Epoch(epoch)) => (None, Some(epoch.0)),
            Some(core::Created::Client(_)) | None => (None, None),
        };
        Self {
            revision: done.revision.0,
            node,
            epoch,
        }
    }
}
