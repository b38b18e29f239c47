//! The task of one instance. It owns the driver, observes the instance, and carries out one order after the
//! other. A fence interrupts a running call.

mod slot;

pub(crate) use slot::{Order, Slot};

use std::sync::Arc;
use std::time::Duration;

use tenure_client::describe;
use tenure_core::agent::{Action, ActionError, ActionResult, Observation, Observed};
use tenure_core::{Epoch, Health, Millis, Note, Presence, ServiceName};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tracing::{Instrument, Span};

use crate::clock;
use crate::driver::{Driver, DriverError, PresenceWatch};

/// A message from the task about its instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InstanceMessage {
    pub(crate) service: ServiceName,
    pub(crate) what: InstanceEvent,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "the large variant is the frequent one, and a box would allocate for each"
)]
pub(crate) enum InstanceEvent {
    /// The driver's latest observation.
    TimedObservation(Observation),
    /// The result of an order.
    Done {
        action: u64,
        result: Result<ActionResult, ActionError>,
    },
}

/// One instance with its driver.
pub(crate) struct Instance {
    driver: Box<dyn Driver>,
    context: TaskContext,
}

/// What the task needs while a call of the driver is running.
struct TaskContext {
    service: ServiceName,
    slot: Arc<Slot>,
    tell: mpsc::Sender<InstanceMessage>,
    /// The interval between observations.
    pace: watch::Receiver<Millis>,
    presence: PresenceWatch,
    seen: Observation,
}

impl TaskContext {
    async fn tell(&self, what: InstanceEvent) {
        let service = self.service.clone();
        // The receiver is gone when the agent ends.
        let _ended = self.tell.send(InstanceMessage { service, what }).await;
    }

    async fn tell_seen(&mut self, seen: Observation) {
        if seen.shape() != self.seen.shape() {
            tracing::debug!(shape = %seen.shape(), service = %self.service, "the instance has changed");
        }
        self.seen = seen;
        self.tell(InstanceEvent::TimedObservation(self.seen.clone()))
            .await;
    }

    /// Reports an exit at once, without observing the instance. Returns whether it was an exit. Any other
    /// change needs an observation.
    async fn notice(&mut self, presence: Presence) -> bool {
        if presence != Presence::Exited {
            return false;
        }
        tracing::warn!("the instance's process is gone");
        let gone = Observation {
            presence,
            health: Health::Failing,
            role: Observed::Nothing,
            stalled: Millis(0),
            writes: tenure_core::Writes::Unknown,
            note: Note::new("the store's process has exited").unwrap_or_default(),
            ..self.seen.clone()
        };
        self.tell_seen(gone).await;
        true
    }

    fn pace(&self) -> Duration {
        Duration::from_millis(self.pace.borrow().0)
    }
}

/// How a call of the driver ended.
enum Ended<T> {
    Returned(T),
    /// A fence interrupted the call.
    Preempted(Order),
    /// The process exited during the call.
    Exited,
}

impl Instance {
    pub(crate) fn new(
        service: ServiceName,
        mut driver: Box<dyn Driver>,
        slot: Arc<Slot>,
        tell: mpsc::Sender<InstanceMessage>,
        pace: watch::Receiver<Millis>,
    ) -> Self {
        let presence = driver.presence();
        Self {
            driver,
            context: TaskContext {
                service,
                slot,
                tell,
                pace,
                presence,
                seen: Observation::nothing(),
            },
        }
    }

    /// Runs until its future is dropped.
    pub(crate) async fn run(mut self) {
        let mut look_at = Instant::now();
        let mut span = self.span(None);
        loop {
            let context = &mut self.context;
            let slot = context.slot.clone();
            let mut order = tokio::select! {
                biased;
                presence = context.presence.changed() => {
                    context.notice(presence).instrument(span.clone()).await;
                    look_at = Instant::now();
                    continue;
                }
                order = slot.take() => Some(order),
                () = sleep_until(look_at) => self.look().instrument(span.clone()).await,
            };
            let hurry = self.driver.look_again_within().unwrap_or(Duration::MAX);
            look_at = Instant::now() + self.context.pace().min(hurry);
            while let Some(next) = order {
                span = self.span(Some(next.epoch));
                order = self.carry_out(next).instrument(span.clone()).await;
                look_at = Instant::now();
            }
        }
    }

