//! The views of the replicated records.
#![allow(
    missing_docs,
    reason = "a field has a comment where its name does not say all"
)]

use super::values;
use serde::Serialize;
use std::{collections::BTreeSet, fmt, sync::Arc};
use tenure_core::failover::controller::Hearing;
use tenure_core::records::{
    Assignment, Automation, Health, Instance, InstanceFacts, NodeRecord, Pause, Pin, Scope,
    ServerRecord, Service, Settings, Subject,
};
use tenure_core::state::{Key, Record, State, Usage};
use tenure_core::values::{
    Attributes, Endpoint, Epoch, NodeId, Note, Position, Revision, ServiceName, Timestamp,
};

/// The name of a node, or its number when the state does not contain the node.
#[must_use]
pub fn node_name(state: &State, id: NodeId) -> String {
    state.named(id).to_string()
}

/// The names of nodes, in the order of their numbers.
#[must_use]
pub fn node_names(state: &State, ids: &BTreeSet<NodeId>) -> Vec<String> {
    ids.iter().map(|id| node_name(state, *id)).collect()
}

/// A service. `assignment` is null for kinds without a primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ServiceView {
    pub name: ServiceName,
    /// The kind, and the keys of that kind's policy. Times are in milliseconds.
    pub policy: serde_json::Map<String, serde_json::Value>,
    pub modified: Revision,
    pub assignment: Option<AssignmentView>,
    pub instances: usize,
}

impl ServiceView {
    fn new(state: &State, service: &Service) -> Self {
        Self {
            name: service.name.clone(),
            policy: values::of_policy(&service.policy),
            modified: service.modified,
            assignment: state
                .assignment(&service.name)
                .map(|assignment| AssignmentView::new(state, assignment)),
            instances: state.instances(&service.name).count(),
        }
    }
}

/// A service, with the number of its healthy instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ListedService {
    #[serde(flatten)]
    pub service: ServiceView,
    pub healthy: usize,
}

impl ListedService {
    pub(super) fn new(state: &State, service: &Service) -> Self {
        let healthy = state
            .instances(&service.name)
            .filter(|instance| state.health(instance).serves());
        Self {
            service: ServiceView::new(state, service),
            healthy: healthy.count(),
        }
    }
}

/// A service with its instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ServiceDetail {
    pub service: ListedService,
    pub instances: Vec<InstanceView>,
}

/// The assigned primary of a service. `epoch` is the fencing token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct AssignmentView {
    pub service: ServiceName,
    pub primary: Option<PrimaryView>,
    pub epoch: Epoch,
    /// How often a change of primary was allowed to lose acknowledged writes.
    pub loss: u64,
    /// Names of the nodes that hold every acknowledged write.
    pub in_sync: Vec<String>,
    /// Names of the nodes that replicate and may acknowledge writes, but may lack older writes.
    pub syncing: Vec<String>,
    /// The acknowledgements in force: for how many replicas each write waits.
    pub acks: u32,
    pub reason: Note,
    pub modified: Revision,
}

/// The primary of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PrimaryView {
    pub node: String,
    pub node_id: NodeId,
    pub incarnation: u64,
    /// Null when the instance was removed.
    pub endpoint: Option<Endpoint>,
}

impl AssignmentView {
    /// The assignment, with names from the state.
    #[must_use]
    pub fn new(state: &State, assignment: &Assignment) -> Self {
        let primary = assignment.primary.map(|member| PrimaryView {
            node: node_name(state, member.node),
            node_id: member.node,
            incarnation: member.incarnation.0,
            endpoint: state
                .instance(&assignment.service, member.node)
                .map(|instance| instance.endpoint.clone()),
        });
        Self {
            service: assignment.service.clone(),
            primary,
            epoch: assignment.epoch,
            loss: assignment.loss.0,
            in_sync: node_names(state, &assignment.in_sync),
            syncing: node_names(state, &assignment.syncing),
            acks: assignment.acks,
            reason: assignment.reason.clone(),
            modified: assignment.modified,
        }
    }
}

/// The role that the assignment of a service gives an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum Assigned {
    Primary,
    /// The replica holds every acknowledged write.
    InSync,
    /// The replica may acknowledge writes, but may lack older writes.
    Syncing,
    /// The replica may acknowledge writes, but it is down or further behind than the policy
    /// `max_lag` allows.
    Behind,
    /// The replica may acknowledge writes, but its definitions or rows differ from the primary's.
    Differs,
}

