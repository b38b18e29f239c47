//! The agent keeps the store's replicas and primary as the leader names them, also when their
//! endpoints change.

use super::member::{
    Bench, followed_by, members_of, one, primary, proof, replica, requests, running, unknown,
};
use tenure_core::failover::store::Observed;
use tenure_core::failover::{DesiredRole, Directive};
use tenure_core::values::{Endpoint, NodeId};

const TIMED_OUT: &str = "not answered; it may have been done";

fn without_n3() -> Directive {
    let mut directive = primary(1);
    if let DesiredRole::Primary { detached, .. } = &mut directive.wanted {
        detached.insert(NodeId(3));
    }
    directive
}

fn moved() -> Endpoint {
    Endpoint::new("n2:2").expect("a valid value")
}

/// The primary's store knows replicas by their endpoint. Without a new permission a replica that
/// came back on another port stays locked out.
#[test]
fn a_primary_permits_a_replica_again_at_its_new_endpoint() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let mut directive = primary(1);
    let answers = bench.beats();
    assert_eq!(requests(&bench.granted(answers, directive.clone())), []);
    if let DesiredRole::Primary { members, .. } = &mut directive.wanted {
        let pledger = members.get_mut(&NodeId(2)).expect("n2 is a member");
        pledger.instance = moved();
    }
    let answers = bench.beats();
    let (_, what) = one(&bench.granted(answers, directive));
    let members = members_of(&what).expect("the request is for the members");
    assert_eq!(members.get(&NodeId(2)), Some(&moved()));
    assert_eq!(members.len(), 2);
}

#[test]
fn a_replica_follows_its_primary_to_a_new_endpoint() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    let (id, _) = one(&bench.granted(answers, replica(1)));
    bench.conclude(id, Ok(proof()));
    bench.see(running(1, Observed::Following { linked: true }));
    let answers = bench.beats();
    assert_eq!(requests(&bench.granted(answers, replica(1))), []);
    let answers = bench.beats();
    let wanted = DesiredRole::Replica {
        primary: NodeId(2),
        endpoint: moved(),
        kind: tenure_core::failover::store::ReplicaKind::Member,
    };
    let directive = Directive {
        wanted,
        ..replica(1)
    };
    let (_, what) = one(&bench.granted(answers, directive));
    assert_eq!(followed_by(&what), Some(&moved()), "{what:?}");
}

/// The leader takes the barrier as proof that the detached member cannot acknowledge writes.
#[test]
fn a_primary_reads_no_barrier_while_an_open_permit_may_undo_a_detach() {
    for outcome in [Ok(proof()), Err(unknown(TIMED_OUT))] {
        let mut bench = Bench::new();
        bench.promoted(1);
        let (id, _) = one(&bench.direct(without_n3()));
        bench.conclude(id, Ok(proof()));
        let (lets_n3_in, _) = one(&bench.direct(primary(1)));
        let survey = Some(9);
        assert_eq!(
            requests(&bench.direct(Directive {
                survey,
                ..without_n3()
            })),
            []
        );

        let mut out = bench.conclude(lets_n3_in, outcome);
        out.extend(bench.see(running(1, Observed::Writable)));
        out.extend(bench.pass(200));
        let (id, detach) = one(&out);
        assert_eq!(members_of(&detach).map(|members| members.len()), Some(1));
        let (id, _) = one(&bench.conclude(id, Ok(proof())));
        assert_eq!(bench.next_status().surveyed, None);
        bench.conclude(id, Ok(proof()));
        let answer = bench.next_status().surveyed.as_ref();
        assert_eq!(answer.map(|answer| answer.survey_id), survey);
    }
}

/// The driver forgets the permitted members when a fence begins.
#[test]
fn a_primary_that_keeps_its_role_after_a_failed_fence_is_promoted_again() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let (id, what) = one(&bench.pass(1_100));
    assert!(what.is_fence(), "{what:?}");
    let answers = bench.beats();
    bench.conclude(id, Err(unknown(TIMED_OUT)));
    let mut out = bench.granted(answers, primary(1));
    out.extend(bench.pass(300));
    let (_, what) = one(&out);
    assert!(what.promotion().is_some(), "{what:?}");
}

/// The store may have carried out the failed action. It would then lock out a replica that the
/// leader counts on.
#[test]
fn a_failed_permit_is_undone_when_the_earlier_members_are_wanted_again() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let answers = bench.beats();
    let (id, _) = one(&bench.granted(answers, without_n3()));
    assert_eq!(requests(&bench.granted(answers, primary(1))), []);
    bench.conclude(id, Err(unknown(TIMED_OUT)));
    let (id, what) = one(&bench.pass(300));
    let is_for_both = members_of(&what).is_some_and(|members| members.len() == 2);
    assert!(is_for_both, "{what:?}");
    bench.conclude(id, Ok(proof()));
    assert_eq!(requests(&bench.pass(300)), []);
}
