//! Starts a runner for a test.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_client::pledge::{PledgeListener, PledgeSender};
use tenure_client::runner::{Control, Link, Runner, RunnerParts, SharedState, StateSaver};
use tenure_client::store::Reconciler;
use tenure_core::failover::agent::{PersistentService, PersistentState, Start};
use tenure_core::failover::store::{Observation, Observed, StoreRequest};
use tenure_core::failover::{
    DesiredRole, Directive, Grant, Heartbeat, InstanceStatus, Pledger, Presence,
};
use tenure_core::records::ControlLoss;
use tenure_core::values::{Endpoint, Epoch, Incarnation, Member, Millis, NodeId, ServerId};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use super::store::{BOOT, FakeStore, kept, service};
use crate::state::{Directory, StateError, StateFile, StateWriter};
use tenure_client::clock;

const BOUND: Duration = Duration::from_secs(30);
const SESSION: u64 = 5;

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
        lease: None,
        successor: None,
        operator_order: None,
        membership_record: None,
        service: service(),
        epoch,
        leaseholder: None,
        wanted,
        quiesce: None,
        survey: None,
        probe: false,
        orders: vec![],
        lags: false,
    }
}

pub(super) fn primary(epoch: Epoch) -> Directive {
    let wanted = DesiredRole::Primary {
        acks: tenure_core::failover::store::Acks::WaitFor(0),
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
    directive(
        epoch,
        DesiredRole::Replica {
            primary,
            endpoint,
            kind: tenure_core::failover::store::ReplicaKind::Member,
        },
    )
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

    fn is_replaced(&self) -> bool {
        false
    }
}

/// The agent's writer works on a thread in real time, which virtual time would leave behind. So in
/// virtual time, each save has succeeded or failed before the runner goes on.
struct PacedWriter(StateWriter);

impl StateSaver for PacedWriter {
    fn keep(&mut self, kept: PersistentState) -> u64 {
        let number = self.0.keep(kept);
        if tenure_virtual_time::is_running() {
            self.0.is_kept(number, BOUND);
        }
        number
    }

    fn is_kept(&self, number: u64, within: Duration) -> bool {
        self.0.is_kept(number, within)
    }

    fn progress(&mut self) -> impl Future<Output = ()> + Send {
        self.0.progress()
    }

    fn error(&self) -> Option<String> {
        self.0.error()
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
    store: FakeStore,
    shared: Arc<SharedState>,

    beats: mpsc::UnboundedReceiver<Heartbeat>,
    grants: mpsc::UnboundedSender<Grant>,
    controls: mpsc::Sender<Control>,
    left: watch::Receiver<bool>,
    latest: u64,
    number: u64,
    pub(super) control_loss: ControlLoss,
    running: JoinHandle<()>,
    _instances: JoinSet<()>,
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
        let (mut file, _) = StateFile::open(&directory, BOOT, NodeId(1), &[]).unwrap();
        let disk_is_full = Arc::new(AtomicBool::new(setup.full_disk));
        let is_full = disk_is_full.clone();
        let write = move |kept: &PersistentState| match is_full.load(Ordering::SeqCst) {
            false => file.write(kept),
            true => Err(StateError::Damaged {
                path: "kept".into(),
                why: "the disk is full".to_owned(),
            }),
        };
        let store = FakeStore::new(directory);
        let (beat, beats) = mpsc::unbounded_channel();
        let (grants, granted) = mpsc::unbounded_channel();
        let (controls, wished) = mpsc::channel(4);
        let (tell_left, left) = watch::channel(false);
        let reconciler = Reconciler::new(store.clone()).with_presence(store.teller.watch());
        let parts = RunnerParts {
            start: start(&setup.kept),
            link: FakeLink {
                beats: beat,
                grants: granted,
            },
            saver: PacedWriter(StateWriter::start(write).unwrap()),
            reconcilers: [(service(), reconciler)].into(),
            books: BTreeMap::new(),
            questions: setup.questions,
            asker: PledgeSender::new(),
            controls: wished,
            left: tell_left,
        };
        let mut instances = JoinSet::new();
        let runner = Runner::new(parts, &mut instances).unwrap();
        let shared = runner.shared();
        let running = tokio::spawn(async move { runner.run().await.unwrap() });
        Self {
            store,
            shared,

            beats,
            grants,
            controls,
            left,
            latest: 0,
            number: 0,
            control_loss: ControlLoss::Fence,
            running,
            _instances: instances,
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
            high_water_mark: tenure_core::recovery::HighWaterMark {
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
            lifecycle: tenure_core::records::Lifecycle::Active,
            directives: vec![directive],
        };
        self.grants.send(grant).unwrap();
    }

    /// Sends grants until the instance is primary. The agent ignores a grant that answers a
    /// heartbeat from before its latest idle report.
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

    pub(super) fn requests(&self) -> Vec<StoreRequest> {
        self.store.lock().requests.clone()
    }

    /// Waits until the store gets a matching request.
    pub(super) async fn receives(&self, wanted: impl Fn(&StoreRequest) -> bool) {
        let sought = async {
            while !self.requests().iter().any(&wanted) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let messages = timeout(BOUND, sought).await;
        assert!(
            messages.is_ok(),
            "no matching request; got only {:?}",
            self.requests()
        );
    }

    pub(super) fn store(&self) -> Observation {
        self.store.lock().seen.clone()
    }

    /// Makes the store show a role that no request gave it.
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

    pub(super) fn hang_steps(&self) {
        self.store.lock().steps_hang = true;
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

    pub(super) async fn stop(self) {
        self.controls.send(Control::Stop).await.unwrap();
        timeout(BOUND, self.running)
            .await
            .expect("it stops")
            .unwrap();
    }
}
