//! Programs come and go. This says which instances have left on purpose, and which nodes are not
//! expected back.
//!
//! Nothing waits for an instance that has left by a clean exit, and the leader removes an
//! *ephemeral* node once its process is gone (`failover/controller/cluster/dismissal.rs`). A
//! process with the shared credentials of a user calls `Sponsor` to get such a node with a key of
//! its own, so sessions and pledges still see one key for each node.

use crate::access::Principal;
use crate::records::{Instance, InstanceFacts, NodeRecord, Policy};
use crate::state::State;
use crate::values::{Attributes, NodeId, ServiceName};

/// The label of a node that the leader removes once its process is gone.
const EPHEMERAL: &str = "tenure.ephemeral";

pub(crate) fn marks_ephemeral(labels: &Attributes) -> bool {
    labels.get(EPHEMERAL) == Some("true")
}

impl NodeRecord {
    /// The labels that make a node [ephemeral](State::is_ephemeral).
    #[must_use]
    pub fn ephemeral_labels() -> Attributes {
        Attributes::new([(EPHEMERAL.to_owned(), "true".to_owned())].into()).unwrap_or_default()
    }
}

impl InstanceFacts {
    /// Whether a program has stopped on purpose, and without trouble.
    #[must_use]
    pub fn is_clean_exit(&self) -> bool {
        self.ended && self.resigned
    }
}

impl State {
    /// Whether a service exists and has no data, so that any of its instances can be spared.
    pub(crate) fn is_without_data(&self, service: &ServiceName) -> bool {
        match self.services().get(service).map(|service| service.policy) {
            Some(Policy::Primary(policy)) => policy.stateless,
            Some(Policy::Peers(_)) => true,
            Some(Policy::Copies(_)) | None => false,
        }
    }

    /// Whether an instance has left by a clean exit, and its node has not joined again. Nothing
    /// waits for it.
    #[must_use]
    pub fn has_left(&self, instance: &Instance) -> bool {
        let is_current =
            |node: &std::sync::Arc<NodeRecord>| node.incarnation == instance.reported_in;
        instance.report.facts.is_clean_exit()
            && self.is_without_data(&instance.service)
            && self.nodes().get(&instance.node).is_some_and(is_current)
    }

    /// Whether a node has instances, and all of them [have left](Self::has_left).
    #[must_use]
    pub fn has_node_left(&self, node: NodeId) -> bool {
        let mut instances = self
            .services_on(node)
            .filter_map(|service| self.instance(service, node))
            .peekable();
        instances.peek().is_some() && instances.all(|instance| self.has_left(instance))
    }

    /// The user with whose shared credentials a node has joined.
    pub(crate) fn sponsor_of(&self, node: NodeId) -> Option<&Principal> {
        self.access()
            .identities
            .get(&Principal::Node(node))?
            .sponsor
            .as_ref()
    }

    /// Whether a node has joined as one whose name is not expected back.
    ///
    /// As a primary, such a node asks for no pledges, so the end of its lease proves that it has
    /// stopped. That needs this mark never to appear on a node while it is a primary.
    pub(crate) fn is_marked_ephemeral(&self, node: NodeId) -> bool {
        let record = self.nodes().get(&node);
        record.is_some_and(|record| marks_ephemeral(&record.labels))
            || self.sponsor_of(node).is_some()
    }

    /// Whether the leader removes a node once its process is gone. A node with data is never
    /// ephemeral.
    #[must_use]
    pub fn is_ephemeral(&self, node: NodeId) -> bool {
        self.is_marked_ephemeral(node)
            && self
                .services_on(node)
                .all(|service| self.is_without_data(service))
    }
}
