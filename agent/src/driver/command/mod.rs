//! The driver that calls an operator's program. With such a program, the agent can manage any store.
//! `docs/guides/command.md` has the contract.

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
use tenure_core::{Endpoint, Health, Note, Presence};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::history::RestartRecovery;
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
    /// Knows which run the core has heard of. The program itself says when a replica has caught up.
    recovery: RestartRecovery<()>,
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
        recovery: RestartRecovery::after(0),
        answer: None,
    };
    Ok(Driver {
        reconciler: Reconciler::new(store)
            .with_log(intents)
            .with_presence(watch),
        copies,
        probe_times: None,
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
        // Promise 3: a store that has restarted since the last report may lack writes, and the leader does not know it yet.
        // It must not be promoted, and its position must not get into a proof.
        let must_be_reported = match (goal, aspect) {
            (Goal::Primary(_), Aspect::Role) => true,
            (Goal::Idle, _) | (_, Aspect::Position) => answer.is_some(),
            (Goal::Primary(_) | Goal::Replica { .. }, _) => false,
        };
        if must_be_reported {
            self.seen = None;
            let run = self.observe().await.run;
            self.recovery.check_reported(run)?;
        }
        let mut seen = None;
        if aspect == Aspect::Role && answer.is_some() {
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
        if self.observe().await.role == Observed::Writable {
            let what =
                "the driver script's verb `fence` succeeded, but `observe` still shows role=writable. If this lasts, \
                 stop the instance's writes by hand and fix the script".to_owned();
            return Err(StoreError::UnderWay { what });
        }
        Ok(FenceResult::At(position))
    }

    fn report(&mut self, facts: Facts) -> Observation {
        let seen = facts.seen.unwrap_or_else(Observation::nothing);
        if seen.run != 0 {
            self.recovery.report(seen.run);
        }
        seen
    }

    async fn answers(&mut self, primary: &Endpoint) -> Result<Option<bool>, StoreError> {
        let facts = vec![("TENURE_PRIMARY", primary.to_string())];
        self.program.ask("probe", facts).await?.sees().map(Some)
    }
}
