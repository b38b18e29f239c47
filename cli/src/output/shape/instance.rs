//! The JSON record of an instance.

use super::node_name;
use serde::Serialize;
use tenure_core as core;

/// The role that the assignment of a service gives an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Assigned {
    /// The instance is primary.
    Primary,
    /// The replica holds every acknowledged write.
    InSync,
    /// The replica may acknowledge writes, but may lack older writes.
    Syncing,
}

impl Assigned {
    /// None for an instance that the assignment does not name.
    pub fn of(state: &core::State, instance: &core::Instance) -> Option<Self> {
        let now = state.assignment(&instance.service)?;
        let node = instance.node;
        if now.primary.is_some_and(|primary| primary.node == node) {
            Some(Self::Primary)
        } else if now.in_sync.contains(&node) {
            Some(Self::InSync)
        } else {
            now.syncing.contains(&node).then_some(Self::Syncing)
        }
    }
}

impl std::fmt::Display for Assigned {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Primary => "primary",
            Self::InSync => "in sync",
            Self::Syncing => "syncing",
        })
    }
}

/// An instance. `health` is unknown when the last report is from an earlier incarnation of the node.
#[derive(Debug, Serialize)]
pub struct Instance {
    service: String,
    node: String,
    node_id: u64,
    endpoint: String,
    preference: u32,
    /// The assigned role: primary, in_sync, syncing or null.
    assigned: Option<Assigned>,
    /// unknown, starting, healthy, degraded or failing.
    health: String,
    /// The role that the instance reports: primary, replica, peer or null.
    role: Option<String>,
    /// The epoch of the reported role.
    role_epoch: Option<u64>,
    position: Option<core::Position>,
    note: String,
    attributes: core::Attributes,
    modified: u64,
}

impl Instance {
    /// The instance, with its role, its health and the name of its node from the state.
    pub fn new(state: &core::State, instance: &core::Instance) -> Self {
        let report = &instance.report;
        Self {
            service: instance.service.to_string(),
            node: node_name(state, instance.node),
            node_id: instance.node.0,
            endpoint: instance.endpoint.to_string(),
            preference: instance.preference,
            assigned: Assigned::of(state, instance),
            health: state.health(instance).to_string(),
            role: report.role.map(|(role, _)| role.to_string()),
            role_epoch: report.role.map(|(_, epoch)| epoch.0),
            position: report.position.clone(),
            note: report.note.to_string(),
            attributes: report.attributes.clone(),
            modified: instance.modified.0,
        }
    }
}
