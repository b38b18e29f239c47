//! A request with an unknown outcome may have taken effect. A refused one has not.

use super::member::{
    Bench, DETACH, FULL_FENCE, followed_by, is_resume, one, primary, proof, replica, requests,
    running, standby, surveyed, unknown,
};
use std::collections::BTreeSet;
use tenure_core::failover::agent::AgentInput;
use tenure_core::failover::store::{
    Acks, Aspect, Attempt, Intents, Next, Observation, Observed, Planned, Proof, Repair,
    RequestError, StepKind, StoreRequest, in_one_step,
};
use tenure_core::failover::{DesiredRole, Directive, PrimaryState};
use tenure_core::records::Lifecycle;
use tenure_core::values::{Epoch, Millis, NodeId, Note, Position, Timestamp};

const DOWN: Observed = Observed::Following { linked: false };

impl Bench {
    /// Ends the only request that a directive causes.
    fn ends(&mut self, directive: Directive, result: Result<Proof, RequestError>) -> StoreRequest {
        let answers = self.beats();
        let (id, what) = one(&self.granted(answers, directive));
        self.conclude(id, result);
        what
    }

    /// The first request after the directive has changed, at once.
    fn then(&mut self, directive: Directive) -> Option<StoreRequest> {
        let answers = self.beat().sequence;
        let mut all = requests(&self.granted(answers, directive));
        all.extend(requests(&self.pass(60)));
        all.into_iter().next().map(|(_, what)| what)
    }
}

fn failures() -> [(RequestError, bool); 2] {
    [
        (unknown("no answer"), true),
        (RequestError::Refused(Note::default()), false),
    ]
}

fn quiesced() -> Directive {
    Directive {
        quiesce: Some(Millis(1_500)),
        ..primary(1)
    }
}

#[test]
fn a_replica_that_may_follow_is_detached() {
    for (failure, may_have) in failures() {
        let mut bench = Bench::new();
        bench.ends(replica(1), Err(failure));
        bench.see(running(1, DOWN));
        assert_eq!(bench.then(standby(1)), may_have.then_some(DETACH));
    }
}

#[test]
fn a_replica_that_may_be_detached_follows_again() {
    for (failure, may_have) in failures() {
        let mut bench = Bench::new();
        bench.ends(replica(1), Ok(proof()));
        bench.see(running(1, Observed::Following { linked: true }));
        bench.ends(surveyed(1, 1), Err(failure));
        assert_eq!(
            bench
                .then(replica(1))
                .is_some_and(|request| followed_by(&request).is_some()),
            may_have
        );
    }
}

#[test]
fn a_primary_that_may_hold_writes_back_is_resumed() {
    for (failure, may_have) in failures() {
        let mut bench = Bench::new();
        bench.promoted(1);
        bench.ends(quiesced(), Err(failure));
        let next = bench.then(primary(1));
        assert_eq!(next.as_ref().map(is_resume), may_have.then_some(true));
    }
}

#[test]
fn a_pause_that_a_refused_fence_has_replaced_is_ended() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let answers = bench.beats();
    let _never_answered = one(&bench.granted(answers, quiesced()));
    let (fence, what) = one(&bench.pass(1_100));
    assert!(what.is_fence(), "{what:?}");
    let answers = bench.beats();
    bench.conclude(fence, Err(RequestError::Refused(Note::default())));
    let mut out = bench.granted(answers, primary(1));
    out.extend(bench.pass(300));
    assert!(is_resume(&one(&out).1), "{out:?}");
}

#[test]
fn a_failed_action_does_not_delay_a_fence() {
    let mut bench = Bench::new();
    bench.promoted(1);
    bench.ends(quiesced(), Err(unknown("no answer")));
    let answers = bench.beat().sequence;
    let (_, what) = one(&bench.granted(answers, standby(1)));
    assert_eq!(what, FULL_FENCE);
}

