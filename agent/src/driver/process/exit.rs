//! Watches for the exit of an instance's process. It uses a connection that only waits and, on the
//! same machine, the process itself.
//!
//! Neither is enough alone. A child process that saves the data may keep the connection open after
//! the exit. A process in a container cannot be watched from outside. A closed connection is no
//! proof of an exit, because anyone may close it. So the signs of an exit are a port that refuses
//! the next connection, and a process that is gone. Only the store knows whether such a sign proves
//! that no write can succeed any more.

use std::time::Duration;

use tenure_core::failover::Presence;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::pid::LocalProcess;
use crate::driver::net::ConnectionError;
use tenure_client::store::PresenceSender;

/// The pause between attempts to reach a process that has exited: at first, and later.
const SOON: Duration = Duration::from_millis(20);
const LATER: Duration = Duration::from_millis(200);
const SOON_FOR: Duration = Duration::from_secs(5);
/// How many closed connections in a row the agent replaces without a pause.
///
/// An exiting process closes its connections before its port, so the port may still accept the next
/// one. An instance with too many clients also accepts and closes connections, so the agent pauses
/// after a few.
const AT_ONCE_MAX: u32 = 3;

/// Something that suggests that a store has exited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitSign {
    /// The store's port refuses connections.
    PortRefuses,
    /// The process that listened on the port is gone.
    ProcessGone,
}

/// How to watch a kind of store through a connection that only waits.
pub trait Canary: Clone + Send + Sync + 'static {
    /// An idle connection to the store. Its end is a sign that the process may have exited.
    type Connection: Send;

    /// Connects. [`ConnectionError::Refused`] says that no process listens.
    fn connect(&self) -> impl Future<Output = Result<Self::Connection, ConnectionError>> + Send;

    /// Waits until the connection has ended. May be cancelled.
    fn ended(conn: &mut Self::Connection) -> impl Future<Output = ()> + Send;

    /// Whether the store has exited, given this sign. The leader takes a yes as proof of a fence,
    /// so nothing of the store may be able to complete a write any more. A store whose child
    /// processes commit on their own must see them gone too. After a no, the agent asks again while
    /// the port refuses. Returns within a bounded time.
    fn proves_exit(&self, sign: ExitSign) -> impl Future<Output = bool> + Send;
}

/// The task that watches for the exit. Dropping this value stops the task.
#[derive(Debug)]
pub struct ExitWatch {
    watching: JoinHandle<()>,
    process: KnownProcess,
}

type KnownProcess = watch::Sender<Option<LocalProcess>>;

impl Drop for ExitWatch {
    fn drop(&mut self) {
        self.watching.abort();
    }
}

impl ExitWatch {
    pub fn start(canary: impl Canary, teller: PresenceSender) -> Self {
        let process = KnownProcess::new(None);
        let watching = tokio::spawn(watch_over(canary, teller, process.clone()));
        Self { watching, process }
    }

    /// Sets the process to watch. None if it does not run on this machine.
    pub fn is(&self, process: Option<LocalProcess>) {
        self.process.send_replace(process);
    }

    pub fn process(&self) -> Option<LocalProcess> {
        self.process.borrow().clone()
    }
}

async fn watch_over<C: Canary>(canary: C, teller: PresenceSender, process: KnownProcess) {
    let mut last_seen = Instant::now();
    let mut followed_up = 0;
    loop {
        let began = Instant::now();
        let sign = match canary.connect().await {
            Ok(conn) => {
                teller.say(Presence::Running);
                let sign = until_it_ends::<C>(conn, &process).await;
                last_seen = Instant::now();
                sign
            }
            Err(ConnectionError::Refused) => {
                // Forget the old process. Otherwise its exit would be reported again after the next
                // process has started.
                process.send_replace(None);
                Some(ExitSign::PortRefuses)
            }
            Err(error) => {
                // An error message, such as "too many connections", proves that the process runs.
                teller.say(match error.is_answer() {
                    true => Presence::Running,
                    false => Presence::Unknown,
                });
                rest(&canary, &process, &teller, LATER).await;
                continue;
            }
        };
        if began.elapsed() >= SOON {
            followed_up = 0;
        }
        if sign.is_none() && followed_up < AT_ONCE_MAX {
            followed_up += 1;
            continue;
        }
        if let Some(sign) = sign {
            tell_of(sign, &canary, &teller).await;
        }
        let soon = last_seen.elapsed() < SOON_FOR;
        rest(&canary, &process, &teller, if soon { SOON } else { LATER }).await;
    }
}

/// Waits for the first sign of an exit. None if only the connection has ended.
async fn until_it_ends<C: Canary>(
    mut conn: C::Connection,
    process: &KnownProcess,
) -> Option<ExitSign> {
    tokio::select! {
        () = gone(process) => Some(ExitSign::ProcessGone),
        () = C::ended(&mut conn) => None,
    }
}

async fn tell_of(sign: ExitSign, canary: &impl Canary, teller: &PresenceSender) {
    teller.say(if canary.proves_exit(sign).await {
        Presence::Exited
    } else {
        Presence::Unknown
    });
}

/// Pauses, and reports an exit of the process at once.
async fn rest(
    canary: &impl Canary,
    process: &KnownProcess,
    teller: &PresenceSender,
    pause: Duration,
) {
    tokio::select! {
        () = sleep(pause) => {}
        () = gone(process) => tell_of(ExitSign::ProcessGone, canary, teller).await,
    }
}

/// Waits until the known process has exited, and forgets it. Otherwise the agent could mistake the
/// next process for the old one.
async fn gone(process: &KnownProcess) {
    let mut known = process.subscribe();
    let dead = gone_of(&mut known).await;
    process.send_if_modified(|process| process.take_if(|process| process.id == dead).is_some());
}

/// Waits until the known process has exited. Returns its id.
async fn gone_of(known: &mut watch::Receiver<Option<LocalProcess>>) -> i32 {
    loop {
        let process = known.borrow_and_update().clone();
        let ends = async {
            match process {
                Some(process) => {
                    process.gone().await;
                    process.id
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            dead = ends => return dead,
            changed = known.changed() => if changed.is_err() {
                return std::future::pending().await;
            },
        }
    }
}
