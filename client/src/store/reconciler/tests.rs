//! The loop, with a store whose data are a number.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tenure_core::failover::Presence;
use tenure_core::failover::store::{
    Acks, Attempt, Intent, Next, Planned, Precondition, PrimaryGoal, Repair, Repairs, StepKind,
    Upkeep, Withheld,
};
use tenure_core::values::{Endpoint, Epoch};

use super::*;

/// Longer than a remark names a repair that has failed.
const PROBLEM_FOR: Duration = Duration::from_secs(3);
/// The value at which the goal is reached.
const REACHED: u32 = 3;
/// The step that starts a stopped store.
const START: u32 = 100;

/// A store and its journal. Each step adds one to the value, and step 0 destroys something.
#[derive(Clone, Default)]
struct World {
    value: u32,
    /// The value at which the store refuses a step.
    refuses_at: Option<u32>,
    /// The value at which only an operator can help.
    blocked_at: Option<u32>,
    /// The kind of the steps after step 0. None means [`StepKind::Role`].
    kind: Option<StepKind>,
    needs: Vec<Precondition>,
    repairs: Vec<Repair<u32>>,
    is_waiting: bool,
    is_stopped: bool,
    ignores_fences: bool,
    is_writable: bool,
    /// A fence does not end this, but any step does.
    is_following: bool,
    run: u64,
    /// The steps that were sent, each with the journal that was on disk then.
    ran: Vec<(u32, Intents)>,
    saved: Intents,
    on_disk: Intents,
    is_disk_broken: bool,
}

#[derive(Clone)]
struct Counter(Arc<Mutex<World>>);

impl Counter {
    fn at(value: u32) -> Self {
        Self(Arc::new(Mutex::new(World {
            value,
            ..World::default()
        })))
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock()
    }

    /// The reconciler of a new process. It knows only what has reached the disk.
    fn reconciler(&self) -> Reconciler {
        Reconciler::new(self.clone()).with_log(self.clone())
    }

    fn sync(&self) {
        let mut world = self.world();
        world.on_disk = world.saved.clone();
    }

    fn steps(&self) -> Vec<u32> {
        self.world().ran.iter().map(|(step, _)| *step).collect()
    }
}

impl IntentLog for Counter {
    fn load(&self) -> Intents {
        self.world().on_disk.clone()
    }

    fn save(&mut self, intents: Intents) {
        self.world().saved = intents;
    }

    fn flush(&mut self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            if self.world().is_disk_broken {
                return Err(std::io::Error::other("the disk is broken").into());
            }
            self.sync();
            Ok(())
        })
    }
}

fn reset() -> Intent {
    Intent {
        what: "a reset".to_owned(),
        why: "it is 0".to_owned(),
        detail: String::new(),
    }
}

impl Store for Counter {
    type Facts = World;
    type Step = u32;

    async fn read(&mut self, _: Purpose<'_>) -> Result<World, StoreError> {
        Ok(self.world().clone())
    }

    fn plan(facts: &World, _: &Goal, attempt: &Attempt<u32>) -> Next<u32> {
        if facts.blocked_at == Some(facts.value) {
            return Next::Blocked("stuck".to_owned());
        }
        if facts.is_waiting {
            return Next::NotYet("waiting".to_owned());
        }
        let kind = match facts.value {
            REACHED if attempt.open_intent == Some(reset()) => return Next::CloseIntent,
            REACHED => return Next::Reached(Proof::at(Position::Empty)),
            0 => StepKind::Destructive(reset()),
            _ => facts.kind.clone().unwrap_or(StepKind::Role),
        };
        Next::Take(Planned::new(kind, facts.value).needing(facts.needs.clone()))
    }

    async fn run(&mut self, step: &u32, _: &World, _: &WriteAccess) -> Result<(), StoreError> {
        let mut world = self.world();
        let on_disk = world.on_disk.clone();
        world.ran.push((*step, on_disk));
        if world.refuses_at == Some(*step) {
            return Err(StoreError::Refused {
                what: "a step".to_owned(),
                answer: "no".to_owned(),
            });
        }
        world.value += 1;
        world.is_following = false;
        Ok(())
    }

    async fn fence(&mut self, _: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        let mut world = self.world();
        world.is_writable &= world.ignores_fences;
        Ok(FenceResult::ReadBack)
    }

    fn run_number(&self, facts: &World) -> u64 {
        facts.run
    }

    fn report(&mut self, facts: World) -> Observation {
        Observation {
            presence: if facts.is_stopped {
                Presence::Exited
            } else {
                Presence::Running
            },
            health: Health::Healthy,
            role: if facts.is_writable {
                Observed::Writable
            } else if facts.is_following {
                Observed::Following { linked: true }
            } else {
                Observed::Fenced
            },
            position: Position::Empty,
            run: facts.run,
            ..Observation::nothing()
        }
    }

