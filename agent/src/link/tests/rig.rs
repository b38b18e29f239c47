//! Starts a runner for a test.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_client::pledge::PledgeListener;
use tenure_core::agent::{
    Action, ActionResult, Agent, Observation, Observed, PersistentService, PersistentState, Start,
};
use tenure_core::{
    ControlLoss, DesiredRole, Directive, Endpoint, Epoch, Grant, Heartbeat, Incarnation,
    InstanceStatus, Member, Millis, Moment, NodeId, Pledger, Presence, ServerId, ServiceName,
};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::super::{Control, EffectRunner, Effects, Link, Runner, RunnerParts, pace};
use super::store::{Store, kept};
use crate::instance::{Instance, InstanceEvent, InstanceMessage, Order, Slot};
use crate::state::{Directory, StateError, StateFile, StateWriter};
use tenure_client::clock;
use tenure_client::runner::SharedState;

const BOUND: Duration = Duration::from_secs(30);
const SESSION: u64 = 5;
pub(super) const BOOT: &str = "boot";

pub(super) fn service() -> ServiceName {
    ServiceName::new("store").unwrap()
}

pub(super) fn member(node: u64) -> Member {
    Member {
        node: NodeId(node),
        incarnation: Incarnation(1),
    }
}

fn endpoint(node: NodeId) -> Endpoint {
    Endpoint::new(&format!("10.0.0.{node}:1000")).unwrap()
}

fn directive(epoch: Epoch, wanted: DesiredRole) -> Directive {
    Directive {
        membership_record: None,
        service: service(),
        epoch,
        leaseholder: None,
        wanted,
        quiesce: None,
        survey: None,
        probe: false,
        orders: vec![],
    }
}

pub(super) fn primary(epoch: Epoch) -> Directive {
    let wanted = DesiredRole::Primary {
        write_acks: 0,
        strict: false,
        members: BTreeMap::new(),
        detached: BTreeSet::new(),
    };
    directive(epoch, wanted)
}

pub(super) fn with_pledger(directive: &mut Directive, node: NodeId, agent: &Endpoint) {
    let pledger = Pledger {
        incarnation: Incarnation(1),
        instance: endpoint(node),
        agent: Some(agent.clone()),
    };
    directive.leaseholder = Some(member(1));
    match &mut directive.wanted {
        DesiredRole::Primary { members, .. } => drop(members.insert(node, pledger)),
        DesiredRole::Replica { .. } | DesiredRole::Standby | DesiredRole::Peer => {
            panic!("no primary")
        }
    }
}

pub(super) fn replica(epoch: Epoch, primary: NodeId) -> Directive {
    let endpoint = endpoint(primary);
    directive(epoch, DesiredRole::Replica { primary, endpoint })
}

struct FakeLink {
    beats: mpsc::UnboundedSender<Heartbeat>,
    grants: mpsc::UnboundedReceiver<Grant>,
}

impl Link for FakeLink {
    fn beat(&self, beat: Heartbeat) {
        let _ended = self.beats.send(beat);
    }

    async fn grant(&mut self) -> Option<Grant> {
        self.grants.recv().await
    }
}

fn start(kept: &PersistentState) -> Start {
    Start {
        member: member(1),
        session: SESSION,
        agent: None,
        services: vec![service()],
        kept: Some(kept.clone()),
        before_boot: Default::default(),
        heartbeat: Millis(50),
        lease: Millis(1_000),
    }
}

pub(super) struct Rig {
    store: Store,
    shared: Arc<SharedState>,
    slot: Arc<Slot>,
    messages: mpsc::Sender<InstanceMessage>,
    beats: mpsc::UnboundedReceiver<Heartbeat>,
    grants: mpsc::UnboundedSender<Grant>,
    controls: mpsc::Sender<Control>,
    left: watch::Receiver<bool>,
    latest: u64,
    number: u64,
    pub(super) control_loss: ControlLoss,
    tasks: Vec<JoinHandle<()>>,
    disk_is_full: Arc<AtomicBool>,
    _place: tempfile::TempDir,
}

/// The initial state of a rig.
#[derive(Default)]
pub(super) struct Setup {
    pub(super) kept: PersistentState,
    pub(super) questions: Option<PledgeListener>,
    pub(super) full_disk: bool,
}

