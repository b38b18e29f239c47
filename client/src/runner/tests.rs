//! The checks between the state machine and a store. The agent's tests run the runner with a real
//! state file.

use tenure_core::failover::agent::WriteRight;
use tenure_core::failover::store::{
    Acks, Aspect, Conclusion, Intents, Maintenance, PrimaryGoal, RequestError, StoreRequest,
};
use tenure_core::failover::{DesiredRole, Directive};
use tenure_core::records::{ControlLoss, Lifecycle};
use tenure_core::recovery::HighWaterMark;
use tenure_core::values::{Epoch, Incarnation, Member, NodeId, ServerId};
use tokio::time::timeout;

use super::slot::Order;
use super::*;
use crate::store::{
    Attempt, Facts, FenceKind, FenceResult, Goal, InstanceMode, Next, Proof, Purpose, Store,
    StoreError, Validity, WriteAccess,
};

const BOUND: Duration = Duration::from_secs(30);
/// A lease that outlasts [`BOUND`].
const LEASE: Millis = Millis(60_000);
const MEMBER: Member = Member {
    node: NodeId(1),
    incarnation: Incarnation(1),
};

fn service() -> ServiceName {
    ServiceName::new("store").unwrap()
}

fn start() -> Start {
    Start {
        member: MEMBER,
        session: 1,
        agent: None,
        services: vec![service()],
        kept: Some(PersistentState::default()),
        before_boot: PersistentState::default(),
        heartbeat: Millis(50),
        lease: LEASE,
    }
}

/// What a store was told.
#[derive(Debug, Default)]
struct Told {
    /// The lease of its promotion. None while it is not primary.
    lease: Option<Validity>,
    fences_as_primary: usize,
}

/// A store in its first run, which obeys promotions and fences.
#[derive(Clone, Default)]
struct Obedient(watch::Sender<Told>);

impl Store for Obedient {
    type Facts = Facts;
    type Step = Goal;

    async fn read(&mut self, _: Purpose<'_>) -> Result<Facts, StoreError> {
        let mode = match self.0.borrow().lease {
            Some(_) => InstanceMode::Primary { confirms: true },
            None => InstanceMode::Idle,
        };
        Ok(Facts::new(mode).empty())
    }

    fn plan(facts: &Facts, goal: &Goal, attempt: &Attempt<Goal>) -> Next<Goal> {
        facts.plan(goal, attempt)
    }

    async fn run(&mut self, _: &Goal, _: &Facts, access: &WriteAccess) -> Result<(), StoreError> {
        self.0
            .send_modify(|told| told.lease = access.lease().cloned());
        Ok(())
    }

    async fn fence(&mut self, _: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        self.0
            .send_modify(|told| told.fences_as_primary += usize::from(told.lease.take().is_some()));
        Ok(FenceResult::ReadBack)
    }

    fn run_number(&self, facts: &Facts) -> u64 {
        facts.run_number()
    }

    fn report(&mut self, facts: Facts) -> Observation {
        facts.report()
    }
}

type Reports = mpsc::Receiver<(ServiceName, AgentInput)>;

fn spawn_instance(reconciler: Reconciler) -> (Arc<Slot>, Reports, JoinSet<()>) {
    let (tell, reports) = mpsc::channel(64);
    let slot = Arc::new(Slot::default());
    let context = TaskContext {
        service: service(),
        slot: slot.clone(),
        reports: tell,
        pace: watch::channel(PACE_MOST).1,
        presence: None,
        reporter: Agent::new(start(), clock::now())
            .reporter(&service())
            .unwrap(),
        seen: Observation::nothing(),
    };
    let mut tasks = JoinSet::new();
    tasks.spawn(Instance::new(reconciler, context).run());
    (slot, reports, tasks)
}

fn primary_goal() -> Goal {
    Goal::Primary(PrimaryGoal {
        epoch: Epoch(1),
        acks: Acks::WaitFor(0),
        members: BTreeMap::new(),
        pause: None,
    })
}

/// Gives the task of an instance an order to promote the process `run`, with a lease that ends at
/// `until`.
async fn promote(store: &Obedient, until: Moment, run: u64) -> Result<Proof, RequestError> {
    let (slot, mut reports, _tasks) = spawn_instance(Reconciler::new(store.clone()));
    timeout(BOUND, reports.recv())
        .await
        .expect("the first observation arrives");
    let goal = primary_goal();
    slot.put(Order {
        id: 1,
        request: StoreRequest::Reach {
            goal,
            aspect: Aspect::Role,
        },
        epoch: Epoch(1),
        write_right: WriteRight::Idle,
        lease: Some(Validity::new(Epoch(1), until)),
        only_run: Some(run),
    });
    let concluded = async {
        loop {
            let (_, report) = reports.recv().await.unwrap();
            if let AgentInput::Reported {
                conclusion: Some(Conclusion { outcome, .. }),
                ..
            } = report
            {
                return outcome;
            }
        }
    };
    timeout(BOUND, concluded)
        .await
        .expect("the order's result arrives")
}

