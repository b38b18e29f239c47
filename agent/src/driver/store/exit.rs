//! Watches for the exit of an instance's process. It uses a connection that only waits and, on the same
//! machine, the process itself.
//!
//! Neither is enough alone. A child process that saves the data may keep the connection open after the exit.
//! A process in a container cannot be watched from outside. A closed connection is no proof of an exit,
//! because anyone may close it. The process has exited if its port refuses the next connection.

use std::time::Duration;

use tenure_core::Presence;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::super::pid::LocalProcess;
use super::super::presence::PresenceSender;
use super::StoreError;

/// The pause between attempts to reach a process that has exited: at first, and later.
const SOON: Duration = Duration::from_millis(20);
const LATER: Duration = Duration::from_millis(200);
const SOON_FOR: Duration = Duration::from_secs(5);
/// How many closed connections in a row the agent replaces without a pause.
///
/// An exiting process closes its connections before its port, so the port may still accept the next one. An
/// instance with too many clients also accepts and closes connections, so the agent pauses after a few.
const AT_ONCE_MAX: u32 = 3;

/// How to watch a kind of store through a connection that only waits.
pub trait Canary: Clone + Send + Sync + 'static {
    /// An idle connection to the store. Its end is a sign that the process may have exited.
    type Connection: Send;

    /// Connects. [`StoreError::Refused`] says that no process listens.
    fn connect(&self) -> impl Future<Output = Result<Self::Connection, StoreError>> + Send;

    /// Waits until the connection has ended. May be cancelled.
    fn ended(conn: &mut Self::Connection) -> impl Future<Output = ()> + Send;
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
        let mut ended = false;
        match canary.connect().await {
            Ok(conn) => {
                teller.say(Presence::Running);
                ended = until_it_ends::<C>(conn, &process).await;
                last_seen = Instant::now();
            }
            Err(StoreError::Refused) => {
                // Forget the old process. Otherwise its exit would be reported again after the next process
                // has started.
                process.send_replace(None);
            }
            Err(error) => {
                // An error message, such as "too many connections", proves that the process runs.
                teller.say(match error.is_answer() {
                    true => Presence::Running,
                    false => Presence::Unknown,
                });
                rest(&process, &teller, LATER).await;
                continue;
            }
        }
        if began.elapsed() >= SOON {
            followed_up = 0;
        }
        if ended && followed_up < AT_ONCE_MAX {
            followed_up += 1;
            continue;
        }
        if !ended {
            teller.say(Presence::Exited);
        }
        let soon = last_seen.elapsed() < SOON_FOR;
        rest(&process, &teller, if soon { SOON } else { LATER }).await;
    }
}

/// Waits for the first sign of an exit. True if the connection has ended, false if the process has exited.
async fn until_it_ends<C: Canary>(mut conn: C::Connection, process: &KnownProcess) -> bool {
    tokio::select! {
        () = gone(process) => false,
        () = C::ended(&mut conn) => true,
    }
}

/// Pauses, and reports an exit of the process at once.
async fn rest(process: &KnownProcess, teller: &PresenceSender, pause: Duration) {
    tokio::select! {
        () = sleep(pause) => {}
        () = gone(process) => teller.say(Presence::Exited),
    }
}

/// Waits until the known process has exited, and forgets it. Otherwise the agent could mistake the next process for the
/// old one.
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