#[test]
fn in_maintenance_a_stopped_replica_stays_stopped() {
    let mut bench = Bench::new();
    bench.ends(replica(1), Ok(proof()));
    bench.see(running(1, DOWN));
    let answers = bench.beats();
    let mut grant = bench.grant(answers, replica(1));
    grant.lifecycle = Lifecycle::Maintenance;
    bench.tell(AgentInput::Granted(grant));
    bench.now = bench.now.after(Millis(2_000));
    assert_eq!(requests(&bench.tell(AgentInput::Tick)), []);
    assert!(
        bench
            .then(replica(1))
            .is_some_and(|request| followed_by(&request).is_some())
    );
}

/// The agent knows only the earliest end of a pause, because the store's own timer began later.
#[test]
fn an_expired_pause_is_followed_by_a_resume() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let short = Directive {
        quiesce: Some(Millis(200)),
        ..primary(1)
    };
    bench.ends(short, Ok(proof()));
    assert_eq!(
        bench.status().primary_state,
        PrimaryState::Quiesced(Epoch(1))
    );
    let grant = bench.grant(bench.beat().sequence, primary(1));
    bench.now = bench.now.after(Millis(200));
    let (id, request) = one(&bench.tell(AgentInput::Granted(grant)));
    assert!(is_resume(&request), "{request:?}");
    assert_eq!(
        bench.status().primary_state,
        PrimaryState::Primary(Epoch(1))
    );
    assert_eq!(requests(&bench.conclude(id, Ok(proof()))), []);
}

/// A store may apply the whole goal when it is asked for the pause. The policy and the members then
/// change back.
#[test]
fn a_pause_puts_the_other_parts_in_doubt_if_they_differ() {
    type Change = fn(&mut Acks, &mut BTreeSet<NodeId>);
    let rows: [(Change, &[Aspect]); 3] = [
        (|_, _| {}, &[Aspect::Pause]),
        (
            |_, detached| detached.extend([NodeId(3)]),
            &[Aspect::Pause, Aspect::Members],
        ),
        (
            |acks, _| *acks = Acks::WaitFor(2),
            &[Aspect::Pause, Aspect::Role, Aspect::Members],
        ),
    ];
    for (change, expected) in rows {
        let mut bench = Bench::new();
        bench.promoted(1);
        let mut paused = quiesced();
        if let DesiredRole::Primary { acks, detached, .. } = &mut paused.wanted {
            change(acks, detached);
        }
        bench.ends(paused, Ok(proof()));
        let answers = bench.beats();
        let mut out = bench.granted(answers, primary(1));
        let mut asked = Vec::new();
        while let Some((id, request)) = requests(&out)
            .pop()
            .filter(|_| asked.len() <= expected.len())
        {
            asked.push(request.of_primary().expect("it stays primary").1);
            out = bench.conclude(id, Ok(proof()));
        }
        assert_eq!(asked, expected);
    }
}

#[test]
fn a_primary_reads_no_barrier_until_it_waits_for_the_replicas_that_it_should() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let mut raised = Directive {
        survey: Some(9),
        ..primary(1)
    };
    if let DesiredRole::Primary { acks, .. } = &mut raised.wanted {
        *acks = Acks::WaitFor(2);
    }
    let mut out = bench.direct(raised);
    for expected in [Aspect::Role, Aspect::Members, Aspect::Position] {
        let (id, request) = one(&out);
        assert_eq!(
            request.of_primary().map(|(_, aspect)| aspect),
            Some(expected)
        );
        assert_eq!(bench.next_status().surveyed, None);
        out = bench.conclude(id, Ok(proof()));
        out.extend(bench.see(running(1, Observed::Writable)));
    }
    assert!(bench.next_status().surveyed.is_some());
}

