//! An agent waits a moment before it fences a database: after its absence, and for a late pledge.

use super::member::{Bench, primary, proof, requests, running, standby};
use crate::failover::world::service;
use tenure_core::failover::agent::{AgentInput, AgentOutput, LATE_PLEDGES_WITHIN};
use tenure_core::failover::store::{Acks, Observed, StoreRequest};
use tenure_core::failover::{DesiredRole, Directive, PledgeAnswer};
use tenure_core::records::AckControl;
use tenure_core::values::{Incarnation, Millis};

fn waiting_for(count: u32) -> Directive {
    let mut directive = primary(1);
    if let DesiredRole::Primary { acks, .. } = &mut directive.wanted {
        *acks = Acks::WaitFor(count);
    }
    directive
}

fn serving(is_database: bool, directive: Directive) -> Bench {
    serving_with(is_database, AckControl::PerReplica, directive)
}

fn serving_with(is_database: bool, control: AckControl, directive: Directive) -> Bench {
    let mut bench = Bench::new();
    bench.promoted(1);
    let mut seen = running(1, Observed::Writable);
    (seen.facts.is_database, seen.facts.ack_control) = (is_database, Some(control));
    bench.see(seen);
    for (id, _) in requests(&bench.direct(directive)) {
        bench.conclude(id, Ok(proof()));
    }
    bench
}

/// The agent of a primary, just after it has not run for two leases.
fn returned(is_database: bool, directive: Directive) -> (Bench, Vec<AgentOutput>) {
    let mut bench = serving(is_database, directive);
    bench.now = bench.now.after(Millis(2_000));
    let out = bench.tell(AgentInput::Tick);
    (bench, out)
}

fn fences(out: &[AgentOutput]) -> bool {
    let mut all = requests(out).into_iter();
    all.any(|(_, request)| matches!(request, StoreRequest::Fence(_)))
}

#[test]
fn a_grant_after_the_absence_ends_no_session() {
    let (mut bench, out) = returned(true, primary(1));
    assert!(!fences(&out));
    assert_eq!(bench.believes(), None, "it has no lease meanwhile");
    assert!(!fences(&bench.direct(primary(1))));
    assert_eq!(bench.believes(), Some(1));
    assert!(!fences(&bench.pass(500)));
}

#[test]
fn a_primary_that_was_replaced_meanwhile_is_fenced_by_the_first_grant() {
    let (mut bench, _) = returned(true, primary(1));
    assert!(fences(&bench.direct(standby(2))));
}

#[test]
fn without_a_grant_the_fence_comes_one_lease_after_the_return() {
    let (mut bench, _) = returned(true, primary(1));
    assert!(!fences(&bench.pass(990)));
    assert!(fences(&bench.pass(20)));
}

#[test]
fn a_second_absence_does_not_prolong_the_wait() {
    let (mut bench, _) = returned(true, primary(1));
    bench.now = bench.now.after(Millis(1_100));
    assert!(fences(&bench.tell(AgentInput::Tick)));
}

/// No failover could keep either from confirming writes.
#[test]
fn a_program_or_a_database_that_confirms_alone_is_fenced_at_once() {
    assert!(fences(&returned(false, primary(1)).1));
    assert!(fences(&returned(true, waiting_for(0)).1));
}

const GIVEN: PledgeAnswer = PledgeAnswer::Given(Some(Incarnation(1)));

/// Lets time pass without a grant. Node 2 pledges, and node 3 gives this answer. Returns whether
/// the agent has asked for a fence.
fn answering(bench: &mut Bench, span: u64, third: PledgeAnswer) -> bool {
    let mut has_fenced = false;
    for _ in 0..span / 100 {
        let out = bench.pass(100);
        has_fenced |= fences(&out);
        for output in out {
            if let AgentOutput::AskPledge { request, node, .. } = output {
                let (from, answer) = (node, if node.0 == 3 { third } else { GIVEN });
                has_fenced |= fences(&bench.tell(AgentInput::PledgeAnswered {
                    request,
                    from,
                    answer,
                }));
            }
        }
    }
    has_fenced
}

/// A database that has lived on pledges, and has had none from node 3 for two leases.
fn missing_a_pledge() -> Bench {
    let mut bench = serving(true, primary(1));
    assert!(!answering(&mut bench, 2_000, GIVEN));
    assert!(!answering(&mut bench, 2_000, PledgeAnswer::Unknown));
    assert_eq!(bench.believes(), None);
    bench
}

#[test]
fn a_late_pledge_ends_no_session() {
    let mut bench = missing_a_pledge();
    assert!(!answering(&mut bench, 200, GIVEN));
    // The runner says so whenever a renewal comes after the end.
    assert!(!fences(&bench.tell(AgentInput::LeaseLapsed(service()))));
    assert!(!answering(&mut bench, 10_000, GIVEN));
    assert_eq!(bench.believes(), Some(1));
}

#[test]
fn a_pledge_that_stays_away_is_not_awaited_for_ever() {
    let mut bench = missing_a_pledge();
    let rest = LATE_PLEDGES_WITHIN.0 - 900;
    assert!(answering(&mut bench, rest, PledgeAnswer::Unknown));
    answering(&mut bench, 500, GIVEN);
    assert_eq!(bench.believes(), None);
}

/// A member refuses after a survey, and a boot makes it forget that.
#[test]
fn a_refusal_or_a_late_pledge_of_an_unknown_incarnation_ends_the_wait() {
    let after_boot = PledgeAnswer::Given(Some(Incarnation(2)));
    for answer in [PledgeAnswer::Refused, after_boot, PledgeAnswer::Given(None)] {
        let mut bench = missing_a_pledge();
        assert!(answering(&mut bench, 200, answer), "{answer:?}");
        assert_eq!(bench.believes(), None, "{answer:?}");
    }
}

#[test]
fn only_a_database_that_has_lived_on_pledges_and_needs_replicas_awaits_a_late_one() {
    for (mut bench, pledged_for) in [
        (serving(true, primary(1)), 0),
        (serving(true, waiting_for(0)), 2_000),
        (serving(false, primary(1)), 2_000),
        (
            serving_with(true, AckControl::RefusesWrites, primary(1)),
            2_000,
        ),
    ] {
        assert!(!answering(&mut bench, pledged_for, GIVEN));
        assert!(answering(&mut bench, 1_100, PledgeAnswer::Unknown));
    }
}
