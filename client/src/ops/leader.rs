//! The views of the leader's decisions: explanations, forecasts and receipts.
#![allow(
    missing_docs,
    reason = "a field has a comment where its name does not say all"
)]

use super::{SpreadView, node_name, node_names};
use serde::Serialize;
use tenure_core::failover::decision::{Activity, Blocker, BlockerKind, Fact};
use tenure_core::health::{Explanation, Forecast, RunbookCode};
use tenure_core::records::{
    Completeness, Evidence, FenceProof, Ground, PassedOver, Phase, Receipt, Returned,
};
use tenure_core::state::State;
use tenure_core::values::{Epoch, Millis, NodeId, Position, ServiceName, Timestamp, Worded};

/// The reason why the leader does nothing. `kind` and `number` name the kind of reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BlockerView {
    pub kind: BlockerKind,
    pub number: u32,
    /// The name of the runbook's entry for this blocker. Null if all is well.
    pub runbook: Option<RunbookCode>,
    #[serde(flatten)]
    pub blocker: Worded<Blocker>,
}

impl BlockerView {
    fn new(reason: Blocker, sentence: String) -> Self {
        Self {
            kind: reason.kind(),
            number: reason.kind().number(),
            runbook: reason.runbook(),
            blocker: Worded { reason, sentence },
        }
    }
}

/// What the leader does about a service (`decision`), or why it does nothing (`blocker`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ExplanationView {
    pub service: ServiceName,
    pub decision: Option<Worded<Activity>>,
    pub blocker: Option<BlockerView>,
    pub facts: Vec<Worded<Fact>>,
    /// Only a service without a primary has this. It has nothing of the above.
    pub spread: Option<SpreadView>,
}

impl ExplanationView {
    /// The explanation, with the name of its service.
    #[must_use]
    pub fn new(service: &ServiceName, explained: Explanation) -> Self {
        let mut view = Self {
            service: service.clone(),
            decision: None,
            blocker: None,
            facts: explained.facts.into_iter().map(Worded::new).collect(),
            spread: None,
        };
        match explained.decision {
            Ok(activity) => view.decision = Some(Worded::new(activity)),
            Err(blocker) => {
                let sentence = blocker.about(service);
                view.blocker = Some(BlockerView::new(blocker, sentence));
            }
        }
        view
    }

    /// The decision or the blocker, in whole sentences.
    #[must_use]
    pub fn sentence(&self) -> String {
        if let Some(blocked) = &self.blocker {
            blocked.blocker.to_string()
        } else if let Some(decision) = &self.decision {
            decision.to_string()
        } else if let Some(spread) = &self.spread {
            spread.to_string()
        } else {
            String::new()
        }
    }
}

/// The predicted decision for one service: the new primary, or the reason why there is none
/// (`blocker`). The outage has a lower and an upper bound. Both are null when the service takes no
/// writes until an operator acts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ForecastView {
    pub service: ServiceName,
    pub takes_over: Option<String>,
    pub takes_over_id: Option<NodeId>,
    pub blocker: Option<BlockerView>,
    pub outage_least_ms: Option<u64>,
    pub outage_most_ms: Option<u64>,
    pub facts: Vec<Worded<Fact>>,
    /// Only a service without a primary has this. It has nothing of the above.
    pub spread: Option<SpreadView>,
    /// The addresses of the service's last working proxies, which its clients would lose. Such a
    /// forecast has nothing of the above, and follows any other of its service.
    pub lost_proxies: Option<Vec<String>>,
}

impl ForecastView {
    pub(super) fn of_spread(service: ServiceName, spread: SpreadView) -> Self {
        Self {
            spread: Some(spread),
            ..Self::without_move(service)
        }
    }

    pub(super) fn of_last_proxies(service: ServiceName, addresses: Vec<String>) -> Self {
        Self {
            lost_proxies: Some(addresses),
            ..Self::without_move(service)
        }
    }

    fn without_move(service: ServiceName) -> Self {
        Self {
            service,
            takes_over: None,
            takes_over_id: None,
            blocker: None,
            outage_least_ms: None,
            outage_most_ms: None,
            facts: Vec::new(),
            spread: None,
            lost_proxies: None,
        }
    }