#[tokio::test]
async fn an_order_does_not_start_after_its_lease_expired() {
    let store = Obedient::default();
    let error = promote(&store, Moment(1), 1).await.unwrap_err();
    assert!(error.why().as_str().contains("lease expired"), "{error:?}");
    assert!(store.0.borrow().lease.is_none());
}

#[tokio::test]
async fn an_order_does_not_start_after_the_process_restarted() {
    let store = Obedient::default();
    let late = clock::now().after(LEASE);
    let error = promote(&store, late, 2).await.unwrap_err();
    assert!(error.why().as_str().contains("was restarted"), "{error:?}");
    assert!(store.0.borrow().lease.is_none());
    promote(&store, late, 1)
        .await
        .expect("an order for the current process starts");
    assert!(store.0.borrow().lease.is_some());
}

/// A disk that completes only as many saves as the test allows.
#[derive(Default)]
struct SlowDisk {
    handed: u64,
    saved: u64,
    /// The number of a save that completes as soon as it is handed over.
    catches_up_at: Option<u64>,
    error: Option<String>,
}

impl StateSaver for SlowDisk {
    fn keep(&mut self, _: PersistentState) -> u64 {
        self.handed += 1;
        if self.catches_up_at == Some(self.handed) {
            self.saved = self.handed;
        }
        self.handed
    }

    fn is_kept(&self, number: u64, _: Duration) -> bool {
        number <= self.saved
    }

    async fn progress(&mut self) {}

    fn error(&self) -> Option<String> {
        self.error.clone()
    }
}

fn on_slow_disk() -> Outputs<SlowDisk> {
    let targets = Targets {
        slots: BTreeMap::new(),
        saver: SlowDisk::default(),
        asker: Arc::new(PledgeSender::new()),
        answer: mpsc::channel(1).0,
        books: BTreeMap::new(),
        left: watch::Sender::new(false),
    };
    Outputs::new(targets, PersistentState::default())
}

fn pledge(ask: u64) -> AgentOutput {
    AgentOutput::AnswerPledge { ask, pledged: true }
}

fn refusal(ask: u64) -> AgentOutput {
    AgentOutput::AnswerPledge {
        ask,
        pledged: false,
    }
}

/// A state for whose save the later outputs must wait.
fn new_state(number: u64) -> AgentOutput {
    let mut kept = PersistentState::default();
    kept.services.entry(service()).or_default().pledged_until = Moment(number);
    AgentOutput::Persist(kept)
}

/// What the state machine puts out when it gives a pledge.
fn pledging(ask: u64) -> Vec<AgentOutput> {
    vec![new_state(ask), pledge(ask)]
}

#[test]
fn a_pledge_waits_for_its_own_save_and_for_no_later_one() {
    let mut outputs = on_slow_disk();
    assert_eq!(outputs.sort(pledging(1)), []);
    assert_eq!(outputs.sort(pledging(2)), []);
    assert_eq!(outputs.sort(vec![refusal(3)]), [refusal(3)]);
    outputs.targets.saver.saved = 1;
    assert_eq!(outputs.released(), [pledge(1)]);
    outputs.targets.saver.saved = 2;
    assert_eq!(outputs.released(), [pledge(2)]);
}

#[test]
fn a_promotion_that_waited_for_the_disk_never_follows_a_later_fence() {
    let request = |id, request| AgentOutput::Request {
        service: service(),
        id,
        request,
        only_run: None,
    };
    let promotion = request(
        1,
        StoreRequest::Reach {
            goal: primary_goal(),
            aspect: Aspect::Role,
        },
    );
    let fence = request(2, StoreRequest::Fence(FenceKind::Switchover));
    let mut outputs = on_slow_disk();
    outputs.targets.saver.catches_up_at = Some(2);
    assert_eq!(outputs.sort(vec![new_state(1), promotion]), []);
    let mut ready = outputs.sort(vec![new_state(2), fence.clone()]);
    ready.extend(outputs.released());
    assert_eq!(ready.last(), Some(&fence));
}

#[test]
fn a_pledge_that_cannot_be_saved_is_refused() {
    let mut outputs = on_slow_disk();
    outputs.targets.saver.error = Some("the disk is full".to_owned());
    assert_eq!(outputs.sort(pledging(1)), [refusal(1)]);
}

