//! Services without data, and instances that only their agent can stop.

use super::{done, pin};
use crate::failover::world::{Setup, World};
use tenure_core::failover::decision::Blocker;
use tenure_core::records::{Cause, Completeness, FenceProof, PinKind, Policy, PrimaryPolicy};
use tenure_core::state::{Command, Detail, Outcome};
use tenure_core::values::{Millis, NodeId};

const SOON: Millis = Millis(3_000);

fn begun(nodes: u64, policy: PrimaryPolicy) -> World {
    let mut world = World::new(&Setup::of(1, nodes, policy));
    world.run_until(SOON, World::is_whole);
    world.run(Millis(300));
    world
}

#[test]
fn it_starts_by_itself_and_moves_like_any_other_service() {
    let mut world = begun(3, PrimaryPolicy::stateless());
    assert_eq!((world.cause(), world.health()), (Cause::First, vec![]));
    let timeline = world.receipt().account.timeline;
    assert!(timeline.contains_key(&tenure_core::records::Phase::Confirmed));
    let first = world.primary();
    let [second, third] = [1, 2].map(|offset| (first + offset - 1) % 3 + 1);
    world.must(pin(second, PinKind::Down));
    assert_eq!(world.what_if_lost(first)[0].decision, Ok(NodeId(third)));

    world.switchover(None);
    world.run_until(Millis(100), |world| world.moved_to(2));
    let account = world.receipt().account;
    assert_eq!(
        (world.primary(), account.fence),
        (third, FenceProof::Confirmed)
    );
    assert_eq!(account.completeness, Completeness::Stateless);

    world.run_until(SOON, World::is_whole);
    world.isolate(third);
    world.run_until(SOON, |world| world.moved_to(3));
    assert_eq!((world.primary(), world.cause()), (first, Cause::NodeLost));
    done(world);
}

#[test]
fn each_run_of_a_lone_program_has_its_own_epoch() {
    let mut world = begun(1, PrimaryPolicy::stateless());
    world.restart_store(1);
    world.run_until(SOON, |world| world.moved_to(2));
    assert!(world.receipt().is_open());
    done(world);
}

#[test]
fn a_pin_or_a_pause_keeps_the_role_in_place_through_a_restart() {
    let pause = |_| Command::SetPause {
        scope: tenure_core::records::Scope::Cluster,
        expected: None,
        until: None,
        reason: tenure_core::values::Note::default(),
    };
    for keep in [|node| pin(node, PinKind::Up), pause] {
        let mut world = begun(3, PrimaryPolicy::stateless());
        let primary = world.primary();
        world.must(keep(primary));
        world.restart_store(primary);
        world.run_until(SOON, |world| world.moved_to(2));
        world.power_off(primary);
        assert!(!world.comes(SOON, |world| world.moved_to(3)));
        world.power_on(primary);
        world.run_until(SOON.plus(SOON), |world| world.moved_to(3));
        assert_eq!(world.primary(), primary);
        done(world);
    }
}

#[test]
fn a_primary_either_outlives_the_servers_or_is_replaced_without_a_witness() {
    for needs_quorum in [false, true] {
        let policy = PrimaryPolicy {
            needs_quorum,
            ..PrimaryPolicy::stateless()
        };
        let mut world = begun(2, policy);
        (1..=3).for_each(|server| world.kill_server(server));
        world.run(SOON);
        assert_eq!(world.serves(), !needs_quorum);

        let mut world = begun(2, policy);
        let (primary, other) = (world.primary(), 3 - world.primary());
        world.must(Command::RemoveInstance {
            service: world.services[0].clone(),
            node: NodeId(other).into(),
            expected: world
                .state
                .instance(&world.services[0], NodeId(other))
                .unwrap()
                .modified,
        });
        world.run(Millis(500));
        world.isolate(primary);
        add(&mut world, other);
        assert_eq!(world.comes(SOON, |world| world.moved_to(2)), needs_quorum);
        done(world);
    }
}

#[test]
fn the_service_is_not_forgotten_while_its_primary_may_run() {
    let mut world = begun(1, PrimaryPolicy::stateless());
    let name = world.services[0].clone();
    let expected = world.state.services()[&name].modified;
    let remove = Command::RemoveService { name, expected };
    for fault in [|_: &mut World| {}, |world: &mut World| world.isolate(1)] {
        fault(&mut world);
        world.run(SOON);
        let outcome = world.commit(remove.clone());
        assert!(
            matches!(&outcome, Outcome::Rejected(rejection) if rejection.values.detail == Some(Detail::MayRun)),
            "{outcome:?}"
        );
    }
    done(world);
}

#[test]
fn a_restore_that_knows_no_epoch_begins_above_the_earlier_ones() {
    let mut world = World::new(&Setup::of(1, 2, PrimaryPolicy::stateless()));
    let epoch = |world: &World| world.state.assignment(&world.services[0]).unwrap().epoch.0;
    assert_eq!(epoch(&world), 0);
    world.restore(world.state.clone());
    world.run_until(Millis(30_000), World::is_whole);
    assert!(epoch(&world) >= tenure_core::values::Era(1).floor());
    done(world);
}

fn add(world: &mut World, node: u64) {
    world.must(Command::AddInstance {
        service: world.services[0].clone(),
        node: NodeId(node).into(),
        endpoint: tenure_core::values::Endpoint::new(&format!("n{node}:1")).expect("an endpoint"),
        preference: 100,
    });
}

#[test]
fn what_a_primary_relies_on_cannot_change() {
    let mut world = begun(2, PrimaryPolicy::stateless());
    let usual = PrimaryPolicy::stateless();
    for policy in [
        PrimaryPolicy {
            stateless: false,
            ..usual
        },
        PrimaryPolicy {
            needs_quorum: true,
            ..usual
        },
    ] {
        let name = world.services[0].clone();
        let (expected, policy) = (
            world.state.services()[&name].modified,
            Policy::Primary(policy),
        );
        let outcome = world.commit(Command::UpdateService {
            name,
            expected,
            policy,
        });
        assert!(
            matches!(&outcome, Outcome::Rejected(rejection) if matches!(rejection.values.detail, Some(Detail::Fixed(_)))),
            "{outcome:?}"
        );
    }
}

#[test]
fn an_instance_that_outlives_its_agent_is_replaced_only_once_it_is_gone() {
    let mut world = begun(3, PrimaryPolicy::stateless());
    let primary = world.primary();
    world.store_mut(primary).facts.needs_agent = true;
    world.run(Millis(300));
    world.kill_agent(primary);
    world.run(Millis(15_000));
    assert!(
        matches!(world.blocked(), Some(Blocker::NotStopped { replicas, .. }) if replicas.len() == 2)
    );
    let ask = world.failover(None, false, false);
    assert!(matches!(
        world.answer(ask, SOON),
        Err(Blocker::NotStopped { .. })
    ));

    world.kill_store(primary);
    world.run_until(SOON, |world| world.moved_to(2));
    done(world);
}
