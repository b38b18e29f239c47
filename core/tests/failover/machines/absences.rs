//! An agent that returns after an absence asks the leader before it fences a database.

use super::member::{Bench, primary, proof, requests, running, standby};
use tenure_core::failover::agent::{AgentInput, AgentOutput};
use tenure_core::failover::store::{Acks, Observed, StoreRequest};
use tenure_core::failover::{DesiredRole, Directive};
use tenure_core::values::Millis;

fn waiting_for(count: u32) -> Directive {
    let mut directive = primary(1);
    if let DesiredRole::Primary { acks, .. } = &mut directive.wanted {
        *acks = Acks::WaitFor(count);
    }
    directive
}

/// The agent of a primary, just after it has not run for two leases.
fn returned(is_database: bool, directive: Directive) -> (Bench, Vec<AgentOutput>) {
    let mut bench = Bench::new();
    bench.promoted(1);
    let mut seen = running(1, Observed::Writable);
    seen.facts.is_database = is_database;
    bench.see(seen);
    for (id, _) in requests(&bench.direct(directive)) {
        bench.conclude(id, Ok(proof()));
    }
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