#[test]
fn a_disk_that_hangs_keeps_only_the_latest_pledges_waiting() {
    let mut outputs = on_slow_disk();
    let asks = 1..=outputs::UNSAVED_PLEDGES_MAX as u64 + 2;
    let answers = Vec::from_iter(asks.flat_map(|ask| outputs.sort(pledging(ask))));
    assert_eq!(answers, [refusal(1), refusal(2)]);
}

/// A journal that could not be read.
struct LostJournal;

impl crate::store::IntentLog for LostJournal {
    fn load(&self) -> Intents {
        Intents::lost()
    }

    fn save(&mut self, _: Intents) {}

    fn flush(&mut self) -> futures_util::future::BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }
}

#[tokio::test(start_paused = true)]
async fn a_maintenance_that_ends_by_a_restore_makes_no_data_trusted() {
    let first = HighWaterMark::default().ballot();
    let restored = HighWaterMark {
        lineage: tenure_core::records::Lineage(1),
        ..Default::default()
    }
    .ballot();
    let (slot, mut reports, _tasks) =
        spawn_instance(Reconciler::new(Obedient::default()).with_log(LostJournal));
    for (ballot, maintenance, is_barred) in [
        (first, Maintenance::On, true),
        (restored, Maintenance::Off, true),
        (restored, Maintenance::On, true),
        (restored, Maintenance::Off, false),
    ] {
        slot.direct(ballot, maintenance, None);
        let Some((_, AgentInput::Reported { report, .. })) = reports.recv().await else {
            panic!("the instance reports nothing");
        };
        assert_eq!(
            report.seen.facts.never_primary, is_barred,
            "{ballot:?} {maintenance:?}"
        );
    }
}

/// A leader that answers each heartbeat with the role of primary.
struct Generous(watch::Sender<u64>, watch::Receiver<u64>);

impl Link for Generous {
    fn is_replaced(&self) -> bool {
        false
    }

    fn beat(&self, beat: Heartbeat) {
        self.0.send_replace(beat.sequence);
    }

    async fn grant(&mut self) -> Option<Grant> {
        self.1.changed().await.ok()?;
        let sequence = *self.1.borrow_and_update();
        let directive = Directive {
            lease: None,
            successor: None,
            operator_order: None,
            membership_record: None,
            service: service(),
            epoch: Epoch(1),
            leaseholder: None,
            wanted: DesiredRole::Primary {
                acks: tenure_core::failover::store::Acks::WaitFor(0),
                members: BTreeMap::new(),
                detached: BTreeSet::new(),
            },
            quiesce: None,
            survey: None,
            probe: false,
            orders: Vec::new(),
            lags: false,
        };
        Some(Grant {
            server: ServerId(1),
            high_water_mark: HighWaterMark {
                term: 1,
                ..HighWaterMark::default()
            },
            number: sequence,
            member: MEMBER,
            session: 1,
            answers: sequence,
            lease: LEASE,
            heartbeat: Millis(50),
            drift_permille: 10,
            control_loss: ControlLoss::Fence,
            pledge_max: Millis(0),
            lifecycle: Lifecycle::Active,
            directives: vec![directive],
        })
    }
}

#[tokio::test]
async fn a_lease_that_ends_before_its_renewal_reaches_the_store_leads_to_a_fence() {
    let store = Obedient::default();
    let mut told = store.0.subscribe();
    let (_control, controls) = mpsc::channel(1);
    let (beats, heard) = watch::channel(0);
    let parts = RunnerParts {
        start: start(),
        link: Generous(beats, heard),
        saver: Unsaved,
        reconcilers: [(service(), Reconciler::new(store))].into(),
        books: BTreeMap::new(),
        questions: None,
        asker: PledgeSender::new(),
        controls,
        left: watch::Sender::new(false),
    };
    let mut tasks = JoinSet::new();
    let runner = Runner::new(parts, &mut tasks).unwrap();
    tasks.spawn(async { runner.run().await.unwrap() });
    let promoted = timeout(BOUND, told.wait_for(|told| told.lease.is_some())).await;
    let lease = promoted
        .expect("it is promoted")
        .unwrap()
        .lease
        .clone()
        .unwrap();
    assert_eq!(told.borrow().fences_as_primary, 0);
    // The store's lease is over, while that of the state machine goes on and is renewed.
    lease.revoke();
    let fenced = timeout(BOUND, told.wait_for(|told| told.fences_as_primary > 0)).await;
    drop(fenced.expect("it is fenced").unwrap());
}