impl Rig {
    pub(super) fn start(setup: Setup) -> Self {
        let place = tempfile::tempdir().unwrap();
        let directory = Arc::new(Directory::open(place.path()).unwrap());
        let (mut file, _) = StateFile::open(&directory, BOOT, NodeId(1), 1).unwrap();
        let disk_is_full = Arc::new(AtomicBool::new(setup.full_disk));
        let is_full = disk_is_full.clone();
        let write = move |kept: &PersistentState| match is_full.load(Ordering::SeqCst) {
            false => file.write(kept),
            true => Err(StateError::Damaged {
                path: "kept".into(),
                why: "the disk is full".to_owned(),
            }),
        };
        let store = Store::new(directory);
        let machine = Agent::new(start(&setup.kept), clock::now());
        let shared = Arc::new(SharedState::new(machine, [service()].into_iter()));
        let (tell, messages) = mpsc::channel(64);
        let (beat, beats) = mpsc::unbounded_channel();
        let (grants, granted) = mpsc::unbounded_channel();
        let (controls, wished) = mpsc::channel(4);
        let (answer, answers) = mpsc::channel(64);
        let (tell_left, left) = watch::channel(false);
        let (set_pace, paced) = watch::channel(pace(Millis(50)));
        let slot = Arc::new(Slot::default());
        let driver = Box::new(store.clone());
        let instance = Instance::new(service(), driver, slot.clone(), tell.clone(), paced);
        let effects = Effects {
            books: BTreeMap::new(),
            slots: [(service(), slot.clone())].into(),
            writer: StateWriter::start(write).unwrap(),
            kept: setup.kept,
            answer,
            left: tell_left,
        };
        let runner = Runner::new(RunnerParts {
            shared: shared.clone(),
            link: FakeLink {
                beats: beat,
                grants: granted,
            },
            effect_runner: EffectRunner::new(effects),
            messages,
            questions: setup.questions,
            answers,
            controls: wished,
            pace: set_pace,
        })
        .unwrap();
        let running = tokio::spawn(async move { runner.run().await.unwrap() });
        Self {
            store,
            shared,
            slot,
            messages: tell,
            beats,
            grants,
            controls,
            left,
            latest: 0,
            number: 0,
            control_loss: ControlLoss::Fence,
            tasks: vec![running, tokio::spawn(instance.run())],
            disk_is_full,
            _place: place,
        }
    }

    /// Waits for a heartbeat whose report on the store matches.
    pub(super) async fn beat(
        &mut self,
        wanted: impl Fn(&InstanceStatus) -> bool,
    ) -> InstanceStatus {
        let sought = async {
            loop {
                let beat = self.next_beat().await;
                if let Some(status) = beat.statuses.into_iter().find(&wanted) {
                    return status;
                }
            }
        };
        timeout(BOUND, sought)
            .await
            .expect("a matching heartbeat arrives")
    }

    async fn next_beat(&mut self) -> Heartbeat {
        let beat = self.beats.recv().await.unwrap();
        assert!(beat.sequence > self.latest);
        self.latest = beat.sequence;
        beat
    }

    pub(super) async fn leaving_beat(&mut self) {
        let sought = async { while !self.next_beat().await.leaving {} };
        timeout(BOUND, sought)
            .await
            .expect("a heartbeat says that the node is leaving");
    }

    /// Answers the latest heartbeat with a grant.
    pub(super) fn grant(&mut self, lease: Millis, directive: Directive) {
        self.number += 1;
        let grant = Grant {
            server: ServerId(1),
            high_water_mark: tenure_core::HighWaterMark {
                term: 1,
                ..Default::default()
            },
            number: self.number,
            member: member(1),
            session: SESSION,
            answers: self.latest,
            lease,
            heartbeat: Millis(50),
            drift_permille: 10,
            control_loss: self.control_loss,
            pledge_max: Millis(0),
            lifecycle: tenure_core::Lifecycle::Active,
            directives: vec![directive],
        };
        self.grants.send(grant).unwrap();
    }

