//! Starts an instance that does not run, if the operator has set a start program.

use std::process::ExitStatus;
use std::time::Duration;

use tokio::task::{JoinError, JoinHandle};
use tokio::time::Instant;

use super::DriverError;
use super::run::{CommandSpec, run};

const PAUSE_LEAST: Duration = Duration::from_secs(1);
const PAUSE_MOST: Duration = Duration::from_secs(30);
const OUTPUT_MAX: usize = 64 * 1024;

/// Why the start program has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    #[error(transparent)]
    Run(#[from] DriverError),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error("`{command}` ended with {status}. {complaint}")]
    Failed {
        command: String,
        status: ExitStatus,
        complaint: String,
    },
}

/// Runs the start program, again and again with growing pauses, until the instance answers.
#[derive(Debug)]
pub(super) struct Starter {
    argv: Option<Vec<String>>,
    within: Duration,
    running: Option<JoinHandle<Result<(), StartError>>>,
    not_before: Instant,
    pause: Duration,
    failed: Option<StartError>,
}

impl Drop for Starter {
    fn drop(&mut self) {
        if let Some(running) = &self.running {
            running.abort();
        }
    }
}

impl Starter {
    pub(super) fn new(argv: Option<Vec<String>>, within: Duration) -> Self {
        Self {
            argv,
            within,
            running: None,
            not_before: Instant::now(),
            pause: PAUSE_LEAST,
            failed: None,
        }
    }

    /// Notes that the instance answers.
    pub(super) fn is_up(&mut self) {
        self.pause = PAUSE_LEAST;
        self.failed = None;
    }

    /// Starts an instance that does not run, if a start is due. Returns whether this call has started it.
    pub(super) async fn is_down(&mut self) -> bool {
        if let Some(running) = self.running.take_if(|running| running.is_finished()) {
            self.failed = match running.await {
                Ok(Ok(())) => None,
                Ok(Err(why)) => Some(why),
                Err(error) => Some(error.into()),
            };
        }
        let Some(argv) = self.argv.clone() else {
            return false;
        };
        if self.running.is_some() || Instant::now() < self.not_before {
            return false;
        }
        self.not_before = Instant::now() + self.pause;
        self.pause = (self.pause * 2).min(PAUSE_MOST);
        self.running = Some(tokio::spawn(start(argv, self.within)));
        true
    }

    /// Why the latest start failed.
    pub(super) fn failed(&self) -> Option<&StartError> {
        self.failed.as_ref()
    }
}

async fn start(argv: Vec<String>, within: Duration) -> Result<(), StartError> {
    let ran = run(CommandSpec {
        argv: &argv,
        verb: None,
        environment: &[],
        within,
        output_max: OUTPUT_MAX,
    });
    let ran = ran.await?;
    if ran.status.success() {
        return Ok(());
    }
    Err(StartError::Failed {
        command: argv.join(" "),
        status: ran.status,
        complaint: ran.complaint,
    })
}
