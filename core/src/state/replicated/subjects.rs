//! Names the subjects of findings and rejects, by the records of the state.

use super::State;
use crate::access::Principal;
use crate::records::Subject;
use crate::records::{NodeRef, Scope};
use crate::state::Detail;
use crate::state::reject::{Reject, RejectValues};
use crate::values::NodeId;

impl State {
    /// The owner of a certificate, with the name of a node.
    #[must_use]
    pub fn subject(&self, of: &Principal) -> Subject {
        match of {
            Principal::Server(id) => Subject::Server(*id),
            Principal::Node(id) => Subject::Node(self.named(*id)),
            Principal::User(name) => Subject::User(name.clone()),
        }
    }

    /// The node by its name, because people do not know the ids. By its id if the node is unknown.
    #[must_use]
    pub fn named(&self, node: NodeId) -> NodeRef {
        let known = self.nodes().get(&node);
        known.map_or(NodeRef::Id(node), |known| NodeRef::Name(known.name.clone()))
    }
}

impl Subject {
    /// What a pause covers, with the name of a node.
    #[must_use]
    pub fn of_scope(state: &State, scope: &Scope) -> Self {
        match scope {
            Scope::Cluster => Self::Cluster,
            Scope::Service(name) => name.into(),
            Scope::Node(node) => Self::Node(state.named(*node)),
        }
    }
}

impl Reject {
    /// Replaces the id of each node that `state` knows by its name, because an operator knows only
    /// the names.
    pub(crate) fn with_names(mut self, state: &State) -> Self {
        let name = |node: &mut NodeRef| {
            if let NodeRef::Id(id) = *node {
                *node = state.named(id);
            }
        };
        let RejectValues {
            subject, detail, ..
        } = &mut *self.values;
        if let Subject::Pause(Scope::Node(id)) = *subject {
            *subject = Subject::NodePause(NodeRef::Id(id));
        }
        if let Subject::Node(node)
        | Subject::Pin(node)
        | Subject::NodePause(node)
        | Subject::Instance { node, .. } = subject
        {
            name(node);
        }
        if let Some(
            Detail::PrimaryLeftOut(node) | Detail::NoInstance(node) | Detail::InBothSets(node),
        ) = detail
        {
            name(node);
        }
        self
    }
}
