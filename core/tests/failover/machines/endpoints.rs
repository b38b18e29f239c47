//! The agent keeps the store's replicas and primary as the leader names them, also when their endpoints change.

use super::member::{Bench, acts, one, primary, replica, running, unknown};
use tenure_core::{
    DesiredRole, Directive, Endpoint, NodeId,
    agent::{Action, ActionResult, Observed},
};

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

/// The primary's store knows replicas by their endpoint. Without a new permission a replica that came
/// back on another port stays locked out.
#[test]
fn a_primary_permits_a_replica_again_at_its_new_endpoint() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let mut directive = primary(1);
    let answers = bench.beats();
    assert_eq!(acts(&bench.granted(answers, directive.clone())), []);
    if let DesiredRole::Primary { members, .. } = &mut directive.wanted {
        let pledger = members.get_mut(&NodeId(2)).expect("n2 is a member");
        pledger.instance = moved();
    }
    let answers = bench.beats();
    let (_, what) = one(&bench.granted(answers, directive));
    let Action::Permit { members } = what else {
        panic!("expected a permission, found {what:?}");
    };
    assert_eq!(members.get(&NodeId(2)), Some(&moved()));
    assert_eq!(members.len(), 2);
}

#[test]
fn a_replica_follows_its_primary_to_a_new_endpoint() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    let (action, _) = one(&bench.granted(answers, replica(1)));
    bench.acted(action, Ok(ActionResult::Follows(None)));
    bench.see(running(1, Observed::Following { linked: true }));
    let answers = bench.beats();
    assert_eq!(acts(&bench.granted(answers, replica(1))), []);
    let answers = bench.beats();
    let wanted = DesiredRole::Replica {
        primary: NodeId(2),
        endpoint: moved(),
    };
    let directive = Directive {
        wanted,
        ..replica(1)
    };
    let (_, what) = one(&bench.granted(answers, directive));
    assert!(
        matches!(&what, Action::Follow { primary, .. } if *primary == moved()),
        "{what:?}"
    );
}

/// The leader takes the report as proof that a member cannot acknowledge writes.
#[test]
fn a_detach_is_not_reported_while_an_open_permit_may_undo_it() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let answers = bench.beats();
    let (action, _) = one(&bench.granted(answers, without_n3()));
    bench.acted(
        action,
        Ok(ActionResult::Permits(tenure_core::Position::Unknown)),
    );
    let answers = bench.beats();
    assert_eq!(bench.status().permits, [NodeId(2)]);
    let (action, _) = one(&bench.granted(answers, primary(1)));
    bench.granted(answers, without_n3());
    bench.beats();
    assert_eq!(bench.status().permits, [NodeId(2), NodeId(3)], "running");
    bench.acted(action, Err(unknown(TIMED_OUT)));
    bench.beats();
    assert_eq!(bench.status().permits, [NodeId(2), NodeId(3)], "failed");
}

/// The driver forgets the permitted members when a fence begins.
#[test]
fn a_primary_that_keeps_its_role_after_a_failed_fence_is_promoted_again() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let (action, what) = one(&bench.pass(1_100));
    assert!(matches!(what, Action::Fence { .. }), "{what:?}");
    let answers = bench.beats();
    bench.acted(action, Err(unknown(TIMED_OUT)));
    let mut out = bench.granted(answers, primary(1));
    out.extend(bench.pass(300));
    let (_, what) = one(&out);
    assert!(matches!(what, Action::Promote { .. }), "{what:?}");
}

/// The store may have carried out the failed action. It would then lock out a replica that the leader counts on.
#[test]
fn a_failed_permit_is_undone_when_the_earlier_members_are_wanted_again() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let answers = bench.beats();
    let (action, _) = one(&bench.granted(answers, without_n3()));
    assert_eq!(acts(&bench.granted(answers, primary(1))), []);
    bench.acted(action, Err(unknown(TIMED_OUT)));
    let (action, what) = one(&bench.pass(300));
    let is_for_both = matches!(&what, Action::Permit { members } if members.len() == 2);
    assert!(is_for_both, "{what:?}");
    bench.acted(
        action,
        Ok(ActionResult::Permits(tenure_core::Position::Unknown)),
    );
    assert_eq!(acts(&bench.pass(300)), []);
}
