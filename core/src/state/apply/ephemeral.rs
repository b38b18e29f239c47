//! Ephemeral nodes: processes whose names are never expected back. Their records must not pile up.

use super::{ApplyResult, instance, node, present_node};
use crate::access::{AccessKey, Principal};
use crate::records::NodeRef;
use crate::state::change::Change;
use crate::state::{Key, Reject, RejectCode, State};
use crate::values::{Member, NodeId, Note};
use std::collections::BTreeSet;

/// Removes an ephemeral node with its instances. A node that has joined again, or that is a
/// primary, stays.
pub(super) fn dismiss(change: &mut Change<'_>, member: Member) -> ApplyResult {
    let wanted = NodeRef::Id(member.node);
    let found = present_node(change.state, &wanted)?;
    if found.member() != member {
        return Err(Reject::new(RejectCode::WrongIncarnation, &found.name)
            .values(member.incarnation.0, found.incarnation.0));
    }
    if !change.state.is_ephemeral(member.node) {
        return Err(Reject::new(RejectCode::TransitionNotAllowed, &found.name));
    }
    for id in forgettable(change.state) {
        change.delete(&Key::Access(AccessKey::Identity(Principal::Node(id))));
        change.delete(&Key::Node(id));
    }
    for service in Vec::from_iter(change.state.services_on(member.node).cloned()) {
        let modified = instance::instance(change, &service, member.node)?.modified;
        instance::remove(change, &service, &wanted, modified)?;
    }
    let reason = Note::truncated("it was ephemeral, and had stopped or fallen silent");
    node::remove(change, &wanted, found.modified, &reason)
}

/// The removed ephemeral nodes whose names no receipt needs. The highest id stays, because new ids
/// are counted from it.
fn forgettable(state: &State) -> BTreeSet<NodeId> {
    let earlier = state.nodes().values().rev().skip(1);
    let removed = earlier.filter(|node| !node.is_present() && state.is_ephemeral(node.id));
    let mut ids: BTreeSet<NodeId> = removed.map(|node| node.id).collect();
    for receipt in state
        .services()
        .keys()
        .flat_map(|service| state.receipts(service))
    {
        let primaries = receipt
            .from
            .iter()
            .chain([&receipt.to])
            .map(|primary| primary.node);
        for id in primaries.chain(receipt.account.considered.iter().map(|row| row.node)) {
            ids.remove(&id);
        }
    }
    ids
}
