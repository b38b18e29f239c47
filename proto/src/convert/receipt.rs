//! Converts receipts.

use super::position::{position, position_to_wire};
use super::{
    assignment::{nodes, nodes_to_wire},
    field,
    node::node_id,
};
use crate::{ParseError, v1};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use tenure_core::records::{
    Account, Cause, Completeness, Considered, FenceProof, Phase, Receipt, Returned, Timeline,
};
use tenure_core::values::limits::{CONSIDERED_MAX, EVIDENCE_MAX, IN_SYNC_MAX};
use tenure_core::values::{Epoch, Millis, NodeId, Timestamp, Unknown};

/// Parses a reason. A receipt stores the sentence of an unknown reason, so the limits of a note
/// apply to it.
fn reason<T: DeserializeOwned + From<Unknown>>(
    field: &str,
    wire: v1::Reason,
) -> Result<T, ParseError> {
    match wire.known() {
        Some(known) => Ok(known),
        None => field::note(field, &wire.sentence).map(|_| wire.unknown().into()),
    }
}

fn cause(field: &str, number: i32) -> Result<Cause, ParseError> {
    Ok(match field::known(field, number)? {
        v1::Cause::Unspecified => return Err(field::unspecified(field)),
        v1::Cause::First => Cause::First,
        v1::Cause::Exited => Cause::Exited,
        v1::Cause::NodeLost => Cause::NodeLost,
        v1::Cause::AgentLost => Cause::AgentLost,
        v1::Cause::Stuck => Cause::Stuck,
        v1::Cause::OneWayPartition => Cause::OneWayPartition,
        v1::Cause::Switchover => Cause::Switchover,
        v1::Cause::Drain => Cause::Drain,
        v1::Cause::CaughtUp => Cause::CaughtUp,
        v1::Cause::Operator => Cause::Operator,
        v1::Cause::CutOff => Cause::CutOff,
    })
}

impl From<Cause> for v1::Cause {
    fn from(cause: Cause) -> Self {
        match cause {
            Cause::First => Self::First,
            Cause::Exited => Self::Exited,
            Cause::NodeLost => Self::NodeLost,
            Cause::AgentLost => Self::AgentLost,
            Cause::Stuck => Self::Stuck,
            Cause::OneWayPartition => Self::OneWayPartition,
            Cause::Switchover => Self::Switchover,
            Cause::Drain => Self::Drain,
            Cause::CaughtUp => Self::CaughtUp,
            Cause::Operator => Self::Operator,
            Cause::CutOff => Self::CutOff,
        }
    }
}

impl TryFrom<v1::FenceProof> for FenceProof {
    type Error = ParseError;

    fn try_from(wire: v1::FenceProof) -> Result<Self, ParseError> {
        use v1::fence_proof::Kind;
        Ok(match wire.kind.ok_or_else(field::no_kind)? {
            Kind::Nobody(_) => Self::Nobody,
            Kind::Confirmed(_) => Self::Confirmed,
            Kind::LeaseRanOut(_) => Self::LeaseRanOut,
            Kind::Exited(_) => Self::Exited,
            Kind::LeaseOverMs(silent) => Self::LeaseOver {
                silent: Millis(silent),
            },
            Kind::Operator(_) => Self::Operator,
        })
    }
}

