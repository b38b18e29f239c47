//! Converts assignments and pins.

use super::{field, node::node_id};
use crate::{ParseError, v1};
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::records::{Assignment, DataIdentity, LeaseLimit, MembershipRecord, Pin, PinKind};
use tenure_core::values::limits::IN_SYNC_MAX;
use tenure_core::values::{DataId, Epoch, Loss, Millis, NodeId, Revision, Timestamp};

/// The nodes of an in-sync set, or of another set of a service's members.
pub(super) fn nodes(field: &str, nodes: Vec<u64>) -> Result<BTreeSet<NodeId>, ParseError> {
    let nodes = field::list(field, nodes, IN_SYNC_MAX, node_id)?;
    Ok(nodes.into_iter().collect())
}

pub(super) fn nodes_to_wire(nodes: &BTreeSet<NodeId>) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}

/// Parses the identity of each member's data.
fn identities<W, T>(
    wire: BTreeMap<u64, W>,
    parse: impl Fn(W) -> Result<T, ParseError>,
) -> Result<BTreeMap<NodeId, T>, ParseError> {
    let one = |place: &str, (node, identity)| Ok((node_id(place, node)?, parse(identity)?));
    let parsed = field::list("identities", Vec::from_iter(wire), IN_SYNC_MAX, one)?;
    Ok(parsed.into_iter().collect())
}

fn identity(wire: v1::assignment::Identity) -> Result<DataIdentity, ParseError> {
    let foreign = wire
        .foreign
        .map(|name| field::history_id(".foreign", &name));
    Ok(DataIdentity {
        data: DataId(wire.data),
        foreign: foreign.transpose()?,
    })
}

fn identity_to_wire((node, identity): (&NodeId, &DataIdentity)) -> (u64, v1::assignment::Identity) {
    let foreign = identity.foreign.as_ref();
    let wire = v1::assignment::Identity {
        data: identity.data.0,
        foreign: foreign.map(|history| history.as_str().to_owned()),
    };
    (node.0, wire)
}

fn lease_limit(wire: v1::assignment::LeaseLimit) -> LeaseLimit {
    LeaseLimit {
        own: Millis(wire.own_ms),
        includes_clusters: wire.includes_clusters,
    }
}

impl TryFrom<v1::Assignment> for Assignment {
    type Error = ParseError;

    fn try_from(wire: v1::Assignment) -> Result<Self, ParseError> {
        Ok(Self {
            service: field::service_name("service", &wire.service)?,
            primary: field::optional("primary", wire.primary)?,
            epoch: Epoch(wire.epoch),
            loss: Loss(wire.loss),
            in_sync: nodes("in_sync", wire.in_sync)?,
            syncing: nodes("syncing", wire.syncing)?,
            reason: field::note("reason", &wire.reason)?,
            modified: Revision(wire.modified),
            recovering: field::optional("recovering", wire.recovering)?.map(Box::new),
            lease_limit: wire.lease_limit.map(lease_limit).unwrap_or_default(),
            identities: identities(wire.identities, identity)?,
            acks: wire.acks,
            bounds: tenure_core::records::DataBounds::default(),
        })
    }
}

fn names(
    wire: BTreeMap<u64, String>,
) -> Result<BTreeMap<NodeId, tenure_core::values::NodeName>, ParseError> {
    field::bounded("names", wire.len(), tenure_core::values::limits::NODES_MAX)?;
    let parse = |(node, name): (u64, String)| Ok((NodeId(node), field::node_name("names", &name)?));
    wire.into_iter().map(parse).collect()
}

impl TryFrom<v1::MembershipRecord> for MembershipRecord {
    type Error = ParseError;

    fn try_from(wire: v1::MembershipRecord) -> Result<Self, ParseError> {
        Ok(Self {
            primary: field::optional("primary", wire.primary)?,
            epoch: Epoch(wire.epoch),
            loss: Loss(wire.loss),
            in_sync: nodes("in_sync", wire.in_sync)?,
            syncing: nodes("syncing", wire.syncing)?,
            acks: wire.acks,
            identities: identities(wire.identities, |data| Ok(DataId(data)))?,
            names: names(wire.names)?,
            signature: field::signature(&wire.signature),
            modified: Revision(wire.modified),
        })
    }
}

impl From<&MembershipRecord> for v1::MembershipRecord {
    fn from(membership_record: &MembershipRecord) -> Self {
        let identities = membership_record.identities.iter();
        let names = membership_record.names.iter();
        Self {
            primary: membership_record.primary.map(Into::into),
            epoch: membership_record.epoch.0,
            loss: membership_record.loss.0,
            in_sync: nodes_to_wire(&membership_record.in_sync),
            syncing: nodes_to_wire(&membership_record.syncing),
            acks: membership_record.acks,
            identities: identities.map(|(node, data)| (node.0, data.0)).collect(),
            names: names
                .map(|(node, name)| (node.0, name.to_string()))
                .collect(),
            modified: membership_record.modified.0,
            signature: field::signature_to_wire(membership_record.signature),
        }
    }
}

impl From<&Assignment> for v1::Assignment {
    fn from(assignment: &Assignment) -> Self {
        Self {
            service: assignment.service.as_str().to_owned(),
            primary: assignment.primary.map(Into::into),
            epoch: assignment.epoch.0,
            loss: assignment.loss.0,
            in_sync: nodes_to_wire(&assignment.in_sync),
            syncing: nodes_to_wire(&assignment.syncing),
            reason: assignment.reason.as_str().to_owned(),
            modified: assignment.modified.0,
            recovering: assignment.recovering.as_deref().map(Into::into),
            lease_limit: Some(v1::assignment::LeaseLimit {
                own_ms: assignment.lease_limit.own.0,
                includes_clusters: assignment.lease_limit.includes_clusters,
            }),
            identities: assignment.identities.iter().map(identity_to_wire).collect(),
            acks: assignment.acks,
        }
    }
}

pub(super) fn pin_kind(field: &str, number: i32) -> Result<PinKind, ParseError> {
    match field::known(field, number)? {
        v1::PinKind::Unspecified => Err(field::unspecified(field)),
        v1::PinKind::Up => Ok(PinKind::Up),
        v1::PinKind::Down => Ok(PinKind::Down),
    }
}

impl From<PinKind> for v1::PinKind {
    fn from(kind: PinKind) -> Self {
        match kind {
            PinKind::Up => Self::Up,
            PinKind::Down => Self::Down,
        }
    }
}

/// The end of a pin or pause. 0 means no end.
pub(super) fn until(ms: u64) -> Option<Timestamp> {
    (ms != 0).then_some(Timestamp(ms))
}

pub(super) fn until_to_wire(until: Option<Timestamp>) -> u64 {
    until.map_or(0, |until| until.0)
}

impl TryFrom<v1::Pin> for Pin {
    type Error = ParseError;

    fn try_from(wire: v1::Pin) -> Result<Self, ParseError> {
        Ok(Self {
            node: node_id("node", wire.node)?,
            kind: pin_kind("kind", wire.kind)?,
            until: until(wire.until_ms),
            reason: field::note("reason", &wire.reason)?,
            modified: Revision(wire.modified),
        })
    }
}

impl From<&Pin> for v1::Pin {
    fn from(pin: &Pin) -> Self {
        Self {
            node: pin.node.0,
            kind: v1::PinKind::from(pin.kind).into(),
            until_ms: until_to_wire(pin.until),
            reason: pin.reason.as_str().to_owned(),
            modified: pin.modified.0,
        }
    }
}
