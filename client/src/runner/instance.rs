//! The task of one instance. It owns the reconciler, observes the instance, and carries out one
//! order after the other. A fence interrupts a running call.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::failover::agent::{AgentInput, WriteRight};
use tenure_core::failover::store::{
    Aspect, Conclusion, Goal, Maintenance, Observation, Observed, Proof, Reporter, RequestError,
    StoreRequest,
};
use tenure_core::failover::{Presence, Writes};
use tenure_core::records::Health;
use tenure_core::recovery::Ballot;
use tenure_core::values::{Epoch, Millis, Note, Position, ServiceName};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{Instrument, Span};

use super::failures::Failures;
use super::slot::{Order, Slot};
use crate::clock;
use crate::store::{PresenceWatch, Reconciler, StoreError, Validity, describe};

/// The pause before the task tries again to stop an instance for good.
const STOP_AGAIN_AFTER: Duration = Duration::from_millis(50);
/// How long the observation after a step of a failover waits for the next order. It would otherwise
/// delay that order, and take the processor from the database while writers wait.
const NEXT_ORDER_WITHIN: Duration = Duration::from_millis(20);

/// One instance with its reconciler.
pub(super) struct Instance {
    reconciler: Reconciler,
    context: TaskContext,
    /// The log from which the latest directions came.
    ballot: Option<Ballot>,
    failures: Failures,
}

/// What the task needs while a call of the reconciler is running.
pub(super) struct TaskContext {
    pub(super) service: ServiceName,
    pub(super) slot: Arc<Slot>,
    pub(super) reports: mpsc::Sender<(ServiceName, AgentInput)>,
    /// The interval between observations.
    pub(super) pace: watch::Receiver<Millis>,
    pub(super) presence: Option<PresenceWatch>,
    pub(super) reporter: Reporter,
    /// The latest observation.
    pub(super) seen: Observation,
}

impl TaskContext {
    async fn report(&self, conclusion: Option<Conclusion>) {
        let input = AgentInput::Reported {
            service: self.service.clone(),
            report: self.reporter.report().clone(),
            conclusion,
        };
        // The receiver is gone when the node ends.
        let _ended = self.reports.send((self.service.clone(), input)).await;
    }

    async fn observed(&mut self, seen: Observation) {
        if seen.shape() != self.seen.shape() {
            tracing::debug!(shape = %seen.shape(), service = %self.service, "the instance has changed");
        }
        self.seen = seen.clone();
        self.reporter.observed(seen);
        self.report(None).await;
    }

    async fn conclude(&mut self, id: u64, outcome: Result<Proof, RequestError>) {
        self.reporter.conclude(&outcome);
        self.report(Some(Conclusion { id, outcome })).await;
    }

    /// Waits until the process has exited or started.
    async fn presence_changed(&mut self) -> Presence {
        match &mut self.presence {
            Some(presence) => presence.changed().await,
            None => std::future::pending().await,
        }
    }

    /// Reports an exit at once, without observing the instance. Returns whether it was an exit. Any
    /// other change needs an observation.
    async fn notice(&mut self, presence: Presence) -> bool {
        if presence != Presence::Exited {
            return false;
        }
        tracing::warn!("the instance's process is gone");
        let gone = exited(self.seen.clone(), "the store's process has exited");
        self.observed(gone).await;
        true
    }

    fn pace(&self) -> Duration {
        Duration::from_millis(self.pace.borrow().0)
    }
}

/// How a call of the reconciler ended.
enum Ended<T> {
    Returned(T),
    /// An urgent order interrupted the call.
    Preempted(Order),
    /// The process exited during the call.
    Exited,
}

impl Instance {
    pub(super) fn new(reconciler: Reconciler, context: TaskContext) -> Self {
        Self {
            reconciler,
            context,
            ballot: None,
            failures: Failures::default(),
        }
    }

    /// Runs until its future is dropped, or until the instance has stopped for good.
    pub(super) async fn run(mut self) {
        let slot = self.context.slot.clone();
        let serving = self.serve();
        tokio::select! {
            biased;
            () = slot.closed() => {}
            () = serving => {}
        }
        self.stop_for_good().await;
    }

