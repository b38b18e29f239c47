//! One scenario for each crash, freeze, network cut and action of an operator.

mod absent_copies;
mod assessments;
mod control;
mod evidence;
mod fence_restarts;
mod forbids;
mod foresight;
mod hangs;
mod leaders;
mod leases;
mod loss;
mod objectives;
mod operators;
mod patching;
mod peers;
mod programs;
mod recoveries;
mod replacements;
mod restores;
mod returns;
mod rules;
mod stalls;
mod stateless;
mod stories;
mod storm;
mod years;
mod zones;

use super::world::{Setup, World};
use tenure_core::failover::decision::{ProofGap, Unusable};
use tenure_core::records::{Mode, NodeRef, PinKind};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId, Note};

/// Three nodes in three zones, in sync and under write load.
fn world(seed: u64) -> World {
    begun(&Setup::new(seed, Mode::STRICT))
}

fn begun(setup: &Setup) -> World {
    let mut world = World::new(setup);
    world.run_until(Millis(3_000), World::is_whole);
    world.writing = true;
    world.run(Millis(300));
    assert!(!world.acked().is_empty());
    world
}

/// Runs 2 s more, in which no promise may break, and then checks that no write was lost.
fn done(mut world: World) {
    world.run(Millis(2_000));
    assert_eq!(world.lost(), Vec::<u64>::new(), "{}", world.describe());
}

/// Checks that clients noticed no outage.
fn seamless(world: &World) {
    let gap = world.checks.longest_gap;
    assert!(gap < Millis(25), "{gap}\n{}", world.describe());
}

fn note(text: &str) -> Note {
    Note::new(text).expect("it is short")
}

fn pin(node: u64, kind: PinKind) -> Command {
    Command::SetPin {
        node: NodeRef::Id(NodeId(node)),
        expected: None,
        kind,
        until: None,
        reason: note("bad fan"),
    }
}

/// Checks that the proof of completeness lacks this member.
#[track_caller]
fn assert_missing(world: &World, node: &str, why: Unusable) {
    let Some(ProofGap::TooFewHeard { missing, .. } | ProofGap::NoneInSyncHeard { missing }) =
        world.gap()
    else {
        panic!("{:?}", world.blocked())
    };
    let node = crate::fixture::node_name(node);
    assert!(
        missing
            .iter()
            .any(|missing| missing.node == node && missing.why == why),
        "{missing:?}"
    );
}
