//! Counts the events of all runs. An event that never occurred was not tested, so the test fails.

use super::at_once::Sum;
use crate::world::{Outages, World};
use std::{collections::BTreeMap, time::Duration};
use tenure_core::records::Completeness;

/// The events that must occur, given enough runs.
pub const SOMETIMES: &[&str] = &[
    "unknown outcome: no effect",
    "unknown outcome: effect",
    "unknown outcome: late effect",
    "cause: process exited",
    "cause: node lost",
    "cause: agent lost",
    "cause: one-way partition",
    "cause: primary hung",
    "cause: cut off from replicas",
    "cause: switchover",
    "cause: drain",
    "cause: manual failover",
    "fence: Exited",
    "fence: Confirmed",
    "fence: LeaseOver",
    "fence: Operator",
    "blocked: NotProven",
    "blocked: NotFenced",
    "blocked: NoCandidate",
    "blocked: Aborted",
    "blocked: Storm",
    "blocked: AntiFlap",
    "blocked: Paused",
    "blocked: Pinned",
    "rejected",
    "outcome unknown",
    "committed by a later leader",
    "proposal lost",
    "log stalled at a promotion",
    "log stalled at a change of members",
    "mode changed",
    "pledged",
    "pledge refused",
    "lived on pledges",
    "watcher told of a gap",
    "loss allowed and counted",
    "loss proven away where it is allowed",
    "blocked at the end",
    "clock jumped",
    "lease changed",
    "lease shorter than a pledge",
    "lease of a service changed",
    "copy fetched",
    "fetch failed",
    "slow fetch ended",
    "copy rots",
    "disk set back",
    "copy deleted",
    "copies needed",
    "item removed",
    "write missed a copy",
    "write refused: TooFewCopies",
    "write refused: Changed",
    "moved off a cut that stays",
    "second agent refused",
    "second agent relayed",
    "second agent may not join",
    "non-member asks for pledges",
    "account lost",
    "data rolled back",
    "prober served",
    "prober failed",
    "forecast tried",
    "stop tried",
    "outage ended by itself",
    "outage excused: NotProvable",
    "primary kept its data",
    "best survivor chosen",
    "bound checked",
    "second fault at: Decision",
    "second fault at: FirstWrite",
    "second fault at: Attach",
    "second fault at: Copy",
];

/// The kinds of observation that real stores have given. The testkit fails on one that is not
/// listed.
const SHAPES: &str = include_str!("../../shapes.txt");

#[derive(Default)]
pub struct Tally {
    pub happened: BTreeMap<String, u64>,
    pub runs: u64,
    pub acked: usize,
    /// Simulated time, in milliseconds.
    pub simulated: u64,
    pub faults: u64,
    pub outages: Outages,
}

impl Sum for Tally {
    fn join(&mut self, other: Tally) {
        self.runs += other.runs;
        self.acked += other.acked;
        self.simulated += other.simulated;
        self.faults += other.faults;
        self.outages.add(&other.outages);
        for (what, times) in other.happened {
            self.add(what, times);
        }
    }
}

impl Tally {
    fn add(&mut self, what: impl Into<String>, times: u64) {
        *self.happened.entry(what.into()).or_default() += times;
    }

    /// Adds a run that passed.
    pub fn take(&mut self, world: &World) {
        self.runs += 1;
        self.outages.add(&world.outages);
        self.simulated += world.now.0 / 1_000;
        for (what, times) in &world.counts {
            self.add(what.clone(), *times);
        }
        for shape in &world.shapes {
            self.add(shape.to_string(), 1);
        }
        for (index, service) in world.services.iter().enumerate() {
            let strict = world.is_strict();
            for receipt in world.state.receipts(service) {
                let account = &receipt.account;
                let fence = format!("{:?}", account.fence);
                let fence = fence.split(' ').next().unwrap_or_default().to_owned();
                self.add(format!("cause: {}", account.cause), 1);
                self.add(format!("fence: {fence}"), 1);
                let is_kept = account.completeness == Completeness::Kept;
                self.add("primary kept its data", is_kept.into());
                let is_survivor =
                    account.completeness.ground() == tenure_core::records::Ground::BestSurvivor;
                self.add("best survivor chosen", is_survivor.into());
                let lossless = account.completeness.is_lossless();
                if !lossless {
                    self.add("loss allowed and counted", 1);
                } else if !strict {
                    self.add("loss proven away where it is allowed", 1);
                }
            }
            let acked = world.checks.acked.get(&index).map_or(0, Vec::len);
            self.acked += acked;
        }
        self.add("watcher told of a gap", world.watching.compacted);
        self.add("primary epochs", world.checks.primary_epochs);
        self.add("elections", world.checks.elections);
    }

    /// A summary of the work done and the time taken.
    pub fn figures(&self, took: Duration) -> String {
        let millis = u64::try_from(took.as_millis()).unwrap_or(u64::MAX).max(1);
        let minutes = self.simulated / 60_000;
        format!(
            "{} seeds, {} faults, {} writes acknowledged, {}.{} hours simulated in {}.{} s: {} seeds a \
             second; {} faults and {} simulated hours a minute",
            self.runs,
            self.faults,
            self.acked,
            minutes / 60,
            minutes % 60 / 6,
            millis / 1_000,
            millis % 1_000 / 100,
            self.runs * 1_000 / millis,
            self.faults * 60_000 / millis,
            minutes * 1_000 / millis,
        )
    }

    /// The kinds of step that a real plan has never taken, and its shapes that were never seen.
    pub fn missing_of(&self, real: super::RealPlan) -> Vec<&'static str> {
        let is_missing = |step: &&str| !self.happened.contains_key(&format!("step: {step}"));
        let is_unseen = |shape: &&str| !self.happened.contains_key(*shape);
        let steps = real.steps.iter().copied().filter(is_missing);
        steps.chain(real.shapes.lines().filter(is_unseen)).collect()
    }

    /// The required events that never occurred.
    pub fn missing(&self) -> Vec<&'static str> {
        let times = |what: &str| self.happened.get(what).copied().unwrap_or_default();
        let all = SOMETIMES.iter().copied().chain(SHAPES.lines());
        all.filter(|what| times(what) == 0).collect()
    }
}
