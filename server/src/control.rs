//! The driver of the controller. One task owns the controller, feeds it events, and carries out its
//! outputs. All other tasks reach it through a [`Control`].

use std::sync::Arc;
use std::time::Duration;

use tenure_core::copies::ItemName;
use tenure_core::failover::controller::{
    Controller, CopiesProgress, Hearing, Moved, OperatorRequest, ServerContext,
};
use tenure_core::failover::decision::Blocker;
use tenure_core::health::{Explanation, Forecast};
use tenure_core::state::{Command, Reject, State};
use tenure_core::values::{Millis, Moment, NodeId, Note, Revision, ServiceName, Timestamp};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::consensus::Consensus;
use crate::hub::HeartbeatHub;

mod driver;

/// Requests that may wait for the controller.
const REQUESTS_MAX: usize = 64;
/// Time limit for a question that the controller answers at once.
const QUERY_WITHIN: Duration = Duration::from_secs(2);

/// The controller grants no lease while it answers a question. So one question covers at most this
/// many services, and a pause follows it.
const PORTION: usize = 32;
const PORTION_PAUSE: Duration = Duration::from_millis(1);

/// Why the controller did not answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ControlError {
    /// This server does not lead, or does not lead yet. Nothing happened.
    NotLeading,
    /// This server lost leadership after it took the request. The request may have been carried
    /// out.
    LostLead,
    /// Too many requests wait. Nothing happened.
    Overloaded,
    /// The caller's time limit has passed. The controller goes on with the request.
    TimedOut(Duration),
}

type Answer<T> = oneshot::Sender<Result<T, ControlError>>;

enum Request {
    Ask {
        request: OperatorRequest,
        /// The operator's name in the history.
        actor: Note,
        answer: Answer<Result<Moved, Blocker>>,
    },
    /// A question that the controller answers at once.
    Query(Query),
}

/// Puts a question to the controller, and sends the answer itself.
type Query = Box<dyn FnOnce(&mut driver::ControlDriver) + Send>;

/// An answer, with the revision of the state that it is based on.
pub(crate) type AtRevision<T> = (Revision, T);

/// A handle to the task that owns the controller.
#[derive(Clone)]
pub(crate) struct Control {
    requests: mpsc::Sender<Request>,
}

impl Control {
    /// Starts the task on a dedicated `runtime`. On a shared one, API load could delay the task,
    /// and a long step could delay consensus. The task ends when `consensus` closes.
    pub(crate) fn start(
        consensus: &Consensus,
        hub: &Arc<HeartbeatHub>,
        raft_lease: Duration,
        runtime: &tokio::runtime::Handle,
    ) -> (Control, JoinHandle<()>) {
        let server = ServerContext {
            server: consensus.id(),
            raft_lease: Millis(u64::try_from(raft_lease.as_millis()).unwrap_or(u64::MAX)),
        };
        let (requests, asked) = mpsc::channel(REQUESTS_MAX);
        let driver = driver::ControlDriver::new(
            consensus.clone(),
            hub.clone(),
            Controller::new(server, Arc::new(consensus.grant_key())),
        );
        let task = runtime.spawn(driver.run(asked));
        (Control { requests }, task)
    }

    /// Asks for a change of primary and waits for the result.
    pub(crate) async fn ask(
        &self,
        request: OperatorRequest,
        actor: Note,
        within: Duration,
    ) -> Result<Result<Moved, Blocker>, ControlError> {
        let asked = |answer| Request::Ask {
            request,
            actor,
            answer,
        };
        self.request(asked, within).await
    }

    /// Why the controller acts, or does not act, on a service.
    pub(crate) async fn explain(
        &self,
        service: ServiceName,
    ) -> Result<AtRevision<Explanation>, ControlError> {
        self.query(move |controller, now, wall, state| {
            controller.explain(now, wall, state, &service)
        })
        .await
    }

