//! Accepts a proxy's connections, and forwards each to an instance.

mod probe;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;
use serde::Serialize;
use tenure_core::{Endpoint, InstanceRole, ServiceName, buckets};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::flow::{Flow, Release};
use super::listener::{Listener, Socket, keep_alive, reset};
use super::output_commit::{BEFORE_PAUSE, OutputCommit};
use super::refusal::{RefusalDelay, is_refusal};
use super::routes::Routes;
use crate::config::ProxyConfig;
use crate::driver::Barriers;

/// The timeout for connecting to one instance. After it, the proxy tries the next instance.
const CONNECT_WITHIN: Duration = Duration::from_millis(500);
/// The pause after a failure. New routes end it early.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

const NO_BARRIER: &str = "the durable proxy cannot check that writes are replicated, because no agent has reported which kind of store \
     the primary is. Start the primary's agent, or set durable = false, with which a failover can lose writes";

/// Why a connection cannot be forwarded to an instance.
#[derive(Debug, thiserror::Error)]
enum ConnectError {
    #[error(transparent)]
    Unreachable(#[from] crate::driver::net::ConnectionError),
    #[error("the instance lost its role or its health")]
    Dropped,
    #[error(
        "a durable proxy needs the driver {0}, which this program lacks. Add the driver, or set durable = false, with \
         which a failover can lose writes"
    )]
    NoDriver(String),
}

/// The counters of one proxy since the agent started. `/status` shows them.
#[derive(Debug, Serialize)]
pub(crate) struct Counters {
    pub(crate) listen: String,
    pub(crate) service: ServiceName,
    pub(crate) role: InstanceRole,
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
    /// Connections that were reset because no barrier covered an answer.
    pub(crate) unconfirmed: AtomicU64,
    #[serde(skip)]
    tested: Mutex<probe::Tested>,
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
            unconfirmed: 0.into(),
            tested: Mutex::default(),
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
            tracing::warn!(listen = self.listen, service = %self.service, count, "the proxy reset a client's connection ({why})");
        }
    }
}

/// One proxy.
pub(super) struct Proxy {
    config: ProxyConfig,
    routes: watch::Receiver<Routes>,
    counters: Arc<Counters>,
    refusal_delay: RefusalDelay,
    barriers: BTreeMap<&'static str, Barriers>,
    /// The output commit that new connections use, and its primary.
    output_commit: Mutex<Option<(Endpoint, Arc<OutputCommit>)>>,
}

/// The instance's side of one connection.
struct Upstream {
    target: Endpoint,
    stream: TcpStream,
    output_commit: Option<Arc<OutputCommit>>,
}

impl Proxy {
    pub(super) fn new(
        config: ProxyConfig,
        barriers: BTreeMap<&'static str, Barriers>,
        routes: watch::Receiver<Routes>,
        counters: Arc<Counters>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config,
            routes,
            counters,
            refusal_delay: RefusalDelay::default(),
            barriers,
            output_commit: Mutex::new(None),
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
        let Ok(Upstream {
            target,
            mut stream,
            output_commit,
        }) = connected
        else {
            let why = obstacle.as_deref().unwrap_or("no instance responds");
            self.counters.note_failure(&self.counters.timed_out, why);
            return None;
        };
        let ended = tokio::select! {
            biased;
            () = self.dropped(&target, output_commit.is_some()) => {
                self.counters.cut.fetch_add(1, Relaxed);
                None
            }
            copied = self.copy(client, &mut stream, output_commit.as_deref()) => copied.ok(),
        };
        if ended.is_none() {
            reset(stream.as_fd());
        }
        ended
    }

    /// Tries the targets until one accepts. `obstacle` says why the connection has to wait.
    async fn connect(&self, number: usize, obstacle: &mut Option<String>) -> Upstream {
        let (mut routes, mut tried) = (self.routes.clone(), 0);
        loop {
            if routes.has_changed().unwrap_or(false) {
                tried = 0;
            }
            let (target, durability) = {
                let routes = routes.borrow_and_update();
                (
                    routes.targets(number).nth(tried).cloned(),
                    routes.durability.clone(),
                )
            };
            let Some(target) = target else {
                if routes.borrow().lacks_barrier {
                    *obstacle = Some(NO_BARRIER.to_owned());
                }
                obstacle.get_or_insert_with(|| format!("no {} is available", self.config.role));
                tokio::select! {
                    Ok(()) = routes.changed() => {}
                    () = sleep(AGAIN_AFTER) => {}
                }
                tried = 0;
                continue;
            };
            let driver = durability.as_ref().map(|it| it.driver.as_str());
            let connected = tokio::select! {
                connected = self.connect_to(&target, driver, obstacle) => connected,
                () = self.dropped(&target, driver.is_some()) => Err(ConnectError::Dropped),
            };
            match connected {
                Ok(upstream) => return upstream,
                Err(why) => *obstacle = Some(format!("{target}: {why}")),
            }
            tried += 1;
        }
    }

