//! Converts the summaries of services. A value that only a newer server knows counts as unknown.

use super::field;
use crate::ParseError;
use crate::v1::{self, service_summary as wire};
use tenure_core::health::summary::{
    Duty, InstanceSummary, Redundancy, RedundancyUnit, ServiceSummary, ServingState, Survival,
};

impl From<ServingState> for wire::State {
    fn from(value: ServingState) -> Self {
        match value {
            ServingState::Ok => Self::Ok,
            ServingState::Moving => Self::Moving,
            ServingState::NotStarted => Self::NotStarted,
            ServingState::Failing => Self::Failing,
            ServingState::Unreachable => Self::Unreachable,
            ServingState::Unknown => Self::Unspecified,
        }
    }
}

impl From<wire::State> for ServingState {
    fn from(value: wire::State) -> Self {
        match value {
            wire::State::Ok => Self::Ok,
            wire::State::Moving => Self::Moving,
            wire::State::NotStarted => Self::NotStarted,
            wire::State::Failing => Self::Failing,
            wire::State::Unreachable => Self::Unreachable,
            wire::State::Unspecified => Self::Unknown,
        }
    }
}

impl From<Duty> for wire::Duty {
    fn from(value: Duty) -> Self {
        match value {
            Duty::Primary => Self::Primary,
            Duty::Serving => Self::Serving,
            Duty::Ready => Self::Ready,
            Duty::NotReady => Self::NotReady,
            Duty::Drained => Self::Drained,
            Duty::Failing => Self::Failing,
            Duty::Unknown => Self::Unspecified,
        }
    }
}

impl From<wire::Duty> for Duty {
    fn from(value: wire::Duty) -> Self {
        match value {
            wire::Duty::Primary => Self::Primary,
            wire::Duty::Serving => Self::Serving,
            wire::Duty::Ready => Self::Ready,
            wire::Duty::NotReady => Self::NotReady,
            wire::Duty::Drained => Self::Drained,
            wire::Duty::Failing => Self::Failing,
            wire::Duty::Unspecified => Self::Unknown,
        }
    }
}

impl From<Survival> for wire::Survival {
    fn from(value: Survival) -> Self {
        match value {
            Survival::Yes => Self::Yes,
            Survival::NeedsAllServers => Self::NeedsAllServers,
            Survival::No => Self::No,
            Survival::Unknown => Self::Unspecified,
        }
    }
}

impl From<wire::Survival> for Survival {
    fn from(value: wire::Survival) -> Self {
        match value {
            wire::Survival::Yes => Self::Yes,
            wire::Survival::NeedsAllServers => Self::NeedsAllServers,
            wire::Survival::No => Self::No,
            wire::Survival::Unspecified => Self::Unknown,
        }
    }
}

impl From<RedundancyUnit> for wire::Unit {
    fn from(value: RedundancyUnit) -> Self {
        match value {
            RedundancyUnit::Replicas => Self::Replicas,
            RedundancyUnit::Standbys => Self::Standbys,
            RedundancyUnit::Peers => Self::Peers,
            RedundancyUnit::Copies => Self::Copies,
        }
    }
}

impl From<ServiceSummary> for v1::ServiceSummary {
    fn from(summary: ServiceSummary) -> Self {
        let instance = |instance: InstanceSummary| wire::InstanceDuty {
            node: instance.node.into(),
            duty: wire::Duty::from(instance.duty).into(),
        };
        Self {
            service: summary.service.into(),
            state: wire::State::from(summary.state).into(),
            instances: summary.instances.into_iter().map(instance).collect(),
            serving: summary.serving,
            is_direct: summary.is_direct,
            addresses: summary.addresses,
            unit: wire::Unit::from(summary.redundancy.unit).into(),
            have: summary.redundancy.have,
            want: summary.redundancy.want,
            survival: wire::Survival::from(summary.survival).into(),
            successor: summary.successor.map(Into::into).unwrap_or_default(),
            rows_equal_at: summary.rows_equal_at.map(|at| at.0),
        }
    }
}

impl TryFrom<v1::ServiceSummary> for ServiceSummary {
    type Error = ParseError;

    fn try_from(summary: v1::ServiceSummary) -> Result<Self, ParseError> {
        let (unit, have) = match summary.unit() {
            wire::Unit::Replicas => (RedundancyUnit::Replicas, summary.have),
            wire::Unit::Standbys => (RedundancyUnit::Standbys, summary.have),
            wire::Unit::Peers => (RedundancyUnit::Peers, summary.have),
            wire::Unit::Copies => (RedundancyUnit::Copies, summary.have),
            wire::Unit::Unspecified => (RedundancyUnit::Replicas, None),
        };
        let instance = |instance: &wire::InstanceDuty| {
            Ok(InstanceSummary {
                node: field::node_name("instances.node", &instance.node)?,
                duty: instance.duty().into(),
            })
        };
        let instances = summary.instances.iter().map(instance);
        let successor = Some(&summary.successor).filter(|node| !node.is_empty());
        Ok(Self {
            service: field::service_name("service", &summary.service)?,
            state: summary.state().into(),
            instances: instances.collect::<Result<_, ParseError>>()?,
            serving: summary.serving,
            redundancy: Redundancy {
                unit,
                have,
                want: summary.want,
            },
            survival: summary.survival().into(),
            successor: successor
                .map(|node| field::node_name("successor", node))
                .transpose()?,
            rows_equal_at: summary.rows_equal_at.map(tenure_core::values::Timestamp),
            is_direct: summary.is_direct,
            addresses: summary.addresses,
        })
    }
}
