//! The signals that stop a process, for good or for an upgrade, and the one that reloads it.

use crate::exit::CommandError;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives SIGINT, SIGTERM and SIGHUP. No signal is missed after [`Stop::new`].
pub struct Stop {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
    stops_at_hangup: bool,
}

impl Stop {
    /// Handles the signals, which by default would end the process at once. A server or an agent
    /// must outlive SIGHUP, which a closed terminal or a rotation of logs sends.
    ///
    /// # Errors
    /// When the system refuses; a retry cannot help.
    pub fn new(stops_at_hangup: bool) -> Result<Self, CommandError> {
        Ok(Self {
            interrupt: take(SignalKind::interrupt())?,
            terminate: take(SignalKind::terminate())?,
            hangup: take(SignalKind::hangup())?,
            stops_at_hangup,
        })
    }

    /// Waits for the next signal and returns its name.
    pub async fn next(&mut self) -> &'static str {
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => return "SIGINT",
                _ = self.terminate.recv() => return "SIGTERM",
                Some(()) = self.hangup.recv() => if self.stops_at_hangup {
                    return "SIGHUP";
                },
            }
        }
    }
}

/// Waits for SIGINT or SIGTERM, for a command that must tidy up first. No signal is missed after
/// this call.
///
/// # Errors
/// When the system refuses; a retry cannot help.
pub fn interrupt() -> Result<impl Future<Output = ()>, CommandError> {
    // Within a test, a handler would keep Ctrl-C from ending the whole test program.
    let is_own_process = !crate::surroundings::are_replaced();
    let stop = is_own_process.then(|| Stop::new(false)).transpose()?;
    Ok(async {
        match stop {
            Some(mut stop) => _ = stop.next().await,
            None => std::future::pending().await,
        }
    })
}

/// Receives SIGUSR2: another version of this process takes over. No signal is missed after
/// [`Upgrade::new`].
pub struct Upgrade(Signal);

impl Upgrade {
    /// Handles the signal, which by default would end the process at once.
    ///
    /// # Errors
    /// When the system refuses; a retry cannot help.
    pub fn new() -> Result<Self, CommandError> {
        take(SignalKind::user_defined2()).map(Self)
    }

    /// Waits for the next signal and returns its name.
    pub async fn next(&mut self) -> &'static str {
        self.0.recv().await;
        "SIGUSR2"
    }
}

/// Receives SIGHUP: the configuration has changed. No signal is missed after [`Reload::new`].
pub struct Reload(Signal);

impl Reload {
    /// Handles the signal, which by default would end the process at once.
    ///
    /// # Errors
    /// When the system refuses; a retry cannot help.
    pub fn new() -> Result<Self, CommandError> {
        take(SignalKind::hangup()).map(Self)
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        self.0.recv().await;
    }
}

fn take(kind: SignalKind) -> Result<Signal, CommandError> {
    signal(kind).map_err(|why| CommandError::local(format!("cannot handle signals: {why}")))
}
