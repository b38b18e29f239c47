//! Accepts a proxy's connections, and decides when each one waits, moves to another instance, or
//! ends.

mod admit;
mod borrow;
mod connect;
mod probe;
mod put_back;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::os::fd::AsFd as _;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::values::Endpoint;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::dialer::Dialer;
use super::gate::Gate;
use super::listener::{Listener, reset};
use super::output_commit::{BarrierState, Condition, Participant};
use super::refusal::{RefusalDelay, is_refusal};
use super::relay::{Downstream, Stop, Upstream};
use super::report::Counters;
use super::routes::Routes;
use super::vouchers::Vouchers;
use crate::config::ProxyConfig;
use crate::driver::{BarrierSource, Caching, Forward, Interruption, SessionActivity};

/// The pause after a failure. New routes end it early.
const AGAIN_AFTER: Duration = Duration::from_millis(100);
/// How long a draining proxy waits for replies that the instance has not sent. Job queues ask again
/// every few seconds.
const FINISHED_WITHIN: Duration = Duration::from_secs(6);
/// How much longer it waits for the replicas to confirm the last replies.
const DELIVERED_WITHIN: Duration = Duration::from_secs(30);

/// How long a client gets to close its other connections after the reset of a subscription, as a
/// worker of Celery does. A job that reached one of them just then would be lost.
const CLOSES_OTHERS_WITHIN: Duration = Duration::from_millis(250);

/// One proxy.
pub(super) struct Proxy {
    config: ProxyConfig,
    routes: watch::Receiver<Routes>,
    /// Weak, because the connections end only once nothing can change the routes any more.
    vouchers: Weak<Vouchers>,
    gate: Arc<Gate>,
    dialer: Arc<Dialer>,
    pub(super) counters: Mutex<Counters>,
    tested: Mutex<probe::Tested>,
    refusal_delay: RefusalDelay,
    barriers: BTreeMap<&'static str, BarrierSource>,
    /// The output commit that new connections use.
    output_commit: Mutex<Option<admit::LatestCommit>>,
    /// Tells that a primary has denied the login of the barriers.
    login_denied: Notify,
    /// When a switchover has last reset a subscriber.
    subscriber_reset_at: Mutex<Option<Instant>>,
    /// Each connection has a receiver.
    stage: watch::Sender<Stage>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Serving,
    /// No new request is forwarded, and a connection ends once its client has all replies.
    Draining,
    /// The instances are told to give up the requests that are still blocked.
    Closing,
}

/// What becomes of a client's connection when the one to its instance has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    Reconnect,
    Close,
    Reset,
    /// The client has gone.
    Abandoned,
}

/// What a connection must obey until the routes, the output commit or the stage change.
#[derive(Clone, Copy)]
struct Orders {
    /// Whether the instance has lost its role, its health or its data, or the connection lacks the
    /// barriers that it needs now.
    is_dropped: bool,
    condition: Condition,
    stage: Stage,
}

impl Orders {
    /// A request that waits in the proxy has certainly not run, whatever happens next.
    fn forward(self) -> Forward {
        if self.is_dropped || self.condition != Condition::default() || self.stage != Stage::Serving
        {
            return Forward::Unfinished;
        }
        Forward::All
    }
}

