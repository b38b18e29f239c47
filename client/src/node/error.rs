//! Why a program cannot be a node.

use crate::member::{JoinError, RegistrationProblem};
use crate::{Error, Refusal};
use tenure_core::access::Denied;
use tenure_core::state::RejectCode;
use tenure_core::values::{NodeName, Note, ServiceName};

/// Why a program cannot join, or is no node any more. Its sentence says what to do. A retry helps
/// only after that.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// A name or an address is invalid, or an instance does not fit its service.
    #[error("{0}")]
    Invalid(String),
    /// The cluster has no such service.
    #[error(
        "the cluster has no service {0}. Check the name, or add it with `tenure service add {0} kind=primary \
         stateless=true` (omit stateless=true if the service has data)"
    )]
    NoService(ServiceName),
    /// Another process runs as this node.
    #[error(
        "another process is already running as node {0}. If this process replaces it, stop that process first. If both \
         should run, give each process a node name of its own"
    )]
    Taken(NodeName),
    /// The credentials file is not that of this node, or may not run the service.
    #[error("{0}")]
    NotAllowed(String),
    /// An operator has removed the node, or it was ephemeral and silent for too long.
    #[error(
        "node {node} was removed from the cluster ({reason}). Joining again creates a new node with that name"
    )]
    #[non_exhaustive]
    Removed {
        /// The name of the node.
        node: NodeName,
        /// The operator's reason.
        reason: Note,
    },
    /// The cluster refuses the node or an instance for another reason.
    #[error("the cluster refuses this node: {0}")]
    Refused(Error),
    /// Something in this process has failed.
    #[error("the node has stopped, because {0}")]
    Stopped(String),
}

/// `main` prints its error in this form, and the advice must not get lost there.
impl std::fmt::Debug for NodeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl NodeError {
    pub(super) fn needs_credentials(
        why: impl std::fmt::Display,
        node: &NodeName,
        services: &[ServiceName],
    ) -> Self {
        let services: Vec<&str> = services.iter().map(ServiceName::as_str).collect();
        Self::NotAllowed(format!(
            "{why}. An admin runs `tenure invite node {node} --services {0}`, or for credentials that all processes of a \
             program share, `tenure invite user NAME --role service --services {0}`. Then you \
             run `tenure join TOKEN --out FILE` and set TENURE_CREDENTIALS=FILE",
            services.join(",")
        ))
    }

    pub(super) fn of_join(error: JoinError, node: &NodeName, services: &[ServiceName]) -> Self {
        match error {
            JoinError::Refused(Error::Rejected(rejection))
                if rejection.code == RejectCode::NodeIsHeard =>
            {
                Self::Taken(node.clone())
            }
            JoinError::Refused(error @ Error::Refused { .. }) => {
                Self::needs_credentials(error, node, services)
            }
            JoinError::Refused(error) => Self::Refused(error),
            JoinError::OtherCluster(_) | JoinError::NotThisNode { .. } => {
                Self::Invalid(error.to_string())
            }
        }
    }

    /// The end that a problem of the registration means. None if the node goes on. A node that has
    /// joined must not lose its role over an instance that is slow to be registered again.
    pub(super) fn of_problem(
        problem: &RegistrationProblem,
        node: &NodeName,
        has_joined: bool,
    ) -> Option<Self> {
        match problem {
            RegistrationProblem::Removed(removal) => Some(Self::Removed {
                node: node.clone(),
                reason: removal.reason.clone(),
            }),
            // The removal also ends the node's right to watch, and that may come before the record
            // that says so.
            RegistrationProblem::Watch(error) if error.denied() == Some(&Denied::Removed) => {
                Some(Self::Removed {
                    node: node.clone(),
                    reason: Note::truncated("see `tenure history` for the reason"),
                })
            }
            RegistrationProblem::Erased => Some(Self::Removed {
                node: node.clone(),
                reason: Note::truncated(
                    "it was ephemeral, and the cluster has forgotten it or revoked its key",
                ),
            }),
            RegistrationProblem::Displaced { .. } => Some(Self::Taken(node.clone())),
            RegistrationProblem::NoService(service) => Some(Self::NoService(service.clone())),
            RegistrationProblem::Command(..) if has_joined => None,
            RegistrationProblem::Command(
                service,
                Error::Refused {
                    reason: Refusal::NotAllowed,
                    ..
                },
            ) => Some(Self::NotAllowed(format!(
                "node {node} is not allowed to run {service}. An admin can allow it with \
                 `tenure access set node {node} allow={service}`"
            ))),
            // The node's first heartbeat changes the record too. The registrar then tries again.
            RegistrationProblem::Command(_, Error::Rejected(rejection))
                if rejection.code == RejectCode::Changed =>
            {
                None
            }
            RegistrationProblem::Command(_, error @ Error::Rejected(_)) => {
                Some(Self::Refused(error.clone()))
            }
            RegistrationProblem::Command(..)
            | RegistrationProblem::Forgotten(_)
            | RegistrationProblem::JoinedLaterRestore(_)
            | RegistrationProblem::Watch(_) => None,
        }
    }
}
