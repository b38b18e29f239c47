//! What an agent finds by trying the things that only a failure would use. Each heartbeat carries
//! the latest results, and the log keeps only where the proxies listen.
//!
//! | Test | Code |
//! |---|---|
//! | the agent's rights, a login at each other instance, and a comparison with it | `agent/src/audit.rs`, `agent/src/driver/profile.rs` |
//! | the fence of its own instance, with the real files and rights | `agent/src/audit/fence.rs` |
//! | a request for a pledge that promises nothing | `client/src/runner/pledge_probe.rs` |
//! | each proxy's way to the instances | `agent/src/proxy/connection/probe.rs` |
//! | a synced write to the disk, which the servers make too | `host/src/disk_probe.rs` |

use crate::records::{InstanceRole, ProxyRecord};
use crate::values::{Endpoint, Millis, NodeId, Note, ServiceName};

/// The present results of an agent's tests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SelfTests {
    /// What fails now; at most [`Self::LISTED_MAX`].
    pub faults: Vec<Fault>,
    /// The node's proxies; at most [`Self::LISTED_MAX`].
    pub proxies: Vec<ProxyStatus>,
}

impl SelfTests {
    /// The most faults, and the most proxies, in one heartbeat.
    pub const LISTED_MAX: usize = 64;
}

/// Something that an agent has tried in vain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// What fails.
    pub kind: FaultKind,
    /// The error, in the words of the store or the system.
    pub why: Note,
}

/// What an agent has found to fail.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the comment of a variant explains its values")]
pub enum FaultKind {
    /// The agent itself, such as its disk or the registration of an instance.
    Agent,
    /// Its session with the server at this address.
    Server(Endpoint),
    /// Its requests for pledges to the agent of this node.
    Pledges(NodeId),
    /// Its own instance of this service lacks something that a failover needs.
    Instance(ServiceName),
    /// Its own instance of this service could not be fenced, or would not stay fenced across a
    /// restart. A trial without a result counts too.
    Fence(ServiceName),
    /// It cannot log in at the instance on `other`, so its own instance could not follow that one.
    Unreachable { service: ServiceName, other: NodeId },
    /// Its instance differs from that on `other` where they should be alike, or is alike where they
    /// must differ.
    Mismatch { service: ServiceName, other: NodeId },
}

/// The result of a proxy's test requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyStatus {
    /// The service to which the proxy leads.
    pub service: ServiceName,
    /// The role of the instances to which it leads.
    pub role: InstanceRole,
    /// The address or the path at which it listens.
    pub listen: Note,
    /// The age of its latest confirmed request. None if it has had none.
    pub confirmed: Option<Millis>,
    /// Why its requests fail, once that has lasted for longer than a failover.
    pub error: Option<Note>,
    /// The replicas that it would not reach after a failover.
    pub unreachable: Vec<Endpoint>,
    /// Whether it gets no news from the servers, although its agent does.
    pub is_cut_off: bool,
    /// The version of its process. None if the process does not answer, or the agent is too old to
    /// tell.
    pub version: Option<Note>,
    /// Whether that version is older than the agent's, so that a restart would upgrade it.
    pub is_outdated: bool,
}

impl ProxyStatus {
    /// What the log keeps of the proxy.
    pub(crate) fn record(&self) -> ProxyRecord {
        ProxyRecord {
            service: self.service.clone(),
            role: self.role,
            listen: self.listen.clone(),
        }
    }
}
