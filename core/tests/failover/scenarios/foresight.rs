//! `what-if` and `explain` use the functions that decide, so their answers match the real outcome.

use super::{done, note, pin, world};
use crate::failover::world::World;
use crate::fixture::node_name;
use tenure_core::failover::PrimaryState;
use tenure_core::failover::decision::{Activity, Blocker, BlockerKind, Fact, SwitchoverStep};
use tenure_core::records::{Cause, Health, Mode, PinKind, Scope};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, Millis, NodeId};

#[test]
fn the_forecast_matches_the_real_failover() {
    let mut world = world(120);
    let forecasts = world.what_if_lost(1);
    assert_eq!(forecasts.len(), 1);
    let foreseen = forecasts[0].decision.clone().unwrap();
    let (least, most) = forecasts[0].outage_ms.unwrap();
    let before = world.checks.last_ack;
    world.power_off(1);
    world.run_until(Millis(5_000), |world| world.moved_to(2));
    assert_eq!(NodeId(world.primary()), foreseen);
    world.run_until(Millis(500), |world| world.checks.last_ack > before);
    let outage = world.checks.longest_gap.0;
    println!("an outage of {outage} ms, predicted {least} to {most}");
    assert!(
        (least..=most).contains(&outage),
        "{outage}: {least} to {most}"
    );
    done(world);
}

#[test]
fn the_health_follows_a_service_from_well_to_down() {
    let mut world = world(123);
    let says = |world: &World, line: &str| world.health().iter().any(|said| said == line);
    assert_eq!(world.health(), [""; 0]);
    world.power_off(1);
    world.run_until(Millis(5_000), |world| world.moved_to(2));
    world.run(Millis(100));
    assert!(says(&world, "WARNING failed_over") && says(&world, "WARNING unheard"));
    world.run_until(Millis(1_000), |world| says(world, "WARNING unguarded"));
    let service = world.services[0].clone();
    world.must(Command::Review {
        service,
        epoch: Epoch(2),
    });
    world.must(pin(5 - world.primary(), PinKind::Down));
    assert!(!says(&world, "WARNING failed_over") && says(&world, "WARNING unguarded"));
    world.must(Command::SetPause {
        scope: Scope::Cluster,
        expected: None,
        until: None,
        reason: note("racks"),
    });
    assert!(says(&world, "WARNING paused") && !says(&world, "CRITICAL blocked"));
    world.power_off(world.primary());
    world.run_until(Millis(15_000), |world| says(world, "CRITICAL blocked"));
}

#[test]
fn the_loss_of_a_replica_has_no_forecast() {
    let world = world(121);
    assert_eq!(world.what_if_lost(2), []);
}

/// For each obstacle to a failover, `what-if` and `explain` give the same reason.
#[test]
fn the_forecast_and_the_real_blocker_have_the_same_reason() {
    type Obstacle = (BlockerKind, fn(&mut World));
    let obstacles: [Obstacle; 4] = [
        (BlockerKind::Paused, |world| {
            world.must(Command::SetPause {
                scope: Scope::Cluster,
                expected: None,
                until: None,
                reason: note("a move of racks"),
            });
        }),
        (BlockerKind::Pinned, |world| world.must(pin(1, PinKind::Up))),
        (BlockerKind::NoCandidate, |world| {
            world.must(pin(2, PinKind::Down));
            world.must(pin(3, PinKind::Down));
        }),
        (BlockerKind::NotProven, |world| {
            world.power_off(2);
            world.run(Millis(2_000));
        }),
    ];
    for (code, put_up) in obstacles {
        let mut world = world(122);
        put_up(&mut world);
        world.run(Millis(100));
        let forecast = world.what_if_lost(1).remove(0);
        let foreseen = forecast.decision.unwrap_err();
        assert_eq!(foreseen.kind(), code, "{foreseen}");
        assert_eq!(forecast.outage_ms, None);
        let explained = world.explain_of(&world.services[0].clone()).unwrap();
        let weakness = explained.decision.unwrap_err();
        assert_eq!(weakness.kind(), BlockerKind::Unguarded, "{weakness}");
        let blocker = Box::new(foreseen.clone());
        assert_eq!(weakness, Blocker::Unguarded { blocker });
        world.kill_store(1);
        world.run(Millis(2_000));
        assert_eq!(world.blocked(), Some(foreseen));
        assert_eq!(world.epoch(), 1);
    }
}

