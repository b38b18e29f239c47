//! Derives the state of the primary from the records of one service.

use super::{Primacy, Primary};
use crate::watch::Records;
use tenure_core::records::{Instance, InstanceRole};
use tenure_core::state::{Key, Record};
use tenure_core::values::Member;

/// The state of the primary. `records` has the assignment and the instances of one service.
pub(super) fn primacy_of(records: &Records) -> Primacy {
    let assigned = records.values().find_map(|record| {
        let Record::Assignment(now) = record else {
            return None;
        };
        Some((now, now.primary?))
    });
    let Some((assignment, member)) = assigned else {
        return Primacy::Nobody;
    };
    let key = Key::Instance(assignment.service.clone(), member.node);
    let Some(Record::Instance(instance)) = records.get(&key) else {
        return Primacy::Nobody;
    };
    let primary = Primary {
        endpoint: instance.endpoint.clone(),
        epoch: assignment.epoch,
        member,
    };
    if confirms(instance, &primary) {
        Primacy::Serves(primary)
    } else {
        Primacy::Moved(primary)
    }
}

/// Whether the instance itself reports that it is primary in the current epoch. A report from an
/// earlier incarnation of its node, or for another epoch, does not count.
fn confirms(instance: &Instance, primary: &Primary) -> bool {
    let speaker = Member {
        node: instance.node,
        incarnation: instance.reported_in,
    };
    speaker == primary.member
        && instance.report.role == Some((InstanceRole::Primary, primary.epoch))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tenure_core::records::{Assignment, Report};
    use tenure_core::values::{Endpoint, Epoch, Incarnation, NodeId, Revision, ServiceName};

    fn redis() -> ServiceName {
        ServiceName::new("redis").unwrap()
    }

    fn assigned(node: u64, incarnation: u64, epoch: u64) -> Record {
        let member = Member {
            node: NodeId(node),
            incarnation: Incarnation(incarnation),
        };
        Record::Assignment(Arc::new(Assignment {
            primary: Some(member),
            epoch: Epoch(epoch),
            ..Assignment::vacant(redis(), Revision(1))
        }))
    }

    fn says(node: u64, incarnation: u64, role: Option<(InstanceRole, u64)>) -> Record {
        Record::Instance(Arc::new(Instance {
            service: redis(),
            node: NodeId(node),
            endpoint: Endpoint::new(&format!("10.0.0.{node}:6379")).unwrap(),
            preference: 100,
            report: Report {
                role: role.map(|(role, epoch)| (role, Epoch(epoch))),
                ..Report::default()
            },
            reported_in: Incarnation(incarnation),
            created: Revision(1),
            modified: Revision(1),
        }))
    }

    fn primacy(records: Vec<Record>) -> (&'static str, u64) {
        match primacy_of(
            &records
                .into_iter()
                .map(|record| (record.key(), record))
                .collect(),
        ) {
            Primacy::Nobody => ("nobody", 0),
            Primacy::Moved(primary) => ("moved", primary.epoch.0),
            Primacy::Serves(primary) => ("serves", primary.epoch.0),
        }
    }

    #[test]
    fn only_its_own_report_with_the_same_epoch_and_incarnation_confirms_a_primary() {
        let primary = |epoch| Some((InstanceRole::Primary, epoch));
        let table = [
            (vec![], ("nobody", 0)),
            (vec![says(1, 1, primary(1))], ("nobody", 0)),
            (vec![assigned(1, 1, 1)], ("nobody", 0)),
            (vec![assigned(1, 1, 1), says(1, 1, None)], ("moved", 1)),
            (
                vec![assigned(1, 1, 2), says(1, 1, primary(1))],
                ("moved", 2),
            ),
            (
                vec![assigned(1, 2, 2), says(1, 1, primary(2))],
                ("moved", 2),
            ),
            (
                vec![
                    assigned(1, 1, 2),
                    says(1, 1, Some((InstanceRole::Replica, 2))),
                ],
                ("moved", 2),
            ),
            (
                vec![assigned(1, 1, 2), says(2, 1, primary(2)), says(1, 1, None)],
                ("moved", 2),
            ),
            (
                vec![assigned(1, 1, 2), says(1, 1, primary(2))],
                ("serves", 2),
            ),
        ];
        for (records, expected) in table {
            assert_eq!(primacy(records.clone()), expected, "{records:?}");
        }
    }
}
