//! The leader at the beginning of a new era, after the log was restored or set back.

use super::controller::{Bench, beat, idle, serving};
use super::scene::{Scene, strict};
use crate::failover::world::service;
use crate::fixture;
use tenure_core::failover::Heartbeat;
use tenure_core::records::{MembershipRecord, Policy, ServiceKind};
use tenure_core::recovery::LeaderContact;
use tenure_core::state::Command;
use tenure_core::values::{Era, Millis, Revision};

/// A leader of peers, so no service needs a roll call.
fn of_peers() -> Bench {
    let mut setup = strict().unassigned();
    setup.services[0].1 = Policy::default_for(ServiceKind::Peers);
    Scene::steady(&setup).bench
}

pub fn enter_next_era(bench: &mut Bench) {
    bench.commit(Command::BeginEra {
        succeeds: Era(0),
        above: Era(0),
        primaries: tenure_core::records::PrimariesKnownTo::Agents,
    });
    bench.commit(Command::TakeOver { era: Era(1) });
    bench.quorum();
}

#[test]
fn the_numbers_of_a_leader_go_on_in_a_new_era() {
    let mut bench = of_peers();
    let before = bench.answer(1, beat(7, 100, (0, 0), idle()));
    enter_next_era(&mut bench);
    assert!(bench.answer(1, beat(7, 101, (0, 0), idle())).number > before.number);
}

/// Such a primary lives on pledges, which would run out at the pace of a peer.
#[test]
fn the_primary_of_a_service_that_the_log_has_lost_is_reported_and_keeps_its_pace() {
    let mut bench = of_peers();
    enter_next_era(&mut bench);
    let first = bench.answer(1, beat(7, 100, (0, 0), idle()));
    assert_eq!(first.heartbeat, Millis(100));
    let (earlier, present) = (Revision(1), bench.state.state.revision());
    let cases = [
        (fixture::service("lost"), earlier, true),
        (fixture::service("removed"), present, false),
        (service(), earlier, false),
    ];
    for (sequence, (name, modified, is_lost)) in (101..).zip(cases) {
        let mut status = serving(1);
        status.service = name;
        status.membership_record = Some(MembershipRecord {
            modified,
            ..MembershipRecord::default()
        });
        let heartbeat = Heartbeat {
            high_water_mark: first.high_water_mark,
            ..beat(7, sequence, (5, first.number), status)
        };
        assert_eq!(
            bench.answer(1, heartbeat).heartbeat == first.heartbeat,
            is_lost
        );
        let heard = bench
            .controller
            .hearing(bench.now, bench.wall, &bench.state.state);
        assert_eq!(heard.unwrap()[0].has_lost_service, is_lost);
    }
}

/// The first leader of a restored log, which waits for the agents.
fn awaiting_agents() -> Bench {
    let mut bench = of_peers();
    let backup = bench.state.state.clone();
    bench.state.restore(backup);
    bench.term = Era(1).floor() + 1;
    bench.lead();
    bench.quorum();
    bench.proposed.clear();
    bench
}

#[test]
fn a_take_over_without_an_outcome_is_proposed_again_after_half_a_second() {
    let mut bench = awaiting_agents();
    let mut marks = [Default::default(); 3];
    let mut proposed_at = Vec::new();
    for sequence in 100..160 {
        bench.pass(20);
        for (node, mark) in (1..).zip(&mut marks) {
            let heartbeat = Heartbeat {
                high_water_mark: *mark,
                contact: LeaderContact::Lost,
                ..beat(7, sequence, (0, 0), idle())
            };
            if let Some(grant) = bench.beat(node, heartbeat) {
                *mark = grant.high_water_mark;
            }
        }
        let take_overs = bench
            .proposed
            .drain(..)
            .filter(|(_, command)| matches!(command, Command::TakeOver { .. }));
        proposed_at.extend(take_overs.map(|_| bench.now));
    }
    let pauses: Vec<_> = proposed_at
        .windows(2)
        .map(|pair| pair[1].since(pair[0]))
        .collect();
    assert_eq!(pauses, [Millis(500); 2]);
}

/// The leader evaluates a service when a heartbeat names it, or at its next tick. Neither has
/// happened here.
#[test]
fn no_instance_is_directed_before_the_roll_call_has_begun() {
    let mut bench = Scene::steady(&strict()).bench;
    enter_next_era(&mut bench);
    let mut heartbeat = beat(7, 100, (0, 0), idle());
    heartbeat.statuses.clear();
    assert_eq!(bench.answer(1, heartbeat).directives, []);
}
