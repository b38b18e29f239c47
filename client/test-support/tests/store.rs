//! The conformance check passes a sound store, and finds each flaw of another.

use std::sync::{Arc, Mutex};
use tenure_client::Epoch;
use tenure_client::store::{
    Attempt, Facts, FenceKind, FenceResult, Goal, InstanceMode, Next, Observation, PrimaryGoal,
    Purpose, Store, StoreError, Validity, WriteAccess,
};
use tenure_test_support::{ConformanceError, check_store};

/// What a flawed store ignores.
#[derive(Clone, Copy, PartialEq)]
enum Ignores {
    Fence,
    Lease,
    Pause,
    Acks,
    Position,
}

struct State {
    mode: InstanceMode,
    primary: Option<(PrimaryGoal, Validity)>,
    history: Epoch,
    writes: u64,
}

/// A store that only counts its writes.
#[derive(Clone)]
struct Counter {
    state: Arc<Mutex<State>>,
    flaw: Option<Ignores>,
}

impl Counter {
    fn heeds(&self, what: Ignores) -> bool {
        self.flaw != Some(what)
    }

    fn write(&self) -> bool {
        let mut state = self.state.lock().unwrap();
        let is_refused = state.primary.as_ref().is_none_or(|(goal, lease)| {
            (self.heeds(Ignores::Lease) && !lease.is_valid())
                || (self.heeds(Ignores::Pause) && goal.pause.is_some())
                || (self.heeds(Ignores::Acks) && goal.acks.replicas() > 0)
        });
        state.writes += u64::from(!is_refused && self.heeds(Ignores::Position));
        !is_refused
    }
}

impl Store for Counter {
    type Facts = Facts;
    type Step = Goal;

    async fn read(&mut self, _: Purpose<'_>) -> Result<Facts, StoreError> {
        let state = self.state.lock().unwrap();
        Ok(Facts::new(state.mode).at(state.history, state.writes))
    }

    fn plan(facts: &Facts, goal: &Goal, attempt: &Attempt<Goal>) -> Next<Goal> {
        facts.plan(goal, attempt)
    }

    async fn run(
        &mut self,
        goal: &Goal,
        _: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let mut state = self.state.lock().unwrap();
        state.primary = None;
        state.mode = match goal {
            Goal::Primary(goal) => {
                state.history = goal.epoch;
                state.primary = Some((goal.clone(), access.lease().unwrap().clone()));
                InstanceMode::Primary { confirms: true }
            }
            Goal::Replica { .. } => InstanceMode::Replica { linked: false },
            Goal::Idle => InstanceMode::Idle,
        };
        Ok(())
    }

    async fn fence(&mut self, _: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        let mut state = self.state.lock().unwrap();
        state.mode = InstanceMode::Idle;
        if self.heeds(Ignores::Fence) {
            state.primary = None;
        }
        Ok(FenceResult::ReadBack)
    }

    fn report(&mut self, facts: Facts) -> Observation {
        facts.report()
    }

    fn run_number(&self, facts: &Facts) -> u64 {
        facts.run_number()
    }
}

async fn check(flaw: Option<Ignores>) -> Result<(), ConformanceError> {
    let state = Arc::new(Mutex::new(State {
        mode: InstanceMode::Idle,
        primary: None,
        history: Epoch(0),
        writes: 0,
    }));
    let counter = Counter { state, flaw };
    check_store(counter.clone(), async || counter.write()).await
}

#[tokio::test]
async fn a_sound_store_conforms() {
    assert_eq!(check(None).await, Ok(()));
}

#[tokio::test]
async fn each_flaw_breaks_its_rule() {
    for (flaw, rule) in [
        (Ignores::Fence, "a fenced instance refuses writes"),
        (Ignores::Lease, "writes end with the lease"),
        (Ignores::Pause, "a pause holds writes back"),
        (
            Ignores::Acks,
            "a write waits for as many replicas as the goal names",
        ),
        (Ignores::Position, "the position grows with each write"),
    ] {
        assert_eq!(check(Some(flaw)).await, Err(ConformanceError::Broken(rule)));
    }
}