impl Proxy {
    pub(super) fn new(
        config: ProxyConfig,
        barriers: BTreeMap<&'static str, BarrierSource>,
        routes: watch::Receiver<Routes>,
        vouchers: Weak<Vouchers>,
        dialer: Arc<Dialer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config,
            routes,
            gate: vouchers
                .upgrade()
                .map_or_default(|vouchers| vouchers.gate.clone()),
            vouchers,
            dialer,
            counters: Mutex::default(),
            tested: Mutex::default(),
            refusal_delay: RefusalDelay::default(),
            barriers,
            output_commit: Mutex::new(None),
            login_denied: Notify::new(),
            subscriber_reset_at: Mutex::new(None),
            stage: watch::Sender::new(Stage::Serving),
        })
    }

    /// Accepts connections until its future is dropped.
    pub(super) async fn serve(self: Arc<Self>, listener: Listener) {
        loop {
            let Ok(socket) = listener.accept().await else {
                sleep(AGAIN_AFTER).await;
                continue;
            };
            let mut counters = self.counters.lock();
            if counters.connections >= self.config.connections_max {
                self.note_failure(&mut counters.refused, &"connections_max is reached");
                reset(socket.as_fd());
                continue;
            }
            let number = counters.accepted as usize;
            counters.connections += 1;
            counters.accepted += 1;
            let (proxy, mut stage) = (self.clone(), self.stage.subscribe());
            tokio::spawn(async move {
                let mut client = Downstream::new(socket, proxy.config.wait);
                let next = proxy.carry(&mut client, number, &mut stage).await;
                let flushed = timeout(
                    proxy.config.wait,
                    poll_fn(|context| client.poll_flush(context)),
                )
                .await;
                if next != Next::Close || flushed.is_err() {
                    reset(client.socket.as_fd());
                }
                proxy.counters.lock().connections -= 1;
            });
        }
    }

    /// Ends each connection once its client has all replies. Call this after the end of
    /// [`Self::serve`].
    pub(super) async fn drain(&self) {
        for (stage, within) in [
            (Stage::Draining, FINISHED_WITHIN),
            (Stage::Closing, DELIVERED_WITHIN),
        ] {
            self.stage.send_replace(stage);
            let _late = timeout(within, self.stage.closed()).await;
        }
    }

    /// Counts a failed connection. Logs ever fewer of them, so that a flood cannot fill the log.
    fn note_failure(&self, count: &mut u64, why: &dyn std::fmt::Display) {
        *count += 1;
        if count.is_power_of_two() {
            tracing::warn!(listen = self.config.listen, service = %self.config.service, count, "the proxy reset a client's connection ({why})");
        }
    }

    async fn carry(
        &self,
        client: &mut Downstream,
        number: usize,
        stage: &mut watch::Receiver<Stage>,
    ) -> Next {
        let Some(mut upstream) = Box::pin(self.wait_for_instance(client, number, stage)).await
        else {
            return Next::Reset;
        };
        if let Some(participant) = &upstream.participant {
            client.session = (participant.commit.new_session)();
            client.session.attach(participant.commit.primary());
        }
        loop {
            match self.relay(client, &mut upstream, stage).await {
                Next::Reconnect => {}
                Next::Abandoned => {
                    Box::pin(self.put_job_back(&*client.session, upstream, stage)).await;
                    return Next::Abandoned;
                }
                next @ (Next::Close | Next::Reset) => return next,
            }
            let participant = upstream.participant.as_ref();
            let was_recalled = participant.is_some_and(Participant::is_recalled);
            drop(upstream);
            match Box::pin(self.reconnect(client, number, stage)).await {
                Some(new) => upstream = new,
                None => return Next::Reset,
            }
            let reset_at = *self.subscriber_reset_at.lock();
            if let Some(reset_at) = reset_at.filter(|_| was_recalled) {
                sleep_until(reset_at + CLOSES_OTHERS_WITHIN).await;
            }
        }
    }

    async fn reconnect(
        &self,
        client: &mut Downstream,
        number: usize,
        stage: &mut watch::Receiver<Stage>,
    ) -> Option<Upstream> {
        if let Some(backoff) = client.backoff() {
            sleep(backoff).await;
        }
        let mut upstream = self.wait_for_instance(client, number, stage).await?;
        if let Some(participant) = &upstream.participant {
            client.session.attach(participant.commit.primary());
        }
        let restoring = client.session.restore(&mut upstream.stream);
        let restored = timeout(self.config.wait, restoring).await;
        if let Err(why) = restored.unwrap_or_else(|late| Err(late.into())) {
            let why = format!(
                "its session cannot be restored on {}: {why}",
                upstream.target
            );
            self.note_failure(&mut self.counters.lock().cut, &why);
            return None;
        }
        self.counters.lock().moved += 1;
        Some(upstream)
    }

    /// Moves bytes until the connection to this instance ends.
    async fn relay(
        &self,
        client: &mut Downstream,
        upstream: &mut Upstream,
        stage: &mut watch::Receiver<Stage>,
    ) -> Next {
        let mut routes = self.routes.clone();
        loop {
            let (is_dropped, is_leaving) = {
                let routes = routes.borrow_and_update();
                let is_dropped = routes.drops(&upstream.target, upstream.participant.is_some());
                let is_plain = routes.durability.is_none() && !is_dropped;
                let is_leaving = is_plain && !routes.is_final && upstream.awaits_borrowed_barrier();
                upstream.participant.take_if(|_| is_plain && !is_leaving);
                (is_dropped, is_leaving)
            };
            if upstream.participant.is_none() && !is_dropped {
                self.cover(upstream);
            }
            let mut condition = upstream
                .participant
                .as_ref()
                .map(|participant| participant.commit.condition());
            let orders = Orders {
                is_dropped,
                condition: condition
                    .as_ref()
                    .map(|condition| *condition.borrow())
                    .unwrap_or_default(),
                stage: *stage.borrow_and_update(),
            };
            if orders.stage == Stage::Closing {
                upstream.shut_down();
            }
            let moving = poll_fn(|context| {
                let stop = client.poll(context, upstream, orders.forward(), |answer| {
                    self.refusal_held_until(answer)
                });
                if orders.condition.is_switching {
                    client.recall(upstream);
                }
                match self.decide(stop, orders, client, upstream) {
                    Some(next) => Poll::Ready(Some(next)),
                    None if is_leaving && !upstream.awaits_borrowed_barrier() => Poll::Ready(None),
                    None => Poll::Pending,
                }
            });
            tokio::select! {
                biased;
                changed = routes.changed() => if changed.is_err() {
                    return Next::Reset;
                },
                _ = stage.changed() => {}
                Some(()) = async { condition.as_mut()?.changed().await.ok() } => {}
                next = moving => if let Some(next) = next {
                    return next;
                },
            }
        }
    }

    /// None while the connection goes on as it is.
    fn decide(
        &self,
        stop: Poll<Stop>,
        orders: Orders,
        client: &mut Downstream,
        upstream: &Upstream,
    ) -> Option<Next> {
        let Condition {
            is_switching,
            barriers,
        } = orders.condition;
        let otherwise = match stop {
            Poll::Ready(Stop::ClientGone) => {
                if client.has_requests() {
                    let why = "the client left while its request waited for the primary";
                    self.note_failure(&mut self.counters.lock().timed_out, &why);
                }
                return Some(Next::Abandoned);
            }
            Poll::Ready(Stop::Finished) => return Some(Next::Close),
            Poll::Ready(Stop::Rewound) => return Some(Next::Reconnect),
            Poll::Ready(Stop::InstanceClosed) => {
                self.suspect();
                Next::Close
            }
            Poll::Ready(Stop::InstanceBroke) => {
                self.suspect();
                Next::Reset
            }
            Poll::Pending if orders.is_dropped || barriers == BarrierState::Ended => Next::Reset,
            Poll::Pending if barriers == BarrierState::GivenUp && client.is_held_up(upstream) => {
                Next::Reset
            }
            Poll::Pending
                if matches!(barriers, BarrierState::Overdue | BarrierState::GivenUp)
                    && may_serve_stale_values(client, upstream) =>
            {
                let why = "it may cache values, and the primary may have been replaced";
                self.note_failure(&mut self.counters.lock().cut, &why);
                return Some(Next::Reset);
            }
            Poll::Pending => {
                return (orders.stage != Stage::Serving && client.is_answered(upstream))
                    .then_some(Next::Close);
            }
        };
        if is_switching && client.rewind(upstream, Interruption::Switchover) {
            return Some(Next::Reconnect);
        }
        if is_switching && client.session.is_subscribed() {
            *self.subscriber_reset_at.lock() = Some(Instant::now());
        }
        let mut counters = self.counters.lock();
        counters.cut += u64::from(orders.is_dropped);
        if let Some(participant) = &upstream.participant
            && !upstream.undelivered().is_empty()
        {
            let why = format!(
                "a reply was withheld, because {}",
                participant.commit.error()
            );
            self.note_failure(&mut counters.unconfirmed, &why);
        }
        Some(otherwise)
    }

    fn suspect(&self) {
        if let Some(vouchers) = self.vouchers.upgrade() {
            vouchers.suspect();
        }
    }

    /// Waits until connections to this instance must end.
    async fn dropped(&self, target: &Endpoint, is_durable: bool) {
        let mut routes = self.routes.clone();
        // An error means that the proxy ends.
        let _ends = routes
            .wait_for(|routes| routes.drops(target, is_durable))
            .await;
    }

    fn refusal_held_until(&self, answer: &[u8]) -> Option<Instant> {
        (self.config.delay_refusals && is_refusal(answer)).then_some(())?;
        let epoch = self.routes.borrow().epoch?;
        self.refusal_delay.until(epoch, Instant::now())
    }
}

/// Whether a client may take the silence of its connection for news that nothing has changed. A
/// client whose reply waits in the proxy is spared, because that reply may be a job.
fn may_serve_stale_values(client: &Downstream, upstream: &Upstream) -> bool {
    match client.session.caching() {
        Caching::No => false,
        Caching::Unknown => client.is_answered(upstream),
        Caching::Yes => {
            client.session.activity() == SessionActivity::Idle || upstream.undelivered().is_empty()
        }
    }
}
