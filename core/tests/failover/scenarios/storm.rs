//! Many things lost at once.

use super::begun;
use crate::failover::world::{Setup, World, policy, service};
use tenure_core::failover::decision::BlockerKind;
use tenure_core::records::{Mode, Policy};
use tenure_core::state::Command;
use tenure_core::values::{Millis, ServiceName};

/// Four nodes in one zone and two in another.
fn zones(seed: u64) -> Setup {
    let mut setup = Setup::of(seed, 6, policy(Mode::STRICT));
    setup.zones = vec!["a", "a", "a", "a", "b", "b"];
    setup.services.clear();
    setup
}

fn primary(loss: Mode) -> Policy {
    Policy::Primary(policy(loss))
}

fn whole(world: &World) -> bool {
    let counted = |name: &ServiceName| {
        let now = world.assignment_of(name);
        now.in_sync.len() == world.state.instances(name).count()
    };
    world.services.iter().all(counted)
}

fn all_served(world: &World, epoch: u64) -> bool {
    let served = |index| {
        let now = world.assignment_of(&world.services[index]);
        now.epoch.0 == epoch && world.serves_as(index)
    };
    (0..world.services.len()).all(served)
}

#[test]
fn ten_services_lost_together_all_move() {
    let mut setup = zones(70);
    for index in 0..10 {
        setup = setup.with(&format!("s{index}"), primary(Mode::STRICT), &[1, 5, 6]);
    }
    let mut world = World::new(&setup);
    world.run_until(Millis(5_000), whole);
    world.writing = true;
    world.run(Millis(300));
    world.power_off(1);
    let took = world.run_until(Millis(2_000), |world| all_served(world, 2));
    println!("ten services lost to all serving: {took}");
    for name in world.services.clone() {
        let receipts: Vec<_> = world.state.receipts(&name).collect();
        assert_eq!(receipts.len(), 1, "{name}");
        assert!(receipts[0].account.completeness.is_lossless(), "{name}");
    }
}

/// The survivors can prove completeness for `sure`. `unsure` has no proof although all its replicas
/// may answer, because its writes wait for none. It allows loss, but not during a storm.
fn two_services(seed: u64) -> World {
    let setup = zones(seed)
        .with("sure", primary(Mode::STRICT), &[1, 5, 6])
        .with("unsure", primary(Mode::ASYNCHRONOUS), &[2, 5, 6])
        .with("beside", primary(Mode::STRICT), &[5, 3, 4]);
    let mut world = World::new(&setup);
    world.run_until(Millis(5_000), whole);
    world.writing = true;
    world.run(Millis(300));
    world
}

#[test]
fn within_the_storm_budget_the_policy_alone_decides() {
    let mut world = two_services(71);
    for node in [2, 3] {
        world.power_off(node);
    }
    world.run_until(Millis(3_000), |world| world.serves_as(1));
    let unsure = world.services[1].clone();
    assert_eq!(world.assignment_of(&unsure).loss.0, 1);
}

#[test]
fn over_the_storm_budget_only_proven_failovers_happen() {
    let mut world = two_services(72);
    for node in [1, 2, 3, 4] {
        world.power_off(node);
    }
    world.run_until(Millis(3_000), |world| world.serves_as(0));
    world.run(Millis(3_000));
    let unsure = world.services[1].clone();
    assert_eq!(world.assignment_of(&unsure).epoch.0, 1);
    let blocked = world.explain_of(&unsure).unwrap().decision.unwrap_err();
    assert_eq!(blocked.kind(), BlockerKind::Storm, "{blocked}");
    // After the storm, the service fails over as its policy allows.
    world.run_until(Millis(10_000), |world| world.serves_as(1));
}

/// During a storm, an operator can still fail over and accept the loss.
#[test]
fn in_a_storm_an_operator_decides() {
    let mut world = begun(&Setup::new(73, Mode::ASYNCHRONOUS));
    world.must(Command::SetAutomation {
        expected: world.state.automation().modified,
        automation: tenure_core::records::Automation {
            storm_budget: 1,
            storm_window: Millis(60_000),
            ..**world.state.automation()
        },
    });
    // Put all three nodes into one zone, then lose the first two.
    for node in 1..=3 {
        world.must(Command::UpdateNode {
            node: tenure_core::records::NodeRef::Id(tenure_core::values::NodeId(node)),
            expected: world.revision_of(node),
            zone: None,
            labels: tenure_core::values::Attributes::default(),
            weight: 100,
        });
    }
    world.power_off(1);
    world.power_off(2);
    world.run(Millis(3_000));
    assert_eq!(world.blocked().unwrap().kind(), BlockerKind::Storm);
    let cautious = world.failover(Some(3), false, false);
    let blocker = world.answer(cautious, Millis(1_000)).unwrap_err();
    assert_eq!(blocker.kind(), BlockerKind::NotProven, "{blocker}");
    let ask = world.failover(Some(3), true, false);
    assert_eq!(world.answer(ask, Millis(2_000)).unwrap().to.0, 3);
    assert_eq!(world.state.assignment(&service()).unwrap().loss.0, 1);
}
