//! Runs the [`Runner`] for a node of the library. The node keeps no file: each process is a new
//! incarnation.

use super::NodeError;
use crate::pledge::{PledgeListener, PledgeSender};
use crate::runner::{Control, Link, Runner, RunnerParts, SharedState, Unsaved};
use crate::store::Reconciler;
use crate::{Sessions, clock};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tenure_core::failover::agent::Start;
use tenure_core::failover::{Grant, Heartbeat};
use tenure_core::values::ServiceName;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// How long a node that leaves waits for the switchover of its stores.
const HANDED_OVER_WITHIN: Duration = Duration::from_secs(5);
/// How long it waits for its instances to stop. The longest lease is a minute.
const STOPPED_WITHIN: Duration = Duration::from_secs(61);

/// The number of the latest heartbeat, and of the latest one that a leader has answered.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    sent: u64,
    answered: u64,
}

/// When a leader has last answered the node. None before the first answer.
pub(super) type Contact = watch::Sender<Option<Instant>>;

struct Servers {
    sessions: Sessions,
    progress: watch::Sender<Progress>,
    contact: Contact,
}

impl Link for Servers {
    fn beat(&self, beat: Heartbeat) {
        self.progress
            .send_modify(|progress| progress.sent = beat.sequence);
        self.sessions.heartbeat(beat);
    }

    async fn grant(&mut self) -> Option<Grant> {
        let grant = self.sessions.next().await?;
        self.progress
            .send_modify(|progress| progress.answered = progress.answered.max(grant.answers));
        self.contact.send_replace(Some(Instant::now()));
        Some(grant)
    }

    fn is_replaced(&self) -> bool {
        self.sessions.is_replaced()
    }
}

/// What a node has once it has joined.
pub(super) struct Joined {
    pub(super) start: Start,
    pub(super) sessions: Sessions,
    pub(super) reconcilers: BTreeMap<ServiceName, Reconciler>,
    pub(super) questions: Option<PledgeListener>,
    pub(super) asker: PledgeSender,
    pub(super) contact: Contact,
}

/// The tasks of a node. Dropping this stops them.
pub(super) struct Tasks {
    runner: JoinSet<std::io::Result<()>>,
    /// The task of each instance that has not stopped for good.
    instances: JoinSet<()>,
    shared: Arc<SharedState>,
    control: mpsc::Sender<Control>,
    left: watch::Receiver<bool>,
    progress: watch::Receiver<Progress>,
}

impl Tasks {
    pub(super) fn start(joined: Joined) -> Result<Self, NodeError> {
        let (control, controls) = mpsc::channel(4);
        let (tell_left, left) = watch::channel(false);
        let (tell_progress, progress) = watch::channel(Progress::default());
        let parts = RunnerParts {
            start: joined.start,
            link: Servers {
                sessions: joined.sessions,
                progress: tell_progress,
                contact: joined.contact,
            },
            saver: Unsaved,
            reconcilers: joined.reconcilers,
            books: BTreeMap::new(),
            questions: joined.questions,
            asker: joined.asker,
            controls,
            left: tell_left,
        };
        let mut instances = JoinSet::new();
        let runner = Runner::new(parts, &mut instances).map_err(timer_failed)?;
        let shared = runner.shared();
        let mut running = JoinSet::new();
        running.spawn(runner.run());
        Ok(Self {
            runner: running,
            instances,
            shared,
            control,
            left,
            progress,
        })
    }

    /// Runs until a task has failed. You may drop the future.
    pub(super) async fn serve(&mut self) -> NodeError {
        tokio::select! {
            _ = self.instances.join_next() => NodeError::Stopped("a store has panicked".to_owned()),
            ended = self.runner.join_next() => match ended {
                Some(Ok(Err(why))) => timer_failed(why),
                Some(Ok(Ok(())) | Err(_)) | None => NodeError::Stopped("its thread has panicked".to_owned()),
            },
        }
    }

    /// Asks for a switchover of these services, and waits for it. You may drop the future.
    pub(super) async fn hand_over(&mut self, services: &[ServiceName]) {
        let _has_ended = self.control.send(Control::Leave).await;
        let is_primary = |service| {
            self.shared
                .lock()
                .machine
                .primary_of(service, clock::now())
                .is_some()
        };
        if services.iter().any(is_primary) {
            drop(timeout(HANDED_OVER_WITHIN, self.left.wait_for(|left| *left)).await);
        }
    }

    /// Stops every instance, and tells the leader. Without that, a successor would wait for the end
    /// of the lease.
    pub(super) async fn end(mut self, heard_within: Duration) {
        let _has_ended = self.control.send(Control::StopInstances).await;
        let stopping = async {
            while self.instances.join_next().await.is_some() {}
            // The runner answers only after it has handled the last reports.
            let (ping, answered) = oneshot::channel();
            let _has_ended = self.control.send(Control::Ping(ping)).await;
            drop(answered.await);
        };
        drop(timeout(STOPPED_WITHIN, stopping).await);
        // The latest heartbeat may be older than the last observation.
        let last = self.progress.borrow().sent;
        drop(
            timeout(
                heard_within,
                self.progress.wait_for(|progress| progress.answered > last),
            )
            .await,
        );
    }
}

fn timer_failed(why: std::io::Error) -> NodeError {
    NodeError::Stopped(format!("the timer of its leases has failed ({why})"))
}
