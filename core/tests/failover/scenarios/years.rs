//! What a deployment needs over the years: nodes that stay away, and primaries that crowd.

use super::begun;
use crate::failover::world::{Setup, World, policy};
use tenure_core::failover::balance;
use tenure_core::health::Problem;
use tenure_core::records::{Automation, Mode, PinKind, Policy, Scope};
use tenure_core::state::Command;
use tenure_core::values::{Millis, NodeId, Note};

const AWAY_MAX: Millis = Millis(20_000);

fn with_away_max(seed: u64) -> World {
    let mut world = begun(&Setup::new(seed, Mode::STRICT));
    world.must(Command::SetAutomation {
        expected: world.state.automation().modified,
        automation: Automation {
            away_max: AWAY_MAX,
            ..**world.state.automation()
        },
    });
    world
}

fn pinned(world: &World) -> Vec<u64> {
    world.state.pins().keys().map(|node| node.0).collect()
}

fn pin(node: u64, kind: PinKind) -> Command {
    Command::SetPin {
        node: NodeId(node).into(),
        expected: None,
        kind,
        until: None,
        reason: Note::default(),
    }
}

fn pause(scope: Scope) -> Command {
    Command::SetPause {
        scope,
        expected: None,
        until: None,
        reason: Note::default(),
    }
}

#[test]
fn a_node_that_was_away_too_long_replicates_but_gets_no_role_until_it_is_let_in() {
    let mut world = with_away_max(330);
    world.power_off(3);
    let took = world.run_until(Millis(22_000), |world| pinned(world) == [3]);
    assert!(took >= Millis(19_800), "{took}");
    let found = world.state.findings();
    assert!(matches!(found[0].what, Problem::Ineligible(_)), "{found:?}");

    world.power_on(3);
    world.run_until(Millis(10_000), World::is_whole);
    let asked = world.switchover(Some(3));
    let blocker = world.answer(asked, Millis(2_000)).unwrap_err();
    assert!(blocker.to_string().contains("away_max"), "{blocker}");

    let expected = world.state.pins()[&NodeId(3)].modified;
    let node = NodeId(3).into();
    world.must(Command::RemovePin { node, expected });
    let asked = world.switchover(Some(3));
    world.answer(asked, Millis(2_000)).unwrap();
}

#[test]
fn no_node_is_kept_out_that_its_service_waits_for_or_that_was_only_unheard() {
    type Fault = fn(&mut World);
    let cases: [(&str, Fault); 4] = [
        ("every copy is away", |world| {
            (1..=3).for_each(|node| world.power_off(node))
        }),
        ("the failover waits for it", |world| {
            (1..=2).for_each(|node| world.power_off(node))
        }),
        ("no leader listens", |world| {
            (1..=3).for_each(|server| world.stall_server(server, Millis(25_000)))
        }),
        ("an operator has paused it", |world| {
            world.must(pause(Scope::Node(NodeId(3))));
            world.power_off(3);
        }),
    ];
    for (case, happen) in cases {
        let mut world = with_away_max(331);
        happen(&mut world);
        world.run(Millis(30_000));
        assert_eq!(pinned(&world), [0; 0], "{case}");
    }
}

/// Six services, all with their primary on node 1.
fn crowded() -> World {
    let mut setup = Setup::new(332, Mode::STRICT);
    setup.services.clear();
    for index in 0..6 {
        let policy = Policy::Primary(policy(Mode::STRICT));
        setup = setup.with(&format!("s{index}"), policy, &[1, 2, 3]);
    }
    let mut world = World::new(&setup);
    world.run(Millis(5_000));
    world
}

#[test]
fn a_balance_spreads_by_weight_and_never_against_an_operator() {
    let weigh = |node: u64, weight| Command::UpdateNode {
        node: NodeId(node).into(),
        expected: crowded().revision_of(node),
        zone: None,
        labels: tenure_core::values::Attributes::default(),
        weight,
    };
    let cases = [
        (None, [2, 2, 2]),
        (Some(weigh(3, 400)), [1, 1, 4]),
        (Some(weigh(3, 0)), [3, 3, 0]),
        (Some(pin(1, PinKind::Up)), [6, 0, 0]),
        (Some(pin(2, PinKind::Down)), [3, 0, 3]),
        (Some(pause(Scope::Node(NodeId(2)))), [3, 0, 3]),
        (Some(pause(Scope::Cluster)), [6, 0, 0]),
    ];
    for (command, wanted) in cases {
        let mut world = crowded();
        command
            .clone()
            .into_iter()
            .for_each(|command| world.must(command));
        let plan = balance(&world.state, |_| true);
        let gets = |node| plan.iter().filter(|step| step.to == NodeId(node)).count();
        assert_eq!([6 - plan.len(), gets(2), gets(3)], wanted, "{command:?}");
    }
}
