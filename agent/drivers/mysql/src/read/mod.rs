//! Asks the server, its files and the agent's tasks, and returns their plain answers.
//!
//! Nothing here has a `WriteAccess`, so nothing here changes a server, its files or its process.
//! Nor does it change the driver's memory: what an answer means is decided in `memory/`.

mod accounts;
pub(crate) mod binlog;
pub(crate) mod checks;
pub(crate) mod copy_record;
mod exit;
mod harmless;
pub(crate) mod primary_gtids;
pub(crate) mod room;
pub(crate) mod tables;

use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::members::{LinkClaim, ReplicaLink, ReplicaLinks};
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::shell::DriverMemory as _;
use tenure_client::store::StoreError;
use tenure_core::failover::Presence;
use tenure_core::failover::store::{Aspect, Goal};
use tenure_core::values::Endpoint;
use tokio::time::timeout;

use crate::answers::{
    Accounts, Answer, Answers, ConnectionUse, CopyFiles, GoalAnswers, ObservedAnswers,
    PrimaryGtids, Question, ServerAnswers,
};
use crate::connection::process::is_same;
use crate::connection::{On, at_login};
use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::row::{ResultSets, Row, rows};
use crate::facts::status::Status;
use crate::facts::tables::Contents;
use crate::facts::{CopyMethod, Facts, Primary};
use crate::sql::Query;
use crate::{Mysql, sql};
use tables::Tables;

/// How long one read waits for a running copy of the data.
const COPY_TIMEOUT: Duration = Duration::from_millis(500);

/// What the query for the status has shown of MariaDB's binary log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BinaryLog {
    Open,
    Untried,
}

