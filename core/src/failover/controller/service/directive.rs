//! Directives: what each instance of a service should be. Nothing here changes any state.

use super::{ServiceState, Stage, View, replicas, restraint, start};
use crate::failover::controller::times::QUIESCE_SPARE;
use crate::failover::decision::SwitchoverStep;
use crate::failover::store::{Acks, ReplicaKind};
use crate::failover::{DesiredRole, Directive, OperatorOrder, Pledger, Presence};
use crate::records::{Cause, InstanceRole};
use crate::values::{Epoch, Member, NodeId, ServiceName};
use std::collections::BTreeMap;

impl ServiceState {
    pub(super) fn directive(&self, view: &View<'_>, member: Member) -> Directive {
        let standby = Directive {
            leaseholder: view.assignment.primary.filter(|_| !view.needs_quorum()),
            membership_record: Some(view.ctx.state.membership_record(view.assignment)),
            ..Directive::plain(view.name, view.assignment.epoch, DesiredRole::Standby)
        };
        if view.assignment.primary == Some(member) {
            self.for_primary(view, member, standby)
        } else {
            let lags = self.observed.lags.is_over_limit(view, member.node);
            self.for_other(view, member, Directive { lags, ..standby })
        }
    }

    /// Promise 1: the leader tells a member to take writes only while no other member may be taking
    /// them.
    fn for_primary(&self, view: &View<'_>, member: Member, standby: Directive) -> Directive {
        let quiesce = match &self.stage {
            Stage::Steady | Stage::RollCall(_) => None,
            // The first primary has no predecessor to fence. Its assignment is committed, so it may
            // serve.
            Stage::Failover(failover) if failover.change.cause == Cause::First => None,
            Stage::Failover(failover) => {
                let survey = failover
                    .survey
                    .filter(|_| view.restarted_primary().is_some());
                let survey = survey.map(|survey| survey.id);
                return Directive { survey, ..standby };
            }
            Stage::Switchover(switchover) => match switchover.step() {
                SwitchoverStep::Approach | SwitchoverStep::CheckLog => None,
                SwitchoverStep::WindDown => Some(view.policy.stop_timeout()),
                SwitchoverStep::Quiesce | SwitchoverStep::CatchUp => {
                    Some(view.switchover_budget().plus(QUIESCE_SPARE))
                }
                SwitchoverStep::Fence | SwitchoverStep::Verify | SwitchoverStep::Commit => {
                    return standby;
                }
            },
        };
        // A leader without a quorum must not stop a working primary. Its grants carry no lease, so
        // the primary serves only until its lease ends.
        let contested = view.may_grant() && self.observed.leases.others(member, view.now);
        // The primary of an old epoch must not start again. One that serves is not stopped on
        // another agent's word.
        let is_idle = view
            .primary_status()
            .is_none_or(|status| status.primary_state.writes_in().is_none());
        let is_outdated = is_idle && restraint::later_epoch(view).is_err();
        // A lease for an instance that has left would only make its successor wait.
        let has_ended = view.primary_says(|facts| facts.ended);
        if contested || is_outdated || has_ended || view.has_primary_lost_data() {
            return standby;
        }
        let lease = match start::is_replaced_within_lease(view, &self.observed) {
            true => Some(Directive::NO_LEASE),
            false => view.own_lease(),
        };
        Directive {
            quiesce,
            lease,
            operator_order: self.order_for(view, member),
            survey: self.members.survey_id().filter(|_| quiesce.is_none()),
            wanted: as_primary(view, self.members.acks(view), self.members.detached),
            ..standby
        }
    }

    fn order_for(&self, view: &View<'_>, member: Member) -> Option<OperatorOrder> {
        let mut orders = self.orders.iter();
        orders.find_map(|order| order.order_for(view, member.node))
    }

