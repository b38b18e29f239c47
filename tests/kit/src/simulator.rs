//! Lets a test stand in for the operating system when the testkit starts `tenure`.
//!
//! `tests/cluster/simulated/mod.rs` has the implementations. They cannot be part of the testkit,
//! because the benchmarks would then measure a program with tokio's test clock compiled in.

use std::cell::Cell;
use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::process::{Command, ExitStatus, Output};

use futures::future::BoxFuture;
use rustix::process::Signal;

/// Runs command lines of `tenure` within the test's process. It reads their arguments and
/// variables, and ignores the path of the program.
pub trait Simulator {
    /// Starts a server or an agent, whose output goes to `log`.
    fn start(&self, command: &Command, log: File) -> Box<dyn Child>;
    /// Runs any other command to its end.
    fn output(&self, command: &Command) -> BoxFuture<'static, Output>;
}

/// A running process, real or simulated.
pub trait Child: Debug + Send + Sync {
    /// The process id. A simulated process has none.
    fn pid(&self) -> Option<u32>;
    /// Sends a signal. After SIGSTOP, it returns only once the process has stopped.
    fn signal(&self, signal: Signal) -> io::Result<()>;
    /// The exit status, if the process has ended.
    fn try_wait(&mut self) -> io::Result<Option<ExitStatus>>;
    /// Sends SIGKILL, and returns the exit status once the process is gone.
    fn kill(&mut self) -> io::Result<ExitStatus>;
}

thread_local! {
    static SIMULATOR: Cell<Option<&'static dyn Simulator>> = const { Cell::new(None) };
}

/// Keeps a simulator installed until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Installed(());

impl Drop for Installed {
    fn drop(&mut self) {
        SIMULATOR.set(None);
    }
}

/// Hands every process that the testkit starts on this thread to a simulator.
pub fn install(simulator: &'static dyn Simulator) -> Installed {
    SIMULATOR.set(Some(simulator));
    Installed(())
}

/// This thread's simulator, if it has one.
#[must_use]
pub fn installed() -> Option<&'static dyn Simulator> {
    SIMULATOR.get()
}
