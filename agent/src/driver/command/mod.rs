//! The driver that calls an operator's program. With such a program, the agent can manage any store.
//! `docs/guides/command.md` has the contract.

mod answer;
mod copies;
#[cfg(test)]
mod garbage;
mod settings;

use std::sync::Arc;

use tenure_core::agent::{ActionResult, Observation, Observed};
use tenure_core::{Endpoint, Health, Note, Position, Presence};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::pid::LocalProcess;
use super::presence::PresenceSender;
use super::reconcile::{Attempt, Journal, Next, ReconciledStore, Repair, StoreGoal};
use super::run::{CommandSpec, run};
use super::store::RestartRecovery;
use super::store::Supervisor;
use super::{CopyDriver, DriverError, InstanceAt, PresenceWatch, SettingsError};
use answer::Answer;
use settings::Settings;

const OUTPUT_MAX: usize = 64 * 1024;

/// The operator's program, and the instance that it is for.
struct Program {
    instance: InstanceAt,
    settings: Settings,
}

/// The driver of an instance that an operator's program manages.
pub(super) struct Command {
    program: Arc<Program>,
    presence: PresenceSender,
    watched: Option<Watched>,
    /// The latest observation, and its time. An action clears it.
    seen: Option<(Instant, Observation)>,
    /// Knows which run the core has heard of. The program itself says when a replica has caught up.
    recovery: RestartRecovery<()>,
    /// The program's answer to the latest verb. The next read takes it.
    answer: Option<ActionResult>,
    journal: Journal<()>,
}

/// The process whose exit the driver awaits.
struct Watched {
    id: i32,
    waiting: JoinHandle<()>,
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.waiting.abort();
    }
}

/// What the program has said.
pub(super) struct Facts {
    answer: Option<ActionResult>,
    /// None if the goal has no role that `observe` could show.
    seen: Option<Observation>,
}

/// The verb of a goal, and the environment variables that go with the verb.
fn verb(goal: &StoreGoal) -> (&'static str, Vec<(&'static str, String)>) {
    match goal {
        StoreGoal::Primary {
            epoch,
            write_acks,
            strict,
        } => (
            "promote",
            vec![
                ("TENURE_EPOCH", epoch.to_string()),
                ("TENURE_WRITE_ACKS", write_acks.to_string()),
                ("TENURE_STRICT", u8::from(*strict).to_string()),
            ],
        ),
        StoreGoal::Replica { epoch, primary } => (
            "follow",
            vec![
                ("TENURE_EPOCH", epoch.to_string()),
                ("TENURE_PRIMARY", primary.to_string()),
            ],
        ),
        StoreGoal::Detached => ("detach", Vec::new()),
        StoreGoal::Paused(lasting) => (
            "quiesce",
            vec![("TENURE_LASTING_MS", lasting.0.to_string())],
        ),
        StoreGoal::Resumed => ("resume", Vec::new()),
        StoreGoal::Members(members) => {
            let members: Vec<String> = members
                .iter()
                .map(|(node, endpoint)| format!("{node}={endpoint}"))
                .collect();
            ("permit", vec![("TENURE_MEMBERS", members.join(" "))])
        }
        StoreGoal::Measured => ("measure", Vec::new()),
    }
}

/// Whether an observed role shows that a goal is not reached.
fn contradicts(role: Observed, goal: &StoreGoal) -> bool {
    match goal {
        StoreGoal::Primary { .. } => role != Observed::Writable,
        StoreGoal::Replica { .. } => !matches!(role, Observed::Following { .. }),
        StoreGoal::Detached => role == Observed::Following { linked: true },
        StoreGoal::Members(_) | StoreGoal::Paused(_) | StoreGoal::Resumed | StoreGoal::Measured => {
            false
        }
    }
}

impl Program {
    /// Runs the program for one verb.
    async fn ask(
        &self,
        verb: &'static str,
        facts: Vec<(&'static str, String)>,
    ) -> Result<Answer, DriverError> {
        let mut environment = vec![
            ("TENURE_SERVICE", self.instance.service.to_string()),
            ("TENURE_ENDPOINT", self.instance.endpoint.to_string()),
        ];
        environment.extend(facts);
        let ran = run(CommandSpec {
            argv: &self.settings.program,
            verb: Some(verb),
            environment: &environment,
            within: self.settings.within(verb),
            output_max: OUTPUT_MAX,
        })
        .await?;
        if !ran.status.success() {
            return Err(DriverError::Refused {
                what: format!("{} {verb}", self.settings.program[0]),
                answer: format!("{}: {}", ran.status, ran.complaint),
            });
        }
        Answer::read(verb, &ran.output)
    }
}

impl Command {
    pub(super) fn parse(instance: InstanceAt, table: toml::Table) -> Result<Self, SettingsError> {
        let settings = Settings::parse(table)?;
        Ok(Self {
            journal: Journal::of(&instance),
            answer: None,
            program: Arc::new(Program { instance, settings }),
            presence: PresenceSender::new(),
            watched: None,
            seen: None,
            recovery: RestartRecovery::after(0),
        })
    }

    async fn observe(&mut self) -> Observation {
        let fresh = self.program.settings.observe_every;
        if let Some((at, seen)) = &self.seen
            && at.elapsed() < fresh
            && self.presence.now() == seen.presence
        {
            return seen.clone();
        }
        let answer = self.program.ask("observe", Vec::new()).await;
        let seen = match answer.and_then(|answer| answer.observation()) {
            Ok((seen, pid)) => {
                self.watch(pid.filter(|_| seen.presence == Presence::Running));
                seen
            }
            Err(error) => unanswered(&error),
        };
        self.presence.say(seen.presence);
        self.seen = Some((Instant::now(), seen.clone()));
        seen
    }