    /// The forecast, with the name of the new primary's node from the state.
    #[must_use]
    pub fn new(state: &State, forecast: Forecast) -> Self {
        let successor = forecast.decision.as_ref().ok().copied();
        Self {
            service: forecast.service,
            takes_over: successor.map(|node| node_name(state, node)),
            takes_over_id: successor,
            blocker: forecast.decision.err().map(|blocker| {
                let sentence = blocker.forecast();
                BlockerView::new(blocker, sentence)
            }),
            outage_least_ms: forecast.outage_ms.map(|(least, _)| least),
            outage_most_ms: forecast.outage_ms.map(|(_, most)| most),
            facts: forecast.facts.into_iter().map(Worded::new).collect(),
            spread: None,
            lost_proxies: None,
        }
    }
}

/// What the loss of a zone would do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ZoneForecastView {
    /// What would be left of Tenure's servers.
    pub quorum: tenure_core::health::zones::QuorumForecast,
    /// Each service that would be affected. These forecasts hold only if the quorum lasts.
    pub services: Vec<ForecastView>,
}

/// A primary that was moved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MovedView {
    /// False if the wanted node was the primary already. There is no receipt then.
    pub changed: bool,
    pub service: ServiceName,
    /// The node of the new primary.
    pub primary: String,
    pub primary_id: NodeId,
    pub epoch: Epoch,
    /// Null when the new primary has not confirmed in time. The change is committed even then.
    pub receipt: Option<ReceiptView>,
}

/// The evidence for one change of primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ReceiptView {
    pub service: ServiceName,
    pub epoch: Epoch,
    /// The old primary; null for the first primary of a service.
    pub from: Option<String>,
    pub from_id: Option<NodeId>,
    pub to: String,
    pub to_id: NodeId,
    /// Why the primary changed, such as exited, node_lost or switchover.
    pub cause: &'static str,
    pub fence: FenceView,
    pub completeness: CompletenessView,
    /// The observations and their observers.
    pub evidence: Vec<Worded<Evidence>>,
    pub considered: Vec<CandidateView>,
    pub timeline: TimelineView,
    /// The leader's wall clock.
    pub stamp_ms: Timestamp,
    /// Whether an operator has reviewed the change, and the writes that the old primary came
    /// back with.
    pub reviewed: bool,
    /// Whether the change waits for an operator's review.
    pub is_open: bool,
    /// What became of the writes that `completeness` does not cover. Null if it covers all.
    pub other_writes: Option<String>,
    /// How the old primary returned; null until it has returned.
    pub returned: Option<ReturnedView>,
    /// One sentence for each further instance whose data were set aside in this epoch.
    pub set_aside: Vec<String>,
    /// The receipt as the cluster stores it.
    #[serde(skip)]
    pub record: Receipt,
}

/// The proof that the old primary no longer serves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct FenceView {
    /// nobody, confirmed, exited, lease_over or operator.
    pub proof: &'static str,
    /// Only with lease_over: how long the old primary had been silent.
    pub silent_ms: Option<Millis>,
}

/// The proof of how complete the new primary's data are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CompletenessView {
    /// Whether no write that replicas had acknowledged can be missing.
    pub lossless: bool,
    /// Why the new primary was allowed to take over.
    pub ground: Ground,
    /// first, equal, proven, kept, stateless, best_survivor, bounded or unknown.
    pub proof: &'static str,
    /// Only with proven: the nodes that had reported their position.
    pub heard: Option<Vec<String>>,
    /// Only with bounded: how far the new primary is behind the last report of the old one.
    pub lacks: Option<u64>,
    /// Only with best_survivor: whether the positions show that the new primary has all that any
    /// other instance still had.
    pub has_all_that_survived: Option<bool>,
}

/// One candidate, and why it was passed over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CandidateView {
    pub node: String,
    pub node_id: NodeId,
    pub position: Position,
    /// Null for the chosen one.
    pub passed_over: Option<Worded<PassedOver>>,
}

