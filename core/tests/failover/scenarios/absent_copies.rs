//! No restart goes back behind a copy that may return (P6).

use super::{begun, done};
use crate::failover::world::{Setup, World, policy};
use crate::fixture::{add_instance, node_name};
use tenure_core::failover::decision::ProofGap;
use tenure_core::records::{Ground, Mode, NodeRef};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId, Position};

/// A pair whose replica is off, and has been dropped. The primary has gone on alone for `alone`.
fn with_dropped_replica(mode: Mode, alone: Millis) -> World {
    let mut world = begun(&Setup::of(1, 2, policy(mode)));
    world.run(Millis(1_000));
    world.writing = false;
    world.run(Millis(100));
    world.power_off(2);
    world.run_until(Millis(10_000), |world| {
        let bound = world.assignment().bounds.0.get(&NodeId(2));
        bound.is_some_and(|bound| bound.position != Position::Unknown)
    });
    world.writing = true;
    world.run(alone);
    world.writing = false;
    world
}

fn restart_primary(world: &mut World, lost: usize) {
    world.kill_store(1);
    world.run(Millis(100));
    world.store_mut(1).restart(lost);
}

#[track_caller]
fn assert_awaits_n2(world: &mut World) {
    world.run(Millis(120_000));
    let (nodes, best) = (vec![node_name("n2")], node_name("n1"));
    assert_eq!(world.gap(), Some(ProofGap::CopyAway { nodes, best }));
    assert_eq!(world.epoch(), 1);
}

#[test]
fn a_primary_that_restarts_with_old_data_waits_for_its_dropped_replica() {
    let mut world = with_dropped_replica(Mode::SYNCHRONOUS, Millis(0));
    restart_primary(&mut world, 20);
    assert_awaits_n2(&mut world);
    let disk = world.store(2).log.clone();
    world.power_on(2).expect("a leader");
    world.run_until(Millis(5_000), World::is_whole);
    let survived = world.store(2).log.len().min(disk.len());
    assert!(world.store(1).log.len() >= survived, "{}", world.describe());
}

#[test]
fn a_replica_that_died_long_ago_blocks_no_restart() {
    let mut world = with_dropped_replica(Mode::SYNCHRONOUS, Millis(2_000));
    restart_primary(&mut world, 20);
    world.run_until(Millis(2_000), |world| world.moved_to(2));
    let ground = world.receipt().account.completeness.ground();
    assert_eq!(ground, Ground::BestSurvivor);
}

#[test]
fn a_mode_that_accepts_loss_waits_for_a_dropped_replica_only_for_a_while() {
    let mut world = with_dropped_replica(Mode::SYNCHRONOUS, Millis(0));
    world.set_mode(Mode::ASYNCHRONOUS);
    restart_primary(&mut world, 20);
    world.run_until(Millis(12_000), |world| world.moved_to(2));
    assert!(!world.receipt().account.completeness.is_lossless());
}

#[test]
fn removing_the_instance_gives_no_copy_up_but_a_reseed_does() {
    let mut world = with_dropped_replica(Mode::SYNCHRONOUS, Millis(0));
    restart_primary(&mut world, 20);
    let service = world.services[0].clone();
    let instance = world.state.instance(&service, NodeId(2));
    let expected = instance.expect("an instance").modified;
    let node = NodeRef::Id(NodeId(2));
    world.must(Command::RemoveInstance {
        service,
        node,
        expected,
    });
    assert_awaits_n2(&mut world);
    let mut added_again = world.clone();
    added_again.must(add_instance(added_again.services[0].as_str(), 2, 100));
    assert_awaits_n2(&mut added_again);
    world.reseed(1);
    world.run_until(Millis(2_000), |world| world.epoch() == 2);
    assert!(world.assignment().bounds.0.is_empty());
}

#[test]
fn a_copy_that_returns_loses_its_bound() {
    let mut world = with_dropped_replica(Mode::SYNCHRONOUS, Millis(500));
    world.power_on(2).expect("a leader");
    world.run_until(Millis(30_000), World::is_whole);
    assert!(world.assignment().bounds.0.is_empty());
    done(world);
}
