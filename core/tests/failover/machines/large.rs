//! The leader of a large deployment.

use super::controller::{Bench, beat, granted, member, position, serving};
use super::scene::{Scene, exited, following, strict};
use crate::failover::world::{Setup, policy, service};
use crate::fixture::{add_node, add_service, set_lifecycle};
use tenure_core::failover::controller::ControllerInput;
use tenure_core::failover::decision::Activity;
use tenure_core::failover::{Heartbeat, InstanceStatus, Surveyed};
use tenure_core::records::{Completeness, Lifecycle, Mode, Policy, ServiceKind};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId, ServerId, ServiceName};

/// Commits the commands in large batches, because the bench checks the whole state after each
/// entry.
fn commit_all(bench: &mut Bench, commands: impl Iterator<Item = Command>) {
    for part in commands.collect::<Vec<_>>().chunks(1_000) {
        bench.commit(Command::Batch(part.to_vec()));
    }
}

#[test]
fn heartbeats_of_primaries_slow_down_with_the_services_and_leases_stay() {
    let Scene { mut bench, .. } = Scene::elected(&strict());
    let mut services =
        (0..).map(|at| add_service(&format!("s{at}"), Policy::Primary(policy(Mode::STRICT))));
    for (sequence, (more, interval)) in (1..).zip([(799, 100), (800, 200), (800, 250)]) {
        commit_all(&mut bench, services.by_ref().take(more));
        let grant = bench.answer(1, beat(7, sequence, (5, 1), serving(1)));
        assert_eq!(
            (grant.heartbeat, grant.lease),
            (Millis(interval), Millis(1_000))
        );
    }
}

#[test]
fn heartbeats_of_peers_slow_down_with_the_nodes_and_leases_stay() {
    let mut setup = strict().unassigned();
    setup.services[0].1 = Policy::default_for(ServiceKind::Peers);
    let Scene { mut bench, .. } = Scene::elected(&setup);
    let mut nodes = (4..).map(|at| add_node(&format!("n{at}")));
    for (sequence, (more, interval)) in (1..).zip([(2_997, 1_000), (3_000, 2_000), (4_500, 3_333)])
    {
        commit_all(&mut bench, nodes.by_ref().take(more));
        let grant = bench.answer(1, beat(7, sequence, (5, 1), following()));
        assert_eq!(
            (grant.heartbeat, grant.lease),
            (Millis(interval), Millis(10_000))
        );
    }
}

/// A heartbeat with twenty more instances.
fn crowded(sequence: u64, status: InstanceStatus) -> Heartbeat {
    let mut beat = beat(7, sequence, (5, u64::MAX), status);
    beat.statuses.extend((0..20).map(|at| InstanceStatus {
        service: ServiceName::new(&format!("s{at}")).expect("a name"),
        ..following()
    }));
    beat
}

#[test]
fn a_change_among_many_instances_needs_no_tick_and_loss_counts_from_the_last_position() {
    let mut scene = Scene::steady(&Setup::new(1, Mode::ASYNCHRONOUS));
    scene.says(3, exited());
    let mut advanced = serving(1);
    advanced.report.position = position(170);
    scene.bench.beat(1, crowded(100, advanced));
    let out = scene.bench.tell(ControllerInput::Heartbeat {
        via: ServerId(1),
        member: member(1),
        beat: crowded(101, exited()),
    });
    let directive = granted(&out, 2).expect("a grant").directives.remove(0);
    assert_eq!(directive.service, service());
    let mut answer = following();
    answer.surveyed = directive.survey.map(|survey_id| Surveyed {
        survey_id,
        position: position(100),
        pledged: Millis(0),
    });
    scene.bench.beat(2, crowded(102, answer));
    assert_eq!(
        scene.account().completeness,
        Completeness::Bounded { lacks: 70 }
    );
}

/// With 400 nodes, only every third tick is a sweep.
#[test]
fn a_silent_primary_does_not_wait_for_a_sweep() {
    for ticks in 0..3 {
        let mut scene = Scene::steady(&strict());
        commit_all(
            &mut scene.bench,
            (4..=400).map(|at| add_node(&format!("n{at}"))),
        );
        scene.run(20 * ticks);
        scene.statuses.remove(&1);
        scene.run(1_000);
        scene.bench.pass(20);
        assert!(matches!(scene.after(0), Ok(Activity::Surveying { .. })));
    }
}

/// A drain shows whether the leader has evaluated the service, because it then begins a switchover.
#[test]
fn only_an_unchanged_instance_among_many_waits_for_the_sweep() {
    let mut fewer_permits = serving(1);
    fewer_permits.permits.pop();
    for (node, status, waits) in [
        (1, serving(1), true),
        (2, following(), true),
        (1, fewer_permits, false),
    ] {
        let mut scene = Scene::steady(&strict());
        let expected = scene.bench.state.state.nodes()[&NodeId(1)].modified;
        scene
            .bench
            .commit(set_lifecycle(1, expected, Lifecycle::Draining));
        scene.bench.beat(node, crowded(100, status));
        assert_eq!(
            matches!(scene.after(0), Ok(Activity::Switchover { .. })),
            !waits
        );
    }
}

/// Otherwise the failover would begin before the leader knew of the storm, and could lose writes.
#[test]
fn a_storm_is_noticed_without_a_sweep() {
    for ticks in 0..3 {
        let mut setup = Setup::of(1, 4, policy(Mode::ASYNCHRONOUS));
        setup.zones = vec!["a"; 4];
        setup.automation.storm_budget = 1;
        let mut scene = Scene::steady(&setup);
        commit_all(
            &mut scene.bench,
            (5..=400).map(|at| add_node(&format!("n{at}"))),
        );
        scene.statuses.insert(4, super::controller::idle());
        scene.run(20 + 20 * ticks);
        scene.statuses.retain(|node, _| *node <= 2);
        scene.run(1_020);
        scene.says(1, exited());
        scene.answer(0);
        assert_eq!(scene.bench.promotions(), [0_u64; 0], "{ticks}");
    }
}
