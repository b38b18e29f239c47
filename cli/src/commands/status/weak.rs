//! Weak points while all services work: primaries that no other instance could replace, and silent nodes.

use super::{FindingShape, alert::Alert, served::is_served};
use std::collections::BTreeSet;
use tenure_core::{
    Assignment, NodeId, Policy, ServiceName, Severity, State, Subject,
    controller::{Forecast, Hearing, HoldCode},
};

/// The most nodes whose loss `status` asks the leader to forecast.
const ASKED_ABOUT_MAX: usize = 100;

/// The nodes with a working primary: their loss would need a failover.
pub(super) fn primaries(state: &State) -> BTreeSet<NodeId> {
    let names = state.services().keys();
    let assigned = names.filter_map(|name| state.assignment(name));
    let served = assigned.filter(|now| is_served(state, now));
    let nodes: BTreeSet<NodeId> = served.filter_map(|now| Some(now.primary?.node)).collect();
    nodes.into_iter().take(ASKED_ABOUT_MAX).collect()
}

/// The services whose primary no other instance could replace now, with the reason.
///
/// Primaries without an agent are left out, because only an operator moves them. Holds for a pause or an
/// unacknowledged failover are left out too, because these have their own findings.
pub(super) fn unguarded(state: &State, forecasts: &[Forecast]) -> Vec<FindingShape> {
    let wants_replicas = |name: &ServiceName| {
        let service = state.services().get(name);
        service.is_some_and(|service| match service.policy {
            Policy::Primary(policy) => policy.replicas > 0,
            Policy::Peers(_) | Policy::Copies(_) => false,
        })
    };
    // Only agents report a role. So a primary that reports a role has an agent.
    let has_agent = |now: &Assignment| {
        let instance = now
            .primary
            .and_then(|it| state.instance(&now.service, it.node));
        instance.is_some_and(|instance| instance.report.role.is_some())
    };
    let is_served = |name: &ServiceName| {
        let assignment = state.assignment(name);
        assignment.is_some_and(|now| is_served(state, now) && has_agent(now))
    };
    let concerned = forecasts
        .iter()
        .filter(|it| wants_replicas(&it.service) && is_served(&it.service));
    concerned
        .filter_map(|forecast| {
            let hold = forecast.decision.as_ref().err()?;
            let is_told = matches!(hold.kind(), HoldCode::AntiFlap | HoldCode::Paused);
            (!is_told).then(|| FindingShape {
                severity: Severity::Warning,
                subject: (&forecast.service).into(),
                what: Alert::Unguarded(hold.clone()),
            })
        })
        .collect()
}

/// The findings for silent nodes, and for nodes that two agents report for. A silent node counts even if enough other
/// nodes are left.
pub(super) fn unheard(state: &State, heard: &[Hearing]) -> Vec<FindingShape> {
    let of = |hearing: &Hearing| {
        let subject = Subject::Node(state.named(hearing.node));
        let troubles = hearing.troubles().into_iter();
        troubles.map(move |what| FindingShape {
            severity: Severity::Warning,
            subject: subject.clone(),
            what: Alert::Unheard(what),
        })
    };
    heard.iter().flat_map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::super::moving::tests::{redis, state, told};
    use super::*;
    use tenure_core::{Epoch, Health, Role, controller::Hold};

    #[test]
    fn a_primary_that_no_instance_could_replace_is_a_warning() {
        let forecast = |decision| Forecast {
            service: redis(),
            decision,
            facts: Vec::new(),
            outage_ms: None,
        };
        let state = state(Health::Healthy, Some((Role::Primary, Epoch(4))));
        assert_eq!(primaries(&state), BTreeSet::from([NodeId(1)]));
        assert!(unguarded(&state, &[forecast(Ok(NodeId(2)))]).is_empty());
        let hold = Hold::NoCandidate { excluded: vec![] };
        let wanted = "WARNING service redis-server: the primary serves, but no other instance could take \
                      over: no candidate: there is no other instance";
        let weak = [forecast(Err(hold))];
        assert_eq!(told(&unguarded(&state, &weak)), [wanted]);
        let by_hand = self::state(Health::Healthy, None);
        assert!(unguarded(&by_hand, &weak).is_empty(), "it has no agent");
    }
}
