//! Saves the agent's state on a separate thread. Otherwise a disk that hangs would keep the agent
//! from fencing.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tenure_client::runner::StateSaver;
use tenure_core::failover::agent::PersistentState;
use tokio::sync::watch;

use super::StateError;

/// The pause before a failed write is retried.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Writes the state so that a later agent process finds it.
pub(crate) trait Write:
    FnMut(&PersistentState) -> Result<(), StateError> + Send + 'static
{
}

impl<F: FnMut(&PersistentState) -> Result<(), StateError> + Send + 'static> Write for F {}

/// Takes the states that the thread has to save.
#[derive(Debug)]
pub(crate) struct StateWriter {
    shared: Arc<Shared>,
    progress: watch::Receiver<u64>,
    handed: u64,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    queue: Mutex<Queue>,
    /// Signals that a new state waits to be saved.
    put: Condvar,
    /// Signals the end of a write, or its failure.
    done: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    /// The latest state, if it is not written yet. It replaces all earlier ones.
    wanted: Option<(u64, PersistentState)>,
    written: u64,
    error: Option<String>,
    closed: bool,
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

impl StateWriter {
    /// Starts the thread, which saves each state with `write`.
    ///
    /// # Errors
    /// The system's error if it cannot start a thread.
    pub(crate) fn start(write: impl Write) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            queue: Mutex::default(),
            put: Condvar::new(),
            done: Condvar::new(),
        });
        let (tell, progress) = watch::channel(0);
        let its_desk = shared.clone();
        let thread = std::thread::Builder::new()
            .name("tenure-keeper".to_owned())
            .spawn(move || work(write, &its_desk, &tell))?;
        Ok(Self {
            shared,
            progress,
            handed: 0,
            thread: Some(thread),
        })
    }
}

impl StateSaver for StateWriter {
    fn keep(&mut self, kept: PersistentState) -> u64 {
        self.handed += 1;
        self.shared.queue().wanted = Some((self.handed, kept));
        self.shared.put.notify_one();
        self.handed
    }

    fn is_kept(&self, number: u64, within: Duration) -> bool {
        let mut queue = self.shared.queue();
        let open = |queue: &mut Queue| queue.written < number && queue.error.is_none();
        self.shared.done.wait_while_for(&mut queue, open, within);
        queue.written >= number
    }

    async fn progress(&mut self) {
        if self.progress.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    fn error(&self) -> Option<String> {
        self.shared.queue().error.clone()
    }
}

impl Drop for StateWriter {
    /// Waits until the last state is written, but gives up if the disk hangs.
    fn drop(&mut self) {
        self.shared.queue().closed = true;
        self.shared.put.notify_one();
        let settled = self.is_kept(self.handed, AGAIN_AFTER);
        if settled && let Some(thread) = self.thread.take() {
            let _ended = thread.join();
        }
    }
}

fn work(mut write: impl Write, shared: &Shared, tell: &watch::Sender<u64>) {
    while let Some((number, kept)) = next(shared) {
        let written = write(&kept);
        let mut queue = shared.queue();
        match written {
            Ok(()) => {
                if queue.error.take().is_some() {
                    tracing::info!("the agent can save its state again");
                }
                queue.written = number;
                drop(queue);
                tell.send_replace(number);
                shared.done.notify_all();
            }
            Err(why) => {
                let why = why.to_string();
                if queue.error.as_ref() != Some(&why) {
                    tracing::error!(
                        %why,
                        "the agent cannot save its state, so it accepts no new role and gives no pledges. Check the \
                         disk of its state_dir. Without pledges from its replicas, a primary may stop taking writes \
                         while Tenure has no leader"
                    );
                }
                queue.error = Some(why);
                queue.wanted.get_or_insert((number, kept));
                shared.done.notify_all();
                if queue.closed {
                    return;
                }
                drop(queue);
                std::thread::sleep(AGAIN_AFTER);
            }
        }
    }
}

/// Waits for the next state to write. None once the [`StateWriter`] is dropped.
fn next(shared: &Shared) -> Option<(u64, PersistentState)> {
    let mut queue = shared.queue();
    let idle = |queue: &mut Queue| queue.wanted.is_none() && !queue.closed;
    shared.put.wait_while(&mut queue, idle);
    queue.wanted.take()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Directory, StateFile};
    use tenure_core::failover::agent::PersistentService;
    use tenure_core::values::{Epoch, NodeId, ServiceName};

    fn kept(epoch: u64) -> PersistentState {
        let service = PersistentService {
            epoch: Epoch(epoch),
            ..PersistentService::default()
        };
        PersistentState {
            services: [(ServiceName::new("a").unwrap(), service)].into(),
            ..PersistentState::default()
        }
    }

    fn writer(mut file: StateFile) -> StateWriter {
        StateWriter::start(move |kept: &PersistentState| file.write(kept)).unwrap()
    }

    #[tokio::test]
    async fn the_latest_state_is_written() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        let open = || StateFile::open(&directory, "boot", NodeId(1), &[]).unwrap();
        let mut writer = writer(open().0);
        let bound = Duration::from_secs(30);
        for epoch in 1..=100 {
            let number = writer.keep(kept(epoch));
            if epoch % 10 == 0 {
                assert!(writer.is_kept(number, bound));
                assert_eq!(open().1, Some(kept(epoch)));
            }
        }
        tokio::time::timeout(bound, writer.progress())
            .await
            .unwrap();
        let last = writer.keep(kept(101));
        drop(writer);
        assert!(last > 100);
        assert_eq!(
            open().1,
            Some(kept(101)),
            "the last state is written on drop"
        );
    }

    #[test]
    fn a_failed_write_is_reported_and_retried() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        let (file, _) = StateFile::open(&directory, "boot", NodeId(1), &[]).unwrap();
        let mut writer = writer(file);
        let huge = (0..400).map(|at| {
            let name = format!("{}-{at:03}", "n".repeat(59));
            (
                ServiceName::new(&name).unwrap(),
                PersistentService::default(),
            )
        });
        let huge = PersistentState {
            services: huge.collect(),
            ..PersistentState::default()
        };
        let number = writer.keep(huge);
        assert!(!writer.is_kept(number, Duration::from_secs(30)));
        assert!(
            writer
                .error()
                .unwrap()
                .contains("the file has room for only")
        );
        let number = writer.keep(kept(2));
        let bound = std::time::Instant::now() + Duration::from_secs(30);
        while !writer.is_kept(number, Duration::from_millis(1)) {
            assert!(std::time::Instant::now() < bound, "never written");
        }
        assert_eq!(writer.error(), None);
    }
}
