//! Accepts a proxy's connections, and forwards each to an instance.

use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use prometheus_client::metrics::histogram::Histogram;
use serde::Serialize;
use tenure_core::{Endpoint, Role, ServiceName, buckets};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::flow::Flow;
use super::listener::{Listener, Socket, keep_alive, reset};
use super::refusal::{Hold, is_refusal};
use super::routes::Routes;
use crate::config::ProxyConfig;

/// The timeout for connecting to one instance. After it, the proxy tries the next instance.
const CONNECT_WITHIN: Duration = Duration::from_millis(500);
/// The pause after a failure. New routes end it early.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The counters of one proxy since the agent started. `/status` shows them.
#[derive(Debug, Serialize)]
pub(crate) struct Counters {
    pub(crate) listen: String,
    pub(crate) service: ServiceName,
    pub(crate) role: Role,
    /// The open connections, including those that wait.
    pub(crate) connections: AtomicU64,
    pub(crate) accepted: AtomicU64,
    /// Connections beyond `connections_max`.
    pub(crate) refused: AtomicU64,
    /// Connections that were reset because their instance lost its role or its health.
    pub(crate) cut: AtomicU64,
    /// Connections that had to wait for an instance, and the sum of their waits in microseconds.
    pub(crate) waited: AtomicU64,
    pub(crate) waited_us: AtomicU64,
    #[serde(skip)]
    pub(crate) waits: Histogram,
    /// Connections that timed out while they waited for an instance.
    pub(crate) timed_out: AtomicU64,
}

impl Counters {
    pub(crate) fn new(config: &ProxyConfig) -> Arc<Self> {
        Arc::new(Self {
            listen: config.listen.clone(),
            service: config.service.clone(),
            role: config.role,
            connections: 0.into(),
            accepted: 0.into(),
            refused: 0.into(),
            cut: 0.into(),
            waited: 0.into(),
            waited_us: 0.into(),
            waits: Histogram::new(buckets::outage().map(|it| it.as_secs_f64())),
            timed_out: 0.into(),
        })
    }

    fn note_wait(&self, took: Duration) {
        self.waits.observe(took.as_secs_f64());
        self.waited.fetch_add(1, Relaxed);
        self.waited_us
            .fetch_add(u64::try_from(took.as_micros()).unwrap_or(0), Relaxed);
    }

    /// Counts a failed connection. Logs ever fewer of them, so that a flood cannot fill the log.
    fn note_failure(&self, counter: &AtomicU64, why: &str) {
        let count = counter.fetch_add(1, Relaxed) + 1;
        if count.is_power_of_two() {
            tracing::warn!(listen = self.listen, service = %self.service, count, "a proxy reset a connection: {why}");
        }
    }
}

/// One proxy.
pub(super) struct Proxy {
    config: ProxyConfig,
    routes: watch::Receiver<Routes>,
    counters: Arc<Counters>,
    hold: Hold,
}

impl Proxy {
    pub(super) fn new(
        config: ProxyConfig,
        routes: watch::Receiver<Routes>,
        counters: Arc<Counters>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config,
            routes,
            counters,
            hold: Hold::default(),
        })
    }

    /// Accepts connections until its future is dropped.
    pub(super) async fn serve(self: Arc<Self>, listener: Listener) {
        let counters = &self.counters;
        loop {
            let Ok(mut client) = listener.accept().await else {
                sleep(AGAIN_AFTER).await;
                continue;
            };
            if counters.connections.load(Relaxed) >= self.config.connections_max {
                counters.note_failure(&counters.refused, "connections_max is reached");
                reset(client.as_fd());
                continue;
            }
            counters.connections.fetch_add(1, Relaxed);
            let number = counters.accepted.fetch_add(1, Relaxed) as usize;
            let proxy = self.clone();
            tokio::spawn(async move {
                if proxy.carry(&mut *client, number).await.is_none() {
                    reset(client.as_fd());
                }
                proxy.counters.connections.fetch_sub(1, Relaxed);
            });
        }
    }

    /// Forwards one connection until it closes. None if the connection did not close cleanly.
    async fn carry(&self, client: &mut dyn Socket, number: usize) -> Option<()> {
        let (began, mut obstacle) = (Instant::now(), None);
        let connected = timeout(self.config.wait, self.connect(number, &mut obstacle)).await;
        if obstacle.is_some() {
            self.counters.note_wait(began.elapsed());
        }
        let Ok((target, mut instance)) = connected else {
            let why = obstacle.as_deref().unwrap_or("no instance answers");
            self.counters.note_failure(&self.counters.timed_out, why);
            return None;
        };
        let ended = tokio::select! {
            biased;
            () = self.dropped(&target) => {
                self.counters.cut.fetch_add(1, Relaxed);
                None
            }
            copied = self.copy(client, &mut instance) => copied.ok(),
        };
        if ended.is_none() {
            reset(instance.as_fd());
        }
        ended
    }

    /// Tries the targets until one accepts. `obstacle` says why the connection has to wait.
    async fn connect(&self, number: usize, obstacle: &mut Option<String>) -> (Endpoint, TcpStream) {
        let (mut routes, mut tried) = (self.routes.clone(), 0);
        loop {
            if routes.has_changed().unwrap_or(false) {
                tried = 0;
            }
            let target = routes
                .borrow_and_update()
                .targets(number)
                .nth(tried)
                .cloned();
            let Some(target) = target else {
                obstacle.get_or_insert_with(|| format!("no {} serves", self.config.role));
                tokio::select! {
                    Ok(()) = routes.changed() => {}
                    () = sleep(AGAIN_AFTER) => {}
                }
                tried = 0;
                continue;
            };
            let connected = tokio::select! {
                connected = crate::driver::connect(&target, Instant::now() + CONNECT_WITHIN) => connected,
                () = self.dropped(&target) => Err("it no longer serves".to_owned()),
            };
            match connected {
                Ok(stream) => {
                    let _works_without = keep_alive(stream.as_fd());
                    return (target, stream);
                }
                Err(why) => *obstacle = Some(format!("{target}: {why}")),
            }
            tried += 1;
        }
    }

    /// Waits until connections to this instance must end.
    async fn dropped(&self, target: &Endpoint) {
        let mut routes = self.routes.clone();
        // An error means that the agent ends.
        let _ends = routes.wait_for(|it| !it.kept.contains(target)).await;
    }

    async fn copy(&self, client: &mut dyn Socket, instance: &mut TcpStream) -> io::Result<()> {
        let (mut answers, mut requests) = (Flow::default(), Flow::default());
        let hold = |answer: &[u8]| {
            (self.config.delay_refusals && is_refusal(answer)).then_some(())?;
            let epoch = self.routes.borrow().epoch?;
            self.hold.until(epoch, Instant::now())
        };
        std::future::poll_fn(|context| {
            let answered = answers.poll(context, instance, client, hold)?;
            let asked = requests.poll(context, client, instance, |_| None)?;
            match answered.is_ready() && asked.is_ready() {
                true => Poll::Ready(Ok(())),
                false => Poll::Pending,
            }
        })
        .await
    }
}
