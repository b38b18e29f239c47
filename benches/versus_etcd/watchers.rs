//! How long a change takes to reach the last of many watchers, each on a connection of its own.

use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::echo::EchoProcess;
use crate::error::{BenchError, CallError};
use crate::system::Cluster;
use crate::wire::{Numbers, WATCHED_KEY};

const OPENED_AT_ONCE: usize = 32;
const CHANGE_BOUND: Duration = Duration::from_secs(30);
/// A reserve of file descriptors for other sockets, files and pipes.
const OTHER_DESCRIPTORS: u64 = 500;

type Arrival = Result<(u64, Instant), CallError>;

/// Lets this process and the members it starts later open a socket per watcher.
pub fn raise_descriptor_limit(watchers: usize) -> Result<(), BenchError> {
    let wanted = u64::try_from(watchers)
        .unwrap_or(u64::MAX)
        .saturating_add(OTHER_DESCRIPTORS);
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= wanted) {
        return Ok(());
    }
    let raised = Rlimit {
        current: Some(wanted),
        maximum: limit.maximum,
    };
    setrlimit(Resource::Nofile, raised).map_err(|_refused| BenchError::Descriptors {
        wanted,
        watchers,
        limit: limit.maximum.or(limit.current).unwrap_or(u64::MAX),
    })
}

/// For each of `changes` writes, the time from sending until the last watcher receives it.
pub async fn run(
    cluster: &mut Cluster,
    watchers: usize,
    changes: u64,
) -> Result<Vec<Duration>, BenchError> {
    let leader = cluster.settled().await?;
    let addresses = cluster.addresses();
    let mut writer = cluster.connect(&addresses[leader]).await?;
    let watch = async |watcher: usize| {
        let mut connection = cluster
            .connect(&addresses[watcher % addresses.len()])
            .await?;
        let changes = connection.watch(WATCHED_KEY).await.map_err(not_opened)?;
        Ok(stream::unfold(changes, async |mut changes| {
            Some((changes.next().await, changes))
        })
        .boxed())
    };
    measure(watchers, watch, changes, async |number| {
        writer.write(WATCHED_KEY, number).await
    })
    .await
}

/// Like [`run`], with one server that has neither consensus nor state. No system with gRPC is much
/// faster on this machine.
pub async fn bare(
    server: &EchoProcess,
    watchers: usize,
    changes: u64,
) -> Result<Vec<Duration>, BenchError> {
    let mut writer = server.connect().await?;
    let watch = async |_| server.connect().await?.overhear().await.map_err(not_opened);
    measure(watchers, watch, changes, async |number| {
        writer.announce(number).await
    })
    .await
}

fn not_opened(source: CallError) -> BenchError {
    BenchError::Call {
        what: "opening a watch",
        source,
    }
}

async fn measure(
    watchers: usize,
    watch: impl AsyncFn(usize) -> Result<Numbers, BenchError>,
    changes: u64,
    mut write: impl AsyncFnMut(u64) -> Result<(), CallError>,
) -> Result<Vec<Duration>, BenchError> {
    let write_failed = |source| BenchError::Call {
        what: "a write to the watched key",
        source,
    };
    write(0).await.map_err(write_failed)?;
    let (arrivals, mut arrived) = mpsc::unbounded_channel();
    let mut tasks = JoinSet::new();
    let mut opened = stream::iter(0..watchers)
        .map(|watcher| watch(watcher))
        .buffer_unordered(OPENED_AT_ONCE);
    while let Some(numbers) = opened.try_next().await? {
        tasks.spawn(report(numbers, arrivals.clone()));
    }
    let mut durations = Vec::new();
    for number in 1..=changes {
        let sent = Instant::now();
        write(number).await.map_err(write_failed)?;
        durations.push(last_arrival(&mut arrived, watchers, number).await? - sent);
    }
    Ok(durations)
}

async fn report(mut numbers: Numbers, arrivals: mpsc::UnboundedSender<Arrival>) {
    while let Some(number) = numbers.next().await {
        let over = number.is_err();
        if arrivals
            .send(number.map(|number| (number, Instant::now())))
            .is_err()
            || over
        {
            return;
        }
    }
}

async fn last_arrival(
    arrived: &mut mpsc::UnboundedReceiver<Arrival>,
    watchers: usize,
    wanted: u64,
) -> Result<Instant, BenchError> {
    let deadline = tokio::time::Instant::now() + CHANGE_BOUND;
    let mut have = 0;
    let mut last = None;
    while have < watchers {
        let Ok(Some(arrival)) = tokio::time::timeout_at(deadline, arrived.recv()).await else {
            return Err(BenchError::TooLate {
                what: format!("change {wanted} at all {watchers} watchers"),
                bound: CHANGE_BOUND,
                last: format!("{have} watchers have it"),
            });
        };
        let (number, at) = arrival.map_err(|source| BenchError::Call {
            what: "a watch",
            source,
        })?;
        if number == wanted {
            have += 1;
            last = last.max(Some(at));
        }
    }
    Ok(last.unwrap_or_else(Instant::now))
}