#[test]
fn an_explanation_lists_its_facts() {
    let mut world = world(123);
    let service = world.services[0].clone();
    let quiet = world.explain_of(&service).unwrap();
    assert_eq!(quiet.decision.unwrap_err().kind(), BlockerKind::Nothing);
    let facts = quiet.facts;
    for fact in [
        Fact::Policy {
            mode: Mode::STRICT,
            acks: 1,
        },
        Fact::Primary {
            node: node_name("n1"),
            epoch: Epoch(1),
        },
        Fact::Leader {
            has_quorum: true,
            hears_majority: true,
        },
    ] {
        assert!(facts.contains(&fact), "{fact}\n{facts:?}");
    }
    let in_sync = |fact: &&Fact| matches!(fact, Fact::Replica(replica) if replica.state == tenure_core::failover::decision::ReplicaState::InSync);
    assert_eq!(facts.iter().filter(in_sync).count(), 2, "{facts:?}");
    let follows = |fact: &Fact| {
        matches!(
            fact,
            Fact::Instance {
                health: Health::Healthy,
                primary_state: PrimaryState::Idle(_),
                linked: true,
                offset: Some(_),
                ..
            }
        )
    };
    assert!(facts.iter().any(follows), "{facts:?}");
    world.stall_node(1, Millis(3_000));
    world.kill_server(1);
    world.run_until(Millis(500), |world| {
        world.leader() == Some(2) || world.leader() == Some(3)
    });
    world.run(Millis(300));
    let watching = world.blocked().unwrap();
    assert_eq!(watching.kind(), BlockerKind::Watching, "{watching}");
    let other = tenure_core::values::ServiceName::new("other").unwrap();
    let unknown = world.explain_of(&other).unwrap().decision.unwrap_err();
    assert_eq!(unknown.kind(), BlockerKind::NotThatKind);
    world.run(Millis(4_000));
    done(world);
}

/// Collects `explain` for the first service every millisecond, until `holds` is true.
fn said_until(world: &mut World, holds: impl Fn(&World) -> bool) -> Vec<Activity> {
    let mut said = Vec::new();
    for _ in 0..5_000 {
        if holds(world) {
            return said;
        }
        let explained = world.explain_of(&world.services[0].clone());
        said.extend(explained.and_then(|explained| explained.decision.ok()));
        world.run(Millis(1));
    }
    panic!("the condition never became true: {}", world.describe());
}

/// During a failover or switchover, `explain` names the current step.
#[test]
fn each_step_is_explained_while_it_is_taken() {
    let mut world = world(123);
    world.net.weather.slow_driver = (100, 60);
    world.failover(Some(2), false, false);
    let said = said_until(&mut world, |world| world.moved_to(2));
    let cause = Cause::Operator;
    for step in [
        Activity::Fencing { cause },
        Activity::Surveying { cause },
        Activity::Committing { cause },
    ] {
        assert!(said.contains(&step), "{step}:\n{said:?}");
    }
    world.run_until(Millis(20_000), World::is_whole);
    let epoch = world.epoch();
    world.switchover(None);
    let said = said_until(&mut world, |world| world.moved_to(epoch + 1));
    for wanted in [
        SwitchoverStep::Quiesce,
        SwitchoverStep::CatchUp,
        SwitchoverStep::Fence,
    ] {
        let is_at = |activity: &Activity| matches!(activity, Activity::Switchover { step, .. } if *step == wanted);
        assert!(said.iter().any(is_at), "{wanted}:\n{said:?}");
    }
    done(world);
}

/// An operator gets an answer if the leader is deposed meanwhile, or if the server does not lead.
#[test]
fn a_deposed_leader_answers_that_it_no_longer_leads() {
    let mut world = world(124);
    let leader = world.leader().unwrap();
    world.net.weather.slow_driver = (100, 300);
    let ask = world.switchover(None);
    world.run(Millis(20));
    world.cut_server(leader);
    world.run(Millis(900));
    world.heal();
    let answer = world.answer(ask, Millis(3_000));
    assert_eq!(answer.unwrap_err().kind(), BlockerKind::NotLeading);
    done(world);
}
