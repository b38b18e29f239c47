//! A writer that behaves like an application: it follows the primary and retries each write until
//! it is acknowledged.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::{Notify, RwLock, watch};

use super::follower::Named;
use super::moment::Moment;
use super::trace::{Outcome, Shared};
use crate::Error;

/// The pause after a refusal or a failed connection.
const RETRY: Duration = Duration::from_millis(1);
/// The pause of a resting writer, between two writes and before a retry.
const REST: Duration = Duration::from_millis(25);

/// How a writer talks to one kind of store. The writer's name and a number identify each write.
pub trait Protocol: Copy + Send + 'static {
    /// An open connection.
    type Connection: Send + 'static;
    /// Whether the writer pauses before it reconnects after [`Outcome::Unknown`].
    const PAUSES_AFTER_UNKNOWN: bool;

    /// Connects, within a time limit.
    fn connect(address: SocketAddr) -> impl Future<Output = Option<Self::Connection>> + Send;

    /// Sends one write, within a time limit. A retry is safe.
    fn write(
        self,
        connection: &mut Self::Connection,
        writer: &str,
        number: u64,
    ) -> impl Future<Output = Outcome> + Send;

    /// Reads these writes back, and returns the numbers that the instance lacks.
    fn missing(
        address: SocketAddr,
        writer: &str,
        numbers: &[u64],
    ) -> impl Future<Output = Result<BTreeSet<u64>, Error>>;
}

pub(super) struct Writer<P: Protocol> {
    pub protocol: P,
    pub name: String,
    pub named: watch::Receiver<Named>,
    /// Notified when the named primary does not take a write.
    pub suspect: Arc<Notify>,
    /// The pause after an acknowledged write.
    pub pace: Duration,
    /// How many more attempts the group makes at `pace`. Afterwards the writers slow down to one
    /// attempt per [`REST`].
    pub busy_for: Arc<AtomicU64>,
    /// Each write of the group holds this lock for reading until it has an outcome.
    pub in_flight: Arc<RwLock<()>>,
    pub trace: Shared,
    pub connection: Option<(SocketAddr, P::Connection)>,
}

impl<P: Protocol> Writer<P> {
    /// Writes until the future is dropped.
    pub async fn run(mut self) {
        for number in 0..=u64::MAX {
            while self.attempt(number).await != Some(Outcome::Acknowledged) {}
            let pause = if self.take_turn() { self.pace } else { REST };
            tokio::time::sleep(pause).await;
        }
    }

    /// Whether the group still writes at full pace. Each call subtracts one from `busy_for`.
    fn take_turn(&self) -> bool {
        let one_less = |left: u64| left.checked_sub(1);
        self.busy_for.try_update(Relaxed, Relaxed, one_less).is_ok()
    }

    /// Tries a write once. Returns `None` if the writer could not connect, or the primary moved.
    async fn attempt(&mut self, number: u64) -> Option<Outcome> {
        let (address, mut open) = self.connect().await?;
        let (protocol, name, trace) = (self.protocol, self.name.clone(), self.trace.clone());
        let in_flight = self.in_flight.clone().read_owned().await;
        let mut write = Box::pin(async move {
            let sent = Moment::now();
            let outcome = protocol.write(&mut open, &name, number).await;
            trace.note(&outcome, number, address, sent);
            drop(in_flight);
            (outcome, open)
        });
        let (outcome, open) = tokio::select! {
            biased;
            done = &mut write => done,
            () = moved(&mut self.named, address) => {
                // The old primary may still acknowledge this write. Record its answer in the
                // background.
                tokio::spawn(write);
                return None;
            }
        };
        self.connection = (outcome != Outcome::Unknown).then_some((address, open));
        match outcome {
            Outcome::Acknowledged | Outcome::Unreplicated => {}
            Outcome::Unknown if !P::PAUSES_AFTER_UNKNOWN => self.suspect.notify_one(),
            Outcome::Unknown | Outcome::Refused(_) => self.pause().await,
        }
        Some(outcome)
    }

    /// Reuses or opens a connection to the named primary.
    async fn connect(&mut self) -> Option<(SocketAddr, P::Connection)> {
        let named = self.named.borrow_and_update().address;
        let mut open = self.connection.take().filter(|(to, _)| Some(*to) == named);
        if open.is_none()
            && let Some(address) = named
        {
            open = tokio::select! {
                biased;
                () = moved(&mut self.named, address) => return None,
                opened = P::connect(address) => named.zip(opened),
            };
        }
        if open.is_none() {
            self.pause().await;
        }
        open
    }

    /// Asks the follower for the primary, and waits for a change or for the next retry.
    async fn pause(&mut self) {
        self.suspect.notify_one();
        let pause = if self.take_turn() { RETRY } else { REST };
        tokio::select! {
            Ok(()) = self.named.changed() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Waits until another primary is named. "No primary" does not count, because the old primary may
/// still answer.
async fn moved(named: &mut watch::Receiver<Named>, address: SocketAddr) {
    let elsewhere = |named: &Named| named.address.is_some_and(|other| other != address);
    if named.wait_for(elsewhere).await.is_err() {
        std::future::pending::<()>().await;
    }
}