impl Assigned {
    fn of(state: &State, instance: &Instance) -> Option<Self> {
        let (assignment, node) = (state.assignment(&instance.service)?, instance.node);
        let facts = &instance.report.facts;
        let is_down =
            facts.from_agent && matches!(state.health(instance), Health::Failing | Health::Unknown);
        if assignment
            .primary
            .is_some_and(|primary| primary.node == node)
        {
            Some(Self::Primary)
        } else if facts.difference().is_some() {
            Some(Self::Differs)
        } else if (facts.lags || is_down)
            && assignment
                .acknowledgers()
                .any(|acknowledger| acknowledger == node)
        {
            Some(Self::Behind)
        } else if assignment.in_sync.contains(&node) {
            Some(Self::InSync)
        } else if assignment.syncing.contains(&node) {
            Some(Self::Syncing)
        } else {
            None
        }
    }
}

impl fmt::Display for Assigned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Primary => "primary",
            Self::InSync => "in sync",
            Self::Syncing => "syncing",
            Self::Behind => "behind",
            Self::Differs => "differs",
        })
    }
}

/// One service on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct InstanceView {
    pub service: ServiceName,
    pub node: String,
    pub node_id: NodeId,
    pub endpoint: Endpoint,
    pub preference: u32,
    pub assigned: Option<Assigned>,
    /// unknown, starting, healthy, degraded, failing, or left after a clean exit. A report from an
    /// earlier incarnation of the node is unknown.
    pub health: String,
    /// Whether clients are sent to it: as the primary, as a replica for reads, or as a peer. DNS,
    /// the proxies and all other interfaces give the same answer.
    pub takes_requests: bool,
    /// The role that the instance reports: primary, replica, peer or null.
    pub role: Option<String>,
    /// The epoch of the reported role.
    pub role_epoch: Option<Epoch>,
    pub position: Position,
    pub note: Note,
    /// Free-form values for clients.
    pub attributes: Attributes,
    /// The other facts on which Tenure decides.
    pub facts: InstanceFacts,
    pub modified: Revision,
}

impl InstanceView {
    pub(super) fn new(state: &State, instance: &Instance, usage: Usage) -> Self {
        let report = &instance.report;
        Self {
            service: instance.service.clone(),
            node: node_name(state, instance.node),
            node_id: instance.node,
            endpoint: instance.endpoint.clone(),
            preference: instance.preference,
            assigned: Assigned::of(state, instance),
            health: if state.has_left(instance) {
                "left".to_owned()
            } else {
                state.health(instance).to_string()
            },
            takes_requests: usage.takes_requests(),
            role: report.role.map(|(role, _)| role.to_string()),
            role_epoch: report.role.map(|(_, epoch)| epoch),
            position: report.position.clone(),
            note: report.note.clone(),
            attributes: report.attributes.clone(),
            facts: report.facts.clone(),
            modified: instance.modified,
        }
    }
}

/// A node, with its pin and what the leader hears of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct NodeView {
    #[serde(flatten)]
    pub node: NodeRecord,
    pub pin: Option<PinView>,
    /// Time since the leader last heard the agent; null when the node has none.
    pub silent_ms: Option<u64>,
    /// Whether the node has been silent for longer than its lease.
    pub lost: bool,
    /// The same in words.
    pub heard: Option<String>,
}

impl NodeView {
    pub(super) fn new(state: &State, node: &NodeRecord, heard: &[Hearing]) -> Self {
        let heard = heard.iter().find(|hearing| hearing.node == node.id);
        Self {
            node: node.clone(),
            pin: state
                .pins()
                .get(&node.id)
                .map(|pin| PinView::new(state, pin)),
            silent_ms: heard.map(|hearing| hearing.silent.0),
            lost: heard.is_some_and(|hearing| hearing.lost),
            heard: heard.map(ToString::to_string),
        }
    }
}

/// A node with its instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct NodeDetail {
    pub node: NodeView,
    pub instances: Vec<InstanceView>,
}

/// A node's pin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PinView {
    pub node: String,
    #[serde(flatten)]
    pub pin: Pin,
}

impl PinView {
    fn new(state: &State, pin: &Pin) -> Self {
        Self {
            node: node_name(state, pin.node),
            pin: pin.clone(),
        }
    }
}

/// A pause of automation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PauseView {
    /// cluster, service or node.
    pub scope: &'static str,
    /// The paused service; null for other scopes.
    pub service: Option<ServiceName>,
    /// The paused node; null for other scopes.
    pub node: Option<String>,
    pub node_id: Option<NodeId>,
    /// Null means no end.
    pub until_ms: Option<Timestamp>,
    pub reason: Note,
    pub modified: Revision,
}

