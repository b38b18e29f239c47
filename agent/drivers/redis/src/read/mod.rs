//! Asks an instance, its primary and the driver's other tasks what the memory wants to know.
//! Nothing here changes Redis or the memory.

pub(crate) mod acknowledgers;
pub(crate) mod bypass;
pub(crate) mod capabilities;
pub(crate) mod checks;
pub(crate) mod config_file;
mod exit;
mod replicas;
mod short_connections;
pub(crate) mod status;
#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_agent::driver::disk;
use tenure_agent::driver::net::{ConnectionError, Denial, host_and_port};
use tenure_agent::driver::process::StartFacts;
use tenure_agent::driver::release::FoundSettings;
use tenure_agent::driver::shell::DriverMemory as _;
use tenure_client::store::{Purpose, StoreError, warn};
use tenure_core::failover::Presence;
use tenure_core::values::{Endpoint, Moment};
use tokio::time::timeout;

use crate::Redis;
use crate::commands::{self, Query};
use crate::connection::answer::{AnswerError, Refusal, Replies};
use crate::facts::Primary;
use crate::facts::account::account_of;
use crate::facts::answers::{
    Answers, Background, Question, Replicas, Reply, Silence, StatusQuestion,
};
use crate::facts::info::{Persistence, Process, Replication, keys, refused_writes};
use crate::facts::members::replicas;
use crate::facts::notes::{CHANGED, Parameters, found_settings};
use crate::facts::status::Status;
use checks::Subject;

/// How long an observation waits for the primary of a silent link. The primary may be lost, and a
/// failover then waits for this observation.
const UPSTREAM_WITHIN: Duration = Duration::from_millis(50);
const SCRIPT_RUNS: &str = "Redis replies BUSY, because a script is running. If the script has written, only killing Redis stops it (see \
     kill_when_stuck)";

impl Redis {
    /// Asks the first question of an observation.
    pub(crate) async fn query_for_observation(
        &mut self,
        question: Option<StatusQuestion>,
    ) -> Result<Answers, Silence> {
        self.shell.supervisor().probe();
        let Some(question) = question else {
            return Err(self.exited(StartFacts::default()));
        };
        let query = self.status_query(question);
        let replies = match self.connections.query(&query).await {
            Ok(replies) => replies,
            Err(error) => return Err(self.unseen(error).await),
        };
        let mut own = match status::parse(&replies) {
            Ok(own) => own,
            Err(error) => return Err(self.unread(&error).await),
        };
        // An append-only file has no position, so only the test write shows how recent its data
        // are. Under `replica-serve-stale-data no`, Redis refuses to read it.
        if replies.has("MASTERDOWN") && own.persistence.is_appending {
            let query = commands::get_probe_key_despite_staleness(&self.instance.service);
            match self.connections.query(&query).await {
                Ok(replies) => own.test_write = status::test_write(&replies, 1),
                Err(error) => return Err(self.unseen(error).await),
            }
        }
        self.shell.supervisor().note_running();
        Ok(self.with_background(own))
    }

    /// Asks the first question for a goal. No abandoned step can take effect after that.
    pub(crate) async fn query_for_goal(
        &mut self,
        question: StatusQuestion,
    ) -> Result<Answers, StoreError> {
        let has_replicas = question == StatusQuestion::BriefWithReplicas;
        let first = if has_replicas {
            self.replicas_query()
        } else {
            Query::default()
        };
        let count = first.commands().len();
        let query = first.and(self.status_query(question));
        let mut replies = self.connections.query_after_steps(&query).await?;
        let own = status::parse_in(question.scope(), &replies.split_off(count))?;
        let mut answers = self.with_background(own);
        if has_replicas {
            answers.replicas = Reply::Given(self.parse_replicas(&replies)?);
        }
        Ok(answers)
    }

    /// Asks the further questions. The next reading retries one that fails.
    pub(crate) async fn ask_further(
        &mut self,
        purpose: Purpose<'_>,
        answers: &mut Answers,
        now: Moment,
    ) {
        while let Some(question) = self.shell.memory().next_question(purpose, answers, now) {
            match question {
                Question::Replicas => answers.replicas = self.read_replicas().await.into(),
                Question::Primary(primary) => {
                    answers.primary = Some(self.read_primary(&primary).await);
                }
                Question::FreeSpace => {
                    answers.free_space = disk::free_space(&self.settings.save_dir).await.into();
                }
                Question::FormerSettings => {
                    answers.former_settings = self.read_former_settings().await.into();
                }
                Question::RefusedWrites => {
                    answers.refused_writes = self.read_refused_writes().await.into();
                }
                Question::UpstreamPosition(primary) => {
                    answers.upstream = self.read_upstream(&primary).await.into();
                }
                Question::Checks(order) => {
                    let subject = Subject {
                        process: &answers.own.process,
                        service: &self.instance.service,
                        settings: &self.settings,
                        connections: &mut self.connections,
                        readiness: &mut self.shell.supervisor().readiness,
                        test_writes: self.probe.sent.load(Ordering::Relaxed),
                    };
                    answers.findings = Some(self.checks.run(&order, subject).await);
                }
            }
        }
    }

    fn status_query(&self, question: StatusQuestion) -> Query {
        let (query, service) = (status::query_in(question.scope()), &self.instance.service);
        match question {
            StatusQuestion::ObservationWithTestWrite => query.and(commands::get_probe_key(service)),
            StatusQuestion::Replica => query.and(commands::has_probe_key(service)),
            StatusQuestion::Observation
            | StatusQuestion::Brief
            | StatusQuestion::BriefWithReplicas => query,
        }
    }

