//! The agent keeps the store's replicas and primary as the leader names them, also when their endpoints change.

use super::member::{Bench, acts, one, primary, replica, running};
use tenure_core::{
    Directive, Endpoint, NodeId, Wanted,
    agent::{Action, ActionResult, Observed},
};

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
    if let Wanted::Primary { members, .. } = &mut directive.wanted {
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
    let wanted = Wanted::Replica {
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

/// The store may have carried out the failed action. It would then lock out a replica that the leader counts on.
#[test]
fn a_failed_permit_is_undone_when_the_earlier_members_are_wanted_again() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let mut fewer = primary(1);
    if let Wanted::Primary { members, .. } = &mut fewer.wanted {
        members.remove(&NodeId(3));
    }
    let answers = bench.beats();
    let (action, _) = one(&bench.granted(answers, fewer));
    assert_eq!(acts(&bench.granted(answers, primary(1))), []);
    bench.acted(
        action,
        Err("not answered; it may have been done".to_owned()),
    );
    let (action, what) = one(&bench.pass(300));
    let is_for_both = matches!(&what, Action::Permit { members } if members.len() == 2);
    assert!(is_for_both, "{what:?}");
    bench.acted(action, Ok(ActionResult::Permits(None)));
    assert_eq!(acts(&bench.pass(300)), []);
}
