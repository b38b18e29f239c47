//! The agent at the edges of its rules: exact moments, and orders that arrive in the middle of
//! others.

use super::member::{
    Bench, one, other, pause_of, primary, proof, replica, requests, running, standby, surveyed,
};
use tenure_core::failover::PledgeAnswer;
use tenure_core::failover::agent::{AgentInput, AgentOutput};
use tenure_core::failover::store::{Acks, Observation, Observed};
use tenure_core::failover::{DesiredRole, Directive, Grant, Presence};
use tenure_core::records::InstanceRole;
use tenure_core::values::{Epoch, Millis};

fn serving() -> Bench {
    let mut bench = Bench::new();
    bench.promoted(1);
    bench
}

/// Answers the next heartbeat with a directive.
fn direct(bench: &mut Bench, directive: Directive) -> Vec<AgentOutput> {
    let answers = bench.beats();
    bench.granted(answers, directive)
}

/// Lets time pass, then pledges to every request of that time. Returns the number of requests.
fn pledges_after(bench: &mut Bench, span: u64) -> usize {
    let mut asked = 0;
    for output in bench.pass(span) {
        if let AgentOutput::AskPledge { request, node, .. } = output {
            asked += 1;
            bench.tell(AgentInput::PledgeAnswered {
                request,
                from: node,
                answer: PledgeAnswer::Given(None),
            });
        }
    }
    asked
}

#[test]
fn a_primary_asks_for_pledges_when_half_of_its_lease_or_pledges_is_left() {
    let mut bench = serving();
    for _ in 0..2 {
        assert_eq!(pledges_after(&mut bench, 499), 0);
        assert_eq!(pledges_after(&mut bench, 1), 2);
    }
}

#[test]
fn a_demoted_primary_cannot_use_its_pledges_after_a_restart_of_the_agent() {
    let mut bench = serving();
    assert_eq!(pledges_after(&mut bench, 500), 2);
    direct(&mut bench, standby(1));
    let mut next = Bench::blind(Some(bench.kept()));
    next.now = bench.now;
    assert_eq!(next.believes(), None);
}

#[test]
fn the_longest_pledge_is_the_latest_lease_above_zero() {
    let mut bench = Bench::new();
    for lease in [Millis(400), Millis(0)] {
        let grant = bench.grant(1, standby(1));
        bench.tell(AgentInput::Granted(Grant { lease, ..grant }));
        assert!(bench.pledges_for(1, other(), Millis(400)));
        assert!(!bench.pledges_for(1, other(), Millis(401)));
    }
}

#[test]
fn a_detached_replica_refuses_pledges_while_any_survey_is_open() {
    let mut bench = Bench::new();
    let (detach, _) = one(&direct(&mut bench, surveyed(1, 9)));
    bench.conclude(detach, Ok(proof()));
    let mut measured = replica(1);
    measured.survey = Some(10);
    direct(&mut bench, measured);
    assert!(!bench.pledges(1));
}

#[test]
fn a_grant_that_arrives_at_the_end_of_its_lease_promotes_nothing() {
    for (late, actions) in [(999, 1), (1_000, 0)] {
        let mut bench = Bench::new();
        let answers = bench.beats();
        bench.now = bench.now.after(Millis(late));
        assert_eq!(requests(&bench.granted(answers, primary(2))).len(), actions);
    }
}

/// A promotion would end the quiesce, and the primary would take writes during the switchover.
#[test]
fn new_ack_settings_wait_during_a_switchover() {
    let mut bench = serving();
    let (mut held, lasting) = (primary(1), Millis(500));
    held.quiesce = Some(lasting);
    if let DesiredRole::Primary { acks, .. } = &mut held.wanted {
        *acks = Acks::WaitFor(2);
    }
    let (id, what) = one(&direct(&mut bench, held));
    assert_eq!(pause_of(&what), Some(lasting));
    assert_eq!(requests(&bench.conclude(id, Ok(proof()))), []);
}

#[test]
fn a_primary_that_refuses_writes_is_promoted_again() {
    let out = serving().see(running(1, Observed::Fenced));
    assert!(one(&out).1.promotion().is_some());
}

#[test]
fn a_primary_reports_its_role_until_the_driver_confirms_the_fence() {
    let mut bench = serving();
    let (fence, _) = one(&direct(&mut bench, standby(1)));
    bench.see(running(1, Observed::Fenced));
    assert_eq!(
        bench.status().report.role,
        Some((InstanceRole::Primary, Epoch(1)))
    );
    bench.conclude(fence, Ok(proof()));
    assert_eq!(bench.status().report.role, None);
}

#[test]
fn the_start_and_the_end_of_a_stall_are_reported_at_once() {
    let mut bench = serving();
    for (stalled, reported) in [(10, 10), (20, 10), (0, 0)] {
        bench.see(Observation {
            stalled: Millis(stalled),
            ..running(1, Observed::Writable)
        });
        assert_eq!(bench.status().stalled, Millis(reported));
    }
}

#[test]
fn a_former_primary_with_data_that_never_follows_delays_the_stop_for_one_second() {
    let mut bench = serving();
    bench.tell(AgentInput::Leave);
    let (fence, _) = one(&direct(&mut bench, standby(1)));
    bench.conclude(fence, Ok(proof()));
    bench.see(Observation {
        position: super::controller::position(100),
        ..running(1, Observed::Fenced)
    });
    assert!(!direct(&mut bench, standby(2)).contains(&AgentOutput::Left));
    assert!(!bench.pass(900).contains(&AgentOutput::Left));
    assert!(bench.pass(300).contains(&AgentOutput::Left));
}

#[test]
fn a_primary_leaves_once_it_has_a_successor_or_has_exited() {
    for exits in [false, true] {
        let mut bench = serving();
        bench.tell(AgentInput::Leave);
        let (fence, _) = one(&direct(&mut bench, standby(1)));
        bench.conclude(fence, Ok(proof()));
        assert!(!bench.out.contains(&AgentOutput::Left));
        let out = if exits {
            bench.see(Observation {
                presence: Presence::Exited,
                ..Observation::nothing()
            })
        } else {
            direct(&mut bench, standby(2))
        };
        assert!(out.contains(&AgentOutput::Left));
        assert!(!bench.pass(1).contains(&AgentOutput::Left));
    }
}
