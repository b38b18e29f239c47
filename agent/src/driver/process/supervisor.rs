//! Supervises the process of an instance: starts it, watches for its exit, probes its writes, and
//! ends it when no fence works. Also reports an instance that does not answer.

use std::time::Duration;

use tenure_client::store::{
    Aspect, Observation, Observed, PresenceSender, PresenceWatch, StoreError, StoreRequest,
    WriteAccess,
};
use tenure_core::failover::{Presence, Writes};
use tenure_core::records::Health;
use tenure_core::values::{Endpoint, Epoch, Note, Position};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::exit::{Canary, ExitSign, ExitWatch};
use super::last_seen::LastSeen;
use super::pid::LocalProcess;
use super::program::{CommandSpec, run};
use super::start::{StartFacts, Starter};
use crate::driver::clients::Clients;
use crate::driver::former_primary::Deposer;
use crate::driver::health::{Probe, ProbeTimes, ProbeWriter, Readiness};
use crate::driver::net::{Address, ConnectionError, by_address};
use crate::driver::settings::ProcessSettings;
use crate::driver::{DriverFuture, Fellows, InstanceAt, Ties};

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

/// [`Canary::proves_exit`] of any store.
type ProveExit = Box<dyn Fn(ExitSign) -> DriverFuture<'static, bool> + Send + Sync>;

/// When [`Supervisor::stop`] kills the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KillOrder {
    /// Before the stop program runs, because an orderly shutdown would report waiting writes as
    /// done.
    First,
    /// Only if the stop program does not end it.
    Last,
}

/// The part of a driver's state that is the same for every store.
pub struct Supervisor {
    /// Where the agent reaches the instance.
    endpoint: Endpoint,
    /// Where everybody else does.
    published: Endpoint,
    fellows: watch::Sender<Fellows>,
    settings: ProcessSettings,
    presence: PresenceSender,
    /// The tasks need a tokio runtime, so their first use starts them.
    tasks: Option<BackgroundTasks>,
    start_tasks: Box<dyn Fn(PresenceSender) -> BackgroundTasks + Send + Sync>,
    prove_exit: ProveExit,
    probe_times: ProbeTimes,
    starter: Starter,
    last_seen: LastSeen,
    /// Since when the instance has been reported as not answering.
    unanswered_since: Option<Instant>,
    /// Since when every observation has failed for want of any answer. An error from the instance
    /// ends this time.
    silent_since: Option<Instant>,
    /// Whether the agent has ever sent this instance a command. The driver changes no instance
    /// before that.
    pub managed: bool,
    /// Whether the agent could change the role, and may.
    pub readiness: Readiness,
    /// After a promotion: the fence of the primary before.
    pub deposer: Deposer,
    /// The poolers and the proxies, which hold the applications back in a switchover.
    pub clients: Clients,
    /// Until when the instance may hold writes back on purpose.
    pub quiesced_until: Option<Instant>,
    /// The instance's position at the latest observation that it answered.
    pub position: Position,
}

