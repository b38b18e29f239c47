//! The replacement of a node's machine. Another machine under a node's name says nothing about the
//! old one, which may still take writes, give pledges, and have the latest data.

use crate::access::{AccessCommand, Principal};
use crate::records::{Assignment, NodeRecord, NodeRef, Replacement};
use crate::state::change::Change;
use crate::state::{Detail, Record, Reject, RejectCode, State};
use crate::values::{Incarnation, NodeId, NodeName, Revision, ServiceName};
use std::sync::Arc;

impl State {
    /// Whether a join token would give this node's key to another machine. `running` is the
    /// incarnation that has joined in the present boot of the token's holder.
    fn would_replace(&self, node: &NodeRecord, running: Option<Incarnation>) -> bool {
        let has_key = self
            .access
            .identities
            .contains_key(&Principal::Node(node.id));
        has_key && node.member().has_joined() && running < Some(node.incarnation)
    }

    /// Whether a node's key, which was issued at this revision, is that of a replaced machine.
    #[must_use]
    pub fn is_key_of_former_machine(&self, of: &Principal, issued: Revision) -> bool {
        let Principal::Node(id) = of else {
            return false;
        };
        let replaced = self.nodes.get(id).and_then(|node| node.replaced);
        replaced.is_some_and(|replaced| issued < replaced.at)
    }

    /// Makes the use of a join token fit for the cluster's feature level.
    ///
    /// # Errors
    /// As [`Self::check_replaceable`], if the token would replace a machine.
    pub fn fit_to_level(&self, redeem: &mut AccessCommand) -> Result<(), Reject> {
        let AccessCommand::Redeem {
            invite,
            name,
            running,
            ..
        } = redeem
        else {
            return Ok(());
        };
        if self.has_level(2) {
            return Ok(());
        }
        let (running, invite) = (running.take(), self.access.invites.get(invite));
        let invited = invite.filter(|invite| invite.rights.role == crate::access::AccessRole::Node);
        let invited = invited.and_then(|invite| NodeName::new(invite.name.as_ref()?.as_str()).ok());
        let node = invited
            .filter(|invited| name.as_ref().is_none_or(|asked| asked == invited))
            .and_then(|name| self.find_node(&NodeRef::from(&name)));
        let replaced = node.filter(|node| self.would_replace(node, running));
        replaced.map_or(Ok(()), |node| self.check_replaceable(node))
    }

    /// Whether another machine may take this node's place now.
    ///
    /// # Errors
    /// Level 1 cannot record a replacement, and would take the new machine's join for the exit of
    /// the old one's primaries. So it refuses to replace a node that has one.
    pub fn check_replaceable(&self, node: &NodeRecord) -> Result<(), Reject> {
        let may_move = |service: &&ServiceName| {
            let primary = self.assignment(service).and_then(|now| now.primary);
            primary.is_some_and(|primary| primary.node == node.id)
                && self.instances(service).count() > 1
        };
        let services = Detail::first(self.services_on(node.id).filter(may_move));
        if services.is_empty() || self.has_level(2) {
            return Ok(());
        }
        Err(Reject::new(RejectCode::NodeHoldsPrimary, &node.name)
            .detail(Detail::PrimaryOf(services)))
    }
}

/// Records the replacement, if a join token is about to give the node's key to another machine.
pub(super) fn on_new_key(change: &mut Change<'_>, id: NodeId, running: Option<Incarnation>) {
    let state = &*change.state;
    let node = state.nodes.get(&id);
    if let Some(node) = node.filter(|node| state.has_level(2) && state.would_replace(node, running))
    {
        let next = NodeRecord {
            replaced: Some(Replacement {
                at: change.revision,
                last: node.incarnation,
            }),
            modified: change.revision,
            ..NodeRecord::clone(node)
        };
        change.put(Record::Node(Arc::new(next)));
    }
}

/// The new machine has joined. The old machine's data become an absent copy, and the new one is not
/// in sync, because its word that it pledges nothing would otherwise prove a fence.
pub(super) fn on_arrival(change: &mut Change<'_>, node: NodeId) {
    let state = &*change.state;
    let assignments = state
        .services_on(node)
        .filter_map(|service| state.assignment(service));
    let started = assignments.filter(|assignment| assignment.primary.is_some());
    for now in Vec::from_iter(started.cloned()) {
        let mut next = Assignment {
            modified: change.revision,
            ..Assignment::clone(&now)
        };
        let is_primary = now.primary.is_some_and(|primary| primary.node == node);
        if !is_primary && next.in_sync.remove(&node) {
            next.syncing.insert(node);
        }
        if !change.state.is_without_data(&now.service) {
            // The bound of an earlier machine says nothing about a member that has followed it.
            next.bounds
                .0
                .retain(|other, _| *other != node || !now.is_member(node));
            next.bounds.0.entry(node).or_default().is_on_former_machine = true;
        }
        change.put(Record::Assignment(Arc::new(next)));
    }
}