    /// Sends grants until the instance is primary. The agent ignores a grant that answers a heartbeat from
    /// before its latest idle report.
    pub(super) async fn promoted(&mut self, lease: Millis, directive: Directive) {
        let serves = async {
            loop {
                self.grant(lease, directive.clone());
                let beat = self.next_beat().await;
                if beat
                    .statuses
                    .iter()
                    .any(|status| status.report.role.is_some())
                {
                    return;
                }
            }
        };
        timeout(BOUND, serves).await.expect("it serves");
    }

    pub(super) fn actions(&self) -> Vec<Action> {
        self.store.lock().actions.clone()
    }

    /// Waits until the store gets a matching action.
    pub(super) async fn acts(&self, wanted: impl Fn(&Action) -> bool) {
        let sought = async {
            while !self.actions().iter().any(&wanted) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let messages = timeout(BOUND, sought).await;
        assert!(
            messages.is_ok(),
            "no matching action; got only {:?}",
            self.actions()
        );
    }

    pub(super) fn store(&self) -> Observation {
        self.store.lock().seen.clone()
    }

    /// Makes the store show a role that no action gave it.
    pub(super) fn show(&self, role: Observed) {
        self.store.lock().seen.role = role;
    }

    pub(super) fn fill_disk(&self) {
        self.disk_is_full.store(true, Ordering::SeqCst);
    }

    /// Why the agent cannot save its state.
    pub(super) fn error(&self) -> Option<String> {
        self.shared.lock().unkept.clone()
    }

    pub(super) fn kept(&self) -> Option<PersistentService> {
        kept(&self.store.directory)
    }

    pub(super) fn kept_when_promoted(&self) -> Option<PersistentService> {
        self.store.lock().kept_when_promoted
    }

    pub(super) fn hang(&self, what: impl Fn(&Action) -> bool + Send + 'static) {
        self.store.lock().hangs = Some(Box::new(what));
    }

    pub(super) fn hang_looks(&self) {
        self.store.lock().looks_hang = true;
    }

    pub(super) fn exit(&self) {
        self.store.teller.say(Presence::Exited);
    }

    pub(super) fn primary_now(&self) -> bool {
        let inner = self.shared.lock();
        inner.machine.primary_of(&service(), clock::now()).is_some()
    }

    pub(super) async fn leave(&self) {
        self.controls.send(Control::Leave).await.unwrap();
    }

    pub(super) fn has_left(&self) -> bool {
        *self.left.borrow()
    }

    pub(super) async fn left(&mut self) {
        let left = timeout(BOUND, self.left.wait_for(|left| *left)).await;
        left.expect("it leaves").unwrap();
    }

    /// Sends the instance's task an order to promote the process `run`, with a lease that expires at `until`.
    pub(super) async fn order(&self, until: Moment, run: u64) -> Result<ActionResult, String> {
        let (tell, mut messages) = mpsc::channel(64);
        let (_set_pace, paced) = watch::channel(Millis(1_000));
        let slot = Arc::new(Slot::default());
        let driver = Box::new(self.store.clone());
        let instance = Instance::new(service(), driver, slot.clone(), tell, paced);
        let task = tokio::spawn(instance.run());
        let first_look = async {
            while !matches!(
                messages.recv().await.unwrap().what,
                InstanceEvent::TimedObservation(_)
            ) {}
        };
        timeout(BOUND, first_look)
            .await
            .expect("the first observation arrives");
        slot.put(Order {
            action: 1,
            what: Action::Promote {
                epoch: Epoch(1),
                write_acks: 0,
                strict: false,
            },
            epoch: Epoch(1),
            until: Some(until),
            run,
        });
        let result = async {
            loop {
                if let InstanceEvent::Done { result, .. } = messages.recv().await.unwrap().what {
                    return result;
                }
            }
        };
        let result = timeout(BOUND, result)
            .await
            .expect("the order's result arrives");
        task.abort();
        result.map_err(|it| it.why().to_string())
    }

    pub(super) async fn stop(self) {
        self.controls.send(Control::Stop).await.unwrap();
        let [running, instance] = self.tasks.try_into().unwrap();
        timeout(BOUND, running).await.expect("it stops").unwrap();
        instance.abort();
        drop((self.slot, self.messages));
    }
}
