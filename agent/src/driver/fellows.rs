//! What the log says of a service's other instances, for a driver that compares data.

use std::collections::BTreeMap;

use tenure_core::records::{Assignment, Instance};
use tenure_core::state::{Key, Record};
use tenure_core::values::{Endpoint, NodeId};

/// The other instances, as one replica must know them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fellows {
    /// Whether the cluster can no longer go back to a release that knows no comparison.
    pub is_finalized: bool,
    /// The other replicas that are in sync, and are not known to differ.
    pub witnesses: Vec<Endpoint>,
    /// Whether this replica could take over, and no other is to be rebuilt before it.
    pub has_turn: bool,
}

impl Fellows {
    /// `records` are those of one service.
    pub(crate) fn of(own: NodeId, records: &BTreeMap<Key, Record>, is_finalized: bool) -> Self {
        let (mut assignment, mut instances) = (None::<&Assignment>, Vec::<&Instance>::new());
        for record in records.values() {
            if let Record::Assignment(found) = record {
                assignment = Some(found);
            }
            if let Record::Instance(instance) = record {
                instances.push(instance);
            }
        }
        let is_witness = |instance: &&&Instance| {
            let is_replica_in_sync = assignment.is_some_and(|assignment| {
                assignment.in_sync.contains(&instance.node)
                    && assignment
                        .primary
                        .is_some_and(|primary| primary.node != instance.node)
            });
            let report = &instance.report;
            instance.node != own
                && is_replica_in_sync
                && report.health.serves()
                && report.facts.difference().is_none()
        };
        let is_standby =
            |instance: &Instance| instance.preference > 0 && !instance.report.facts.never_primary;
        let is_in_the_way = |instance: &&Instance| {
            let facts = &instance.report.facts;
            let comes_first =
                instance.node < own && is_standby(instance) && facts.difference().is_some();
            match instance.node == own {
                true => !is_standby(instance),
                false => facts.needs_copy.is_some() || comes_first,
            }
        };
        let witnesses = instances.iter().filter(is_witness);
        Self {
            is_finalized,
            witnesses: witnesses
                .map(|instance| instance.endpoint.clone())
                .collect(),
            has_turn: !instances.iter().any(is_in_the_way),
        }
    }
}
