//! Processes that exit, restart, or are found in an unexpected state.

use super::member::{
    Bench, FULL_FENCE, followed_by, one, primary, proof, replica, requests, running, standby,
    unknown,
};
use tenure_core::failover::agent::AgentOutput;
use tenure_core::failover::store::{Acks, Observation, Observed};
use tenure_core::failover::{DesiredRole, Directive, Presence, PrimaryState};
use tenure_core::records::InstanceRole;
use tenure_core::values::{Millis, Position};

fn gone() -> Observation {
    Observation {
        presence: Presence::Exited,
        ..Observation::nothing()
    }
}

#[test]
fn an_exit_is_reported_at_once() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let before = bench.beat().sequence;
    bench.see(gone());
    assert_eq!(bench.beat().sequence, before + 1);
    let status = bench.status();
    assert_eq!(status.presence, Presence::Exited);
    assert!(matches!(status.primary_state, PrimaryState::Idle(_)));
    assert_eq!(bench.believes(), None);
}

#[test]
fn a_promotion_is_only_for_the_observed_process_and_a_fence_is_for_any() {
    let runs = |out: Vec<AgentOutput>| {
        let run = |output| {
            let AgentOutput::Request { only_run, .. } = output else {
                return None;
            };
            Some(only_run)
        };
        Vec::from_iter(out.into_iter().filter_map(run))
    };
    let mut bench = Bench::new();
    let answers = bench.beats();
    assert_eq!(runs(bench.granted(answers, primary(1))), [Some(1)]);
    let answers = bench.beats();
    assert_eq!(runs(bench.granted(answers, standby(2))), [None]);
}

/// A restarted primary may have lost writes. If the policy allows no loss, it must not serve again.
#[test]
fn a_restarted_primary_does_not_resume() {
    let mut bench = Bench::new();
    bench.promoted(1);
    bench.see(running(2, Observed::Following { linked: false }));
    assert_eq!(bench.status().presence, Presence::Exited);
    let answers = bench.beats();
    let out = bench.granted(answers, primary(1));
    assert_eq!(requests(&out), []);
    assert_eq!(bench.believes(), None);
}

/// Only the leader can tell that they have caught up, and it then records the new identity.
#[test]
fn the_data_of_a_restarted_instance_keep_their_new_identity_when_it_follows_again() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let before = bench.status().data;
    bench.see(running(2, Observed::Following { linked: false }));
    let after = bench.status().data;
    assert!(before.is_some() && after.is_some() && before != after);
    let (id, what) = one(&bench.direct(replica(2)));
    assert!(followed_by(&what).is_some(), "{what:?}");
    bench.conclude(id, Ok(proof()));
    bench.see(running(2, Observed::Following { linked: true }));
    assert!(bench.next_status().linked);
    assert_eq!(bench.status().data, after);
}

/// The grant was for the old process. The leader could not know of the restart.
#[test]
fn a_grant_from_before_a_restart_is_void() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    bench.granted(answers, standby(1));
    let answers = bench.beats();
    let late = bench.grant(answers, primary(2));
    bench.see(running(2, Observed::Following { linked: false }));
    let out = bench.tell(tenure_core::failover::agent::AgentInput::Granted(late));
    assert_eq!(requests(&out), []);
}

/// The driver may still run the promotion that was meant for the old process.
#[test]
fn an_abandoned_promotion_is_followed_by_a_fence() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    let out = bench.granted(answers, primary(1));
    let (promotes, _) = one(&out);
    let out = bench.see(running(2, Observed::Following { linked: false }));
    let (_, what) = one(&out);
    assert_eq!(what, FULL_FENCE);
    let out = bench.conclude(promotes, Ok(proof()));
    assert_eq!(requests(&out), []);
    assert_eq!(
        bench.status().presence,
        tenure_core::failover::Presence::Exited
    );
    assert_eq!(bench.status().report.role, None);
}

#[test]
fn a_fence_does_not_wait_for_a_running_action() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    bench.granted(answers, primary(1));
    let out = bench.pass(1_000);
    let fences = requests(&out);
    let fence = fences.iter().find(|(_, what)| what.is_fence());
    assert!(fence.is_some(), "{fences:?}");
}