    /// A barrier before the connection and one after an answer are of one epoch. So the answer is of that epoch too.
    async fn connect_to(
        &self,
        target: &Endpoint,
        driver: Option<&str>,
        obstacle: &mut Option<String>,
    ) -> Result<Upstream, ConnectError> {
        let output_commit = match driver {
            Some(driver) => Some(self.passed_output_commit(target, driver, obstacle).await?),
            None => None,
        };
        let stream = crate::driver::net::connect(target, Instant::now() + CONNECT_WITHIN).await?;
        let _works_without = keep_alive(stream.as_fd());
        let target = target.clone();
        Ok(Upstream {
            target,
            stream,
            output_commit,
        })
    }

    /// Waits until a barrier shows that the primary can confirm answers.
    async fn passed_output_commit(
        &self,
        target: &Endpoint,
        driver: &str,
        obstacle: &mut Option<String>,
    ) -> Result<Arc<OutputCommit>, ConnectError> {
        let barriers = self
            .barriers
            .get(driver)
            .ok_or_else(|| ConnectError::NoDriver(driver.to_owned()))?;
        loop {
            let output_commit = {
                let mut latest = self.output_commit.lock();
                latest.take_if(|(at, output_commit)| at != target || output_commit.is_closed());
                let new = || Arc::new(OutputCommit::new(|| barriers(target), self.routes.clone()));
                latest
                    .get_or_insert_with(|| (target.clone(), new()))
                    .1
                    .clone()
            };
            let mut passing = std::pin::pin!(output_commit.pass());
            loop {
                match timeout(AGAIN_AFTER, &mut passing).await {
                    Ok(Some(())) => return Ok(output_commit.clone()),
                    Ok(None) => break,
                    Err(_) => *obstacle = Some(format!("{target}: {}", output_commit.error())),
                }
            }
        }
    }

    /// Waits until connections to this instance must end. So must those that are not as durable as the policy says now.
    async fn dropped(&self, target: &Endpoint, is_durable: bool) {
        let mut routes = self.routes.clone();
        let must_end =
            |it: &Routes| !it.kept.contains(target) || it.durability.is_some() != is_durable;
        // An error means that the agent ends.
        let _ends = routes.wait_for(must_end).await;
    }

    async fn copy(
        &self,
        client: &mut dyn Socket,
        instance: &mut TcpStream,
        output_commit: Option<&OutputCommit>,
    ) -> io::Result<()> {
        let (mut answers, mut requests) = (Flow::default(), Flow::default());
        let refusal_delay = |answer: &[u8]| {
            let until = self.refusal_held_until(answer);
            (until.is_some() || output_commit.is_some()).then(|| self.held(until, output_commit))
        };
        let stop = |_: &[u8]| {
            let wait = || -> Release<'_> {
                Box::pin(async {
                    sleep(BEFORE_PAUSE).await;
                    Ok(())
                })
            };
            output_commit
                .is_some_and(OutputCommit::expects_pause)
                .then(wait)
        };
        // The instance has closed, but an idle client may never notice. It would keep its place among the connections.
        let mut abandoned = std::pin::pin!(async { sleep(self.config.wait).await });
        std::future::poll_fn(|context| {
            let answered = answers.poll(context, instance, client, refusal_delay)?;
            let asked = requests.poll(context, client, instance, stop)?;
            ready!(answered);
            match asked.is_ready() || abandoned.as_mut().poll(context).is_ready() {
                true => Poll::Ready(Ok(())),
                false => Poll::Pending,
            }
        })
        .await
    }

    fn refusal_held_until(&self, answer: &[u8]) -> Option<Instant> {
        (self.config.delay_refusals && is_refusal(answer)).then_some(())?;
        let epoch = self.routes.borrow().epoch?;
        self.refusal_delay.until(epoch, Instant::now())
    }

    fn held<'a>(
        &'a self,
        until: Option<Instant>,
        output_commit: Option<&'a OutputCommit>,
    ) -> Release<'a> {
        Box::pin(async move {
            if let Some(until) = until {
                sleep_until(until).await;
            }
            let Some(output_commit) = output_commit else {
                return Ok(());
            };
            let why = match timeout(self.config.wait, output_commit.pass()).await {
                Ok(Some(())) => return Ok(()),
                Ok(None) => "the primary was restarted or replaced".to_owned(),
                Err(_) => output_commit.error(),
            };
            let why = format!("a reply was withheld, because {why}");
            self.counters.note_failure(&self.counters.unconfirmed, &why);
            Err(io::Error::other(why))
        })
    }
}
