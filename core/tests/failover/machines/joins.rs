//! Which nodes the leader expects to hear, and when another agent may take a node over.

use super::controller::{Bench, beat, idle, member, serving};
use super::scene::{Scene, exited, following, strict};
use crate::failover::world::service;
use crate::fixture::{self, add_node, join, report};
use tenure_core::failover::controller::{ControllerInput, Hearing};
use tenure_core::records::{Policy, Report, ServiceKind};
use tenure_core::state::Command;
use tenure_core::values::{Millis, ServerId};

fn admits(bench: &mut Bench, command: &Command) -> bool {
    let (now, wall, state) = (bench.now, bench.wall, &bench.state.state);
    bench.controller.admit(now, wall, state, command) == Some(Ok(()))
}

fn hearing_after(bench: &Bench, span: u64) -> Vec<Hearing> {
    let (now, state) = (bench.now.after(Millis(span)), &bench.state.state);
    bench
        .controller
        .hearing(now, bench.wall, state)
        .expect("a leader")
}

/// Two reports prove that a node had an agent: a role, and a silent agent's unknown health. An
/// operator reports neither.
#[test]
fn a_new_leader_protects_a_node_that_had_an_agent() {
    for (logged, had_agent) in [
        (vec![], false),
        (vec![idle().report], false),
        (vec![following().report], true),
        (vec![following().report, Report::default()], true),
    ] {
        let mut bench = Bench::new();
        for logged in logged {
            bench.commit(report(service().as_str(), member(2), None, logged));
        }
        assert_eq!(admits(&mut bench, &join(2, 1)), !had_agent);
        assert_eq!(hearing_after(&bench, 0).len(), usize::from(had_agent));
    }
}

#[test]
fn a_forged_heartbeat_does_not_block_the_first_join() {
    let mut bench = Bench::new();
    bench.commit(add_node("n4"));
    bench.tell(ControllerInput::Heartbeat {
        via: ServerId(1),
        member: fixture::member(4, 0),
        beat: beat(7, 1, (0, 0), idle()),
    });
    assert!(admits(&mut bench, &join(4, 0)));
}

#[test]
fn a_second_agent_is_reported_for_one_minute() {
    let mut bench = Bench::new();
    bench.beat(1, beat(7, 1, (5, 1), serving(1)));
    bench.tell(ControllerInput::Doubled(member(1)));
    assert!(hearing_after(&bench, 59_999)[0].doubled.is_some());
    assert_eq!(hearing_after(&bench, 60_000)[0].doubled, None);
}

#[test]
fn late_heartbeats_of_an_earlier_session_never_get_a_directive() {
    let mut bench = Bench::new();
    bench.beat(1, beat(8, 1, (5, 1), serving(1)));
    bench.pass(400);
    for sequence in 1..=3 {
        let grant = bench.answer(1, beat(7, sequence, (5, 1), idle()));
        assert!(grant.directives.is_empty(), "{grant:?}");
    }
}

#[test]
fn a_removed_node_is_no_longer_listed() {
    let mut bench = Bench::new();
    bench.commit(add_node("n4"));
    bench.commit(join(4, 0));
    let mut without_instances = beat(7, 1, (0, 0), idle());
    without_instances.statuses.clear();
    bench.beat(4, without_instances);
    assert_eq!(hearing_after(&bench, 0).len(), 1);
    let expected = bench.state.state.nodes()[&tenure_core::values::NodeId(4)].modified;
    bench.commit(fixture::remove_node(4, expected));
    assert_eq!(hearing_after(&bench, 0), []);
}

/// The operator would be warned of a silence that is intended.
#[test]
fn a_node_whose_instances_have_all_left_is_no_longer_listed() {
    let mut setup = strict().unassigned();
    setup.services[0].1 = Policy::default_for(ServiceKind::Peers);
    let mut bench = Scene::elected(&setup).bench;
    bench.beat(3, beat(7, 1, (0, 0), following()));
    assert_eq!(hearing_after(&bench, 0).len(), 1);
    let mut last = exited().report;
    (last.facts.ended, last.facts.resigned) = (true, true);
    bench.commit(report(service().as_str(), member(3), None, last));
    assert_eq!(hearing_after(&bench, 0), []);
}

/// An operator may report a role for a node that has never had an agent.
#[test]
fn the_first_agent_of_a_node_may_join_whatever_was_reported_for_it() {
    let mut bench = Bench::new();
    bench.commit(add_node("n4"));
    bench.commit(fixture::add_instance(service().as_str(), 4, 100));
    let never_joined = fixture::member(4, 0);
    bench.commit(report(
        service().as_str(),
        never_joined,
        None,
        following().report,
    ));
    assert!(admits(&mut bench, &join(4, 0)));
}
