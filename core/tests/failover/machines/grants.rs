//! What a grant allows a member, and what voids it.

use super::member::{
    Bench, FULL_FENCE, directive, followed_by, one, pause_of, primary, proof, replica, requests,
    running, standby,
};
use crate::failover::world::service;
use tenure_core::copies::{CopyOrder, ItemName, OrderKind};
use tenure_core::failover::agent::{AgentInput, AgentOutput};
use tenure_core::failover::store::Observed;
use tenure_core::failover::{DesiredRole, Directive, PrimaryState};
use tenure_core::values::{Epoch, Millis};

#[test]
fn a_lease_counts_from_when_the_heartbeat_was_sent() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    let sent = bench.now;
    bench.pass(60);
    let begun = bench.granted(answers, primary(1));
    let (id, _) = one(&begun);
    bench.conclude(id, Ok(proof()));
    bench.now = sent.after(Millis(999));
    assert_eq!(bench.believes(), Some(1));
    bench.now = sent.after(Millis(1_000));
    assert_eq!(bench.believes(), None);
    let fenced = bench.pass(1);
    assert_eq!(one(&fenced).1, FULL_FENCE);
}

#[test]
fn a_late_answer_does_not_shorten_an_earlier_lease() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let first = bench.beats();
    let second = bench.beats();
    let sent = bench.now;
    bench.granted(second, primary(1));
    bench.granted(first, primary(1));
    bench.now = sent.after(Millis(999));
    assert_eq!(bench.believes(), Some(1));
}

#[test]
fn a_grant_for_an_unsent_heartbeat_is_void() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    for unknown in [answers + 1, answers + 1_000] {
        let out = bench.granted(unknown, primary(1));
        assert_eq!(requests(&out), []);
    }
    assert_eq!(bench.believes(), None);
}

#[test]
fn a_grant_to_another_incarnation_or_session_is_void() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    let mut of_session = bench.grant(answers, primary(1));
    of_session.session += 1;
    let mut of_life = bench.grant(answers, primary(1));
    of_life.member.incarnation.0 += 1;
    for grant in [of_session, of_life] {
        let out = bench.tell(tenure_core::failover::agent::AgentInput::Granted(grant));
        assert_eq!(requests(&out), []);
    }
}

/// A deposed leader's grants may arrive late, or be sent late. They have an earlier term.
#[test]
fn a_grant_of_an_earlier_term_or_number_is_void() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    let earlier = bench.grant(answers, primary(1));
    bench.granted(answers, standby(1));
    let out = bench.tell(tenure_core::failover::agent::AgentInput::Granted(earlier));
    assert_eq!(requests(&out), [], "an earlier number");
    bench.term = 2;
    bench.granted(answers, standby(1));
    let answers = bench.beat().sequence;
    bench.term = 1;
    let out = bench.granted(answers, primary(1));
    assert_eq!(requests(&out), [], "an earlier term, with a later number");
    bench.term = 2;
    let out = bench.granted(answers, primary(1));
    assert!(one(&out).1.promotion().is_some());
}

#[test]
fn a_directive_of_an_earlier_epoch_is_void() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    bench.granted(answers, standby(3));
    let answers = bench.beats();
    for epoch in [1, 2] {
        let out = bench.granted(answers, primary(epoch));
        assert_eq!(requests(&out), [], "{epoch}");
    }
    let out = bench.granted(answers, primary(3));
    let (_, what) = one(&out);
    assert_eq!(what.promotion().map(|goal| goal.epoch), Some(Epoch(3)));
}

/// The leader may have seen the idle report already, and chosen another primary.
#[test]
fn a_grant_from_before_an_idle_report_is_void() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let holding = bench.beats();
    let fenced = bench.granted(holding, standby(1));
    let (id, what) = one(&fenced);
    assert!(what.is_fence(), "{what:?}");
    let late = bench.grant(holding, primary(1));
    bench.conclude(id, Ok(proof()));
    bench.see(running(1, Observed::Fenced));
    assert!(matches!(
        bench.status().primary_state,
        PrimaryState::Idle(_)
    ));
    let out = bench.tell(tenure_core::failover::agent::AgentInput::Granted(late));
    assert_eq!(requests(&out), []);
    assert_eq!(bench.believes(), None);
    let idle = bench.beats();
    let out = bench.granted(idle, primary(1));
    assert!(
        one(&out).1.promotion().is_some(),
        "in answer to a later one"
    );
}

/// An idle report also ends a lease that the agent has not used yet, because its driver is busy.
#[test]
fn an_unused_lease_ends_with_the_next_idle_heartbeat() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    let follow = bench.granted(answers, replica(1));
    let (follows, what) = one(&follow);
    assert!(followed_by(&what).is_some(), "{what:?}");
    let answers = bench.beats();
    let out = bench.granted(answers, primary(2));
    assert_eq!(requests(&out), [], "it still follows");
    bench.beats();
    let out = bench.conclude(follows, Ok(proof()));
    assert_eq!(
        requests(&out),
        [],
        "the leader may have heard that it is idle"
    );
    let idle = bench.beat().sequence;
    let out = bench.granted(idle, primary(2));
    assert!(one(&out).1.promotion().is_some());
}

