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
use super::last_seen::LastSeen;
use super::probe::Probe;
use super::{Address, Canary, ProbeWriter, ProcessSettings, StoreError};
use crate::driver::{InstanceAt, pid::LocalProcess};

/// How long a process may take to exit after the agent has stopped or killed it.
const GONE_WITHIN: Duration = Duration::from_secs(5);
/// Poll interval for a remote process, whose exit the agent cannot await.
const POLL_EVERY: Duration = Duration::from_millis(5);
const STOP_OUTPUT_MAX: usize = 64 * 1024;

/// The tasks that run beside observations and actions.
struct BackgroundTasks {
    exit: ExitWatch,
    probe: Probe,
}

/// The part of a driver's state that is the same for every store.
pub struct Supervisor {
    /// Where the agent reaches the instance.
    endpoint: Endpoint,
    settings: ProcessSettings,
    presence: PresenceSender,
    /// The tasks need a tokio runtime, so their first use starts them.
    tasks: Option<BackgroundTasks>,
    start_tasks: Box<dyn Fn(PresenceSender) -> BackgroundTasks + Send + Sync>,
    starter: Starter,
    last_seen: LastSeen,
    /// Whether the agent has ever sent this instance a command. The driver changes no instance before that.
    pub managed: bool,
    /// Whether the agent could change the role, and may.
    pub readiness: super::Readiness,
    /// The instance was restarted and is not fenced yet.
    pub fence_due: bool,
    /// Until when the instance may hold writes back on purpose.
    pub quiesced_until: Option<Instant>,
    /// Whether the instance took writes at the latest observation that it answered.
    pub writable: bool,
    /// Its position then.
    pub position: Position,
}

impl Supervisor {
    /// `endpoint` is where the agent reaches the instance. `time_limit` is how long the instance may be silent while its
    /// process is busy.
    pub fn new(
        instance: &InstanceAt,
        endpoint: Endpoint,
        settings: ProcessSettings,
        time_limit: Duration,
        canary: impl Canary,
        writer: impl ProbeWriter + Clone + Sync,
    ) -> Self {
        let probe_every = settings.probe_every;
        Self {
            endpoint,
            presence: PresenceSender::new(),
            tasks: None,
            start_tasks: Box::new(move |presence| BackgroundTasks {
                exit: ExitWatch::start(canary.clone(), presence),
                probe: Probe::start(writer.clone(), probe_every),
            }),
            starter: Starter::new(settings.start.clone(), settings.start_within),
            settings,
            last_seen: LastSeen::new(&instance.directory, &instance.service, time_limit),
            managed: false,
            readiness: super::Readiness::default(),
            fence_due: false,
            quiesced_until: None,
            writable: false,
            position: Position::Unknown,
        }
    }

    /// The background tasks. The first call starts them.
    fn tasks(&mut self) -> &BackgroundTasks {
        let start = || (self.start_tasks)(self.presence.clone());
        self.tasks.get_or_insert_with(start)
    }

    /// Sets the process to watch. None if it does not run on this machine.
    pub fn watch(&mut self, process: Option<LocalProcess>) {
        self.tasks().exit.is(process);
    }

    /// The watched process.
    pub fn process(&mut self) -> Option<LocalProcess> {
        self.tasks().exit.process()
    }

    /// The test writes.
    pub fn probe(&mut self) -> &Probe {
        &self.tasks().probe
    }

    /// A watch on the process.
    pub fn presence(&mut self) -> PresenceWatch {
        self.tasks();
        self.presence.watch()
    }

    /// Checks that the agent may act on the instance, and replaces a host name in the action by its address.
    pub(in crate::driver) async fn admit(&mut self, action: Action) -> Result<Action, DriverError> {
        self.readiness.allows()?;
        self.tasks();
        self.managed |= !matches!(action, Action::Measure | Action::Probe { .. });
        Ok(match self.settings.needs_host_names {
            true => action,
            false => super::by_address(action, self.settings.connect_within).await,
        })
    }

    pub(in crate::driver) fn action_succeeded(&mut self, action: &Action) {
        self.last_seen.did(action);
    }

    /// Records an observation. `process` is the id of a process on this machine. If a long command has just ended, this
    /// returns how long it kept the instance from answering.
    pub fn saw(&mut self, seen: &Observation, process: Option<i32>) -> Option<Duration> {
        self.last_seen.saw(seen, process, self.presence.exits())
    }

    /// Notes that the instance answers.
    pub fn note_running(&mut self) {
        self.presence.say(Presence::Running);
        self.starter.is_up();
    }

    /// Notes that the process is gone, because nothing listens on its port.
    pub fn note_exit(&mut self) {
        self.presence.say(Presence::Exited);
        self.probe().turn(None);
        (self.writable, self.position) = (false, Position::Unknown);
    }

    /// Runs the start program if a start is due. The new process must take no writes before a promotion.
    pub async fn start_if_due(&mut self) {
        self.fence_due |= self.starter.is_down().await;
    }

    /// Lets the probe write in this epoch, or stops it. A quiesce does not count as a stall.
    pub fn keep_probing(&mut self, epoch: Option<Epoch>) {
        // The probe writes real data, so it writes only to an instance that the agent manages.
        let epoch = epoch.filter(|_| self.managed);
        self.quiesced_until
            .take_if(|until| Instant::now() >= *until);
        self.probe().turn(epoch);
        if self.quiesced_until.is_some() {
            self.probe().reset();
        }
    }

    /// Reports an instance whose process is gone.
    pub fn exited(&mut self) -> Observation {
        let why = match self.starter.failed() {
            Some(why) => format!("the store is not running, and its start failed. {why}"),
            None => format!("nothing listens at {}", self.endpoint),
        };
        self.unanswered(0, Presence::Exited, &why)
    }

    /// Reports an instance after a failed observation. `run` is the last known [`Observation::run`].
    pub fn unseen(&mut self, run: u64, error: &StoreError) -> Observation {
        if let Some(unseen) = self.last_seen.instead(error, self.presence.exits()) {
            // The agent cannot tell whether writes work, so this time must not count as a stall.
            self.probe().reset();
            return unseen;
        }
        let presence = match error.is_answer() {
            true => Presence::Running,
            false => self.presence.now(),
        };
        self.unanswered(run, presence, &error.to_string())
    }

    /// Reports an instance that does not answer. The run and the position are the last known ones.
    pub fn unanswered(&mut self, run: u64, presence: Presence, why: &str) -> Observation {
        let stalled = match self.writable {
            true => self.probe().status().stalled,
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
    pub async fn last_resort(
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
        let what = format!("cannot kill the instance at {}", self.endpoint);
        let Some(process) = self.tasks().exit.process() else {
            let why = format!("its process was not found on this machine ({failed})");
            return Err(DriverError::Local { what, why });
        };
        let killed = process.kill(GONE_WITHIN).await;
        killed.map_err(|why| DriverError::Local {
            what,
            why: why.to_string(),
        })
    }

    /// Waits until the port refuses connections. False if it still accepts them after [`GONE_WITHIN`].
    async fn is_gone_soon(&self) -> bool {
        let (place, until) = (Address::of(&self.endpoint), Instant::now() + GONE_WITHIN);
        while Instant::now() < until {
            let connecting = place.connect(Instant::now() + self.settings.connect_within);
            if matches!(connecting.await, Err(StoreError::Refused)) {
                return true;
            }
            sleep(POLL_EVERY).await;
        }
        false
    }
}
