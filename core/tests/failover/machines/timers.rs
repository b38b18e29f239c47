//! What an agent does when time passes, to the millisecond.

use super::member::{
    Bench, DETACH, FULL_FENCE, one, primary, proof, replica, requests, running, standby, surveyed,
    unknown,
};
use crate::failover::world::service;
use tenure_core::failover::Directive;
use tenure_core::failover::PledgeAnswer;
use tenure_core::failover::agent::{AgentInput, AgentOutput, WriteRight};
use tenure_core::failover::store::{FenceKind, Observation, Observed, StoreRequest};
use tenure_core::records::Health;
use tenure_core::values::{Era, Millis};

fn write_right(bench: &Bench) -> WriteRight {
    bench.agent.standing(&service(), bench.now)
}

/// A pledge for each request among the outputs.
fn pledges_for(out: &[AgentOutput]) -> Vec<AgentInput> {
    let mut pledges = Vec::new();
    for output in out {
        if let AgentOutput::AskPledge { request, node, .. } = output {
            pledges.push(AgentInput::PledgeAnswered {
                request: *request,
                from: *node,
                answer: PledgeAnswer::Given(None),
            });
        }
    }
    pledges
}

#[test]
fn an_agent_sleeps_until_its_next_retry_or_heartbeat() {
    let mut bench = Bench::new();
    let (id, _) = one(&bench.direct(replica(1)));
    let began = bench.now;
    assert_eq!(bench.agent.next_tick(), began.after(Millis(100)));
    bench.conclude(id, Err(unknown("timed out")));
    assert_eq!(bench.agent.next_tick(), began.after(Millis(50)));
    bench.pass(50);
    assert_eq!(bench.agent.next_tick(), began.after(Millis(100)));
}

#[test]
fn a_survey_does_not_wait_for_the_pause_after_a_failed_request() {
    let mut bench = Bench::new();
    let (id, _) = one(&bench.direct(replica(1)));
    bench.conclude(id, Err(unknown("timed out")));
    bench.see(running(1, Observed::Following { linked: false }));
    let out = bench.granted(bench.beat().sequence, surveyed(1, 9));
    assert_eq!(one(&out).1, DETACH);
}

#[test]
fn a_request_that_fails_after_the_survey_has_arrived_causes_no_pause() {
    let mut bench = Bench::new();
    let (id, _) = one(&bench.direct(replica(1)));
    bench.granted(bench.beat().sequence, surveyed(1, 9));
    let mut out = bench.conclude(id, Err(unknown("refused")));
    out.extend(bench.see(running(1, Observed::Following { linked: false })));
    assert_eq!(one(&out).1, DETACH);
}

#[test]
fn a_primary_without_grants_asks_for_pledges_once_per_heartbeat() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let asked = [499, 1, 99, 1].map(|span| pledges_for(&bench.pass(span)).len());
    assert_eq!(asked, [0, 2, 0, 2]);
}

#[test]
fn the_right_to_write_passes_from_the_lease_to_the_pledges_and_then_expires() {
    let mut bench = Bench::new();
    bench.promoted(1);
    assert_eq!(write_right(&bench), WriteRight::Leased(Millis(1_000)));
    for pledge in pledges_for(&bench.pass(500)) {
        bench.tell(pledge);
    }
    bench.pass(500);
    assert_eq!(write_right(&bench), WriteRight::Pledged(Millis(500)));
    bench.pass(500);
    assert_eq!(write_right(&bench), WriteRight::Expired);
}

#[test]
fn a_new_era_cuts_a_lease_to_the_length_that_its_leader_waits_for() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let mut grant = bench.grant(bench.beat().sequence, primary(1));
    grant.high_water_mark.revision = Era(1).first_revision();
    grant.lease = Millis(0);
    grant.pledge_max = Millis(200);
    bench.tell(AgentInput::Granted(grant));
    assert_eq!(write_right(&bench), WriteRight::Leased(Millis(200)));
}

#[test]
fn a_new_era_cuts_earlier_and_later_pledges_to_that_length() {
    let mut bench = Bench::new();
    bench.promoted(1);
    for pledge in pledges_for(&bench.pass(500)) {
        bench.tell(pledge);
    }
    let late = pledges_for(&bench.pass(500));
    assert_eq!(late.len(), 2);
    let mut grant = bench.grant(bench.beat().sequence, primary(1));
    grant.high_water_mark.revision = Era(1).first_revision();
    grant.lease = Millis(0);
    grant.pledge_max = Millis(200);
    bench.tell(AgentInput::Granted(grant));
    for pledge in late {
        bench.tell(pledge);
    }
    assert_eq!(write_right(&bench), WriteRight::Pledged(Millis(200)));
    for pledge in pledges_for(&bench.pass(100)) {
        bench.tell(pledge);
    }
    assert_eq!(write_right(&bench), WriteRight::Pledged(Millis(200)));
}

#[test]
fn an_adopted_primary_writes_without_a_promotion_for_one_lease_only() {
    let mut bench = Bench::new();
    bench.see(Observation {
        health: Health::Starting,
        ..running(1, Observed::Writable)
    });
    // The tenth grant comes 900 ms after the first.
    for _ in 0..10 {
        bench.direct(primary(1));
    }
    assert_eq!(requests(&bench.out), []);
    assert_eq!(one(&bench.pass(100)).1, FULL_FENCE);
}

#[test]
fn the_fence_of_a_switchover_becomes_a_full_one_after_a_second() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let (id, _) = one(&bench.direct(Directive {
        quiesce: Some(Millis(500)),
        ..primary(1)
    }));
    bench.conclude(id, Ok(proof()));
    let (id, request) = one(&bench.direct(standby(1)));
    assert_eq!(request, StoreRequest::Fence(FenceKind::Switchover));
    assert_eq!(write_right(&bench), WriteRight::Deposed);
    bench.conclude(id, Ok(proof()));
    assert_eq!(requests(&bench.pass(999)), []);
    assert_eq!(one(&bench.pass(1)).1, FULL_FENCE);
}
