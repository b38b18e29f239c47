//! The driver that calls an operator's program. With such a program, the agent can manage any
//! store. `docs/guides/command.md` has the contract.

mod answer;
mod copies;
#[cfg(test)]
mod garbage;
mod plan;
mod settings;

use std::sync::Arc;

use tenure_client::store::{
    Aspect, Attempt, FenceKind, FenceResult, Goal, Next, Observation, Observed, PresenceSender,
    Proof, Purpose, Reconciler, Store, StoreError, WriteAccess,
};
use tenure_core::failover::Presence;
use tenure_core::records::Health;
use tenure_core::values::{Endpoint, Note, Position};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::process::pid::LocalProcess;
use super::process::program::{CommandSpec, run};
use super::{CopyDriver, Driver, InstanceAt, Journal, SettingsError};
use answer::Answer;
use plan::{Facts, Verb};
use settings::Settings;

const OUTPUT_MAX: usize = 64 * 1024;

/// The operator's program, and the instance that it is for.
struct Program {
    instance: InstanceAt,
    settings: Settings,
}

/// The driver of an instance that an operator's program manages.
struct Command {
    program: Arc<Program>,
    presence: PresenceSender,
    watched: Option<Watched>,
    /// The latest observation, and its time. A verb that may change the instance clears it.
    seen: Option<(Instant, Observation)>,
    /// The run of the latest report that named one; 0 if none did.
    reported_run: u64,
    /// The program's answer to the latest verb. The next read takes it.
    answer: Option<Proof>,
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

impl Program {
    /// Runs the program for one verb.
    async fn ask(
        &self,
        verb: &'static str,
        facts: Vec<(&'static str, String)>,
    ) -> Result<Answer, StoreError> {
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
            return Err(StoreError::Refused {
                what: format!("{} {verb}", self.settings.program[0]),
                answer: format!("{}: {}", ran.status, ran.complaint),
            });
        }
        Answer::read(verb, &ran.output)
    }
}

pub(super) fn make(instance: InstanceAt, table: toml::Table) -> Result<Driver, SettingsError> {
    let settings = Settings::parse(table)?;
    let (_, intents) = Journal::<()>::open(&instance);
    let program = Arc::new(Program { instance, settings });
    let copies = || -> Arc<dyn CopyDriver> { Arc::new(copies::Copies(program.clone())) };
    let copies = program.settings.copies.then(copies);
    let presence = PresenceSender::new();
    let watch = presence.watch();
    let store = Command {
        program,
        presence,
        watched: None,
        seen: None,
        reported_run: 0,
        answer: None,
    };
    Ok(Driver {
        reconciler: Reconciler::new(store)
            .with_log(intents)
            .with_presence(watch),
        copies,
        probe_times: None,
        ties: super::Ties::default(),
    })
}

impl Command {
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
fn unanswered(error: &StoreError) -> Observation {
    Observation {
        health: Health::Failing,
        note: Note::truncated(&error.to_string()),
        ..Observation::nothing()
    }
}

impl Store for Command {
    type Facts = Facts;
    type Step = Verb;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Facts, StoreError> {
        let Purpose::Goal(goal, aspect) = purpose else {
            let seen = Some(self.observe().await);
            return Ok(Facts { answer: None, seen });
        };
        let answer = self.answer.take();
        // Only `observe` shows a restart. It must follow each answer, and also precede a promotion,
        // which lets writes in.
        let is_promotion = matches!((goal, aspect), (Goal::Primary(_), Aspect::Role));
        let mut seen = None;
        if answer.is_some() || is_promotion {
            self.seen = None;
            seen = Some(self.observe().await);
        }
        Ok(Facts { answer, seen })
    }

    fn plan(facts: &Facts, goal: &Goal, attempt: &Attempt<Verb>) -> Next<Verb> {
        plan::plan(facts, goal, attempt)
    }

    async fn run(&mut self, verb: &Verb, _: &Facts, _: &WriteAccess) -> Result<(), StoreError> {
        self.seen = None;
        let answer = self
            .program
            .ask(verb.name, verb.environment.clone())
            .await?;
        // Each verb may answer only with its own keys, so the other parts stay unknown.
        self.answer = Some(Proof {
            rejoin: answer.rejoin()?,
            ..Proof::at(answer.position()?)
        });
        Ok(())
    }

    async fn fence(&mut self, kind: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        self.seen = None;
        let is_orderly = kind == FenceKind::Switchover;
        let facts = vec![("TENURE_ORDERLY", u8::from(is_orderly).to_string())];
        let position = self.program.ask("fence", facts).await?.position()?;
        let seen = self.observe().await;
        if seen.role == Observed::Writable {
            let what =
                "the driver script's verb `fence` succeeded, but `observe` still shows role=writable. If this lasts, \
                 stop the instance's writes by hand and fix the script".to_owned();
            return Err(StoreError::UnderWay { what });
        }
        // The leader would take the position of a restarted store for that of intact data.
        if self.reported_run != 0 && seen.run != self.reported_run {
            return Ok(FenceResult::At(Position::Unknown));
        }
        Ok(FenceResult::At(position))
    }

    fn run_number(&self, facts: &Facts) -> u64 {
        facts
            .seen
            .as_ref()
            .map_or(self.reported_run, |seen| seen.run)
    }

    fn report(&mut self, facts: Facts) -> Observation {
        let seen = facts.seen.unwrap_or_else(Observation::nothing);
        if seen.run != 0 {
            self.reported_run = seen.run;
        }
        seen
    }

    async fn answers(&mut self, primary: &Endpoint) -> Result<Option<bool>, StoreError> {
        let facts = vec![("TENURE_PRIMARY", primary.to_string())];
        self.program.ask("probe", facts).await?.sees().map(Some)
    }
}