#[test]
fn a_failed_fence_is_retried_until_it_succeeds() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let mut tries = 0;
    for _ in 0..1_500 {
        let out = bench.pass(1);
        for (id, what) in requests(&out) {
            assert!(what.is_fence(), "{what:?}");
            tries += 1;
            bench.conclude(id, Err(unknown("no answer")));
        }
    }
    assert!((5..20).contains(&tries), "{tries}");
    assert_eq!(bench.believes(), None);
    let holds = bench.status().primary_state;
    assert!(
        matches!(holds, PrimaryState::Primary(_)),
        "it may still take writes: {holds:?}"
    );
}

/// The earlier agent was killed in the middle of a promotion.
#[test]
fn a_restarted_agent_repeats_an_unfinished_promotion() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    bench.granted(answers, primary(1));
    for role in [Observed::Following { linked: false }, Observed::Fenced] {
        let mut next = Bench::blind(Some(bench.kept()));
        next.now = bench.now;
        next.tell(tenure_core::failover::agent::AgentInput::Tick);
        let answers = next.beats();
        next.granted(answers, primary(1));
        next.see(running(1, role));
        let (_, what) = one(&next.out);
        let promotes = what.promotion().is_some();
        assert!(promotes, "{role:?}: {what:?}");
    }
}

/// The primary of `before`, after a restart of its agent.
fn taken_over(before: &Bench) -> Bench {
    let mut next = Bench::blind(Some(before.kept()));
    next.now = before.now;
    next.see(running(1, Observed::Writable));
    next
}

/// Like [`primary`] in epoch 1, but with other terms.
fn by_other_ack_settings() -> Directive {
    let mut other = primary(1);
    if let DesiredRole::Primary { acks, .. } = &mut other.wanted {
        *acks = Acks::WaitFor(2);
    }
    other
}

/// Grants `directive`. Returns the id and `acks` of the resulting promotion, if any.
fn promotes(bench: &mut Bench, directive: Directive) -> Option<(u64, u32)> {
    let answers = bench.beats();
    let all = requests(&bench.granted(answers, directive));
    all.into_iter()
        .find_map(|(id, request)| Some((id, request.promotion()?.acks.replicas())))
}

#[test]
fn a_restarted_agent_leaves_the_primary_alone_if_the_ack_settings_are_the_same() {
    let mut bench = Bench::new();
    bench.promoted(1);
    assert_eq!(promotes(&mut taken_over(&bench), primary(1)), None);
}

/// The policy changed while there was no agent.
#[test]
fn a_restarted_agent_gives_the_primary_changed_ack_settings() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let mut next = taken_over(&bench);
    let (id, acks) = promotes(&mut next, by_other_ack_settings()).expect("the agent promotes");
    assert_eq!(acks, 2);
    assert_eq!(next.believes(), Some(1), "it serves meanwhile");
    next.conclude(id, Ok(proof()));
    assert_eq!(promotes(&mut next, by_other_ack_settings()), None);
}

/// The policy changed, and changed back before the primary confirmed the first change.
#[test]
fn reverted_ack_settings_are_applied_again_after_an_unconfirmed_change() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let (id, _) = promotes(&mut bench, by_other_ack_settings()).expect("the agent promotes");
    let again = promotes(&mut taken_over(&bench), primary(1));
    assert_eq!(again.map(|(_, acks)| acks), Some(1));
    let answers = bench.beat().sequence;
    bench.conclude(id, Err(unknown("it may have been done")));
    let out = bench.granted(answers, primary(1));
    assert_eq!(requests(&out), [], "not at once");
    bench.now = bench.now.after(Millis(100));
    let (_, what) = one(&bench.tell(tenure_core::failover::agent::AgentInput::Tick));
    assert_eq!(what.promotion().map(|goal| goal.acks.replicas()), Some(1));
}

/// A new primary's position differs from its position as a replica.
#[test]
fn a_new_primary_does_not_report_its_old_position() {
    let mut bench = Bench::new();
    let old = Position::at(
        tenure_core::values::HistoryId::new("old").expect("a short name"),
        7,
    );
    bench.see(Observation {
        position: old,
        ..running(1, Observed::Following { linked: false })
    });
    let answers = bench.beats();
    let out = bench.granted(answers, primary(1));
    let (promotes, _) = one(&out);
    assert!(bench.status().report.position.offset().is_some());
    bench.conclude(promotes, Ok(proof()));
    let report = &bench.status().report;
    assert_eq!(
        report.role.map(|(role, _)| role),
        Some(InstanceRole::Primary)
    );
    assert_eq!(report.position, Position::Unknown);
}