    /// Awaits the exit of this process in the background.
    fn watch(&mut self, id: Option<i32>) {
        if self.watched.as_ref().map(|watched| watched.id) == id {
            return;
        }
        self.watched = id.and_then(|id| {
            let process = LocalProcess::open(id)?;
            let presence = self.presence.clone();
            let waiting = tokio::spawn(async move {
                process.gone().await;
                presence.say(Presence::Exited);
            });
            Some(Watched { id, waiting })
        });
    }
}

/// The observation after a failed program. The failure says nothing about the instance's process.
fn unanswered(error: &DriverError) -> Observation {
    Observation {
        health: Health::Failing,
        note: Note::truncated(&error.to_string()),
        ..Observation::nothing()
    }
}

impl ReconciledStore for Command {
    type Facts = Facts;
    /// The program reaches each goal with one verb.
    type Step = StoreGoal;
    type Notes = ();

    async fn read(&mut self, goal: &StoreGoal) -> Result<Facts, DriverError> {
        let answer = self.answer.take();
        let has_role = matches!(
            goal,
            StoreGoal::Primary { .. } | StoreGoal::Replica { .. } | StoreGoal::Detached
        );
        // Promise 3: a store that has restarted since the last report may lack writes, and the leader does not know it yet.
        // It must not be promoted, and its position must not get into a proof.
        let must_be_reported = match goal {
            StoreGoal::Primary { .. } => true,
            StoreGoal::Detached | StoreGoal::Measured => answer.is_some(),
            StoreGoal::Replica { .. }
            | StoreGoal::Members(_)
            | StoreGoal::Paused(_)
            | StoreGoal::Resumed => false,
        };
        if must_be_reported {
            self.seen = None;
            let run = self.observe().await.run;
            self.recovery.check_reported(run)?;
        }
        let seen = match has_role && answer.is_some() {
            true => Some(self.observe().await),
            false => None,
        };
        Ok(Facts { answer, seen })
    }

    fn next_step(facts: &Facts, goal: &StoreGoal, _: &Attempt<StoreGoal>) -> Next<StoreGoal> {
        match (&facts.answer, &facts.seen) {
            (None, _) => Next::Step(goal.clone()),
            (Some(_), Some(seen)) if contradicts(seen.role, goal) => Next::NotYet(format!(
                "the driver script's verb `{}` succeeded, but `observe` does not show the new role. If this lasts, \
                 check both verbs in the script",
                verb(goal).0
            )),
            (Some(answer), _) => Next::Reached(answer.clone()),
        }
    }

    async fn run(&mut self, step: &StoreGoal, _: &Facts) -> Result<(), DriverError> {
        self.seen = None;
        let (verb, facts) = verb(step);
        let answer = self.program.ask(verb, facts).await?;
        self.answer = Some(match step {
            StoreGoal::Primary { .. } | StoreGoal::Resumed => ActionResult::Done,
            StoreGoal::Replica { .. } => ActionResult::Follows(answer.rejoin()?),
            StoreGoal::Detached | StoreGoal::Paused(_) | StoreGoal::Measured => {
                ActionResult::At(answer.position()?)
            }
            StoreGoal::Members(_) => ActionResult::Permits(answer.position()?),
        });
        Ok(())
    }

    fn ended(&mut self, _: &StoreGoal, _: Result<&Facts, &DriverError>) {}

    async fn fence(&mut self, orderly: bool) -> Result<Position, DriverError> {
        self.seen = None;
        let facts = vec![("TENURE_ORDERLY", u8::from(orderly).to_string())];
        let position = self.program.ask("fence", facts).await?.position()?;
        if self.observe().await.role == Observed::Writable {
            let what =
                "the driver script's verb `fence` succeeded, but `observe` still shows role=writable. If this lasts, \
                 stop the instance's writes by hand and fix the script".to_owned();
            return Err(DriverError::UnderWay { what });
        }
        Ok(position)
    }

    async fn sees(&mut self, primary: &Endpoint) -> Result<bool, DriverError> {
        let facts = vec![("TENURE_PRIMARY", primary.to_string())];
        self.program.ask("probe", facts).await?.sees()
    }

    async fn look(&mut self, _: bool) -> Result<Facts, Box<Observation>> {
        let seen = Some(self.observe().await);
        Ok(Facts { answer: None, seen })
    }

    fn repairs(_: &Facts) -> Vec<Repair<StoreGoal>> {
        Vec::new()
    }

    async fn report(&mut self, facts: Facts, _: bool) -> Observation {
        let seen = facts.seen.unwrap_or_else(Observation::nothing);
        if seen.run != 0 {
            self.recovery.report(seen.run);
        }
        seen
    }

    fn journal(&mut self) -> &mut Journal<()> {
        &mut self.journal
    }

    fn supervisor(&mut self) -> Option<&mut Supervisor> {
        None
    }

    fn copy_driver(&mut self) -> Option<Arc<dyn CopyDriver>> {
        let program = self.program.clone();
        let copies = program.settings.copies;
        copies.then(|| -> Arc<dyn CopyDriver> { Arc::new(copies::Copies(program)) })
    }

    fn presence(&mut self) -> PresenceWatch {
        self.presence.watch()
    }
}
