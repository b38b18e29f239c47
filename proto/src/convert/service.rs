//! Converts services and their policies.

use super::field;
use crate::{ParseError, v1, v1::policy::Kind};
use tenure_core::records::{
    CopiesPolicy, Discard, Mode, PeersPolicy, Policy, PrimaryPolicy, Service,
};
use tenure_core::values::{Millis, Revision};

impl TryFrom<v1::Policy> for Policy {
    type Error = ParseError;

    fn try_from(wire: v1::Policy) -> Result<Self, ParseError> {
        match wire.kind {
            None => Err(ParseError::new("kind", "is missing")),
            Some(Kind::Primary(policy)) => PrimaryPolicy::try_from(policy)
                .map(Self::Primary)
                .map_err(|error| error.within("primary")),
            Some(Kind::Peers(policy)) => Ok(Self::Peers(PeersPolicy {
                healthy_min: policy.healthy_min,
            })),
            Some(Kind::Copies(policy)) => Ok(Self::Copies(copies(policy))),
        }
    }
}

fn copies(wire: v1::CopiesPolicy) -> CopiesPolicy {
    let usual = CopiesPolicy::default();
    let transfers = wire.transfers_per_node;
    CopiesPolicy {
        copies: wire.copies,
        write_min: wire.write_min,
        spread_zones: wire.spread_zones,
        repair_grace_ms: wire.repair_grace_ms.map_or(usual.repair_grace_ms, Millis),
        verify_every_ms: wire.verify_every_ms.map_or(usual.verify_every_ms, Millis),
        transfers_per_node: transfers.unwrap_or(usual.transfers_per_node),
    }
}

impl TryFrom<v1::Mode> for Mode {
    type Error = ParseError;

    fn try_from(wire: v1::Mode) -> Result<Self, ParseError> {
        use v1::mode::{Asynchronous, Kind};
        Ok(match wire.kind.ok_or_else(field::no_kind)? {
            Kind::Strict(acks) => Self::Strict { acks },
            Kind::Synchronous(acks) => Self::Synchronous { acks },
            Kind::Asynchronous(Asynchronous { max_loss }) => Self::Asynchronous { max_loss },
        })
    }
}

impl From<Mode> for v1::Mode {
    fn from(mode: Mode) -> Self {
        use v1::mode::{Asynchronous, Kind};
        let kind = match mode {
            Mode::Strict { acks } => Kind::Strict(acks),
            Mode::Synchronous { acks } => Kind::Synchronous(acks),
            Mode::Asynchronous { max_loss } => Kind::Asynchronous(Asynchronous { max_loss }),
        };
        Self { kind: Some(kind) }
    }
}

pub(super) fn discard(text: &str) -> Result<Discard, ParseError> {
    text.parse::<Discard>()
        .map_err(|why| ParseError::new("discard", format!("is refused: {why}")))
}

impl TryFrom<v1::PrimaryPolicy> for PrimaryPolicy {
    type Error = ParseError;

    fn try_from(wire: v1::PrimaryPolicy) -> Result<Self, ParseError> {
        Ok(Self {
            mode: field::message("mode", wire.mode)?,
            replicas: wire.replicas,
            best_survivor: wire.best_survivor.unwrap_or(true),
            anti_flap_ms: Millis(wire.anti_flap_ms),
            outage_ms: Millis(wire.outage_ms),
            stateless: wire.stateless,
            needs_quorum: wire.needs_quorum,
            lease_ms: Millis(wire.lease_ms),
            stuck_after_ms: Millis(wire.stuck_after_ms),
            max_lag_ms: Millis(wire.max_lag_ms),
            stop_timeout_ms: Millis(wire.stop_timeout_ms),
            switchover_ms: Millis(wire.switchover_ms),
            discard: Some(discard(&wire.discard)?).filter(|some| *some != Discard::default()),
        })
    }
}

/// Parses the policy of a request, and checks its ranges. A policy in an answer is not checked,
/// because a newer server may allow more.
pub(super) fn wanted_policy(field: &str, wire: Option<v1::Policy>) -> Result<Policy, ParseError> {
    let policy: Policy = field::message(field, wire)?;
    let checked = policy.validate();
    checked.map_err(|error| ParseError::new(field, format!("is refused: {error}")))?;
    Ok(policy)
}

impl From<&Policy> for v1::Policy {
    fn from(policy: &Policy) -> Self {
        let kind = match policy {
            Policy::Primary(policy) => Kind::Primary(policy.into()),
            Policy::Peers(policy) => Kind::Peers(v1::PeersPolicy {
                healthy_min: policy.healthy_min,
            }),
            Policy::Copies(policy) => Kind::Copies(v1::CopiesPolicy {
                copies: policy.copies,
                write_min: policy.write_min,
                spread_zones: policy.spread_zones,
                repair_grace_ms: Some(policy.repair_grace_ms.0),
                transfers_per_node: Some(policy.transfers_per_node),
                verify_every_ms: Some(policy.verify_every_ms.0),
            }),
        };
        Self { kind: Some(kind) }
    }
}

impl From<&PrimaryPolicy> for v1::PrimaryPolicy {
    fn from(policy: &PrimaryPolicy) -> Self {
        Self {
            mode: Some(policy.mode.into()),
            replicas: policy.replicas,
            best_survivor: Some(policy.best_survivor),
            anti_flap_ms: policy.anti_flap_ms.0,
            outage_ms: policy.outage_ms.0,
            stateless: policy.stateless,
            needs_quorum: policy.needs_quorum,
            lease_ms: policy.lease_ms.0,
            stuck_after_ms: policy.stuck_after_ms.0,
            max_lag_ms: policy.max_lag_ms.0,
            stop_timeout_ms: policy.stop_timeout_ms.0,
            switchover_ms: policy.switchover_ms.0,
            discard: policy.discard.unwrap_or_default().to_string(),
        }
    }
}

impl TryFrom<v1::Service> for Service {
    type Error = ParseError;

    fn try_from(wire: v1::Service) -> Result<Self, ParseError> {
        Ok(Self {
            name: field::service_name("name", &wire.name)?,
            policy: field::message("policy", wire.policy)?,
            created: Revision(wire.created),
            modified: Revision(wire.modified),
        })
    }
}

impl From<&Service> for v1::Service {
    fn from(service: &Service) -> Self {
        Self {
            name: service.name.as_str().to_owned(),
            policy: Some((&service.policy).into()),
            created: service.created.0,
            modified: service.modified.0,
        }
    }
}