    fn repairs(facts: &World, upkeep: Upkeep<'_>) -> Repairs<u32> {
        let mut steps = facts.repairs.clone();
        if facts.is_stopped && upkeep.goal == Some(&Goal::Idle) {
            steps.push(Repair::new(
                "it is stopped",
                Planned::new(StepKind::Routine, START),
            ));
        }
        Repairs {
            steps,
            closes_intent: facts.value == REACHED && upkeep.open_intent == Some(&reset()),
        }
    }
}

async fn reach_goal(reconciler: &mut Reconciler) -> Result<Proof, StoreError> {
    let request = StoreRequest::Reach {
        goal: Goal::Idle,
        aspect: Aspect::Role,
    };
    reconciler.carry_out(request, None).await
}

fn replica() -> Goal {
    Goal::Replica {
        epoch: Epoch(1),
        primary: Endpoint::new("primary:1").unwrap(),
        kind: tenure_core::failover::store::ReplicaKind::Member,
    }
}

fn every_kind() -> [StepKind; 4] {
    [
        StepKind::Fence,
        StepKind::Role,
        StepKind::Routine,
        StepKind::Destructive(reset()),
    ]
}

#[tokio::test]
async fn an_error_is_a_refusal_only_if_no_step_was_sent() {
    for (blocked_at, refuses_at, is_unknown) in [
        (Some(1), None, false),
        (Some(2), None, true),
        (None, Some(1), true),
    ] {
        let store = Counter::at(1);
        store.world().blocked_at = blocked_at;
        store.world().refuses_at = refuses_at;
        let error = reach_goal(&mut store.reconciler()).await.unwrap_err();
        assert_eq!(error.is_unknown(), is_unknown, "{error:?}");
    }
}

#[tokio::test]
async fn steps_without_effect_end_the_request() {
    let mut reconciler = Counter::at(REACHED + 1).reconciler();
    let error = reach_goal(&mut reconciler).await.unwrap_err();
    assert!(error.to_string().contains("has had no effect"), "{error}");
}

#[tokio::test]
async fn the_third_destruction_for_one_reason_waits_for_an_operator() {
    let store = Counter::at(0);
    for _ in 0..2 {
        let mut reconciler = store.reconciler();
        // A retry of an act that has not ended does not count.
        store.world().refuses_at = Some(0);
        reach_goal(&mut reconciler).await.unwrap_err();
        store.world().refuses_at = None;
        reach_goal(&mut reconciler).await.unwrap();
        let note = reconciler.observe().await.note;
        assert!(note.as_str().contains("a reset, because it is 0"), "{note}");
        store.sync();
        store.world().value = 0;
    }
    let mut reconciler = store.reconciler();
    assert!(!reach_goal(&mut reconciler).await.unwrap_err().retry_helps());
    reconciler.set_maintenance(Maintenance::On);
    reconciler.set_maintenance(Maintenance::Off);
    reach_goal(&mut reconciler).await.unwrap();
}

#[tokio::test]
async fn in_maintenance_only_the_fence_is_repaired() {
    for (maintenance, steps) in [
        (Maintenance::Off, vec![0, 1, 2, 3]),
        (Maintenance::On, vec![0]),
    ] {
        let store = Counter::at(0);
        for (step, kind) in (0..).zip(every_kind()) {
            let repair = Repair::new(format!("problem {step}"), Planned::new(kind, step));
            store.world().repairs.push(repair);
        }
        let mut reconciler = store.reconciler();
        reconciler.set_maintenance(maintenance);
        assert_eq!(reconciler.observe().await.health, Health::Healthy);
        assert_eq!(store.steps(), steps);
    }
}

#[tokio::test]
async fn in_maintenance_a_goal_takes_only_steps_of_the_fence_and_the_role() {
    for (kind, is_taken) in every_kind().into_iter().zip([true, true, false, false]) {
        let store = Counter::at(REACHED - 1);
        store.world().kind = Some(kind.clone());
        let mut reconciler = store.reconciler();
        reconciler.set_maintenance(Maintenance::On);
        let outcome = reach_goal(&mut reconciler).await;
        let waits = matches!(
            outcome,
            Err(StoreError::Withheld(Withheld::Maintenance { .. }))
        );
        assert_eq!(waits, !is_taken, "{kind:?}: {outcome:?}");
        assert_eq!(store.steps().len(), usize::from(is_taken), "{kind:?}");
    }
}

