//! Runs one script against the model and against real servers, and compares the two after each act.
//! A difference means that the model is wrong.
//!
//! The real driver's test writes move the offsets, so only what the plan concludes from them is
//! compared.

mod modelled;
mod real;
mod script;

use std::collections::BTreeSet;

use tenure_core::failover::store::{Observed, Proof};
use tenure_core::records::Rejoin;
use tenure_core::values::Position;

use crate::facts::history::compare;
use crate::facts::{CLOSED, Facts, Pause, Paused};
use crate::plan::Step;

/// The nodes of the script.
const NODES: [u64; 3] = [1, 2, 3];

/// What an act has led to, once nothing changes any more.
#[derive(Debug, PartialEq)]
struct Record {
    /// None if the act is no request, or if the request has failed.
    proof: Option<ProofSummary>,
    instances: Vec<InstanceSummary>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct ProofSummary {
    position: PositionKind,
    rejoin: Option<Writes>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum PositionKind {
    Unknown,
    Empty,
    Known,
}

/// How an instance's writes compare with those of the primary.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Writes {
    AllOnPrimary,
    SomeOnlyHere,
    NoCommonHistory,
}

#[derive(Debug, PartialEq)]
struct InstanceSummary {
    /// The kinds of step since the previous act.
    steps: BTreeSet<String>,
    role: Observed,
    is_replica: bool,
    link: String,
    is_login_closed: bool,
    attached: usize,
    min_replicas: String,
    max_lag: String,
    pause: Option<Pause>,
    is_pause_running: bool,
    was_primary: bool,
    position: PositionKind,
    /// None while no instance takes writes.
    writes: Option<Writes>,
}

impl PositionKind {
    fn of(position: &Position) -> Self {
        match position {
            Position::Unknown => Self::Unknown,
            Position::Empty => Self::Empty,
            Position::Known { .. } => Self::Known,
        }
    }
}

impl Writes {
    fn of(rejoin: Rejoin) -> Self {
        match rejoin {
            Rejoin::Identical | Rejoin::Behind => Self::AllOnPrimary,
            Rejoin::Ahead | Rejoin::Diverged | Rejoin::NotCompared => Self::SomeOnlyHere,
        }
    }
}

impl ProofSummary {
    fn of(proof: &Proof) -> Self {
        Self {
            position: PositionKind::of(&proof.position),
            rejoin: proof.rejoin.as_ref().map(|(rejoin, _)| Writes::of(*rejoin)),
        }
    }
}

impl Record {
    /// `seen` has the latest facts of each instance, and its steps since the previous act.
    fn new(proof: Option<ProofSummary>, seen: &[(Facts, Vec<Step>)]) -> Self {
        let primary = seen
            .iter()
            .map(|(facts, _)| facts)
            .find(|facts| facts.takes_writes());
        let summary = |(facts, steps): &(Facts, Vec<Step>)| {
            let own = &facts.own;
            let compared = |theirs: &Facts| {
                compare(&own.replication.track, &theirs.own.replication.track)
                    .map_or(Writes::NoCommonHistory, |comparison| {
                        Writes::of(comparison.rejoin)
                    })
            };
            InstanceSummary {
                steps: steps.iter().filter_map(kind_of).collect(),
                role: facts.role(),
                is_replica: own.replication.upstream.is_some(),
                link: own.link.clone(),
                is_login_closed: own.get("masteruser") == CLOSED,
                attached: own.replication.attached.len(),
                min_replicas: own.get("min-replicas-to-write").to_owned(),
                max_lag: own.get("min-replicas-max-lag").to_owned(),
                pause: facts.paused.map(|paused| paused.pause),
                is_pause_running: !facts.paused.is_none_or(Paused::is_overdue),
                was_primary: facts.was_primary(),
                position: PositionKind::of(&facts.position()),
                writes: primary.map(compared),
            }
        };
        Self {
            proof,
            instances: seen.iter().map(summary).collect(),
        }
    }
}

/// None for a step that a timer repeats, or that is about something which the model leaves out.
fn kind_of(step: &Step) -> Option<String> {
    let is_left_out = matches!(
        step,
        Step::EditFile
            | Step::DisconnectClients
            | Step::ResizeBacklog(_)
            | Step::SkipSyncDelay
            | Step::RestoreSyncDelay(_)
    );
    if is_left_out || super::is_periodic(step) {
        return None;
    }
    Some(
        format!("{step:?}")
            .chars()
            .take_while(char::is_ascii_alphabetic)
            .collect(),
    )
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_model_behaves_as_real_servers_do() {
    let mut model = modelled::Modelled::start();
    let mut real = real::Real::start().await;
    for (number, act) in script::script().iter().enumerate() {
        let expected = model.perform(act);
        let found = real.perform(act, &expected).await;
        assert_eq!(
            found, expected,
            "act {number}, {act:?}: real servers are on the left, the model on the right"
        );
        let is_refused = matches!(act, script::Act::Refused(..));
        assert_eq!(
            found.proof.is_some(),
            act.request().is_some() && !is_refused,
            "act {number}, {act:?}"
        );
    }
}
