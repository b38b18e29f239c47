//! Supervises the process of an instance: starts it, watches for its exit, probes its writes, and ends it when
//! no fence works. Also reports an instance that does not answer.

use std::time::Duration;

use tenure_core::agent::{Action, Observation};
use tenure_core::{Endpoint, Epoch, Health, Millis, Note, Position, Presence};
use tokio::time::{Instant, sleep};

use super::super::DriverError;
use super::super::presence::{PresenceSender, PresenceWatch};
use super::super::run::{CommandSpec, run};
use super::super::start::Starter;
use super::exit::ExitWatch;
use super::probe::Probe;
use super::{Address, Canary, LastSeen, ProcessSettings, StoreError, Writer};

/// How long a process may take to exit after the agent has stopped or killed it.
const GONE_WITHIN: Duration = Duration::from_secs(5);
/// Poll interval for a remote process, whose exit the agent cannot await.
const POLL_EVERY: Duration = Duration::from_millis(5);
const STOP_OUTPUT_MAX: usize = 64 * 1024;

/// Why the commands of a fence failed.
pub(in super::super) enum FenceFailure {
    /// No process runs, so nothing can take writes.
    Gone,
    Error(DriverError),
}

/// The tasks that run beside observations and actions.
pub(in super::super) struct BackgroundTasks {
    pub(in super::super) exit: ExitWatch,
    pub(in super::super) probe: Probe,
}

/// The part of a driver's state that is the same for every store.
pub(in super::super) struct Supervisor {
    /// Where the agent reaches the instance.
    endpoint: Endpoint,
    connect_within: Duration,
    settings: ProcessSettings,
    presence: PresenceSender,
    /// The tasks need a tokio runtime, so their first use starts them.
    tasks: Option<BackgroundTasks>,
    start_tasks: Box<dyn Fn(PresenceSender) -> BackgroundTasks + Send + Sync>,
    starter: Starter,
    last_seen: LastSeen,
    /// Whether the agent has ever sent this instance a command. The driver changes no instance before that.
    pub(in super::super) managed: bool,
    pub(in super::super) readiness: super::Readiness,
    /// The instance was restarted and is not fenced yet.
    pub(in super::super) fence_due: bool,
    pub(in super::super) quiesced_until: Option<Instant>,
    /// Whether the instance took writes at the latest observation that it answered, and its position then.
    pub(in super::super) writable: bool,
    pub(in super::super) position: Option<Position>,
}

impl Supervisor {
    pub(in super::super) fn new(
        endpoint: Endpoint,
        connect_within: Duration,
        settings: ProcessSettings,
        last_seen: LastSeen,
        canary: impl Canary,
        writer: impl Writer + Clone + Sync,
    ) -> Self {
        let probe_every = settings.probe_every;
        Self {
            endpoint,
            connect_within,
            presence: PresenceSender::new(),
            tasks: None,
            start_tasks: Box::new(move |presence| BackgroundTasks {
                exit: ExitWatch::start(canary.clone(), presence),
                probe: Probe::start(writer.clone(), probe_every),
            }),
            starter: Starter::new(settings.start.clone(), settings.start_within),
            settings,
            last_seen,
            managed: false,
            readiness: super::Readiness::default(),
            fence_due: false,
            quiesced_until: None,
            writable: false,
            position: None,
        }
    }

    /// The background tasks. The first call starts them.
    pub(in super::super) fn tasks(&mut self) -> &BackgroundTasks {
        let start = || (self.start_tasks)(self.presence.clone());
        self.tasks.get_or_insert_with(start)
    }

    pub(in super::super) fn probe(&mut self) -> &Probe {
        &self.tasks().probe
    }

    pub(in super::super) fn presence(&mut self) -> PresenceWatch {
        self.tasks();
        self.presence.watch()
    }

    pub(in super::super) fn action_begins(&mut self, action: &Action) {
        self.tasks();
        self.managed |= !matches!(action, Action::Measure | Action::Probe { .. });
    }

    pub(in super::super) fn action_succeeded(&mut self, action: &Action) {
        self.last_seen.did(action);
    }

    /// Records an observation, as [`LastSeen::saw`] does.
    pub(in super::super) fn saw(
        &mut self,
        seen: &Observation,
        process: Option<i32>,
    ) -> Option<Duration> {
        self.last_seen.saw(seen, process, self.presence.exits())
    }

