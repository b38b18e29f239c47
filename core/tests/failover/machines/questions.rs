//! An agent's answers to its leader. Each must last as long as its question, because a stale one
//! would count as evidence.

use super::member::{Bench, DETACH, endpoint, one, proof, replica, requests, standby, surveyed};
use tenure_core::failover::store::{Observation, Proof, RequestError, StoreRequest};
use tenure_core::failover::{Directive, OperatorOrder, OrderAnswer};
use tenure_core::records::Rejoin;
use tenure_core::values::{Epoch, Note};

fn linked_replica() -> Bench {
    let mut bench = Bench::new();
    bench.attached(1);
    bench
}

fn probing() -> Directive {
    Directive {
        probe: true,
        ..replica(1)
    }
}

fn reached() -> Proof {
    Proof {
        sees_primary: Some(true),
        ..proof()
    }
}

#[test]
fn a_replica_says_that_it_sees_its_primary_only_while_it_is_asked() {
    let mut bench = linked_replica();
    let (id, _) = one(&bench.direct(probing()));
    bench.conclude(id, Ok(reached()));
    bench.direct(probing());
    assert_eq!(bench.status().sees_primary, Some(true));
    bench.direct(replica(1));
    assert_eq!(bench.status().sees_primary, None);
}

#[test]
fn a_replica_says_that_it_reaches_a_successor_only_while_it_is_asked() {
    let about = |successor| Directive {
        successor: Some(endpoint(successor)),
        ..replica(1)
    };
    let mut bench = linked_replica();
    let (id, request) = one(&bench.direct(about("n3")));
    assert_eq!(request, StoreRequest::Probe(endpoint("n3")));
    let (_, request) = one(&bench.conclude(id, Ok(reached())));
    assert_eq!(request, StoreRequest::Probe(endpoint("n2")));
    bench.direct(about("n3"));
    assert_eq!(bench.status().reaches, Some(endpoint("n3")));
    bench.direct(about("n4"));
    assert_eq!(bench.status().reaches, None);
}

#[test]
fn a_slow_attach_is_not_repeated_before_an_observation_has_shown_the_link() {
    let mut bench = Bench::new();
    let (id, _) = one(&bench.direct(replica(1)));
    bench.pass(600);
    assert_eq!(requests(&bench.conclude(id, Ok(proof()))), []);
}

#[test]
fn a_survey_interrupts_a_probe() {
    let mut bench = linked_replica();
    one(&bench.direct(probing()));
    assert_eq!(requests(&bench.direct(standby(1))), []);
    assert_eq!(one(&bench.direct(surveyed(1, 9))).1, DETACH);
}

#[test]
fn each_order_to_rebuild_is_tried_once_and_answered() {
    let order = |number| Directive {
        operator_order: Some(OperatorOrder::Rebuild(number)),
        ..replica(1)
    };
    let mut bench = linked_replica();
    let (id, _) = one(&bench.direct(order(4)));
    let why = Note::truncated("the disk is full");
    bench.conclude(id, Err(RequestError::Refused(why.clone())));
    assert_eq!(requests(&bench.direct(order(4))), []);
    let answer = OrderAnswer {
        order: 4,
        refusal: Some(why),
    };
    assert_eq!(bench.status().operator_order, Some(answer));
    assert_eq!(
        one(&bench.direct(order(5))).1,
        StoreRequest::Rebuild(Epoch(1))
    );
}

#[test]
fn a_former_primary_reports_its_return_until_the_next_epoch() {
    let mut bench = Bench::new();
    let (id, _) = one(&bench.direct(replica(2)));
    let diverged = Proof::following(Some((Rejoin::Diverged, Note::default())));
    bench.conclude(id, Ok(diverged));
    bench.direct(replica(2));
    assert_eq!(
        bench.status().returned.as_ref().unwrap().rejoin,
        Rejoin::Diverged
    );
    bench.direct(replica(3));
    assert_eq!(bench.status().returned, None);
}

#[test]
fn an_instance_that_cannot_be_observed_gets_no_survey() {
    let mut bench = linked_replica();
    bench.see(Observation::nothing());
    assert_eq!(requests(&bench.direct(surveyed(1, 9))), []);
}
