//! One fault tells one story, which blames no healthy machine and stays the same while it lasts.

use super::{note, world};
use crate::failover::world::World;
use tenure_core::health::story::Story;
use tenure_core::records::Scope;
use tenure_core::state::Command;
use tenure_core::values::Millis;

/// Each cause as "SEVERITY code node", where the node is that which the finding blames.
fn causes(world: &World) -> Vec<String> {
    let cause = |Story {
                     severity, cause, ..
                 }: Story| {
        let blamed = cause
            .what
            .node()
            .map_or(cause.subject.to_string(), ToString::to_string);
        format!("{severity} {} {blamed}", cause.what.runbook())
    };
    world.stories().into_iter().map(cause).collect()
}

/// Checks the causes in every 50 ms of 5 s, during which the leader retries ten times.
#[track_caller]
fn stays(world: &mut World, expected: &[&str]) {
    world.run(Millis(8_000));
    for _ in 0..100 {
        assert_eq!(causes(world), expected, "{:#?}", world.stories());
        world.run(Millis(50));
    }
}

#[test]
fn a_dead_replica_is_the_only_cause_of_what_the_service_lacks() {
    let mut world = world(1);
    world.stop_store(3);
    stays(&mut world, &["WARNING instance-down n3"]);
    assert_eq!(world.stories()[0].consequences.len(), 2);
}

#[test]
fn a_dead_machine_is_the_cause_of_its_failover() {
    let mut world = world(2);
    world.power_off(1);
    stays(&mut world, &["WARNING node-silent node n1"]);
}

#[test]
fn a_primary_without_replicas_is_not_blamed() {
    let mut world = world(3);
    world.stop_store(2);
    world.stop_store(3);
    stays(
        &mut world,
        &["CRITICAL instance-down n2", "WARNING instance-down n3"],
    );
}

#[test]
fn a_failover_that_waits_for_a_hung_replica_says_so_during_each_retry() {
    let mut world = world(4);
    world.freeze_store(3);
    world.freeze_store(1);
    stays(
        &mut world,
        &[
            "CRITICAL instance-unhealthy n1",
            "CRITICAL instance-unhealthy n3",
        ],
    );
    assert!(world.blocked().is_some());
}

#[test]
fn a_pause_that_blocks_a_failover_is_a_cause_of_its_own() {
    let mut world = world(5);
    world.must(Command::SetPause {
        scope: Scope::Cluster,
        expected: None,
        until: None,
        reason: note("racks"),
    });
    world.stop_store(1);
    stays(
        &mut world,
        &[
            "CRITICAL instance-down n1",
            "CRITICAL automation-paused the cluster",
        ],
    );
}