    /// The progress of repair, rebalance and verification of a service's copies.
    pub(crate) async fn copies_progress(
        &self,
        service: ServiceName,
    ) -> Result<AtRevision<CopiesProgress>, ControlError> {
        self.query(move |controller, now, _, state| {
            controller.copies_progress(now, state, &service)
        })
        .await
    }

    /// Starts to verify the copies of these items, or all copies when the list is empty. None stops
    /// the running verification. Returns the number of copies to read.
    pub(crate) async fn verify_copies(
        &self,
        service: ServiceName,
        items: Option<Vec<ItemName>>,
    ) -> Result<AtRevision<u64>, ControlError> {
        self.query(move |controller, _, _, state| match items {
            Some(items) => controller.verify_copies(state, &service, items),
            None => controller.stop_verification(&service).map(|()| 0),
        })
        .await
    }

    /// What the controller would decide if these nodes were lost now.
    pub(crate) async fn what_if_lost(
        &self,
        lost: std::collections::BTreeSet<NodeId>,
    ) -> Result<AtRevision<Vec<Forecast>>, ControlError> {
        self.query(move |controller, now, wall, state| {
            controller.what_if_lost(now, wall, state, &lost)
        })
        .await
    }

    /// Reports which nodes' heartbeats reach the leader.
    pub(crate) async fn hearing(&self) -> Result<AtRevision<Vec<Hearing>>, ControlError> {
        self.query(|controller, now, wall, state| controller.hearing(now, wall, state))
            .await
    }

    /// The same for one node.
    pub(crate) async fn hearing_of(
        &self,
        node: tenure_core::records::NodeRef,
    ) -> Result<AtRevision<Vec<Hearing>>, ControlError> {
        self.query(move |controller, now, wall, state| {
            controller.hearing_of(now, wall, state, &node)
        })
        .await
    }

    /// Whether a command may be proposed: see [`Controller::admit`].
    pub(crate) async fn admit(&self, command: Command) -> Result<Result<(), Reject>, ControlError> {
        let admitted = self.query(move |controller, now, wall, state| {
            controller.admit(now, wall, state, &command)
        });
        admitted.await.map(|(_, admitted)| admitted)
    }

    /// Asks the controller a question that it answers at once.
    pub(crate) async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&mut Controller, Moment, Timestamp, &State) -> Option<T> + Send + 'static,
    ) -> Result<AtRevision<T>, ControlError> {
        let asked = |answer: Answer<AtRevision<T>>| {
            Request::Query(Box::new(move |driver| {
                // The caller may have gone away.
                let _gone = answer.send(driver.query(query));
            }))
        };
        self.request(asked, QUERY_WITHIN).await
    }

    /// Asks the controller one question about each of many services, a few at a time.
    pub(crate) async fn query_each<T: Send + 'static>(
        &self,
        services: &[ServiceName],
        question: fn(&Controller, Moment, Timestamp, &State, &ServiceName) -> T,
    ) -> Result<Vec<T>, ControlError> {
        let mut answers = Vec::new();
        for portion in services.chunks(PORTION).map(<[_]>::to_vec) {
            let asked = self.query(move |controller, now, wall, state| {
                let each = portion
                    .iter()
                    .map(|service| question(controller, now, wall, state, service));
                Some(each.collect::<Vec<_>>())
            });
            answers.extend(asked.await?.1);
            tokio::time::sleep(PORTION_PAUSE).await;
        }
        Ok(answers)
    }

    async fn request<T>(
        &self,
        request: impl FnOnce(Answer<T>) -> Request,
        within: Duration,
    ) -> Result<T, ControlError> {
        let (answer, answered) = oneshot::channel();
        match self.requests.try_send(request(answer)) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => return Err(ControlError::Overloaded),
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(ControlError::NotLeading),
        }
        match timeout(within, answered).await {
            Ok(Ok(answer)) => answer,
            // The task ended together with the server.
            Ok(Err(_)) => Err(ControlError::LostLead),
            Err(_) => Err(ControlError::TimedOut(within)),
        }
    }
}
