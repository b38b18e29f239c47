//! How far the adoption of a database has come, before the service has its first primary.
//!
//! Until then Tenure changes nothing in the databases, so this is a stage and no outage.

use crate::failover::planner::first::Holding;
use crate::records::{InstanceFacts, NodeRef, Policy, Unmanaged};
use crate::state::State;
use crate::values::count;
use crate::values::{NodeId, ServiceName};
use serde::{Deserialize, Serialize};

/// A service that has not started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptionProgress {
    /// How many instances an agent has reported.
    pub adopted: u32,
    /// How many instances the service is to have.
    pub wanted: u32,
    /// What has to happen next.
    pub next: AdoptionStep,
}

/// What a service needs before it can start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
pub enum AdoptionStep {
    /// More instances must be adopted.
    AdoptMore,
    /// This node's agent must report again, because its database may have taken writes meanwhile.
    Await(NodeRef),
    /// Nothing. Every other instance replicates from this one, or is empty.
    StartOn(NodeRef),
    /// An operator must say which instance has the data, because several may have or none has.
    NamePrimary,
}

impl AdoptionProgress {
    /// None if the service has a primary, keeps no data, or is run by hand without agents.
    ///
    /// `heard` gives what a node's agent says of its instance now. The log's copy of that may be
    /// old, and a database that was empty then may not be any more.
    #[must_use]
    pub fn of<'a>(
        state: &State,
        service: &ServiceName,
        heard: impl Fn(NodeId) -> Option<&'a InstanceFacts>,
    ) -> Option<Self> {
        let Policy::Primary(policy) = state.services().get(service)?.policy else {
            return None;
        };
        let has_started = state.assignment(service)?.primary.is_some();
        let reported = || {
            state
                .instances(service)
                .filter(|instance| instance.report.facts.from_agent)
        };
        let is_manual = reported().next().is_none()
            && state
                .instances(service)
                .any(|instance| state.health(instance).serves());
        if has_started || policy.stateless || is_manual {
            return None;
        }
        let found = reported()
            .filter_map(|instance| Some((instance.node, heard(instance.node)?.unmanaged?)));
        let found = Vec::from_iter(found);
        let silent = reported().find(|instance| heard(instance.node).is_none());
        let attached = found.iter().map(|(_, instance)| instance.attached).max();
        let adopted = count(reported());
        let wanted = policy.replicas.max(attached.unwrap_or(0)).saturating_add(1);
        let next = match (silent, source(&found)) {
            _ if adopted < wanted => AdoptionStep::AdoptMore,
            (Some(instance), _) => AdoptionStep::Await(state.named(instance.node)),
            (None, Some(node))
                if count(found.iter()) == adopted
                    && with_foreign_data(state, service, node).next().is_none() =>
            {
                AdoptionStep::StartOn(state.named(node))
            }
            (None, _) => AdoptionStep::NamePrimary,
        };
        let wanted = wanted.max(adopted);
        Some(Self {
            adopted,
            wanted,
            next,
        })
    }
}

/// The instances whose data have nothing in common with those on `first`. The log hears of each new
/// history at once, so its reports are recent enough for this.
pub fn with_foreign_data(
    state: &State,
    service: &ServiceName,
    first: NodeId,
) -> impl Iterator<Item = NodeId> {
    let first = state.instance(service, first);
    let first = first.map_or(Holding::Unreported, |first| Holding::of(&first.report));
    let foreign = state
        .instances(service)
        .filter(move |instance| Holding::of(&instance.report).is_foreign_to(&first));
    foreign.map(|instance| instance.node)
}

/// The one instance whose data the others have, or can be given without a loss.
fn source(found: &[(NodeId, Unmanaged)]) -> Option<NodeId> {
    let followers = count(found.iter().filter(|(_, instance)| instance.follows));
    let is_in_use =
        |instance: &Unmanaged| !instance.follows && (instance.has_data || instance.attached > 0);
    let mut in_use = found.iter().filter(|(_, instance)| is_in_use(instance));
    let (node, instance) = in_use.next()?;
    // A replica that is not attached to this instance has the data of another primary.
    (in_use.next().is_none() && instance.attached == followers).then_some(*node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_named_only_if_no_other_data_would_be_overwritten() {
        let instance = |has_data, attached, follows| Unmanaged {
            has_data,
            attached,
            follows,
            recorded_epoch: None,
            waits_for: 0,
        };
        let (empty, alone, replica) = (
            instance(false, 0, false),
            instance(true, 0, false),
            instance(true, 0, true),
        );
        let primary_of = |replicas| instance(true, replicas, false);
        for (instances, expected) in [
            ([empty, alone, empty], Some(1)),
            ([primary_of(2), replica, replica], Some(0)),
            ([replica, empty, primary_of(1)], Some(2)),
            ([empty, empty, empty], None),
            ([alone, alone, empty], None),
            ([primary_of(1), replica, alone], None),
            ([primary_of(1), replica, replica], None),
            ([alone, replica, empty], None),
        ] {
            let found = Vec::from_iter((0..).map(NodeId).zip(instances));
            assert_eq!(source(&found), expected.map(NodeId), "{instances:?}");
        }
    }
}