    /// Notes that the instance answers.
    pub(in super::super) fn note_running(&mut self) {
        self.presence.say(Presence::Running);
        self.starter.is_up();
    }

    /// Notes that the process is gone, because nothing listens on its port.
    pub(in super::super) fn note_exit(&mut self) {
        self.presence.say(Presence::Exited);
        self.probe().turn(None);
        (self.writable, self.position) = (false, None);
    }

    /// Runs the start program if a start is due. The new process must take no writes before a promotion.
    pub(in super::super) async fn start_if_due(&mut self) {
        self.fence_due |= self.starter.is_down().await;
    }

    /// Lets the probe write in this epoch, or stops it. A quiesce does not count as a stall.
    pub(in super::super) fn keep_probing(&mut self, epoch: Option<Epoch>) {
        // The probe writes real data, so it writes only to an instance that the agent manages.
        let epoch = epoch.filter(|_| self.managed);
        self.quiesced_until
            .take_if(|until| Instant::now() >= *until);
        self.probe().turn(epoch);
        if self.quiesced_until.is_some() {
            self.probe().forgive();
        }
    }

    /// Reports an instance whose process is gone.
    pub(in super::super) fn exited(&mut self) -> Observation {
        let why = match self.starter.failed() {
            Some(why) => format!("not running; its start failed: {why}"),
            None => format!("nothing listens at {}", self.endpoint),
        };
        self.unanswered(0, Presence::Exited, &why)
    }

    /// Reports an instance after a failed observation. `run` is the last known [`Observation::run`].
    pub(in super::super) fn unseen(&mut self, run: u64, trouble: &StoreError) -> Observation {
        if let Some(unseen) = self.last_seen.instead(trouble, self.presence.exits()) {
            // The agent cannot tell whether writes work, so this time must not count as a stall.
            self.probe().forgive();
            return unseen;
        }
        let presence = match trouble.is_answer() {
            true => Presence::Running,
            false => self.presence.now(),
        };
        self.unanswered(run, presence, &trouble.to_string())
    }

    /// Reports an instance that does not answer. The run and the position are the last known ones.
    pub(in super::super) fn unanswered(
        &mut self,
        run: u64,
        presence: Presence,
        why: &str,
    ) -> Observation {
        let stalled = match self.writable {
            true => self.probe().verdict().stalled,
            false => Millis(0),
        };
        Observation {
            presence,
            run: if presence == Presence::Exited { 0 } else { run },
            health: Health::Failing,
            position: self.position.clone(),
            stalled,
            note: Note::truncated(why),
            ..Observation::nothing()
        }
    }

    /// Stops or kills an instance whose fence has `failed`, if the operator's settings allow it. With
    /// `kill_first`, the process is killed before the stop program runs.
    pub(in super::super) async fn last_resort(
        &mut self,
        failed: DriverError,
        kill_first: bool,
    ) -> Result<(), DriverError> {
        if let Some(stop) = self.settings.stop.clone() {
            let killed = match self.tasks().exit.process().filter(|_| kill_first) {
                Some(process) => process.kill(GONE_WITHIN).await.is_ok(),
                None => false,
            };
            let stopped = run(CommandSpec {
                argv: &stop,
                verb: None,
                environment: &[],
                within: self.settings.start_within,
                output_max: STOP_OUTPUT_MAX,
            });
            let stopped = stopped.await.is_ok_and(|ran| ran.status.success());
            if (stopped || killed) && self.is_gone_soon().await {
                return Ok(());
            }
        }
        if !self.settings.kill_when_stuck {
            return Err(failed);
        }
        let killed = match self.tasks().exit.process() {
            Some(process) => process.kill(GONE_WITHIN).await,
            None => Err(format!(
                "its process was not found on this machine ({failed})"
            )),
        };
        killed.map_err(|why| DriverError::Local {
            what: format!("cannot kill the instance at {}", self.endpoint),
            why,
        })
    }

    /// Waits until the port refuses connections. False if it still accepts them after [`GONE_WITHIN`].
    async fn is_gone_soon(&self) -> bool {
        let (place, until) = (Address::of(&self.endpoint), Instant::now() + GONE_WITHIN);
        while Instant::now() < until {
            let connecting = place.connect(Instant::now() + self.connect_within);
            if matches!(connecting.await, Err(StoreError::Refused)) {
                return true;
            }
            sleep(POLL_EVERY).await;
        }
        false
    }
}
