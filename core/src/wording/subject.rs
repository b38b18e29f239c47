//! The words for subjects. They start the sentence of a finding or a reject.

use crate::Subject;
use std::fmt;

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::Cluster => write!(f, "the cluster"),
            Self::Automation => write!(f, "automation"),
            Self::Servers => write!(f, "servers"),
            Self::Server(id) => write!(f, "server {id}"),
            Self::Node(node) => write!(f, "node {node}"),
            Self::Services => write!(f, "services"),
            Self::Service(name) => write!(f, "service {name}"),
        }
    }
}
