//! The words for subjects. They start the sentence of a finding or a reject.

use crate::records::{NodeRef, Subject};
use std::fmt;

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::Cluster => write!(f, "the cluster"),
            Self::Settings => write!(f, "the cluster configuration"),
            Self::FeatureLevel => write!(f, "the feature level"),
            Self::Automation => write!(f, "automation"),
            Self::Servers => write!(f, "servers"),
            Self::Server(id) => write!(f, "server {id}"),
            Self::Client(id) => write!(f, "client {id}"),
            Self::Nodes => write!(f, "nodes"),
            Self::Node(node) => write!(f, "node {node}"),
            Self::Pin(node) => write!(f, "the pin of node {node}"),
            Self::Services => write!(f, "services"),
            Self::Service(name) => write!(f, "service {name}"),
            Self::Policy(name) => write!(f, "the policy of {name}"),
            Self::Assignments => write!(f, "the number of services with a primary"),
            Self::Assignment(name) => write!(f, "the assignment of {name}"),
            Self::Primary(name) => write!(f, "the primary of {name}"),
            Self::Members(name) => write!(f, "the replica set of {name}"),
            Self::StorageNodes(name) => write!(f, "the list of storage nodes of {name}"),
            Self::Rebalance(name) => write!(f, "a rebalance of {name}"),
            Self::Receipt { service, epoch } => {
                write!(f, "the receipt of {service} at epoch {epoch:#}")
            }
            Self::Instances => write!(f, "instances"),
            Self::Instance { service, node } => match node {
                NodeRef::Id(id) => write!(f, "{service} on the node with id {id}"),
                NodeRef::Name(name) => write!(f, "{service} on {name}"),
            },
            Self::Pauses => write!(f, "pauses"),
            Self::Pause(scope) => write!(f, "the pause of {scope}"),
            Self::NodePause(node) => write!(f, "the pause of node {node}"),
            Self::Command => write!(f, "the command"),
            Self::Batch => write!(f, "the batch"),
            Self::Evidence => write!(f, "the evidence"),
            Self::Candidates => write!(f, "the candidates"),
            Self::User(name) => write!(f, "user {name}"),
            Self::Invite => write!(f, "the join token"),
            Self::Ca => write!(f, "the certificate authority"),
            Self::Caller => write!(f, "the caller"),
        }
    }
}