impl From<FenceProof> for v1::FenceProof {
    fn from(proof: FenceProof) -> Self {
        use v1::fence_proof::Kind;
        let kind = match proof {
            FenceProof::Nobody => Kind::Nobody(true),
            FenceProof::Confirmed => Kind::Confirmed(true),
            FenceProof::LeaseRanOut => Kind::LeaseRanOut(true),
            FenceProof::Exited => Kind::Exited(true),
            FenceProof::LeaseOver { silent } => Kind::LeaseOverMs(silent.0),
            FenceProof::Operator => Kind::Operator(true),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<v1::Completeness> for Completeness {
    type Error = ParseError;

    fn try_from(wire: v1::Completeness) -> Result<Self, ParseError> {
        use v1::completeness::Kind;
        Ok(match wire.kind.ok_or_else(field::no_kind)? {
            Kind::First(_) => Self::First,
            Kind::Equal(_) => Self::Equal,
            Kind::Stateless(_) => Self::Stateless,
            Kind::Kept(_) => Self::Kept,
            Kind::Proven(heard) => Self::Proven {
                heard: nodes("proven.nodes", heard.nodes)?,
            },
            Kind::BestSurvivor(best) => Self::BestSurvivor {
                has_all_that_survived: best.has_all_that_survived,
            },
            Kind::Bounded(lacks) => Self::Bounded { lacks },
            Kind::Unknown(_) => Self::Unknown,
        })
    }
}

impl From<&Completeness> for v1::Completeness {
    fn from(completeness: &Completeness) -> Self {
        use v1::completeness::{BestSurvivor, Heard, Kind};
        let kind = match completeness {
            Completeness::First => Kind::First(true),
            Completeness::Equal => Kind::Equal(true),
            Completeness::Stateless => Kind::Stateless(true),
            Completeness::Kept => Kind::Kept(true),
            Completeness::Proven { heard } => Kind::Proven(Heard {
                nodes: nodes_to_wire(heard),
            }),
            &Completeness::BestSurvivor {
                has_all_that_survived,
            } => Kind::BestSurvivor(BestSurvivor {
                has_all_that_survived,
            }),
            Completeness::Bounded { lacks } => Kind::Bounded(*lacks),
            Completeness::Unknown => Kind::Unknown(true),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<v1::receipt::Considered> for Considered {
    type Error = ParseError;

    fn try_from(wire: v1::receipt::Considered) -> Result<Self, ParseError> {
        Ok(Self {
            node: node_id("node", wire.node)?,
            position: position("position", wire.position)?,
            passed_over: wire
                .passed_over
                .map(|why| reason("passed_over", why))
                .transpose()?,
            restarted: wire.restarted,
        })
    }
}

impl From<&Considered> for v1::receipt::Considered {
    fn from(considered: &Considered) -> Self {
        Self {
            node: considered.node.0,
            position: position_to_wire(&considered.position),
            passed_over: considered.passed_over.as_ref().map(v1::Reason::of),
            restarted: considered.restarted,
        }
    }
}

/// A timeline that is absent has no steps.
fn timeline(wire: Option<v1::receipt::Timeline>) -> Timeline {
    let wire = wire.unwrap_or_default();
    let steps = [
        (Phase::Detected, wire.detected_ms),
        (Phase::Unblocked, wire.unblocked_ms),
        (Phase::Fenced, wire.fenced_ms),
        (Phase::Surveyed, wire.surveyed_ms),
        (Phase::Committed, wire.committed_ms),
        (Phase::Confirmed, wire.confirmed_ms),
    ];
    let done = |(phase, at): (Phase, Option<u64>)| at.map(|at| (phase, Millis(at)));
    steps.into_iter().filter_map(done).collect()
}

fn timeline_to_wire(timeline: &Timeline) -> v1::receipt::Timeline {
    let mut wire = v1::receipt::Timeline::default();
    for (phase, at) in timeline {
        let step = match phase {
            Phase::Detected => &mut wire.detected_ms,
            Phase::Unblocked => &mut wire.unblocked_ms,
            Phase::Fenced => &mut wire.fenced_ms,
            Phase::Surveyed => &mut wire.surveyed_ms,
            Phase::Committed => &mut wire.committed_ms,
            Phase::Confirmed => &mut wire.confirmed_ms,
        };
        *step = Some(at.0);
    }
    wire
}

fn set_aside(
    wire: Vec<v1::receipt::SetAside>,
) -> Result<Option<BTreeMap<NodeId, Returned>>, ParseError> {
    let one = |place: &str, wire: v1::receipt::SetAside| {
        let returned = field::message(".returned", wire.returned)?;
        Ok((node_id(place, wire.node)?, returned))
    };
    let all = field::list("set_aside", wire, IN_SYNC_MAX, one)?;
    Ok((!all.is_empty()).then(|| all.into_iter().collect()))
}

impl TryFrom<v1::Receipt> for Receipt {
    type Error = ParseError;

    fn try_from(wire: v1::Receipt) -> Result<Self, ParseError> {
        Ok(Self {
            service: field::service_name("service", &wire.service)?,
            epoch: Epoch(wire.epoch),
            from: field::optional("from", wire.from)?,
            to: field::message("to", wire.to)?,
            account: Account {
                cause: cause("cause", wire.cause)?,
                fence: field::message("fence", wire.fence)?,
                completeness: field::message("completeness", wire.completeness)?,
                evidence: field::list("evidence", wire.evidence, EVIDENCE_MAX, reason)?,
                considered: field::messages("considered", wire.considered, CONSIDERED_MAX)?,
                timeline: timeline(wire.timeline),
                old_primary: position("old_primary", wire.old_primary)?,
            },
            stamp: Timestamp(wire.stamp_ms),
            reviewed: wire.reviewed,
            amended: wire.amended,
            returned: field::optional("returned", wire.returned)?,
            set_aside: set_aside(wire.set_aside)?,
        })
    }
}

impl From<&Receipt> for v1::Receipt {
    fn from(receipt: &Receipt) -> Self {
        let account = &receipt.account;
        Self {
            service: receipt.service.as_str().to_owned(),
            epoch: receipt.epoch.0,
            from: receipt.from.map(Into::into),
            to: Some(receipt.to.into()),
            cause: v1::Cause::from(account.cause).into(),
            fence: Some(account.fence.into()),
            completeness: Some((&account.completeness).into()),
            evidence: account.evidence.iter().map(v1::Reason::of).collect(),
            considered: account.considered.iter().map(Into::into).collect(),
            timeline: Some(timeline_to_wire(&account.timeline)),
            stamp_ms: receipt.stamp.0,
            reviewed: receipt.reviewed,
            amended: receipt.amended,
            old_primary: position_to_wire(&account.old_primary),
            returned: receipt.returned.as_ref().map(Into::into),
            set_aside: (receipt.set_aside.iter().flatten())
                .map(|(node, returned)| v1::receipt::SetAside {
                    node: node.0,
                    returned: Some(returned.into()),
                })
                .collect(),
        }
    }
}