/// The instance takes writes although it is not the assigned primary.
#[test]
fn a_writable_instance_that_should_not_be_primary_is_fenced() {
    let mut bench = Bench::new();
    let out = bench.see(running(1, Observed::Writable));
    assert_eq!(requests(&out), [], "no directive has named the instance");
    let answers = bench.beats();
    let out = bench.granted(answers, standby(1));
    assert_eq!(one(&out).1, FULL_FENCE);
}

/// Tenure adopts a replica set while its primary serves. Writers must not notice.
#[test]
fn the_first_primary_that_serves_already_is_promoted_as_it_is() {
    let mut bench = Bench::new();
    bench.see(running(1, Observed::Writable));
    let answers = bench.beats();
    let (_, what) = one(&bench.granted(answers, primary(1)));
    assert!(what.promotion().is_some(), "{what:?}");

    // An "idle" heartbeat is in flight, so only the grant after it counts.
    let mut bench = Bench::new();
    bench.see(running(1, Observed::Writable));
    let answers = bench.beats();
    bench.beats();
    assert_eq!(requests(&bench.granted(answers, primary(1))), []);
    let answers = bench.beats();
    let (_, what) = one(&bench.granted(answers, primary(1)));
    assert!(what.promotion().is_some(), "{what:?}");
}

#[test]
fn a_serving_first_primary_is_fenced_if_no_grant_confirms_it() {
    let mut bench = Bench::new();
    bench.see(running(1, Observed::Writable));
    let answers = bench.beats();
    let sent = bench.beaten_at;
    bench.beats();
    assert_eq!(requests(&bench.granted(answers, primary(1))), []);
    let left = sent.after(Millis(1_000)).since(bench.now).0;
    assert_eq!(
        requests(&bench.pass(left - 1)),
        [],
        "its lease would still run"
    );
    let fenced = requests(&bench.pass(1)).into_iter().next();
    let fenced = fenced.map(|(_, what)| what);
    assert_eq!(fenced, Some(FULL_FENCE));

    // The agent must fence if another instance is the first primary, or if this is not the first
    // epoch.
    for directive in [replica(1), standby(1), primary(2)] {
        let mut bench = Bench::new();
        bench.see(running(1, Observed::Writable));
        let answers = bench.beats();
        let (_, what) = one(&bench.granted(answers, directive));
        assert_eq!(what, FULL_FENCE);
    }
}

/// The store enforces `acks`, so the agent must pass on a change of the policy.
#[test]
fn a_serving_primary_gets_changed_ack_settings() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let answers = bench.beats();
    assert_eq!(
        requests(&bench.granted(answers, primary(1))),
        [],
        "the same"
    );
    let mut other = primary(1);
    if let DesiredRole::Primary { acks, .. } = &mut other.wanted {
        *acks = Acks::WaitFor(2);
    }
    let answers = bench.beats();
    let (id, what) = one(&bench.granted(answers, other.clone()));
    assert_eq!(what.promotion().map(|goal| goal.acks.replicas()), Some(2));
    assert_eq!(bench.believes(), Some(1), "it serves meanwhile");
    bench.conclude(id, Ok(proof()));
    let answers = bench.beats();
    assert_eq!(requests(&bench.granted(answers, other)), [], "it is done");
    assert_eq!(bench.believes(), Some(1));
}

/// The facts that proved the request may have come from the earlier process.
#[test]
fn a_request_during_which_the_process_restarted_proves_nothing() {
    for run in [1, 2] {
        let mut bench = Bench::new();
        let answers = bench.beats();
        let (id, request) = one(&bench.granted(answers, replica(1)));
        bench.see(running(run, Observed::Following { linked: false }));
        let out = bench.conclude(id, Ok(proof()));
        let is_restarted = run != 1;
        let repeated = requests(&out).pop().map(|(_, again)| again);
        assert_eq!(repeated, is_restarted.then_some(request));
        bench.see(running(run, Observed::Following { linked: true }));
        bench.beats();
        assert_eq!(bench.status().linked, !is_restarted);
    }
}