impl Mysql {
    /// The first query of an observation.
    pub(crate) async fn query_for_observation(&mut self) -> Answers<'static> {
        self.shell.supervisor().probe();
        let copier = self.copier.state();
        let theirs = self.primary_reader.finished().await;
        let run = self.shell.memory().notes().runs.number();
        let unanswered = |seen| ServerAnswers::Unanswered(Box::new(seen));
        let server = match self.read_status().await {
            Ok((Ok(own), log)) => {
                ServerAnswers::Observed(Box::new(self.observed(own, log, theirs).await))
            }
            Ok((Err(error), _)) => {
                let why = error.to_string();
                unanswered(
                    self.shell
                        .supervisor()
                        .unanswered(run, Presence::Running, &why),
                )
            }
            Err(ConnectionError::Refused) => match self.shell.supervisor().note_refusal().await {
                Some(start) => {
                    let copy = self.shell.memory().notes().unverified_copy.as_ref();
                    ServerAnswers::Stopped {
                        start,
                        is_half_swapped: copy.is_some_and(copy_record::is_half_swapped),
                        seen: Box::new(self.shell.supervisor().exited()),
                    }
                }
                None => unanswered(
                    self.shell
                        .supervisor()
                        .unseen(run, &ConnectionError::Refused),
                ),
            },
            Err(error) => unanswered(self.shell.supervisor().unseen(run, &at_login(error))),
        };
        Answers { copier, server }
    }

    async fn read_status(
        &mut self,
    ) -> Result<(Result<Status, StoreError>, BinaryLog), ConnectionError> {
        let conn = match self.connections.watching.take() {
            Some(conn) => conn,
            None => self.connections.connector.open().await?,
        };
        let dialect = self.connections.watching.insert(conn).dialect;
        // An order waits for the running observation, so the usual one takes a single round trip.
        if dialect == Dialect::MariaDb && self.shell.memory().is_managed() {
            let both = sql::together(&[&sql::status(dialect), &sql::try_binary_log()]);
            match self.connections.query(On::Watching, &both).await {
                Ok(answers) => return Ok((Status::read(dialect, &answers), BinaryLog::Open)),
                Err(ConnectionError::Server { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let own = self.connections.status(On::Watching, dialect).await?;
        Ok((own, BinaryLog::Untried))
    }

    async fn observed(
        &mut self,
        own: Status,
        log: BinaryLog,
        theirs: Option<PrimaryGtids>,
    ) -> ObservedAnswers {
        self.shell.supervisor().note_running();
        let notes = self.shell.memory().notes();
        let known = notes.runs.process();
        let process = self.connections.watching.as_ref().map(|conn| &conn.run);
        let new_process = process.filter(|name| !known.is_some_and(|known| is_same(known, name)));
        let copy_files = notes.unverified_copy.as_ref().map(|copy| {
            let datadir = Path::new(own.values.text("datadir"));
            CopyFiles {
                has_backup_beside: copy_record::has_backup_beside(copy),
                has_position: self.settings.helper.is_none()
                    && own.replication.done.is_empty()
                    && copy_record::copied_up_to(None, datadir).is_some(),
            }
        });
        ObservedAnswers {
            new_process: new_process.cloned(),
            is_log_closed: log == BinaryLog::Untried
                && self.shell.memory().is_managed()
                && checks::is_log_closed(&mut self.connections, &own).await,
            primary_gtids: theirs,
            copy_files: copy_files.unwrap_or_default(),
            overdue_write: self.shell.supervisor().probe().overdue(),
            write_waits_for_replicas: self.shell.supervisor().probe().waits_for_replicas(),
            since_cut_off: self.connections.cut_off.map(|at| at.elapsed()),
            own,
        }
    }

    /// The first query for a goal.
    pub(crate) async fn query_for_goal<'a>(
        &mut self,
        goal: &'a Goal,
        aspect: Aspect,
    ) -> Result<Answers<'a>, StoreError> {
        let mut copier = self.copier.state();
        if self.shell.memory().awaits_copy(goal, aspect) {
            copier = self.copier.wait(COPY_TIMEOUT).await;
            if let LongStepState::Running { .. } | LongStepState::Done { .. } = copier {
                let server = ServerAnswers::NotAsked;
                return Ok(Answers { copier, server });
            }
        }
        let dialect = self.connections.dialect().await;
        let dialect =
            dialect.map_err(|error| self.connections.about("the query for the version", error))?;
        let answers = match (goal, aspect) {
            (Goal::Primary(_), Aspect::Members) => self.read_members(goal, dialect).await?,
            _ => GoalAnswers {
                goal,
                aspect,
                accounts: match self.shell.memory().needs_accounts(goal, aspect) {
                    true => Some(self.read_accounts(dialect).await?),
                    false => None,
                },
                attached: None,
                own: self.connections.own_status(dialect).await?,
            },
        };
        let server = ServerAnswers::ForGoal(Box::new(answers));
        Ok(Answers { copier, server })
    }

    /// Reads the accounts, the attached replicas and the status. No replica attaches to a new
    /// primary before its members are proven, so this takes one round trip.
    async fn read_members<'a>(
        &mut self,
        goal: &'a Goal,
        dialect: Dialect,
    ) -> Result<GoalAnswers<'a>, StoreError> {
        let of_accounts = sql::accounts(dialect, &self.settings.login.username);
        let before = [&of_accounts, &sql::attached_replicas()];
        let answered = self
            .connections
            .status_after(On::Acting, dialect, &before)
            .await;
        let what = "reading the agent's accounts and the attached replicas";
        let (mut answers, own) = answered.map_err(|error| self.connections.about(what, error))?;
        let own = own?;
        let mut attached = self.links(&answers.pop().unwrap_or_default());
        attached.acknowledging = attached.has_readers().then_some(own.semi.clients);
        let accounts = Accounts {
            found: accounts::parse(&answers, &self.settings.replication_password),
            lacks_clone_plugin: self.lacks_clone_plugin(dialect).await?,
        };
        Ok(GoalAnswers {
            goal,
            aspect: Aspect::Members,
            accounts: Some(accounts),
            attached: Some(attached),
            own,
        })
    }

    /// Answers a further question of a reading that has found these facts so far.
    #[expect(
        clippy::too_many_lines,
        reason = "a table with one row for each question"
    )]
    pub(crate) async fn answer(
        &mut self,
        question: Question,
        facts: &Facts,
    ) -> Result<Answer, StoreError> {
        let own = &facts.own;
        let dialect = own.dialect;
        let connections = &mut self.connections;
        Ok(match question {
            Question::Schemas => {
                let query = sql::schemas();
                Answer::Schemas(names(
                    &connections.read("listing the schemas", &query).await?,
                ))
            }
            Question::CopyFault(primary) => {
                Answer::CopyFault(self.fault_of_copy(facts, &primary).await?)
            }
            Question::CopyPosition => {
                let helper = self.settings.helper.clone();
                let datadir = PathBuf::from(own.values.text("datadir"));
                let reading = move || copy_record::copied_up_to(helper.as_ref(), &datadir);
                Answer::CopyPosition(tokio::task::spawn_blocking(reading).await.ok().flatten())
            }
            Question::SavedTail => Answer::SavedTail(match self.saving.state() {
                LongStepState::Done { key, output } => Some((key, output)),
                LongStepState::Idle
                | LongStepState::Running { .. }
                | LongStepState::Failed { .. } => None,
            }),
            Question::Primary(primary) => {
                Answer::Primary(Box::new(self.read_primary(facts, &primary).await))
            }
            Question::Contents(primary) => self.read_contents(dialect, &primary).await?,
            Question::RoomToSave => {
                Answer::RoomToSave(room::for_saving(connections, &self.settings.save_dir).await?)
            }
            // `mariadb-backup` writes on this machine. A clone writes wherever the server runs.
            Question::RoomToCopy(primary, size) => Answer::RoomToCopy(
                match facts.settings.copy_method == CopyMethod::MariadbBackup
                    || self.shell.supervisor().process().is_some()
                {
                    true => {
                        Some(room::for_copy(facts, size, &connections.connector, &primary).await)
                    }
                    false => None,
                },
            ),

            Question::LogFilter => Answer::LogFilter(checks::log_filter(connections, own).await),
            Question::Listing => Answer::Listing(self.lister.take().await),
            Question::ConnectionUse => {
                let answers = self.watch(&sql::connection_use()).await;
                Answer::ConnectionUse(answers.as_ref().and_then(ConnectionUse::read))
            }
            Question::Unfenced => Answer::Unfenced(self.shell.supervisor().deposer.due()),
            Question::BlockedCopy => Answer::BlockedCopy(checks::blocks_a_copy(connections).await),
            Question::Members(members) => {
                let mut answered = Vec::new();
                for member in &members {
                    answered.extend(connections.glance(member, dialect).await);
                }
                Answer::Members(answered)
            }
            Question::Registered => {
                let answers = self.watch(&sql::registered_replicas(dialect)).await;
                Answer::Registered(answers.unwrap_or_default().concat())
            }
            Question::Attached => Answer::Attached(self.read_attached(dialect).await.ok()),
            Question::Glance(why, None) => Answer::Glance(why, None),
            Question::Glance(why, Some(primary)) => Answer::Glance(
                why,
                connections.glance(&primary, dialect).await.map(Box::new),
            ),
            Question::WorkerError => {
                Answer::WorkerError(checks::error_of_worker(connections).await)
            }
            Question::Files => self.read_files(facts).await,
            Question::Accounts => Answer::Accounts(self.try_accounts(dialect).await?),
            Question::Heartbeat => {
                Answer::Heartbeat(checks::hears_each_second(connections, dialect).await?)
            }
            Question::BrokenTables => {
                Answer::BrokenTables(checks::broken_tables(connections).await?)
            }
            Question::Events => Answer::Events(checks::events(connections, dialect).await?),
            Question::WaitOf(connection) => {
                let answers = self.watch(&sql::wait_of(connection)).await;
                let found = answers.iter().flatten().flatten().next();
                Answer::WaitOf(connection, found.map(|row| row.text("state").to_owned()))
            }
            Question::TestWrite => Answer::TestWrite(checks::test_write(connections).await),
            Question::Unmanaged => {
                let registered = self.watch(&sql::registered_replicas(dialect)).await;
                Answer::Unmanaged {
                    registered: registered.map(|answers| answers.concat().len()),
                    schemas: self.watch(&sql::schemas()).await.as_ref().map(names),
                }
            }
            Question::Logins => Answer::Logins(self.try_logins().await),
            Question::Probe => Answer::Probe(self.shell.supervisor().probe().status()),
        })
    }

    /// Reads on the connection for observations. None if that fails.
    async fn watch(&mut self, query: &Query) -> Option<ResultSets> {
        self.connections.query(On::Watching, query).await.ok()
    }

    async fn read_contents(
        &mut self,
        dialect: Dialect,
        primary: &Endpoint,
    ) -> Result<Answer, StoreError> {
        const WHAT: &str = "looking for tables";
        let query = sql::contents(dialect);
        let own = Contents::read(&self.connections.read(WHAT, &query).await?);
        let mut theirs = Contents::default();
        if !own.has_tables {
            let answers = self.connections.query(On::Other(primary), &query).await;
            theirs = Contents::read(&answers.map_err(|error| error.about(primary, WHAT))?);
        }
        Ok(Answer::Contents { own, theirs })
    }

    /// What is wrong with the data of a copy. None if nothing is.
    async fn fault_of_copy(
        &mut self,
        facts: &Facts,
        primary: &Endpoint,
    ) -> Result<Option<String>, StoreError> {
        let method = facts.settings.copy_method;
        let copy = Tables::of(&self.connections.connector).await?;
        // Somebody may have created such a table since the check before the copy.
        if let Some(why) = copy.left_behind_by(method, Path::new(facts.own.values.text("datadir")))
        {
            return Ok(Some(why));
        }
        // A program may restore an older backup. Replication then brings the tables that were
        // created since.
        if method == CopyMethod::Program && !facts.has_recent_copy() {
            return Ok(None);
        }
        let now = Tables::of(&self.connections.connector.to(primary)).await?;
        let missing = now.missing_in(&copy, self.copied_tables.as_ref().unwrap_or(&now));
        Ok(missing.map(|tables| format!("the copy of all data lacks {tables}")))
    }

    async fn read_primary(
        &mut self,
        facts: &Facts,
        primary: &Endpoint,
    ) -> Result<Primary, StoreError> {
        let own = &facts.own;
        let about = |error: ConnectionError| error.about(primary, "the agent's request");
        let on = On::Other(primary);
        let of_account = sql::has_account(own.dialect, &facts.settings.account);
        let answered = self
            .connections
            .status_after(on, own.dialect, &[&of_account])
            .await;
        let (account, status) = answered.map_err(about)?;
        let status = status?;
        let mut twin = None;
        if own.replica().is_some_and(|replica| replica.was_displaced()) {
            let replicas = self
                .connections
                .query(on, &sql::registered_replicas(own.dialect))
                .await
                .map_err(about)?;
            twin = rows(&replicas, 0).iter().find_map(|row| {
                own.shared_identity(row.number("server_id"), row.text("replica_uuid"))
            });
        }
        let mut purged = None;
        if own.dialect == Dialect::MariaDb && own.replication.unapplied().is_some() {
            // Without an answer, the worst outcome is a copy of all data.
            let answers = self
                .connections
                .query(on, &sql::purged_transactions())
                .await
                .unwrap_or_default();
            purged = rows(&answers, 0)
                .first()
                .and_then(|row| Gtids::read(own.dialect, row.text("purged")));
        }
        Ok(Primary {
            purged,
            status,
            has_account: !rows(&account, 0).is_empty(),
            twin,
        })
    }

    async fn read_accounts(&mut self, dialect: Dialect) -> Result<Accounts, StoreError> {
        Ok(Accounts {
            found: accounts::read(&mut self.connections, &self.settings, dialect).await?,
            lacks_clone_plugin: self.lacks_clone_plugin(dialect).await?,
        })
    }

    async fn lacks_clone_plugin(&mut self, dialect: Dialect) -> Result<bool, StoreError> {
        if dialect == Dialect::MariaDb || self.shell.memory().is_set_up() {
            return Ok(false);
        }
        let plugin = self
            .connections
            .read("looking for the clone plugin", &sql::has_clone_plugin())
            .await?;
        Ok(rows(&plugin, 0).is_empty())
    }

    /// Like [`Self::read_accounts`], and in MySQL it also tries their password.
    async fn try_accounts(&mut self, dialect: Dialect) -> Result<Accounts, StoreError> {
        let tried = &mut self.logins.tried_secret;
        let has_old_password = dialect == Dialect::MySql
            && accounts::has_old_password(&self.connections, &self.settings, tried).await;
        let mut accounts = self.read_accounts(dialect).await?;
        for account in &mut accounts.found {
            account.is_foreign |= has_old_password;
        }
        Ok(accounts)
    }

    async fn read_attached(&mut self, dialect: Dialect) -> Result<ReplicaLinks, StoreError> {
        let answers = self
            .connections
            .read("listing the attached replicas", &sql::attached_replicas())
            .await?;
        let mut attached = self.links(rows(&answers, 0));
        if attached.has_readers() {
            attached.acknowledging = Some(self.connections.own_status(dialect).await?.semi.clients);
        }
        Ok(attached)
    }

    /// Reads the answer to `sql::attached_replicas`.
    fn links(&self, rows: &[Row]) -> ReplicaLinks {
        let link = |row: &Row| {
            let user = row.text("user");
            Some(ReplicaLink {
                id: row.number("id")?,
                account: user.to_owned(),
                name: format!("{user} at {}", row.text("host")),
                claim: match self.settings.is_reader(user) {
                    true => LinkClaim::Reader,
                    false => LinkClaim::None,
                },
            })
        };
        ReplicaLinks {
            links: rows.iter().filter_map(link).collect(),
            ..ReplicaLinks::default()
        }
    }

    async fn read_files(&self, facts: &Facts) -> Answer {
        let secret = self.settings.replication_password.read_again();
        let mut kept_data = None;
        if facts.notes.kept_tables.is_some() {
            let kept = copy_record::kept_data(facts);
            let exists = timeout(self.connections.within, tokio::fs::try_exists(&kept)).await;
            kept_data = (!matches!(exists, Ok(Ok(false)))).then_some(kept);
        }
        Answer::Files {
            secret_error: secret.err().map(|why| why.to_string()),
            kept_data,
        }
    }

    /// Tries the logins that a failover would need, each when it is due. Returns the warning about
    /// certificates.
    async fn try_logins(&mut self) -> Option<String> {
        if self.logins.tls.begin(self.settings.tls.as_ref()) {
            let days = self.connections.connector.certificate_days().await;
            self.logins.tls.connected(days);
        }
        if self.shell.memory().is_managed() {
            self.connections.warm_up().await;
        }
        checks::check_readiness(&mut self.connections, self.shell.supervisor()).await;
        self.logins.tls.said()
    }
}

/// The column `name` of the first answer.
fn names(answers: &ResultSets) -> Vec<String> {
    let listed = rows(answers, 0).iter();
    listed.map(|row| row.text("name").to_owned()).collect()
}