impl Supervisor {
    /// `endpoint` is where the agent reaches the instance. `time_limit` is how long the instance
    /// may be silent while its process is busy.
    pub fn new(
        instance: &InstanceAt,
        endpoint: Endpoint,
        settings: ProcessSettings,
        time_limit: Duration,
        canary: impl Canary,
        writer: impl ProbeWriter + Clone + Sync,
    ) -> Self {
        let probe_every = settings.probe_every;
        let times = Probe::times();
        let prover = canary.clone();
        Self {
            endpoint,
            published: instance.endpoint.clone(),
            fellows: watch::Sender::default(),
            clients: Clients::default(),
            presence: PresenceSender::new(),
            tasks: None,
            probe_times: times.clone(),
            prove_exit: Box::new(move |sign| {
                let prover = prover.clone();
                Box::pin(async move { prover.proves_exit(sign).await })
            }),
            start_tasks: Box::new(move |presence| BackgroundTasks {
                exit: ExitWatch::start(canary.clone(), presence),
                probe: Probe::start(writer.clone(), probe_every, times.clone()),
            }),
            starter: Starter::new(settings.start.clone(), settings.start_within),
            settings,
            last_seen: LastSeen::new(&instance.directory, &instance.service, time_limit),
            unanswered_since: None,
            silent_since: None,
            managed: false,
            readiness: Readiness::default(),
            deposer: Deposer::default(),
            quiesced_until: None,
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

    pub(crate) fn ties(&self) -> Ties {
        Ties {
            gatekeeper: self.clients.gatekeeper.clone(),
            fellows: self.fellows.clone(),
        }
    }

    /// What the log says of the other instances.
    pub fn fellows(&self) -> watch::Receiver<Fellows> {
        self.fellows.subscribe()
    }

    /// How long the test writes take.
    pub fn probe_times(&self) -> ProbeTimes {
        self.probe_times.clone()
    }

    /// A watch on the process. It reports nothing before the first use of [`Self::probe`], which
    /// each observation must begin with.
    pub fn presence(&self) -> PresenceWatch {
        self.presence.watch()
    }

    /// Hears of a request before it begins, and may replace a host name in it by an address.
    ///
    /// # Errors
    /// Another agent manages the instance.
    pub async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        self.deposer.hear(request);
        self.clients.hear(request, &self.published);
        self.readiness.allows()?;
        self.tasks();
        self.managed |= match request {
            StoreRequest::Reach { aspect, .. } => *aspect != Aspect::Position,
            StoreRequest::Fence(_) => true,
            StoreRequest::Probe(_)
            | StoreRequest::Rebuild(_)
            | StoreRequest::Restart
            | StoreRequest::Verify => false,
        };
        if !self.settings.needs_host_names {
            by_address(request, self.settings.connect_within).await;
        }
        Ok(())
    }

    /// Notes that a request was fulfilled.
    pub fn fulfilled(&mut self, request: &StoreRequest) {
        self.last_seen.fulfilled(request);
        self.clients.fulfilled(request);
    }

    /// Records an observation. `process` is the id of a process on this machine. If a long command
    /// has just ended, this returns how long it kept the instance from answering.
    pub fn saw(&mut self, seen: &Observation, process: Option<i32>) -> Option<Duration> {
        self.deposer.saw(seen);
        self.last_seen.saw(seen, process, self.presence.exits())
    }

    /// Whether the instance takes writes, according to the latest observation and the requests
    /// fulfilled since.
    pub fn is_writable(&self) -> bool {
        self.last_seen.role() == Some(Observed::Writable)
    }

    /// Notes that the instance answers.
    pub fn note_running(&mut self) {
        self.presence.say(Presence::Running);
        self.unanswered_since = None;
        self.silent_since = None;
        self.starter.is_up();
    }

    /// Notes that nothing listens on the store's port. Returns the facts for a start if the store
    /// confirms its exit.
    pub async fn note_refusal(&mut self) -> Option<StartFacts> {
        if !(self.prove_exit)(ExitSign::PortRefuses).await {
            self.presence.say(Presence::Unknown);
            return None;
        }
        self.presence.say(Presence::Exited);
        self.probe().turn(None);
        self.position = Position::Unknown;
        Some(self.starter.facts())
    }

    /// The step that begins the start program. The new process must take no writes before a
    /// promotion, so the driver also tells its [`RunRecord`](crate::driver::runs::RunRecord).
    pub fn start(&mut self, access: &WriteAccess) {
        self.starter.start(access);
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

    /// Reports an instance after a failed observation. `run` is the last known
    /// [`Observation::run`].
    pub fn unseen(&mut self, run: u64, error: &ConnectionError) -> Observation {
        let silent_since = self.silent_since.take();
        if let Some(unseen) = self.last_seen.instead(error, self.presence.exits()) {
            // The agent cannot tell whether writes work, so this time must not count as a stall.
            self.probe().reset();
            self.unanswered_since = None;
            return unseen;
        }
        let presence = match error.is_answer() {
            true => Presence::Running,
            false => self.presence.now(),
        };
        let mut seen = self.unanswered(run, presence, &error.to_string());
        if self.is_silence(error) {
            let since = *self
                .silent_since
                .insert(silent_since.unwrap_or_else(Instant::now));
            // The probe is off during a promotion, after a failed fence and after a restart of the
            // agent. The leader would never replace a primary that begins to hang then.
            if self.managed && !self.probe().is_on() {
                seen.stalled = since.elapsed().into();
            }
        }
        seen
    }

    /// Whether this error shows that the instance does not answer.
    fn is_silence(&self, error: &ConnectionError) -> bool {
        match error {
            ConnectionError::Timeout(_) => true,
            // Until the instance has answered this agent once, the cause may be a wrong setting,
            // for example of TLS.
            ConnectionError::Unreachable(_) => self.last_seen.role().is_some(),
            ConnectionError::Refused
            | ConnectionError::Denied(_)
            | ConnectionError::Server { .. } => false,
        }
    }

    /// Reports an instance that does not answer. The run and the position are the last known ones.
    pub fn unanswered(&mut self, run: u64, presence: Presence, why: &str) -> Observation {
        self.silent_since = None;
        let silent = self
            .unanswered_since
            .get_or_insert_with(Instant::now)
            .elapsed();
        let probe = self.probe().status();
        let stalled = match probe.writes {
            // The latest error may blame the replicas. But they cannot follow a store that answers
            // nothing else.
            Writes::Failing => probe.stalled.max(silent.into()),
            Writes::Confirmed | Writes::Unknown => probe.stalled,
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

    /// Fences an instance by stopping or killing its process, as far as the operator's settings
    /// allow it.
    ///
    /// # Errors
    /// `failed`, which says why no command could fence it, or why the process still runs. A retry
    /// is safe.
    pub async fn stop(
        &mut self,
        failed: StoreError,
        kill: KillOrder,
        _: &WriteAccess,
    ) -> Result<(), StoreError> {
        if let Some(stop) = self.settings.stop.clone() {
            let killed = match self.process().filter(|_| kill == KillOrder::First) {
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
            return Err(StoreError::Local { what, why });
        };
        let why = match process.kill(GONE_WITHIN).await {
            Ok(()) if (self.prove_exit)(ExitSign::ProcessGone).await => return Ok(()),
            Ok(()) => "its process is gone, but a part of the store still runs".to_owned(),
            Err(why) => why.to_string(),
        };
        Err(StoreError::Local { what, why })
    }

    /// Waits until the port refuses connections and the store confirms its exit. False after
    /// [`GONE_WITHIN`].
    async fn is_gone_soon(&self) -> bool {
        let (place, until) = (Address::of(&self.endpoint), Instant::now() + GONE_WITHIN);
        while Instant::now() < until {
            let connecting = place.connect(Instant::now() + self.settings.connect_within);
            if matches!(connecting.await, Err(ConnectionError::Refused))
                && (self.prove_exit)(ExitSign::PortRefuses).await
            {
                return true;
            }
            sleep(POLL_EVERY).await;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tenure_core::values::{Millis, ServiceName};
    use tokio::sync::watch;
    use tokio::time::timeout;

    use super::*;
    use crate::driver::health::ProbeOutcome;
    use crate::driver::net::Denial;

    const BOUND: Duration = Duration::from_secs(30);

    /// A store with worker processes, which may outlive the one that listens.
    #[derive(Clone)]
    struct Forking(watch::Sender<Workers>);

    #[derive(Default)]
    struct Workers {
        are_gone: bool,
        port_refuses: bool,
        times_asked: u32,
    }

    impl Canary for Forking {
        type Connection = ();

        async fn connect(&self) -> Result<(), ConnectionError> {
            if self.0.borrow().port_refuses {
                return Err(ConnectionError::Refused);
            }
            pending().await
        }

        async fn ended((): &mut ()) {
            pending().await
        }

        async fn proves_exit(&self, _: ExitSign) -> bool {
            self.0.send_modify(|workers| workers.times_asked += 1);
            self.0.borrow().are_gone
        }
    }

    impl ProbeWriter for Forking {
        const WRITE: &'static str = "a write";
        type Connection = ();

        async fn connect(&self) -> Result<(), ConnectionError> {
            pending().await
        }

        async fn write(&mut self, (): (), _: Epoch) -> (ProbeOutcome, Option<()>) {
            pending().await
        }

        fn is_open((): &()) -> bool {
            true
        }

        fn number((): &()) -> Option<u32> {
            None
        }
    }

    fn supervisor(store: &Forking) -> Supervisor {
        let instance = InstanceAt {
            service: ServiceName::new("s").unwrap(),
            endpoint: Endpoint::new("127.0.0.1:1").unwrap(),
            directory: "/nowhere".into(),
        };
        let settings = ProcessSettings {
            start: None,
            stop: None,
            kill_when_stuck: true,
            start_within: BOUND,
            probe_every: BOUND,
            connect_within: BOUND,
            needs_host_names: false,
        };
        let endpoint = instance.endpoint.clone();
        Supervisor::new(
            &instance,
            endpoint,
            settings,
            BOUND,
            store.clone(),
            store.clone(),
        )
    }

    #[tokio::test]
    async fn a_refusing_port_is_an_exit_only_once_the_store_proves_it() {
        let store = Forking(watch::Sender::new(Workers {
            port_refuses: true,
            ..Workers::default()
        }));
        let mut supervisor = supervisor(&store);
        let mut presence = supervisor.presence();
        supervisor.watch(None);
        let mut workers = store.0.subscribe();
        let asked_again =
            timeout(BOUND, workers.wait_for(|workers| workers.times_asked >= 2)).await;
        drop(
            asked_again
                .expect("the agent asks again after a no")
                .unwrap(),
        );
        assert!(supervisor.note_refusal().await.is_none());
        assert_eq!(supervisor.presence.exits(), 0);

        store.0.send_modify(|workers| workers.are_gone = true);
        timeout(BOUND, presence.exited())
            .await
            .expect("the exit is reported");
        assert!(supervisor.note_refusal().await.is_some());
    }

    /// The stall that a supervisor reports after this error has lasted for three seconds.
    async fn stall_after(supervisor: &mut Supervisor, error: &ConnectionError) -> Millis {
        assert_eq!(supervisor.unseen(0, error).stalled, Millis(0), "{error}");
        sleep(Duration::from_secs(3)).await;
        supervisor.unseen(0, error).stalled
    }

    #[tokio::test(start_paused = true)]
    async fn without_the_probe_only_the_silence_of_a_managed_instance_is_a_stall() {
        let mut supervisor = supervisor(&Forking(watch::Sender::default()));
        let timeout = ConnectionError::Timeout(BOUND);
        let unreachable = ConnectionError::Unreachable("no".to_owned());
        let denied = ConnectionError::Denied(Denial::Login("no".to_owned()));
        assert_eq!(stall_after(&mut supervisor, &timeout).await, Millis(0));

        supervisor.managed = true;
        assert_eq!(stall_after(&mut supervisor, &denied).await, Millis(0));
        assert_eq!(stall_after(&mut supervisor, &unreachable).await, Millis(0));
        assert_eq!(stall_after(&mut supervisor, &timeout).await, Millis(3_000));

        supervisor.note_running();
        let answered = Observation {
            presence: Presence::Running,
            role: Observed::Fenced,
            ..Observation::nothing()
        };
        supervisor.saw(&answered, None);
        assert_eq!(
            stall_after(&mut supervisor, &unreachable).await,
            Millis(3_000)
        );
    }

    #[tokio::test]
    async fn a_kill_is_a_fence_only_if_the_store_proves_its_exit() {
        for are_gone in [false, true] {
            let store = Forking(watch::Sender::new(Workers {
                are_gone,
                ..Workers::default()
            }));
            let mut supervisor = supervisor(&store);
            let mut child = std::process::Command::new("sleep")
                .arg("60")
                .spawn()
                .unwrap();
            supervisor.watch(LocalProcess::open(i32::try_from(child.id()).unwrap()));
            let failed = StoreError::timed_out("the fence", BOUND);
            let access = WriteAccess::for_operator();
            let stopped = supervisor.stop(failed, KillOrder::Last, &access).await;
            assert!(!child.wait().unwrap().success());
            assert_eq!(stopped.is_ok(), are_gone, "{stopped:?}");
            if let Err(error) = stopped {
                assert!(
                    error.to_string().contains("a part of the store still runs"),
                    "{error}"
                );
                assert_eq!(supervisor.presence.exits(), 0);
            }
        }
    }
}