    fn for_other(&self, view: &View<'_>, member: Member, standby: Directive) -> Directive {
        let survey = match &self.stage {
            Stage::Failover(failover) if failover.survey.is_some() => {
                let survey = failover.survey.map(|survey| survey.id);
                return Directive { survey, ..standby };
            }
            Stage::Switchover(switchover) if switchover.to == member => switchover.survey_id(),
            Stage::Steady | Stage::RollCall(_) | Stage::Failover(_) | Stage::Switchover(_) => None,
        };
        let standby = Directive {
            successor: self.cut_off.successor(view),
            operator_order: self.order_for(view, member),
            ..standby
        };
        match as_replica(view, member.node, self.members.acks(view)) {
            Some(wanted) => Directive {
                wanted,
                survey,
                probe: is_suspect(view) || standby.successor.is_some(),
                ..standby
            },
            // Nobody follows a primary whose fence was a restart, but a switchover must still
            // compare its candidate with that primary.
            None if view.restarted_primary().is_some() => Directive { survey, ..standby },
            None => standby,
        }
    }
}

fn as_primary(view: &View<'_>, acks: u32, detached: Option<NodeId>) -> DesiredRole {
    let pledger = |node: NodeId| {
        let member = view.ctx.member(node)?;
        let known = view.cluster.members.member(member);
        let pledger = Pledger {
            incarnation: member.incarnation,
            instance: view.instance(node)?.endpoint.clone(),
            agent: known.and_then(|known| known.beat.agent.clone()),
        };
        Some((node, pledger))
    };
    let members: BTreeMap<_, _> = view
        .assignment
        .acknowledgers()
        .filter_map(pledger)
        .collect();
    let detached = detached.filter(|node| members.contains_key(node));
    let acks = match replicas::has_interim_primary(view) {
        true => Acks::RefuseWrites,
        false => Acks::WaitFor(acks),
    };
    assert!(
        acks.replicas() >= view.assignment.acks,
        "P2: the primary must wait for the replicas that a proof counts"
    );
    DesiredRole::Primary {
        acks,
        members,
        detached: detached.into_iter().collect(),
    }
}

/// A replica may follow once the primary has confirmed its role and permits this replica to
/// acknowledge writes. A replica that already follows keeps following while the primary is silent.
fn as_replica(view: &View<'_>, node: NodeId, acks: u32) -> Option<DesiredRole> {
    let epoch = view.assignment.epoch;
    let primary = view.instance(view.primary_node()?)?;
    let counts = view.assignment.acknowledgers().any(|member| member == node)
        && !replicas::copies_as_member(view, node, acks);
    let status = view.primary_status();
    let permits = status.is_some_and(|status| {
        status.report.role == Some((InstanceRole::Primary, epoch)) && status.permits.contains(&node)
    });
    let own = view.cluster.members.get(node);
    let own = own.and_then(|known| known.status(view.name));
    let follows =
        own.is_some_and(|status| status.report.role == Some((InstanceRole::Replica, epoch)));
    let linked = own.is_some_and(|status| status.linked);
    let exited = status.is_some_and(|status| status.presence == Presence::Exited);
    // A restarted primary may have lost data, and its replicas would discard theirs to follow it.
    // But an open link proves that the process lives, even if a second agent reports its exit.
    if exited && !(linked && view.primary().is_some_and(|known| known.is_new(view.ctx))) {
        return None;
    }
    let (kind, may_follow) = match counts {
        true => (ReplicaKind::Member, permits || follows),
        false => (
            ReplicaKind::Reader,
            replicas::is_reader(view, node) && (follows || view.is_confirmed()),
        ),
    };
    may_follow.then(|| DesiredRole::Replica {
        kind,
        primary: primary.node,
        endpoint: primary.endpoint.clone(),
    })
}

/// Whether the leader has not heard the primary for three heartbeats, or has heard that it fails.
/// Then it asks the replicas whether the primary answers them.
fn is_suspect(view: &View<'_>) -> bool {
    view.primary()
        .is_none_or(|known| known.is_suspect(view.ctx) || view.is_primary_failing())
}

impl Directive {
    /// A directive that names a role and asks for nothing else.
    pub(in crate::failover::controller) fn plain(
        service: &ServiceName,
        epoch: Epoch,
        wanted: DesiredRole,
    ) -> Self {
        Self {
            service: service.clone(),
            epoch,
            leaseholder: None,
            membership_record: None,
            wanted,
            lease: None,
            quiesce: None,
            survey: None,
            probe: false,
            lags: false,
            successor: None,
            operator_order: None,
            orders: vec![],
        }
    }
}