#[tokio::test]
async fn a_destruction_waits_for_the_end_of_maintenance_and_a_restarted_agent_reports_it() {
    let store = Counter::at(0);
    let reported = async || store.reconciler().observe().await.facts.destroyed;
    let mut reconciler = store.reconciler();
    reconciler.set_maintenance(Maintenance::On);
    assert!(reach_goal(&mut reconciler).await.unwrap_err().retry_helps());
    store.sync();
    assert_eq!(store.world().value, 0);
    assert_eq!(reported().await, None);
    reconciler.set_maintenance(Maintenance::Off);
    reach_goal(&mut reconciler).await.unwrap();
    let destroyed = reported().await.unwrap();
    assert!(
        destroyed
            .as_str()
            .starts_with("the agent began a reset at 20"),
        "{destroyed}"
    );
}

#[tokio::test]
async fn a_step_whose_precondition_is_unmet_or_unknown_is_not_tried_and_the_report_says_why() {
    for (free, why) in [
        (Some(1), "Make room there"),
        (None, "cannot measure the free space in /data"),
    ] {
        let room = Precondition::FreeSpace {
            directory: "/data".to_owned(),
            needed: 2,
            free,
        };
        let of_goal = Counter::at(0);
        of_goal.world().needs = vec![room.clone()];
        let mut reaching = of_goal.reconciler();
        let error = reach_goal(&mut reaching).await.unwrap_err();
        assert!(error.retry_helps() && !error.is_unknown(), "{error:?}");

        let of_repair = Counter::at(0);
        let planned = Planned::new(StepKind::Destructive(reset()), 0).needing([room]);
        of_repair.world().repairs = vec![Repair::new("it is empty", planned)];
        let repairing = of_repair.reconciler();

        for (store, mut reconciler) in [(of_goal, reaching), (of_repair, repairing)] {
            let seen = reconciler.observe().await;
            let note = seen.note.as_str();
            assert!(
                note.contains("has not begun a reset") && note.contains(why),
                "{note}"
            );
            assert_eq!(seen.health, Health::Degraded);
            assert!(store.steps().is_empty());
            assert_eq!(store.world().saved, Intents::default());
        }
    }
}

#[tokio::test]
async fn the_repairs_of_a_stopped_store_see_its_goal() {
    let store = Counter::at(0);
    store.world().is_stopped = true;
    let mut reconciler = store.reconciler();
    reconciler.observe().await;
    assert!(store.steps().is_empty());
    reconciler.set_goal(Some(Goal::Idle));
    reconciler.observe().await;
    assert_eq!(store.steps(), [START]);
}

#[tokio::test]
async fn a_destructive_step_is_on_disk_before_it_runs() {
    let of_goal = Counter::at(0);
    reach_goal(&mut of_goal.reconciler()).await.unwrap();
    let of_repair = Counter::at(0);
    let planned = Planned::new(StepKind::Destructive(reset()), 0);
    of_repair.world().repairs = vec![Repair::new("it is empty", planned)];
    of_repair.reconciler().observe().await;
    for store in [of_goal, of_repair] {
        let (step, on_disk) = store.world().ran[0].clone();
        assert_eq!(step, 0);
        assert_eq!(on_disk.open(), Some(&reset()));
    }
}

#[tokio::test]
async fn an_act_that_the_journal_cannot_record_is_neither_begun_nor_reported() {
    let store = Counter::at(0);
    store.world().is_disk_broken = true;
    let mut reconciler = store.reconciler();
    reach_goal(&mut reconciler).await.unwrap_err();
    assert_eq!(store.steps(), [0; 0]);
    assert_eq!(reconciler.observe().await.facts.destroyed, None);
}

/// A store whose reset has ended after its agent had died.
async fn interrupted() -> Counter {
    let store = Counter::at(0);
    store.world().refuses_at = Some(1);
    reach_goal(&mut store.reconciler()).await.unwrap_err();
    assert_eq!(store.world().saved.open(), Some(&reset()));
    store.world().value = REACHED;
    store
}

/// Only a plan that sees the open act closes it.
#[tokio::test]
async fn an_open_act_reaches_the_plan_and_the_repairs_after_a_restart() {
    let store = interrupted().await;
    reach_goal(&mut store.reconciler()).await.unwrap();
    assert_eq!(store.world().saved.open(), None);

    let store = interrupted().await;
    store.reconciler().observe().await;
    assert_eq!(store.world().saved.open(), None);
}

#[tokio::test]
async fn a_fence_fails_if_the_store_is_still_writable_afterwards() {
    let store = Counter::at(0);
    store.world().is_writable = true;
    store.world().ignores_fences = true;
    let mut reconciler = store.reconciler();
    let fence = StoreRequest::Fence(FenceKind::Full);
    let error = reconciler.carry_out(fence.clone(), None).await.unwrap_err();
    assert!(error.is_unknown() && error.retry_helps(), "{error:?}");
    store.world().ignores_fences = false;
    let proof = reconciler.carry_out(fence, None).await;
    assert_eq!(proof, Ok(Proof::at(Position::Empty)));
}

