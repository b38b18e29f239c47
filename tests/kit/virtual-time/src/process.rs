//! Simulated processes. Each is a runtime of its own, so that a kill ends all its tasks at once.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::File;
use std::rc::Rc;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{advance, sleep};

use crate::{clock, log};

thread_local! {
    /// The live processes of this thread's simulation, in the order of their starts.
    static ALL: RefCell<BTreeMap<u64, Rc<Tasks>>> = const { RefCell::new(BTreeMap::new()) };
    static STARTED: Cell<u64> = const { Cell::new(0) };
}

/// A process of the simulation. Dropping it is like SIGKILL: its tasks are dropped wherever they
/// wait, and its connections and ports close. Its files stay.
///
/// Its methods panic on any thread but the simulation's.
#[derive(Debug)]
pub struct Process {
    id: u64,
}

impl Process {
    /// Starts a process without tasks. Its log goes to `log`, or else to the test's output.
    ///
    /// # Panics
    /// Outside [`run`](crate::run).
    #[must_use]
    pub fn start(log: Option<File>) -> Self {
        assert!(crate::is_running(), "this test needs virtual time");
        let id = STARTED.replace(STARTED.get() + 1);
        let tasks = Rc::new(Tasks {
            local: RefCell::new(Some(LocalSet::new())),
            runtime: Some(paused_runtime()),
            log: log.map(Rc::new),
            is_frozen: Cell::new(false),
        });
        ALL.with_borrow_mut(|all| all.insert(id, tasks));
        Self { id }
    }

    /// Runs a task in this process. The tasks that it spawns belong to the process too.
    pub fn spawn<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
        let tasks = self.tasks();
        let local = tasks.local.borrow();
        local.as_ref().expect("it lives").spawn_local(task)
    }

    /// Runs a task in this process, and waits for its result. A panic of the task is passed on.
    pub async fn call<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> T {
        match self.spawn(task).await {
            Ok(result) => result,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }

    /// Stops all tasks, as SIGSTOP does. The connections stay open, and new ones are queued.
    pub fn freeze(&self) {
        self.tasks().is_frozen.set(true);
    }

    /// Resumes a frozen process. Its clocks have gone on meanwhile.
    pub fn thaw(&self) {
        self.tasks().is_frozen.set(false);
    }

    /// Puts this process's wall clock ahead of the others, or behind them if `seconds` is negative.
    pub fn set_wall_ahead(&self, seconds: i64) {
        clock::set_wall_ahead(self.tasks().runtime().handle().id(), seconds);
    }

    fn tasks(&self) -> Rc<Tasks> {
        let tasks = ALL.with_borrow(|all| all.get(&self.id).cloned());
        tasks.expect("a simulated process is used within its simulation")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The tasks may own processes too, so they are dropped after the borrow has ended.
        let tasks = ALL.with_borrow_mut(|all| all.remove(&self.id));
        drop(tasks);
    }
}

struct Tasks {
    /// This and `runtime` are None only during the drop.
    local: RefCell<Option<LocalSet>>,
    runtime: Option<Runtime>,
    log: Option<Rc<File>>,
    is_frozen: Cell<bool>,
}

impl Tasks {
    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("it lives")
    }

    fn run(&self, from: Duration, to: Duration) {
        let local = self.local.borrow();
        let local = local.as_ref().expect("it lives");
        log::to(self.log.clone(), || {
            self.runtime().block_on(async {
                // After a freeze the clock jumps. Otherwise the process would live through the
                // time that it has missed.
                let missed = from.saturating_sub(now());
                if !missed.is_zero() {
                    advance(missed).await;
                }
                local.run_until(sleep(to.saturating_sub(now()))).await;
            });
        });
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else {
            return;
        };
        log::to(self.log.clone(), || {
            let within = runtime.enter();
            drop(self.local.take());
            drop(within);
            // A plain drop is not allowed within another runtime, such as the test's.
            runtime.shutdown_background();
        });
    }
}

/// The time by the calling runtime's clock.
pub(crate) fn now() -> Duration {
    clock::elapsed().expect("the clocks are simulated")
}

/// A runtime whose clock jumps to the next timer whenever all its tasks wait. It has no driver for
/// real sockets, signals or child processes, so any use of them panics and cannot make a test
/// flaky.
pub(crate) fn paused_runtime() -> Runtime {
    let mut builder = Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build();
    runtime.expect("a runtime without IO needs nothing of the system")
}

/// Lets each process that is not frozen run from one time of the simulation to a later one.
pub(crate) fn run_all(from: Duration, to: Duration) {
    for id in ALL.with_borrow(|all| Vec::from_iter(all.keys().copied())) {
        // An earlier process may have killed this one.
        let tasks = ALL.with_borrow(|all| all.get(&id).cloned());
        if let Some(tasks) = tasks.filter(|tasks| !tasks.is_frozen.get()) {
            tasks.run(from, to);
        }
    }
}
