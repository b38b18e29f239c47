//! The JSON record of a receipt, which holds the evidence for a change of primary.

use super::{node_name, node_names};
use serde::Serialize;
use tenure_core::{
    self as core,
    decision::{Evidence, PassedOver},
    wording::Worded,
};

/// A receipt. `stamp_ms` is the leader's wall clock, milliseconds since 1970.
#[derive(Debug, Serialize)]
pub struct Receipt {
    service: String,
    epoch: u64,
    /// The old primary; null for the first primary of a service.
    from: Option<String>,
    from_id: Option<u64>,
    to: String,
    to_id: u64,
    /// first, exited, node_lost, agent_lost, stuck, one_way_partition, switchover, drain or operator.
    cause: &'static str,
    fence: Fence,
    completeness: Completeness,
    /// The observations and their observers.
    evidence: Vec<Worded<Evidence>>,
    considered: Vec<Considered>,
    timeline: Timeline,
    stamp_ms: u64,
    acknowledged: bool,
    /// How the old primary returned; null until it has returned.
    returned: Option<Worded<core::Returned>>,
}

/// The proof that the old primary no longer serves.
#[derive(Debug, Serialize)]
struct Fence {
    /// nobody, confirmed, exited, lease_over or operator.
    proof: &'static str,
    /// Only with lease_over: how long the old primary had been silent.
    silent_ms: Option<u64>,
}

/// The proof of how complete the new primary's data is.
#[derive(Debug, Serialize)]
struct Completeness {
    /// Whether no acknowledged write can be missing.
    lossless: bool,
    /// first, equal, proven, bounded or unknown.
    proof: &'static str,
    /// Only with proven: the nodes that had reported their position.
    heard: Option<Vec<String>>,
    /// Only with bounded: the new primary's position is behind by at most this much.
    lacks: Option<u64>,
}

/// One candidate, and why it was chosen or passed over.
#[derive(Debug, Serialize)]
struct Considered {
    node: String,
    node_id: u64,
    position: Option<core::Position>,
    /// Null for the chosen one.
    passed_over: Option<Worded<PassedOver>>,
}

/// The time of each step, in milliseconds. A failover counts from the last sign of life of the old primary, a
/// switchover from the pause of its writes. Null means that the step was skipped or is not done yet.
#[derive(Debug, Serialize)]
struct Timeline {
    detected_ms: Option<u64>,
    fenced_ms: Option<u64>,
    surveyed_ms: Option<u64>,
    committed_ms: Option<u64>,
    confirmed_ms: Option<u64>,
}

impl Receipt {
    /// The receipt, with names from the state.
    pub fn new(state: &core::State, receipt: &core::Receipt) -> Self {
        let account = &receipt.account;
        let considered = account.considered.iter().map(|one| Considered {
            node: node_name(state, one.node),
            node_id: one.node.0,
            position: one.position.clone(),
            passed_over: one.passed_over.clone().map(Worded::new),
        });
        Self {
            service: receipt.service.to_string(),
            epoch: receipt.epoch.0,
            from: receipt.from.map(|from| node_name(state, from.node)),
            from_id: receipt.from.map(|from| from.node.0),
            to: node_name(state, receipt.to.node),
            to_id: receipt.to.node.0,
            cause: account.cause.code(),
            fence: fence(account.fence),
            completeness: completeness(state, &account.completeness),
            evidence: account.evidence.iter().cloned().map(Worded::new).collect(),
            considered: considered.collect(),
            timeline: timeline(&account.timeline),
            stamp_ms: receipt.stamp.0,
            acknowledged: receipt.acknowledged,
            returned: receipt.returned.clone().map(Worded::new),
        }
    }
}

fn fence(fence: core::FenceProof) -> Fence {
    let (proof, silent_ms) = match fence {
        core::FenceProof::Nobody => ("nobody", None),
        core::FenceProof::Confirmed => ("confirmed", None),
        core::FenceProof::Exited => ("exited", None),
        core::FenceProof::LeaseOver { silent } => ("lease_over", Some(silent.0)),
        core::FenceProof::Operator => ("operator", None),
    };
    Fence { proof, silent_ms }
}

fn completeness(state: &core::State, known: &core::Completeness) -> Completeness {
    let (proof, heard, lacks) = match known {
        core::Completeness::First => ("first", None, None),
        core::Completeness::Equal => ("equal", None, None),
        core::Completeness::Proven { heard } => ("proven", Some(node_names(state, heard)), None),
        core::Completeness::Bounded { lacks } => ("bounded", None, Some(*lacks)),
        core::Completeness::Unknown => ("unknown", None, None),
    };
    Completeness {
        lossless: known.is_lossless(),
        proof,
        heard,
        lacks,
    }
}

fn timeline(timeline: &core::Timeline) -> Timeline {
    let at = |phase| timeline.get(&phase).map(|at| at.0);
    Timeline {
        detected_ms: at(core::Phase::Detected),
        fenced_ms: at(core::Phase::Fenced),
        surveyed_ms: at(core::Phase::Surveyed),
        committed_ms: at(core::Phase::Committed),
        confirmed_ms: at(core::Phase::Confirmed),
    }
}