    async fn serve(&mut self) {
        let mut look_at = Instant::now();
        let mut span = self.span(None);
        loop {
            let context = &mut self.context;
            let slot = context.slot.clone();
            let mut order = tokio::select! {
                biased;
                presence = context.presence_changed() => {
                    context.notice(presence).instrument(span.clone()).await;
                    look_at = Instant::now();
                    continue;
                }
                order = slot.take() => Some(order),
                () = sleep_until(look_at) => self.look().instrument(span.clone()).await,
                () = self.reconciler.changed() => self.look().instrument(span.clone()).await,
            };
            if order.is_none() {
                look_at = Instant::now() + self.context.pace();
            }
            while let Some(next) = order {
                span = self.span(Some(next.epoch));
                let is_fence = next.request.is_fence();
                let pause = pause_after(&next.request);
                order = self.carry_out(next).instrument(span.clone()).await;
                look_at = look_at.min(Instant::now() + pause);
                // A fence may end the instance's run. The state machine must know that before it
                // promotes the instance again in the same epoch.
                if is_fence {
                    order = self.look().instrument(span.clone()).await;
                    look_at = Instant::now() + self.context.pace();
                }
            }
        }
    }

    /// The span of the log. The leader uses the same span, so one search finds a failover in all
    /// logs.
    ///
    /// It has the highest level. With a lower one, `--log warn` would print warnings without their
    /// service.
    fn span(&self, epoch: Option<Epoch>) -> Span {
        tracing::error_span!("service", service = %self.context.service, epoch = epoch.map(|epoch| epoch.0))
    }

    fn take_over_directions(&mut self) {
        let directions = self.context.slot.directions();
        // A restored backup may be from before the maintenance. That end must not count as an
        // operator's word that the data can be trusted again.
        if std::mem::replace(&mut self.ballot, directions.ballot) != directions.ballot {
            self.reconciler.set_maintenance(Maintenance::Unknown);
        }
        self.reconciler.set_maintenance(directions.maintenance);
        self.reconciler.set_goal(directions.goal);
    }

    /// Observes the instance, and reports the result. Returns the fence if one interrupted the
    /// observation.
    async fn look(&mut self) -> Option<Order> {
        self.take_over_directions();
        loop {
            let observing = std::pin::pin!(self.reconciler.observe());
            match beside(&mut self.context, observing, Order::is_fence).await {
                Ended::Returned(mut seen) => {
                    self.failures.report(&mut seen);
                    self.context.observed(seen).await;
                    return None;
                }
                Ended::Preempted(fence) => return Some(fence),
                // The observation may be from before the exit. Observe again.
                Ended::Exited => {}
            }
        }
    }

    /// Carries out an order, and reports the result. Returns the order that interrupted it, if one
    /// did.
    async fn carry_out(&mut self, order: Order) -> Option<Order> {
        self.context
            .reporter
            .begin(clock::now(), order.request.clone());
        if let Some(why) = self.too_late(&order) {
            let refused = RequestError::Refused(Note::truncated(why));
            self.context.conclude(order.id, Err(refused)).await;
            return None;
        }
        self.take_over_directions();
        let began = Instant::now();
        let context = &mut self.context;
        let doing = self
            .reconciler
            .carry_out(order.request.clone(), order.lease.clone());
        tokio::pin!(doing);
        let result = loop {
            match beside(context, doing.as_mut(), order.gives_way()).await {
                Ended::Returned(result) => break result,
                // The request continues. It ends by itself within a bounded time.
                Ended::Exited => {}
                Ended::Preempted(next) => {
                    let abandoned = describe::intention(&context.service, &order.request);
                    let urgent = describe::intention(&context.service, &next.request);
                    tracing::info!("stopped trying to {abandoned}, in order to {urgent}");
                    return Some(next);
                }
            }
        };
        // Only after the fence, which must not wait for a log that blocks.
        if order.is_fence() && order.write_right == WriteRight::Expired {
            tracing::warn!(
                "the lease has expired, because nothing renewed it in time. Unless this agent has just started, check that \
                 it can reach the servers, and that neither its machine nor theirs is overloaded"
            );
        }
        log_result(&context.service, &order.request, &result, began.elapsed());
        self.failures
            .note(&context.service, &order.request, result.as_ref().err());
        let outcome = result.map_err(|why| RequestError::from(&why));
        context.conclude(order.id, outcome).await;
        None
    }

