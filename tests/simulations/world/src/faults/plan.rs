//! The faults of a run. They are drawn from the seed in advance, so that a replay can skip some.

use super::kinds::{FAULTS, FaultKind};
use crate::{Dice, world::World};
use tenure_core::values::Millis;

/// One fault, and the pause after it.
#[derive(Debug, Clone)]
pub struct Step {
    /// The step's number in the whole plan, from 1. The number stays the same when a replay skips
    /// other steps.
    pub number: u64,
    /// The index in the table of fault kinds.
    pub kind: usize,
    /// The node and the server to hit. 0 means the primary's node, or the leader.
    pub node: u64,
    pub server: u64,
    pub span: Millis,
}

impl Step {
    pub fn kind(&self) -> &'static FaultKind {
        &FAULTS[self.kind]
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let node = match self.node {
            0 => "the primary's node".to_owned(),
            node => format!("n{node}"),
        };
        let server = match self.server {
            0 => "the leader".to_owned(),
            server => format!("s{server}"),
        };
        write!(
            f,
            "{}: {} ({node}, {server}), then {} ms",
            self.number,
            self.kind().1,
            self.span.0
        )
    }
}

impl Step {
    /// Reads a step as it is displayed.
    pub fn parse(line: &str) -> Option<Self> {
        let (number, rest) = line.trim().split_once(": ")?;
        let (name, rest) = rest.rsplit_once(" (")?;
        let (places, span) = rest.split_once("), then ")?;
        let (node, server) = places.split_once(", ")?;
        let place = |text: &str, by_role, letter| match text == by_role {
            true => Some(0),
            false => text.strip_prefix(letter)?.parse().ok(),
        };
        Some(Self {
            number: number.parse().ok()?,
            kind: FAULTS.iter().position(|(_, known, _)| *known == name)?,
            node: place(node, "the primary's node", 'n')?,
            server: place(server, "the leader", 's')?,
            span: Millis(span.strip_suffix(" ms")?.parse().ok()?),
        })
    }
}

#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    pub steps: Vec<Step>,
    /// None if the stores apply a goal in one step.
    pub real: Option<super::RealPlan>,
}

impl Plan {
    pub fn new(seed: u64, faults: u64, nodes: u64) -> Self {
        let mut dice = Dice::new(seed ^ 0x05ee_d0ff_a017);
        let step = |number| {
            let kind = kind(&mut dice);
            let of_primary = dice.percent(35);
            let node = if of_primary { 0 } else { 1 + dice.below(nodes) };
            let of_leader = dice.percent(40);
            let server = if of_leader { 0 } else { 1 + dice.below(3) };
            let most = match dice.below(20) {
                0..6 => 40,
                6..14 => 600,
                14..19 => 2_500,
                _ => 8_000,
            };
            Step {
                number,
                kind,
                node,
                server,
                span: Millis(1 + dice.below(most)),
            }
        };
        Self {
            seed,
            real: None,
            steps: (1..=faults).map(step).collect(),
        }
    }

    /// This plan with only the steps in `kept`.
    pub fn only(&self, kept: &[u64]) -> Self {
        let kept = |step: &&Step| kept.contains(&step.number);
        Self {
            seed: self.seed,
            real: self.real,
            steps: self.steps.iter().filter(kept).cloned().collect(),
        }
    }

    pub fn numbers(&self) -> Vec<u64> {
        self.steps.iter().map(|step| step.number).collect()
    }

    /// The random source of one step. Skipping earlier steps does not change it.
    pub fn dice(&self, step: u64) -> Dice {
        Dice::new(self.seed.wrapping_mul(1_000_003).wrapping_add(step))
    }
}

fn kind(dice: &mut Dice) -> usize {
    let all: u64 = FAULTS.iter().map(|(weight, ..)| weight).sum();
    let mut drawn = dice.below(all);
    for (index, (weight, ..)) in FAULTS.iter().enumerate() {
        if drawn < *weight {
            return index;
        }
        drawn -= weight;
    }
    unreachable!("one of them was drawn")
}

/// Injects the fault of a step.
pub fn befall(world: &mut World, step: &Step) {
    let node = match step.node {
        0 => world.primary().max(1),
        node => node,
    };
    let server = match step.server {
        0 => world.leader().unwrap_or(1),
        server => server,
    };
    let (_, what, happen) = step.kind();
    world.note(&format!("FAULT {what}: n{node}, s{server}"));
    happen(world, node, server);
}

#[test]
fn each_step_is_read_back_as_it_is_displayed() {
    for step in Plan::new(1, 2_000, 5).steps {
        let read = Step::parse(&step.to_string());
        assert_eq!(format!("{read:?}"), format!("{:?}", Some(step)));
    }
}