    fn with_background(&mut self, own: Status) -> Answers {
        let background = Background {
            saving: self.saving.state(),
            comparing: self.comparing.state(),
            to_depose: self.shell.supervisor().deposer.due(),
            may_relink: self.relinking.is_due(&()),
            probe: self.shell.supervisor().probe().status(),
        };
        Answers::new(own, background)
    }

    async fn read_primary(&mut self, primary: &Endpoint) -> Result<Primary, StoreError> {
        let mut query = commands::info("server")
            .and(commands::info("replication"))
            .and(commands::info("keyspace"))
            .and(commands::info("persistence"))
            .and(commands::get_parameter("repl-diskless-sync"));
        let shared = self.settings.replication.username.clone();
        if shared.is_none() {
            query.push(commands::list_users());
        }
        let answers = self.connections.query_primary(primary, &query).await?;
        let Process { run, version, .. } = Process::read(&answers.text(0)?);
        let (host, port) = host_and_port(&self.instance.endpoint);
        let account = account_of(&host, port, &run);
        let user = match shared {
            Some(user) => Some(user),
            None => answers
                .texts::<Vec<_>>(5)?
                .contains(&account)
                .then_some(account),
        };
        let needs_disk = answers.parameter(4).is_ok_and(|value| value == "no");
        Ok(Primary {
            run,
            version,
            keys: keys(&answers.text(2)?),
            lacks_working_save: needs_disk && Persistence::read(&answers.text(3)?).has_save_failed,
            replication: answers.replication(1)?,
            user,
        })
    }

    fn replicas_query(&self) -> Query {
        let mut query = commands::info("replication").and(commands::list_replicas());
        if self.settings.replication.username.is_none() {
            query.push(commands::list_users());
        }
        query
    }

    fn parse_replicas(&self, replies: &Replies) -> Result<Replicas, StoreError> {
        let has_accounts = self.settings.replication.username.is_none();
        let users = has_accounts.then(|| replies.texts(2).map_err(AnswerError::about_accounts));
        Ok(Replicas {
            connections: replicas(&replies.text(1)?),
            attached: replies.replication(0)?.attached,
            users: users.transpose()?,
        })
    }

    async fn read_replicas(&mut self) -> Option<Replicas> {
        let query = self.replicas_query();
        let replies = self.connections.query_after_steps(&query).await.ok()?;
        self.parse_replicas(&replies).ok()
    }

    async fn read_former_settings(&mut self) -> Option<FoundSettings<Parameters>> {
        let mut query = Query::default();
        for (name, _) in CHANGED {
            query.push(commands::get_parameter(name));
        }
        let replies = self.connections.query(&query).await.ok()?;
        Some(found_settings(|at| replies.parameter(at).ok()))
    }

    async fn read_refused_writes(&mut self) -> Option<u64> {
        let query = commands::info("errorstats");
        let replies = self.connections.query_after_steps(&query).await.ok()?;
        Some(refused_writes(&replies.text(0).ok()?))
    }

    async fn read_upstream(&mut self, primary: &Endpoint) -> Option<Replication> {
        let query = commands::info("replication");
        let asking = self.connections.query_primary(primary, &query);
        let replies = timeout(UPSTREAM_WITHIN, asking).await.ok()?.ok()?;
        replies.replication(0).ok()
    }

    fn exited(&mut self, start: StartFacts) -> Silence {
        Silence::Exited(start, Box::new(self.shell.supervisor().exited()))
    }

    /// What is known of the instance after a failed observation.
    async fn unseen(&mut self, error: ConnectionError) -> Silence {
        let error = self.connections.connector.explained(error).await;
        if error == ConnectionError::Refused
            && let Some(start) = self.shell.supervisor().note_refusal().await
        {
            return self.exited(start);
        }
        let run = self.shell.memory().run_number();
        let seen = Box::new(self.shell.supervisor().unseen(run, &error));
        if matches!(error, ConnectionError::Denied(_)) {
            return Silence::LockedOut(seen);
        }
        Silence::Unanswered(seen)
    }

    /// The same after an answer that lacks something, for example because the agent has no right
    /// to it.
    async fn unread(&mut self, error: &AnswerError) -> Silence {
        let (run, said) = (self.shell.memory().run_number(), error.to_string());
        let refusal = error.refusal();
        let denial = if refusal.is_some_and(Refusal::is_too_many_clients) {
            Denial::Full(said)
        } else if error.has_code(&["NOAUTH", "WRONGPASS"]) {
            Denial::Login(said)
        } else if error.has_code(&["NOPERM"]) || refusal.is_some_and(Refusal::is_unknown_command) {
            Denial::Rights(said)
        } else if error.has_code(&["BUSY"]) {
            // A script gets the timeout of any long command. Redis only answers during it.
            let silence = ConnectionError::Timeout(self.connections.within);
            let mut seen = self.shell.supervisor().unseen(run, &silence);
            warn(&mut seen, Some(SCRIPT_RUNS.to_owned()));
            return Silence::Unanswered(Box::new(seen));
        } else {
            let seen = self
                .shell
                .supervisor()
                .unanswered(run, Presence::Running, &said);
            return Silence::Unanswered(Box::new(seen));
        };
        self.connections.log_out();
        self.unseen(ConnectionError::Denied(denial)).await
    }
}