#[test]
fn a_grant_without_a_lease_neither_shortens_nor_extends_the_lease() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let answers = bench.beats();
    let sent = bench.now;
    bench.granted(answers, primary(1));
    bench.pass(300);
    let answers = bench.beat().sequence;
    let mut grant = bench.grant(answers, primary(1));
    grant.lease = Millis(0);
    bench.tell(tenure_core::failover::agent::AgentInput::Granted(grant));
    bench.now = sent.after(Millis(999));
    assert_eq!(bench.believes(), Some(1));
    bench.now = sent.after(Millis(1_001));
    assert_eq!(bench.believes(), None);
}

/// The agent saves a promise before it acts on it.
#[test]
fn the_primary_role_is_saved_before_the_promotion() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    let out = bench.granted(answers, primary(4));
    let place = |which: fn(&AgentOutput) -> bool| out.iter().position(which);
    let kept = place(|output| matches!(output, AgentOutput::Persist(_)));
    let acted = place(|output| matches!(output, AgentOutput::Request { .. }));
    assert!(kept < acted && kept.is_some(), "{out:?}");
    let kept = bench.kept().services.into_values().next().unwrap();
    assert_eq!(
        (kept.writes_in, kept.wrote_in),
        (Some(Epoch(4)), Some(Epoch(4)))
    );
    assert!(kept.leased_until > bench.now);
}

#[test]
fn a_new_leader_is_answered_at_once() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    bench.granted(answers, standby(1));
    let before = bench.beat().sequence;
    bench.granted(answers, standby(1));
    assert_eq!(bench.beat().sequence, before);
    bench.term = 2;
    bench.granted(answers, standby(1));
    assert_eq!(bench.beat().sequence, before + 1);
    assert_eq!(bench.beat().heard.0, 2);
}

/// Tells the agent of a grant that names no instance.
fn leave_out(bench: &mut Bench, lease: Millis) -> Vec<AgentOutput> {
    let answers = bench.beats();
    let mut grant = bench.grant(answers, standby(1));
    grant.directives.clear();
    grant.lease = lease;
    bench.tell(AgentInput::Granted(grant))
}

#[test]
fn a_replica_that_a_grant_leaves_out_does_not_follow_again() {
    for (lease, follows_again) in [(Millis(1_000), false), (Millis(0), true)] {
        let mut bench = Bench::new();
        let answers = bench.beats();
        let begun = bench.granted(answers, replica(1));
        bench.conclude(one(&begun).0, Ok(proof()));
        bench.see(running(1, Observed::Following { linked: true }));
        leave_out(&mut bench, lease);
        let mut out = bench.see(running(1, Observed::Following { linked: false }));
        out.extend(bench.pass(1_000));
        let follows = requests(&out)
            .iter()
            .any(|(_, what)| followed_by(what).is_some());
        assert_eq!(follows, follows_again, "lease {lease}");
    }
}

/// Otherwise the store of a removed service would take no writes for most of the time.
#[test]
fn a_primary_that_a_grant_leaves_out_does_not_hold_its_writes_back_again() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let answers = bench.beats();
    let quiesce = Directive {
        quiesce: Some(Millis(200)),
        ..primary(1)
    };
    let held = bench.granted(answers, quiesce);
    let (id, what) = one(&held);
    assert!(pause_of(&what).is_some(), "{what:?}");
    bench.conclude(id, Ok(proof()));
    leave_out(&mut bench, Millis(1_000));
    let out = bench.pass(500);
    assert_eq!(requests(&out), []);
    assert_eq!(bench.believes(), Some(1));
    bench.beats();
    assert_eq!(
        bench.status().primary_state,
        PrimaryState::Primary(Epoch(1))
    );
}

/// Otherwise the storage node would mistake a later, equal order for done.
#[test]
fn a_storage_node_that_a_grant_leaves_out_has_no_orders_any_more() {
    let order = CopyOrder {
        kind: OrderKind::Fetch,
        item: ItemName::new("repo/1").expect("a valid value"),
        version: 1,
        checksum: None,
        size: 1,
        from: None,
    };
    let ordering = Directive {
        orders: vec![order.clone()],
        ..directive(0, DesiredRole::Peer)
    };
    let orders = |out: &[AgentOutput]| -> Vec<Vec<CopyOrder>> {
        let of = |output: &AgentOutput| {
            if let AgentOutput::Orders { orders, .. } = output {
                Some(orders.clone())
            } else {
                None
            }
        };
        out.iter().filter_map(of).collect()
    };
    let mut bench = Bench::new();
    for _ in 0..2 {
        let answers = bench.beats();
        let out = bench.granted(answers, ordering.clone());
        assert_eq!(orders(&out), [vec![order.clone()]]);
        let out = leave_out(&mut bench, Millis(0));
        assert_eq!(orders(&out), [] as [Vec<CopyOrder>; 0]);
        let out = leave_out(&mut bench, Millis(1_000));
        assert_eq!(orders(&out), [Vec::<CopyOrder>::new()]);
    }
}

/// The store has seen its lease end, so it takes no more writes although a renewal has reached the
/// agent.
#[test]
fn a_lease_that_has_lapsed_for_the_store_causes_a_fence() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let out = bench.tell(AgentInput::LeaseLapsed(service()));
    assert_eq!(one(&out).1, FULL_FENCE);
    assert_eq!(bench.believes(), None);
}