impl PauseView {
    pub(super) fn new(state: &State, pause: &Pause) -> Self {
        let of_cluster = Self {
            scope: "cluster",
            service: None,
            node: None,
            node_id: None,
            until_ms: pause.until,
            reason: pause.reason.clone(),
            modified: pause.modified,
        };
        match &pause.scope {
            Scope::Cluster => of_cluster,
            Scope::Service(name) => Self {
                scope: "service",
                service: Some(name.clone()),
                ..of_cluster
            },
            Scope::Node(id) => Self {
                scope: "node",
                node: Some(node_name(state, *id)),
                node_id: Some(*id),
                ..of_cluster
            },
        }
    }
}

/// The settings of the cluster, and all pauses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ClusterView {
    pub settings: Settings,
    pub automation: Automation,
    pub pauses: Vec<PauseView>,
}

/// One line of a watch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "callers build it")]
pub struct WatchLine {
    pub revision: Revision,
    pub what: ChangeKind,
    #[serde(flatten)]
    pub named: NamedRecord,
}

/// What happened to a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum ChangeKind {
    /// The record is part of the first snapshot.
    Present,
    Changed,
    Removed,
}

/// A record with its kind and its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct NamedRecord {
    /// settings, server, node, service, assignment, instance, pin, automation or pause.
    pub kind: &'static str,
    /// The name of the record, for people.
    pub key: String,
    /// Null when the record was removed.
    pub record: Option<RecordView>,
}

/// Any record that a watch carries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
#[expect(clippy::exhaustive_enums, reason = "it mirrors `Record`")]
#[expect(
    clippy::large_enum_variant,
    reason = "each view is printed and dropped"
)]
pub enum RecordView {
    Settings(Arc<Settings>),
    Server(Arc<ServerRecord>),
    Node(Arc<NodeRecord>),
    Service(ServiceView),
    Assignment(AssignmentView),
    Instance(InstanceView),
    Pin(PinView),
    Automation(Arc<Automation>),
    Pause(PauseView),
}

impl NamedRecord {
    /// The record under a key, with names from the state. None for kinds that watchers do not get.
    /// `usage` counts only for an instance.
    pub(super) fn of(state: &State, key: &Key, usage: Usage) -> Option<Self> {
        let node = |id: &NodeId| node_name(state, *id);
        let (kind, name) = match key {
            Key::Settings => ("settings", key.to_string()),
            Key::Server(_) => ("server", key.to_string()),
            Key::Node(id) => ("node", format!("node {}", node(id))),
            Key::Service(_) => ("service", key.to_string()),
            Key::Assignment(_) => ("assignment", key.to_string()),
            Key::Instance(service, id) => ("instance", format!("{service} on {}", node(id))),
            Key::Pin(id) => ("pin", format!("pin of node {}", node(id))),
            Key::Automation => ("automation", key.to_string()),
            Key::Pause(scope) => (
                "pause",
                format!("pause of {}", Subject::of_scope(state, scope)),
            ),
            Key::History(_)
            | Key::Client(_)
            | Key::Receipt(..)
            | Key::Delivery(_)
            | Key::StorageNode(..)
            | Key::Access(_)
            | Key::Rebalance(_)
            | Key::Floor(_)
            | Key::Item(..) => return None,
        };
        let record = state
            .get(key)
            .and_then(|record| RecordView::of(state, record, usage));
        Some(Self {
            kind,
            key: name,
            record,
        })
    }
}

impl RecordView {
    fn of(state: &State, record: Record, usage: Usage) -> Option<Self> {
        Some(match record {
            Record::Settings(settings) => Self::Settings(settings),
            Record::Server(server) => Self::Server(server),
            Record::Node(node) => Self::Node(node),
            Record::Service(service) => Self::Service(ServiceView::new(state, &service)),
            Record::Assignment(assignment) => {
                Self::Assignment(AssignmentView::new(state, &assignment))
            }
            Record::Instance(instance) => {
                Self::Instance(InstanceView::new(state, &instance, usage))
            }
            Record::Pin(pin) => Self::Pin(PinView::new(state, &pin)),
            Record::Automation(automation) => Self::Automation(automation),
            Record::Pause(pause) => Self::Pause(PauseView::new(state, &pause)),
            Record::History(_)
            | Record::Client(_)
            | Record::Receipt(_)
            | Record::Delivery(_)
            | Record::StorageNode(_)
            | Record::Access(_)
            | Record::Rebalance(_)
            | Record::Floor(_)
            | Record::Item(_) => return None,
        })
    }
}