    /// The span of the log. The leader uses the same span, so one search finds a failover in all logs.
    ///
    /// It has the highest level. With a lower one, `--log warn` would print warnings without their service.
    fn span(&self, epoch: Option<Epoch>) -> Span {
        tracing::error_span!("service", service = %self.context.service, epoch = epoch.map(|it| it.0))
    }

    /// Observes the instance, and reports the result. Returns the fence if one interrupted the observation.
    async fn look(&mut self) -> Option<Order> {
        self.driver
            .set_maintenance(self.context.slot.is_in_maintenance());
        loop {
            match beside(&mut self.context, self.driver.observe(), Order::is_fence).await {
                Ended::Returned(seen) => {
                    self.context.tell_seen(seen).await;
                    return None;
                }
                Ended::Preempted(fence) => return Some(fence),
                // The observation may be from before the exit. Observe again.
                Ended::Exited => {}
            }
        }
    }

    /// Carries out an order, and reports the result. Returns the order that interrupted it, if one did.
    async fn carry_out(&mut self, order: Order) -> Option<Order> {
        let action = order.action;
        if let Some(why) = self.too_late(&order) {
            let result = Err(ActionError::Refused(Note::truncated(why)));
            self.context
                .tell(InstanceEvent::Done { action, result })
                .await;
            return None;
        }
        self.driver
            .set_maintenance(self.context.slot.is_in_maintenance());
        let gives_way = order.gives_way();
        let began = Instant::now();
        let context = &mut self.context;
        let doing = self.driver.act(order.what.clone());
        tokio::pin!(doing);
        let ended = loop {
            match beside(context, doing.as_mut(), gives_way).await {
                // The action continues. It ends by itself within a bounded time.
                Ended::Exited => {}
                ended @ (Ended::Returned(_) | Ended::Preempted(_)) => break ended,
            }
        };
        let service = &self.context.service;
        let result = match ended {
            Ended::Returned(result) => result,
            Ended::Preempted(next) => {
                let abandoned = describe::intention(service, &order.what);
                let urgent = describe::intention(service, &next.what);
                tracing::info!("stopped trying to {abandoned}, in order to {urgent}");
                return Some(next);
            }
            Ended::Exited => return None,
        };
        log_result(service, &order.what, &result, began.elapsed());
        let result = result.map_err(|why| ActionError::from(&why));
        self.context
            .tell(InstanceEvent::Done { action, result })
            .await;
        None
    }

    /// Why an order must not begin any more. None if it may.
    fn too_late(&self, order: &Order) -> Option<&'static str> {
        if order.until.is_some_and(|until| clock::now() >= until) {
            return Some("the lease expired before the action started");
        }
        let is_restarted = order.run != 0 && order.run != self.context.seen.run;
        is_restarted.then_some("the instance was restarted since this action was issued")
    }
}

/// Logs how an action has ended. A failure has no duration, so that the log recognizes its repeats.
fn log_result(
    service: &ServiceName,
    action: &Action,
    result: &Result<ActionResult, DriverError>,
    took: Duration,
) {
    let took_us = took.as_micros();
    match result {
        Ok(routine @ (ActionResult::Sees(_) | ActionResult::Permits(_))) => {
            tracing::debug!(took_us, "{}", describe::outcome(service, action, routine));
        }
        Ok(result) => tracing::info!(took_us, "{}", describe::outcome(service, action, result)),
        Err(why @ DriverError::UnderWay { .. }) => {
            tracing::warn!(%why, "could not yet {}", describe::intention(service, action));
        }
        Err(why) => tracing::warn!(%why, "could not {}", describe::intention(service, action)),
    }
}

/// Awaits a call of the driver. Reports an exit of the process at once. An urgent order interrupts the call.
async fn beside<T>(
    context: &mut TaskContext,
    mut doing: impl Future<Output = T> + Unpin,
    gives_way: fn(&Order) -> bool,
) -> Ended<T> {
    let slot = context.slot.clone();
    loop {
        tokio::select! {
            biased;
            presence = context.presence.changed() => {
                if context.notice(presence).await {
                    return Ended::Exited;
                }
            }
            next = slot.take_if(gives_way) => return Ended::Preempted(next),
            returned = &mut doing => return Ended::Returned(returned),
        }
    }
}
