//! Why an agent could not start, or ended.

use std::net::SocketAddr;

use tenure_client::Error as ClientError;
use tenure_core::values::ServiceName;

use crate::driver;
use crate::state::StateError;

/// Why an agent could not start, or ended by itself. It has left every instance as it was.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The agent's `state_dir` cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The node's identity cannot be used.
    #[error("the credentials file of this node is {0}")]
    Credentials(ClientError),
    /// The agent cannot listen at a configured address.
    #[error("cannot listen at {key} = \"{address}\": {why}")]
    Listen {
        /// The configuration key that names the address.
        key: &'static str,
        /// The address at which the agent tried to listen.
        address: SocketAddr,
        /// The operating system's error.
        why: String,
    },
    /// A proxy cannot listen where it should.
    #[error("cannot listen at proxies.listen = {listen:?}: {why}")]
    Proxy {
        /// The address or the path.
        listen: String,
        /// The system's error.
        why: String,
    },
    /// The socket for this node's other processes cannot be opened.
    #[error("cannot listen at {}: {why}", path.display())]
    Control {
        /// The path of the socket.
        path: std::path::PathBuf,
        /// The system's error.
        why: String,
    },
    /// The driver of a service is missing, is not wanted, or has invalid settings.
    #[error("service {service}: {why}")]
    Driver {
        /// The name of the service whose driver is wrong.
        service: ServiceName,
        /// What is wrong, and what would be right.
        why: String,
    },
    /// The system provides no thread, timer or random numbers.
    #[error("cannot get a system resource: {0}")]
    System(String),
    /// The servers belong to another cluster.
    #[error(
        "the servers belong to cluster {found:?}, but the configuration says {expected:?}. Correct `cluster` or \
         `servers`"
    )]
    OtherCluster {
        /// The cluster of the servers.
        found: String,
        /// The cluster of the configuration.
        expected: String,
    },
    /// The cluster no longer has the node that this agent belongs to.
    #[error("{0}")]
    NotThisNode(String),
    /// The cluster refused a call, and a retry cannot help.
    #[error("the cluster refused this agent. {0}")]
    Refused(ClientError),
}

impl Error {
    /// The error for a failure of [`ControlSocket::bind`](crate::control::ControlSocket::bind).
    #[must_use]
    pub fn control(path: &std::path::Path, why: &std::io::Error) -> Self {
        let why = if why.kind() == std::io::ErrorKind::WouldBlock {
            "another process is listening there. Stop that one first".to_owned()
        } else {
            why.to_string()
        };
        Self::Control {
            path: path.to_owned(),
            why,
        }
    }

    pub(crate) fn system(why: impl std::fmt::Display) -> Self {
        Self::System(why.to_string())
    }

    pub(crate) fn settings(service: &ServiceName, why: &driver::SettingsError) -> Self {
        Self::Driver {
            service: service.clone(),
            why: why.to_string(),
        }
    }
}
