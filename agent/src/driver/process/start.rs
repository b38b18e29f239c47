//! Starts an instance that does not run, if the operator has set a start program.

use std::time::Duration;

use tenure_client::store::{Planned, Repair, StepKind, StoreError, WriteAccess};

use super::program::{CommandSpec, run};
use crate::driver::{LongStep, LongStepState};

const PAUSE_LEAST: Duration = Duration::from_secs(1);
const PAUSE_MOST: Duration = Duration::from_secs(30);
const OUTPUT_MAX: usize = 64 * 1024;

/// What a plan must know to start a stopped instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StartFacts {
    /// Whether there is a start program, it is not running, and the pause after its last run is
    /// over.
    pub is_due: bool,
}

impl StartFacts {
    /// The repair that starts the instance with the store's `step`, if that is due. It waits during
    /// maintenance, because an operator may be replacing the store's files.
    pub fn repair<Step>(self, step: Step) -> Option<Repair<Step>> {
        let planned = Planned::new(StepKind::Routine, step);
        self.is_due
            .then(|| Repair::new("the store is not running", planned))
    }
}

/// Runs the start program, with growing pauses while the instance does not answer.
#[derive(Debug)]
pub(super) struct Starter {
    argv: Option<Vec<String>>,
    within: Duration,
    step: LongStep<(), ()>,
    /// Whether the instance has answered since the latest start.
    has_answered: bool,
}

impl Starter {
    pub(super) fn new(argv: Option<Vec<String>>, within: Duration) -> Self {
        Self {
            argv,
            within,
            step: LongStep::new(PAUSE_LEAST, PAUSE_MOST),
            has_answered: false,
        }
    }

    /// Notes that the instance answers.
    pub(super) fn is_up(&mut self) {
        self.step.reset_pause();
        self.has_answered = true;
    }

    pub(super) fn facts(&mut self) -> StartFacts {
        StartFacts {
            is_due: self.argv.is_some() && self.step.is_due(&()),
        }
    }

    /// Begins the start program, if that is due.
    pub(super) fn start(&mut self, access: &WriteAccess) {
        let Some(argv) = self.argv.clone() else {
            return;
        };
        let within = self.within;
        self.has_answered = false;
        self.step.begin((), access, |_, _| start(argv, within));
    }

    /// Why the latest start failed.
    pub(super) fn failed(&mut self) -> Option<StoreError> {
        match self.step.state() {
            LongStepState::Failed { error, .. } => (!self.has_answered).then_some(error),
            LongStepState::Idle | LongStepState::Running { .. } | LongStepState::Done { .. } => {
                None
            }
        }
    }
}

async fn start(argv: Vec<String>, within: Duration) -> Result<(), StoreError> {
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
    Err(std::io::Error::other(format!("{}. {}", ran.ending(), ran.complaint)).into())
}