/// The leader replaces a primary that is stalled for too long.
#[test]
fn a_promotion_that_keeps_failing_is_a_stall_unless_the_store_is_getting_there() {
    for (error, is_stalled) in [
        (unknown("no answer"), true),
        (RequestError::Refused(Note::default()), true),
        (RequestError::NotYet(Note::default()), false),
    ] {
        let mut bench = Bench::new();
        bench.ends(primary(1), Err(error.clone()));
        assert_eq!(
            bench.next_status().stalled > Millis(0),
            is_stalled,
            "{error:?}"
        );
    }
}

/// Promise 3: the instance may have restarted after its answer to the survey.
#[test]
fn only_the_data_that_the_log_names_are_promoted() {
    for is_named in [false, true] {
        let mut bench = Bench::new();
        let own = bench.next_status().data.expect("an identity");
        let named = if is_named {
            own
        } else {
            crate::fixture::OTHER_DATA
        };
        let membership_record = Some(tenure_core::records::MembershipRecord {
            primary: Some(super::member::member()),
            epoch: Epoch(2),
            identities: [(NodeId(1), named)].into(),
            ..Default::default()
        });
        let asked = requests(&bench.direct(Directive {
            membership_record,
            ..primary(2)
        }));
        assert_eq!(
            asked
                .iter()
                .any(|(_, request)| request.promotion().is_some()),
            is_named
        );
    }
}

#[test]
fn after_a_boot_no_routine_repair_runs_before_the_first_grant() {
    let mut bench = Bench::with(None);
    let start = Repair::new("stopped", Planned::new(StepKind::Routine, "starting"));
    let is_admitted = |bench: &Bench| {
        let maintenance = bench.agent.maintenance();
        start
            .admit(maintenance, &mut Intents::default(), Timestamp(0))
            .is_ok()
    };
    assert!(!is_admitted(&bench));
    let answers = bench.beats();
    bench.granted(answers, standby(1));
    assert!(is_admitted(&bench));
}

#[test]
fn a_replica_that_cannot_probe_any_more_withdraws_its_last_answer() {
    let mut bench = Bench::new();
    bench.ends(replica(1), Ok(proof()));
    bench.see(running(1, Observed::Following { linked: true }));
    let probing = Directive {
        probe: true,
        ..replica(1)
    };
    let silent = Proof {
        sees_primary: Some(false),
        ..proof()
    };
    bench.ends(probing, Ok(silent));
    assert_eq!(bench.status().sees_primary, Some(false));
    bench.see(Observation::unseen(
        1,
        DOWN,
        Position::Unknown,
        Note::default(),
    ));
    assert_eq!(bench.status().sees_primary, None);
}

/// A probe of a frozen primary lasts until its timeout. Without a pause, the instance would never
/// be observed.
#[test]
fn the_pause_between_probes_counts_from_the_end_of_one() {
    let mut bench = Bench::new();
    bench.ends(replica(1), Ok(proof()));
    bench.see(running(1, Observed::Following { linked: true }));
    let probing = Directive {
        probe: true,
        ..replica(1)
    };
    let answers = bench.beats();
    let (id, _) = one(&bench.granted(answers, probing));
    bench.pass(150);
    assert_eq!(requests(&bench.conclude(id, Ok(proof()))), []);
    let (_, next) = one(&bench.pass(150));
    assert!(matches!(next, StoreRequest::Probe(_)), "{next:?}");
}

/// The step applies the whole goal, so it would promote a store that has restarted empty.
#[test]
fn a_store_of_one_step_gets_no_members_and_no_pause_unless_it_is_primary() {
    let mut bench = Bench::new();
    let StoreRequest::Reach { goal, .. } = bench.ends(primary(1), Ok(proof())) else {
        panic!("the agent did not promote");
    };
    for aspect in [Aspect::Members, Aspect::Pause] {
        let next = |role| in_one_step(&goal, &Attempt::new(aspect), role, proof());
        assert!(matches!(next(Observed::Writable), Next::Take(_)));
        assert!(matches!(next(Observed::Fenced), Next::NotYet(_)));
    }
}
