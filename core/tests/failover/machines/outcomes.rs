//! An action with an unknown outcome may have taken effect. A refused one has not.

use super::member::{Bench, acts, one, primary, replica, running, standby, surveyed, unknown};
use tenure_core::{
    Directive, Lifecycle, Millis, Note,
    agent::{Action, ActionError, ActionResult, AgentInput, Observed},
};

const DOWN: Observed = Observed::Following { linked: false };

impl Bench {
    /// Ends the only action that a directive causes.
    fn ends(&mut self, directive: Directive, result: Result<ActionResult, ActionError>) -> Action {
        let answers = self.beats();
        let (action, what) = one(&self.granted(answers, directive));
        self.acted(action, result);
        what
    }

    /// The first action after the directive has changed, at once.
    fn then(&mut self, directive: Directive) -> Option<Action> {
        let answers = self.beat().sequence;
        let mut all = acts(&self.granted(answers, directive));
        all.extend(acts(&self.pass(60)));
        all.into_iter().next().map(|(_, what)| what)
    }
}

fn failures() -> [(ActionError, bool); 2] {
    [
        (unknown("no answer"), true),
        (ActionError::Refused(Note::default()), false),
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
        assert_eq!(bench.then(standby(1)), may_have.then_some(Action::Detach));
    }
}

#[test]
fn a_replica_that_may_be_detached_follows_again() {
    for (failure, may_have) in failures() {
        let mut bench = Bench::new();
        bench.ends(replica(1), Ok(ActionResult::Follows(None)));
        bench.see(running(1, Observed::Following { linked: true }));
        bench.ends(surveyed(1, 1), Err(failure));
        assert_eq!(
            matches!(bench.then(replica(1)), Some(Action::Follow { .. })),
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
        assert_eq!(bench.then(primary(1)), may_have.then_some(Action::Resume));
    }
}

#[test]
fn a_pause_that_a_refused_fence_has_replaced_is_ended() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let answers = bench.beats();
    let _never_answered = one(&bench.granted(answers, quiesced()));
    let (fence, what) = one(&bench.pass(1_100));
    assert!(matches!(what, Action::Fence { .. }), "{what:?}");
    let answers = bench.beats();
    bench.acted(fence, Err(ActionError::Refused(Note::default())));
    let mut out = bench.granted(answers, primary(1));
    out.extend(bench.pass(300));
    assert_eq!(one(&out).1, Action::Resume);
}

#[test]
fn a_failed_action_does_not_delay_a_fence() {
    let mut bench = Bench::new();
    bench.promoted(1);
    bench.ends(quiesced(), Err(unknown("no answer")));
    let answers = bench.beat().sequence;
    let (_, what) = one(&bench.granted(answers, standby(1)));
    assert_eq!(what, Action::Fence { orderly: false });
}

#[test]
fn in_maintenance_a_stopped_replica_stays_stopped() {
    let mut bench = Bench::new();
    bench.ends(replica(1), Ok(ActionResult::Follows(None)));
    bench.see(running(1, DOWN));
    let answers = bench.beats();
    let mut grant = bench.grant(answers, replica(1));
    grant.lifecycle = Lifecycle::Maintenance;
    bench.tell(AgentInput::Granted(grant));
    bench.now = bench.now.after(Millis(2_000));
    assert_eq!(acts(&bench.tell(AgentInput::Tick)), []);
    assert!(matches!(
        bench.then(replica(1)),
        Some(Action::Follow { .. })
    ));
}