#[tokio::test]
async fn the_fence_of_a_store_that_has_restarted_unnoticed_shows_no_position() {
    let store = Counter::at(0);
    let mut reconciler = store.reconciler();
    store.world().run = 1;
    reconciler.observe().await;
    store.world().run = 2;
    let fence = StoreRequest::Fence(FenceKind::Full);
    let proof = reconciler.carry_out(fence, None).await;
    assert_eq!(proof, Ok(Proof::at(Position::Unknown)));
}

#[tokio::test]
async fn a_lost_journal_makes_the_instance_unknown_until_an_operator_has_looked() {
    let store = Counter::at(0);
    store.world().on_disk = Intents::lost();
    let mut reconciler = store.reconciler();
    let error = reach_goal(&mut reconciler).await.unwrap_err();
    assert_eq!(error, Withheld::JournalLost(reset()).into());
    assert_eq!(store.world().value, 0, "nothing was destroyed");
    let seen = reconciler.observe().await;
    assert!(seen.facts.never_primary);
    assert_eq!(seen.position, Position::Unknown);
    store.world().value = REACHED;
    assert_eq!(
        reach_goal(&mut reconciler).await,
        Ok(Proof::at(Position::Unknown))
    );

    reconciler.set_maintenance(Maintenance::On);
    reconciler.set_maintenance(Maintenance::Off);
    assert!(!reconciler.observe().await.facts.never_primary);
}

#[tokio::test]
async fn a_store_that_has_restarted_unnoticed_is_neither_promoted_nor_measured() {
    let primary = Goal::Primary(PrimaryGoal {
        epoch: Epoch(1),
        acks: Acks::WaitFor(1),
        members: BTreeMap::new(),
        pause: None,
    });
    for (goal, aspect) in [
        (primary.clone(), Aspect::Role),
        (primary.clone(), Aspect::Members),
        (primary, Aspect::Pause),
        (replica(), Aspect::Position),
        (Goal::Idle, Aspect::Role),
    ] {
        let request = StoreRequest::Reach { goal, aspect };
        let store = Counter::at(REACHED - 1);
        let mut reconciler = store.reconciler();
        // An observation that cannot tell the run must not make the loop forget the last one.
        for run in [1, 0] {
            store.world().run = run;
            reconciler.observe().await;
        }
        for run in [0, 2] {
            store.world().run = run;
            let outcome = reconciler.carry_out(request.clone(), None).await;
            assert!(outcome.is_err(), "{request:?} in run {run}");
            assert!(store.steps().is_empty());
        }
        reconciler.observe().await;
        reconciler.carry_out(request, None).await.unwrap();
    }
}

#[tokio::test]
async fn a_replica_counts_as_fenced_while_it_follows() {
    let store = Counter::at(REACHED - 1);
    store.world().is_following = true;
    let fence = StoreRequest::Fence(FenceKind::Full);
    store.reconciler().carry_out(fence, None).await.unwrap();
    store.reconciler().make_idle().await.unwrap();
    assert!(!store.world().is_following);
}

/// The leader makes a replica idle if it does not link in time, and asks it to follow again only
/// much later.
#[tokio::test(start_paused = true)]
async fn an_unmet_precondition_stays_in_the_report_while_the_instance_is_idle() {
    let store = Counter::at(REACHED - 1);
    store.world().needs = vec![Precondition::FreeSpace {
        directory: "/data".to_owned(),
        needed: 2,
        free: Some(1),
    }];
    let mut reconciler = store.reconciler();
    let follow = StoreRequest::Reach {
        goal: replica(),
        aspect: Aspect::Role,
    };
    reconciler
        .carry_out(follow.clone(), None)
        .await
        .unwrap_err();
    // The primary shuts a replica out before the leader makes it idle.
    store.world().is_waiting = true;
    reconciler
        .carry_out(follow.clone(), None)
        .await
        .unwrap_err();
    store.world().is_waiting = false;
    store.world().value = REACHED;
    reach_goal(&mut reconciler).await.unwrap();
    tokio::time::advance(PROBLEM_FOR * 10).await;
    let note = reconciler.observe().await.note;
    assert!(note.as_str().contains("Make room there"), "{note}");

    reconciler.carry_out(follow, None).await.unwrap();
    assert_eq!(reconciler.observe().await.health, Health::Healthy);
}

#[tokio::test]
async fn the_report_says_why_a_stopped_store_is_not_started() {
    for (maintenance, why) in [
        (Maintenance::On, "until the node leaves maintenance"),
        (Maintenance::Unknown, "until Tenure's servers say"),
    ] {
        let store = Counter::at(0);
        store.world().is_stopped = true;
        let mut reconciler = store.reconciler();
        reconciler.set_goal(Some(Goal::Idle));
        reconciler.set_maintenance(maintenance);
        let note = reconciler.observe().await.note;
        assert!(note.as_str().contains(why), "{note}");
        assert!(store.steps().is_empty());
    }
}