/// The time of each step. A failover counts from the last sign of life of the old primary, a
/// switchover from the pause of its writes. Null means that the step was skipped or is not done
/// yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TimelineView {
    pub detected_ms: Option<Millis>,
    /// Null unless the failover was blocked after its detection.
    pub unblocked_ms: Option<Millis>,
    pub fenced_ms: Option<Millis>,
    pub surveyed_ms: Option<Millis>,
    pub committed_ms: Option<Millis>,
    pub confirmed_ms: Option<Millis>,
}

/// How a former primary rejoined as a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ReturnedView {
    #[serde(flatten)]
    pub returned: Returned,
    pub sentence: String,
}

impl ReceiptView {
    /// The receipt, with names from the state.
    #[must_use]
    pub fn new(state: &State, record: Receipt) -> Self {
        let account = &record.account;
        let considered = account.considered.iter().map(|candidate| CandidateView {
            node: node_name(state, candidate.node),
            node_id: candidate.node,
            position: candidate.position.clone(),
            passed_over: candidate.passed_over.clone().map(Worded::new),
        });
        let at = |phase| account.timeline.get(&phase).copied();
        Self {
            service: record.service.clone(),
            epoch: record.epoch,
            from: record.from.map(|from| node_name(state, from.node)),
            from_id: record.from.map(|from| from.node),
            to: node_name(state, record.to.node),
            to_id: record.to.node,
            cause: account.cause.code(),
            fence: fence_view(account.fence),
            completeness: completeness_view(state, &account.completeness),
            evidence: account.evidence.iter().cloned().map(Worded::new).collect(),
            considered: considered.collect(),
            timeline: TimelineView {
                detected_ms: at(Phase::Detected),
                unblocked_ms: at(Phase::Unblocked),
                fenced_ms: at(Phase::Fenced),
                surveyed_ms: at(Phase::Surveyed),
                committed_ms: at(Phase::Committed),
                confirmed_ms: at(Phase::Confirmed),
            },
            stamp_ms: record.stamp,
            reviewed: record.reviewed && !record.amended,
            is_open: record.is_open(),
            other_writes: record.other_writes(),
            returned: record.returned.clone().map(|returned| ReturnedView {
                sentence: returned.to_string(),
                returned,
            }),
            set_aside: (record.set_aside.iter().flatten())
                .map(|(node, returned)| format!("{} {returned}.", node_name(state, *node)))
                .collect(),
            record,
        }
    }
}

fn fence_view(fence: FenceProof) -> FenceView {
    let plain = |proof| FenceView {
        proof,
        silent_ms: None,
    };
    match fence {
        FenceProof::Nobody => plain("nobody"),
        FenceProof::Confirmed => plain("confirmed"),
        FenceProof::LeaseRanOut => plain("lease_ran_out"),
        FenceProof::Exited => plain("exited"),
        FenceProof::LeaseOver { silent } => FenceView {
            proof: "lease_over",
            silent_ms: Some(silent),
        },
        FenceProof::Operator => plain("operator"),
    }
}

fn completeness_view(state: &State, completeness: &Completeness) -> CompletenessView {
    let plain = |proof| CompletenessView {
        lossless: completeness.is_lossless(),
        proof,
        heard: None,
        lacks: None,
        has_all_that_survived: None,
        ground: completeness.ground(),
    };
    match completeness {
        Completeness::First => plain("first"),
        Completeness::Equal => plain("equal"),
        Completeness::Stateless => plain("stateless"),
        Completeness::Kept => plain("kept"),
        Completeness::Proven { heard } => CompletenessView {
            heard: Some(node_names(state, heard)),
            ..plain("proven")
        },
        Completeness::BestSurvivor {
            has_all_that_survived,
        } => CompletenessView {
            has_all_that_survived: Some(*has_all_that_survived),
            ..plain("best_survivor")
        },
        Completeness::Bounded { lacks } => CompletenessView {
            lacks: Some(*lacks),
            ..plain("bounded")
        },
        Completeness::Unknown => plain("unknown"),
    }
}