    /// Why an order must not begin any more. None if it may.
    fn too_late(&self, order: &Order) -> Option<&'static str> {
        if order.request.needs_lease() && !order.lease.as_ref().is_some_and(Validity::is_renewable)
        {
            return Some("the lease expired before the action started");
        }
        let is_restarted = order
            .only_run
            .is_some_and(|run| run != self.context.seen.run);
        is_restarted.then_some("the instance was restarted since this action was issued")
    }

    /// Fences the instance, and reports that it never serves again. Without that report, a
    /// successor would wait for the end of the lease.
    async fn stop_for_good(mut self) {
        while self.reconciler.make_idle().await.is_err() {
            let seen = self.reconciler.observe().await;
            self.context.observed(seen).await;
            sleep(STOP_AGAIN_AFTER).await;
        }
        let last = self.reconciler.observe().await;
        let why = if last.health == Health::Failing && !last.facts.resigned {
            format!("the node has stopped: {}", last.note)
        } else {
            "the node has stopped".to_owned()
        };
        let mut seen = exited(last, &why);
        seen.position = Position::Unknown;
        seen.facts.ended = true;
        self.context.observed(seen).await;
    }
}

/// How long the observation after this request may wait. A replica is at the end of its orders, and
/// the leader waits to hear of its link.
fn pause_after(request: &StoreRequest) -> Duration {
    match request {
        StoreRequest::Reach {
            goal: Goal::Primary(_) | Goal::Idle,
            ..
        } => NEXT_ORDER_WITHIN,
        StoreRequest::Reach { aspect, .. } if *aspect == Aspect::Position => NEXT_ORDER_WITHIN,
        StoreRequest::Reach { .. }
        | StoreRequest::Fence(_)
        | StoreRequest::Probe(_)
        | StoreRequest::Rebuild(_)
        | StoreRequest::Restart
        | StoreRequest::Verify => Duration::ZERO,
    }
}

/// The observation of an instance whose process is gone.
fn exited(last: Observation, why: &str) -> Observation {
    Observation {
        presence: Presence::Exited,
        health: Health::Failing,
        role: Observed::Nothing,
        stalled: Millis(0),
        writes: Writes::Unknown,
        note: Note::truncated(why),
        ..last
    }
}

/// Logs how a request has ended. A failure has no duration, so that the log recognizes its repeats.
fn log_result(
    service: &ServiceName,
    request: &StoreRequest,
    result: &Result<Proof, StoreError>,
    took: Duration,
) {
    let took_us = took.as_micros();
    let is_routine = matches!(request, StoreRequest::Probe(_))
        || matches!(request.of_primary(), Some((_, Aspect::Members)));
    match result {
        Ok(proof) if is_routine => {
            tracing::debug!(took_us, "{}", describe::outcome(service, request, proof));
        }
        Ok(proof) => tracing::info!(took_us, "{}", describe::outcome(service, request, proof)),
        Err(why @ StoreError::UnderWay { .. }) => {
            tracing::warn!(%why, "could not yet {}", describe::intention(service, request));
        }
        Err(why) => tracing::warn!(%why, "could not {}", describe::intention(service, request)),
    }
}

/// Awaits a call of the reconciler. Reports an exit of the process at once. An urgent order
/// interrupts the call.
async fn beside<T>(
    context: &mut TaskContext,
    mut doing: impl Future<Output = T> + Unpin,
    gives_way: fn(&Order) -> bool,
) -> Ended<T> {
    let slot = context.slot.clone();
    loop {
        tokio::select! {
            biased;
            presence = context.presence_changed() => {
                if context.notice(presence).await {
                    return Ended::Exited;
                }
            }
            next = slot.take_if(gives_way) => return Ended::Preempted(next),
            returned = &mut doing => return Ended::Returned(returned),
        }
    }
}
