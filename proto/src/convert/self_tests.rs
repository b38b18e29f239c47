//! Converts the results of an agent's tests.

use super::{field, node::node_id};
use crate::v1::fault::{Kind, OtherInstance};
use crate::{ParseError, v1};
use tenure_core::failover::{Fault, FaultKind, ProxyStatus};
use tenure_core::values::{Millis, NodeId, ServiceName};

impl TryFrom<v1::Fault> for Fault {
    type Error = ParseError;

    fn try_from(wire: v1::Fault) -> Result<Self, ParseError> {
        let kind = match wire.kind {
            None => FaultKind::Agent,
            Some(Kind::Server(api)) => FaultKind::Server(field::endpoint("server", &api)?),
            Some(Kind::Pledges(node)) => FaultKind::Pledges(node_id("pledges", node)?),
            Some(Kind::Instance(name)) if wire.of_fence => {
                FaultKind::Fence(field::service_name("instance", &name)?)
            }
            Some(Kind::Instance(name)) => {
                FaultKind::Instance(field::service_name("instance", &name)?)
            }
            Some(Kind::Unreachable(unreachable)) => FaultKind::Unreachable {
                service: field::service_name("unreachable.service", &unreachable.service)?,
                other: node_id("unreachable.node", unreachable.node)?,
            },
            Some(Kind::Mismatch(mismatch)) => FaultKind::Mismatch {
                service: field::service_name("mismatch.service", &mismatch.service)?,
                other: node_id("mismatch.node", mismatch.node)?,
            },
        };
        let why = field::note("why", &wire.why)?;
        Ok(Self { kind, why })
    }
}

impl From<&Fault> for v1::Fault {
    fn from(fault: &Fault) -> Self {
        let instance = |service: &ServiceName, node: &NodeId| OtherInstance {
            service: service.to_string(),
            node: node.0,
        };
        let kind = match &fault.kind {
            FaultKind::Agent => None,
            FaultKind::Server(api) => Some(Kind::Server(api.to_string())),
            FaultKind::Pledges(node) => Some(Kind::Pledges(node.0)),
            FaultKind::Instance(service) | FaultKind::Fence(service) => {
                Some(Kind::Instance(service.to_string()))
            }
            FaultKind::Unreachable { service, other } => {
                Some(Kind::Unreachable(instance(service, other)))
            }
            FaultKind::Mismatch { service, other } => {
                Some(Kind::Mismatch(instance(service, other)))
            }
        };
        Self {
            why: fault.why.to_string(),
            kind,
            of_fence: matches!(fault.kind, FaultKind::Fence(_)),
        }
    }
}

impl TryFrom<v1::ProxyStatus> for ProxyStatus {
    type Error = ParseError;

    fn try_from(wire: v1::ProxyStatus) -> Result<Self, ParseError> {
        Ok(Self {
            service: field::service_name("service", &wire.service)?,
            role: super::node::proxied_role("role", wire.role)?,
            listen: field::note("listen", &wire.listen)?,
            confirmed: wire.confirmed_ms.map(Millis),
            error: wire
                .error
                .map(|error| field::note("error", &error))
                .transpose()?,
            is_cut_off: wire.is_cut_off,
            version: wire
                .version
                .map(|version| field::note("version", &version))
                .transpose()?,
            is_outdated: wire.is_outdated,
            unreachable: field::list(
                "unreachable",
                wire.unreachable,
                tenure_core::values::limits::IN_SYNC_MAX,
                |place, address| field::endpoint(place, &address),
            )?,
        })
    }
}

impl From<&ProxyStatus> for v1::ProxyStatus {
    fn from(proxy: &ProxyStatus) -> Self {
        Self {
            service: proxy.service.to_string(),
            role: v1::Role::from(proxy.role).into(),
            listen: proxy.listen.to_string(),
            confirmed_ms: proxy.confirmed.map(|confirmed| confirmed.0),
            error: proxy.error.clone().map(String::from),
            is_cut_off: proxy.is_cut_off,
            version: proxy.version.clone().map(String::from),
            is_outdated: proxy.is_outdated,
            unreachable: proxy.unreachable.iter().map(ToString::to_string).collect(),
        }
    }
}
