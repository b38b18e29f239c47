//! What every part of the leader may read during one step: the time, and the replicated state.

use crate::failover::lease;
use crate::records::{Automation, PinKind, Scope, ServiceKind, Signature};
use crate::recovery::{HighWaterMark, LeaderKey};
use crate::state::State;
use crate::values::{
    Endpoint, Member, Millis, Moment, NodeId, NodeName, Note, ServerId, Timestamp, Zone,
};
use std::collections::BTreeSet;

/// The minimum of the short heartbeat interval grows by 1 ms for every this many services with a
/// primary.
const SERVICES_PER_MS: u64 = 8;
/// The minimum of the long heartbeat interval grows by 1 ms for every this many nodes.
const NODES_PER_MS: u64 = 3;
/// A node sends at least this many heartbeats within the lease that one of its services sets.
const BEATS_PER_LEASE: u64 = 10;

/// What the controller knows about this server, besides the state and the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerContext {
    /// This server's id.
    pub server: ServerId,
    /// How long after a quorum's acknowledgement no other leader can be elected.
    pub raft_lease: Millis,
}

/// The time of one step, and the replicated state at that time.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub server: ServerContext,
    pub now: Moment,
    pub wall: Timestamp,
    pub state: &'a State,
    pub voters: &'a BTreeSet<ServerId>,
    pub key: &'a dyn LeaderKey,
}

impl<'a> Context<'a> {
    pub fn automation(&self) -> &'a Automation {
        self.state.automation()
    }

    /// How far the log of this leader goes, without a grant's number or a signature.
    pub fn high_water_mark(&self, term: u64) -> HighWaterMark {
        HighWaterMark {
            lineage: self.state.recovery().lineage,
            term,
            revision: self.state.revision(),
            ..HighWaterMark::default()
        }
    }

    pub fn sign(&self, statement: &[u8]) -> Signature {
        self.key.sign(self.state, statement)
    }

    pub fn verify(&self, statement: &[u8], signature: Signature) -> bool {
        self.key.verify(self.state, statement, signature)
    }

    /// How long the leader must wait until a span has surely passed on a member's clock.
    pub fn with_drift(&self, span: Millis) -> Millis {
        lease::cautious(span, self.automation().drift_permille)
    }

    /// The cluster's length of a primary's lease, with the clock drift added.
    pub fn primary_lease(&self) -> Millis {
        self.with_drift(self.automation().fast_lease)
    }

    /// The longest lease and the heartbeat interval of a node. Both are short if the node can hold
    /// a primary, and follow the leases that its services set.
    pub fn intervals(&self, node: NodeId) -> (Millis, Millis) {
        let names = self.state.services_on(node);
        let services = names.filter_map(|name| self.state.services().get(name));
        let leases = services.map(|service| service.policy.lease());
        let leases = leases.filter(|lease| *lease > Millis(0));
        leases.fold(
            self.tempo(self.is_fast(node)),
            |(longest, heartbeat), lease| {
                (
                    longest.max(lease),
                    heartbeat.min(Millis(lease.0 / BEATS_PER_LEASE)),
                )
            },
        )
    }

    /// What the loss of a node can add to an outage, because the leader may be lost with it. A new
    /// leader must assume that its predecessor has granted leases for this long after its last
    /// message. 0 if no voter has the node's host.
    pub fn leader_loss_with(&self, node: NodeId) -> Millis {
        let is_beside_voter = |instance: &Endpoint| {
            let voters = self
                .voters
                .iter()
                .filter_map(|id| self.state.servers().get(id));
            let mut addresses = voters.flat_map(|voter| [&voter.raft, &voter.api]);
            addresses.any(|address| address.host() == instance.host())
        };
        let names = self.state.services_on(node);
        let mut instances = names.filter_map(|name| self.state.instance(name, node));
        match instances.any(|instance| is_beside_voter(&instance.endpoint)) {
            true => self.server.raft_lease,
            false => Millis(0),
        }
    }

    /// Whether a node can hold a primary.
    pub fn is_fast(&self, node: NodeId) -> bool {
        let names = self.state.services_on(node);
        let mut services = names.filter_map(|name| self.state.services().get(name));
        services.any(|service| service.kind() == ServiceKind::Primary)
    }

    /// The configured lease and the heartbeat interval. `is_fast` selects the short pair, otherwise
    /// the long pair.
    ///
    /// Heartbeats would saturate the leader of a large deployment. So their interval grows with the
    /// server, up to a part of the lease. No failover gets slower: an agent sends news at once, and
    /// the lease stays the same.
    pub fn tempo(&self, is_fast: bool) -> (Millis, Millis) {
        let automation = self.automation();
        let (lease, configured, stretched) = if is_fast {
            let by_size = self.state.assignments.len() as u64 / SERVICES_PER_MS;
            // A primary asks for pledges after half its lease. So heartbeats must come well before
            // that.
            let longest = automation.fast_lease.0 / 4;
            (
                automation.fast_lease,
                automation.fast_heartbeat,
                by_size.min(longest),
            )
        } else {
            let by_size = self.state.derived.node_names.len() as u64 / NODES_PER_MS;
            let longest = automation.slow_lease.0 / 3;
            (
                automation.slow_lease,
                automation.slow_heartbeat,
                by_size.min(longest),
            )
        };
        (lease, configured.max(Millis(stretched)))
    }

    /// The node's current incarnation.
    pub fn member(&self, node: NodeId) -> Option<Member> {
        Some(self.state.nodes().get(&node)?.member())
    }

    pub fn name_of(&self, node: NodeId) -> NodeName {
        let record = self.state.nodes().get(&node);
        record.map_or_else(|| NodeName::of_id(node), |record| record.name.clone())
    }

    pub fn zone_of(&self, node: NodeId) -> Option<Zone> {
        self.state.nodes().get(&node)?.zone.clone()
    }

    /// The operator's reason, if automation is paused for a scope. The wall clock may jump, so a
    /// pause lasts until the log removes it. So does a pin.
    pub fn paused(&self, scope: &Scope) -> Option<&'a Note> {
        Some(&self.state.pauses().get(scope)?.reason)
    }

    /// The operator's reason, if a node has a pin of this kind now.
    pub fn pinned(&self, node: NodeId, kind: PinKind) -> Option<&'a Note> {
        let pin = self.state.pins().get(&node)?;
        (pin.kind == kind).then_some(&pin.reason)
    }
}
