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

#[test]
fn a_receipt_does_not_count_a_block_as_detection() {
    use tenure_core::records::{Evidence, Phase};
    let mut world = world(4);
    world.freeze_store(3);
    world.freeze_store(1);
    world.run(Millis(60_000));
    world.thaw_store(3);
    world.run_until(Millis(10_000), |world| world.moved_to(2));
    let account = world.receipt().account;
    assert!(
        account.timeline[&Phase::Detected] < Millis(5_000),
        "{account:?}"
    );
    assert!(
        account.timeline[&Phase::Unblocked] > Millis(55_000),
        "{account:?}"
    );
    let is_block = |evidence: &Evidence| matches!(evidence, Evidence::Blocked { why, .. } if why.as_str().contains("n3"));
    assert!(account.evidence.iter().any(is_block), "{account:?}");
}

#[test]
fn a_later_failover_does_not_hide_one_that_may_have_lost_writes() {
    use tenure_core::records::Mode;
    let mut world = world(5);
    for (mode, epoch) in [(Mode::ASYNCHRONOUS, 2), (Mode::STRICT, 3)] {
        world.set_mode(mode);
        world.run(Millis(70_000));
        let primary = world.primary();
        world.power_off(primary);
        world.run_until(Millis(30_000), |world| world.moved_to(epoch));
        world.power_on(primary);
    }
    let findings = world
        .stories()
        .into_iter()
        .flat_map(|story| [vec![story.cause], story.consequences].concat());
    let mut open = Vec::from_iter(findings.filter_map(|finding| {
        let tenure_core::health::Problem::FailedOver {
            epoch,
            completeness,
            ..
        } = finding.what
        else {
            return None;
        };
        Some((epoch.0, completeness.is_lossless()))
    }));
    open.sort_unstable();
    assert_eq!(open, [(2, false), (3, true)]);
}
