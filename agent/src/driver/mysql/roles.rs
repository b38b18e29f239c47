//! Promotes and detaches the instance, and reports its position.

use std::time::Duration;

use tenure_core::agent::ActionResult;
use tenure_core::{Endpoint, Epoch, Position};
use tokio::time::{Instant, timeout};

use super::adopt::Adoption;
use super::dialect::Dialect;
use super::gtid::Gtids;
use super::lineage::{self, Lineage};
use super::process::is_same;
use super::status::{Replica, Replication};
use super::{AssignedRole, DriverError, Mysql, Verdict};

/// How long the agent waits for the primary's answer when it checks whether the primary is alive.
const SEES_WITHIN: Duration = Duration::from_millis(150);
/// A promotion expects the instance to apply something within this time. Otherwise a client probably holds a
/// lock.
const APPLIES_WITHIN: Duration = Duration::from_millis(200);
/// How long a survey waits for the instance to apply what it received. After that the instance answers
/// anyway.
const SURVEY_PATIENCE: Duration = Duration::from_millis(100);

impl Mysql {
    /// Promotes the instance in four steps. It applies what was received, and writes the new epoch into the
    /// data. Then it makes commits wait for replicas, and lets writes in.
    ///
    /// In this order no client's write is acknowledged by fewer replicas than asked for. The agent's own
    /// write comes before the wait, because no replica can acknowledge it yet.
    pub(super) async fn promote(
        &mut self,
        epoch: Epoch,
        acks: u32,
    ) -> Result<ActionResult, DriverError> {
        let (dialect, own) = self.is_as_seen().await?;
        if dialect == Dialect::MariaDb && acks > 1 {
            // The leader would count on more acknowledgements than commits wait for. So take no writes.
            if self.was_primary() {
                self.send_to_same_process("the switch to read-only", dialect.close())
                    .await?;
            }
            return Err(DriverError::Held(format!(
                "write_acks is {acks}, but MariaDB can wait for only one replica: set write_acks to 1"
            )));
        }
        let own = self.applied_in_spite(dialect, own).await?;
        self.recovery.check_reported(self.number)?;
        self.recovery.end();
        // The leader names the permitted replicas again for each epoch.
        if self.epoch != epoch {
            self.permits = None;
        }
        let open = !self.is_closed(dialect).await?;
        // Note the adoption before a step can fail. Otherwise a retry would make commits wait without a pause.
        let adopted = open && self.is_adopted(acks);
        self.adoption = adopted.then(|| Adoption::begin(acks));
        self.verdict = Verdict::default();
        self.remember(AssignedRole::Primary { acks });
        self.source = None;
        self.successor = None;
        self.saving.forget();
        self.pause = None;
        let semi = dialect.semi_sync(acks);
        if open {
            self.install_plugins(dialect).await?;
            if adopted {
                self.read_log_filter(dialect).await?;
            }
            // The instance already takes writes, for example as an adopted primary. Closing it would fail
            // clients' writes. Switching the wait off would report success for commits that still wait for a
            // replica.
            self.write_epoch(dialect, epoch, &own.done, !adopted)
                .await?;
            if !adopted {
                let what = "making commits wait for replicas";
                self.send_to_same_process(what, &semi).await?;
            }
        } else {
            self.stop_following(dialect, &own).await?;
            self.prepare(dialect).await?;
            self.write_epoch(dialect, epoch, &own.done, true).await?;
            let text = format!("{semi}; {}", dialect.open());
            self.send_despite_locks("letting writes in", &text).await?;
        }
        if self.is_closed(dialect).await? {
            return Err(DriverError::Refused {
                what: dialect.open().to_owned(),
                answer: "the instance is still read-only afterwards".to_owned(),
            });
        }
        self.prepare(dialect).await?;
        self.epoch = epoch;
        self.upkeep.promoted_at = Some(Instant::now());
        self.supervisor.fence_due = false;
        self.supervisor.probe().turn(Some(epoch));
        Ok(ActionResult::Done)
    }

    /// Stops replication, and lets the agent write without a wait for replicas. Clients still cannot write.
    async fn stop_following(
        &mut self,
        dialect: Dialect,
        own: &Replication,
    ) -> Result<(), DriverError> {
        let none = dialect.semi_sync(0);
        let stop = match own.replica {
            Some(_) => dialect.stop_replication(),
            None => "DO 0",
        };
        let half_open = dialect.half_open();
        if dialect == Dialect::MySql && !self.prepared {
            // The next statements set variables that exist only after the plug-ins are installed.
            let text = format!("{stop}; {half_open}");
            self.send_despite_locks("stopping replication", &text)
                .await?;
            self.install_plugins(dialect).await?;
        }
        let text = format!("{stop}; {half_open}; {none}");
        self.send_despite_locks("stopping replication", &text)
            .await?;
        Ok(())
    }

    /// Waits until the instance has applied what it received. Ends all clients if a lock blocks this.
    async fn applied_in_spite(
        &mut self,
        dialect: Dialect,
        own: Replication,
    ) -> Result<Replication, DriverError> {
        let before = own.done.count();
        match self.all_applied(dialect, own, APPLIES_WITHIN).await {
            Err(DriverError::UnderWay { .. }) => {}
            applied => return applied,
        }
        let own = self.replication(dialect).await?;
        if own.done.count() == before {
            self.end_clients().await?;
        }
        self.all_applied(dialect, own, self.settings.apply_within)
            .await
    }

    /// Writes the new epoch into the data. Ends clients that block this only if `in_spite` is set: adopting
    /// an existing primary must fail no commit.
    async fn write_epoch(
        &mut self,
        dialect: Dialect,
        epoch: Epoch,
        done: &Gtids,
        in_spite: bool,
    ) -> Result<(), DriverError> {
        let mut done = done.clone();
        // An operator may have dropped a table at the old primary. The drop came here by replication, unseen.
        // Every promotion would fail then.
        if !self.looks_for_tables().await? {
            self.make_tables(dialect, epoch, &done).await?;
            done = self.replication(dialect).await?.done;
        }
        if self.lineage().await?.epoch() == Some(epoch.0) {
            return Ok(());
        }
        let text = lineage::written_by(epoch, &done);
        let what = "writing the new epoch";
        match in_spite {
            true => self.send_despite_locks(what, &text).await?,
            false => self.send_to_same_process(what, &text).await?,
        };
        Ok(())
    }

    pub(super) async fn looks_for_tables(&mut self) -> Result<bool, DriverError> {
        let text = format!(
            "SELECT COUNT(*) AS count FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA = '{}' AND TABLE_NAME IN ('epochs', 'progress')",
            lineage::SCHEMA
        );
        let answers = self.send("looking for the agent's tables", &text).await?;
        let count = answers
            .first()
            .and_then(|rows| rows.first()?.number("count"));
        self.has_tables = count == Some(2);
        Ok(self.has_tables)
    }

    /// The changes of primary that are recorded in the data. Empty if the agent's tables do not exist.
    pub(super) async fn lineage(&mut self) -> Result<Lineage, DriverError> {
        if !self.has_tables && !self.looks_for_tables().await? {
            return Ok(Lineage::default());
        }
        let answers = self
            .send("reading the changes of primary", lineage::READ)
            .await?;
        let rows = answers.first().map(Vec::as_slice).unwrap_or_default();
        Ok(Lineage::read(rows))
    }

    pub(super) async fn is_closed(&mut self, dialect: Dialect) -> Result<bool, DriverError> {
        let text = dialect.is_closed();
        let answers = self
            .send_to_same_process("the query for read_only", text)
            .await?;
        let row = answers.first().and_then(|rows| rows.first());
        Ok(row.is_some_and(|row| row.is_on("read_only")))
    }

    pub(super) async fn replication(
        &mut self,
        dialect: Dialect,
    ) -> Result<Replication, DriverError> {
        let text = dialect.replication();
        let answers = self
            .send("the query for its replication state", text)
            .await?;
        let own = Replication::read(dialect, &answers)?;
        self.check_relay_log(&own);
        Ok(own)
    }

    /// Waits until the instance has applied what it received.
    ///
    /// # Errors
    /// [`DriverError::UnderWay`] if that takes longer than `within`; a retry continues.
    /// [`DriverError::Refused`] if replication has stopped.
    pub(super) async fn all_applied(
        &mut self,
        dialect: Dialect,
        mut own: Replication,
        within: Duration,
    ) -> Result<Replication, DriverError> {
        let until = Instant::now() + within;
        while let Some(missing) = own.unapplied() {
            let replica = own.replica.as_ref();
            let stopped = replica.is_some_and(|replica| !replica.applies);
            if stopped {
                let why = replica.map_or("", |replica| replica.apply_error.as_str());
                return Err(DriverError::Refused {
                    what: format!("applying what it has received ({missing})"),
                    answer: format!("its replication has stopped: {why}"),
                });
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(DriverError::UnderWay {
                    what: format!(
                        "applying what it has received, {} transactions left",
                        own.lag()
                    ),
                });
            }
            let slice = left.min(self.settings.answer_within / 2).as_secs_f64();
            let wait = match dialect {
                Dialect::MariaDb => format!("SELECT MASTER_GTID_WAIT('{missing}', {slice:.3})"),
                Dialect::MySql => {
                    format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{missing}', {slice:.3})")
                }
            };
            self.send("applying what it has received", &wait).await?;
            own = self.replication(dialect).await?;
        }
        Ok(own)
    }

    /// The position, with all received transactions: the instance applies them before it takes writes. None
    /// if the agent cannot tell to which epoch they belong.
    pub(super) fn position(&self, own: &Replication, lineage: &Lineage) -> Option<Position> {
        if self.lacks.is_some() && !self.was_primary() {
            // A filter left transactions out, but the position would include them.
            return None;
        }
        if own.unapplied().is_none() {
            return lineage.position(&own.done);
        }
        // The instance began to follow only after its primary had written its epoch. So everything beyond
        // `from` belongs to that epoch.
        let source = self.source.as_ref()?;
        // MySQL lists only what it received since it began to follow.
        let all = own.all();
        let beyond = all.has_all_of(&source.from);
        beyond.then(|| lineage::position(source.epoch, &all))?
    }

    pub(super) async fn detach(&mut self) -> Result<ActionResult, DriverError> {
        let (dialect, own) = self.is_as_seen().await?;
        // A primary may still have old replication settings. There is nothing to stop unless its receiver runs.
        let may_receive = |it: &Replica| it.receiving != "No" || !self.was_primary();
        if own.replica.as_ref().is_some_and(may_receive) {
            self.receives_no_more(dialect).await?;
        }
        self.at(dialect).await
    }

    /// The position of a candidate that must serve at once: transactions that are not applied do not count.
    pub(super) async fn measure(&mut self) -> Result<ActionResult, DriverError> {
        let (dialect, own) = self.is_as_seen().await?;
        let own = self.applied_soon(dialect, own).await?;
        let lineage = self.lineage().await?;
        Ok(ActionResult::At(lineage.position(&own.done)))
    }

    /// The position, after a short wait for the instance to apply what it received.
    async fn at(&mut self, dialect: Dialect) -> Result<ActionResult, DriverError> {
        let own = self.replication(dialect).await?;
        let own = self.applied_soon(dialect, own).await?;
        let lineage = self.lineage().await?;
        match self.position(&own, &lineage) {
            None if own.unapplied().is_some() => Err(DriverError::UnderWay {
                what: format!(
                    "applying what it has received, {} transactions left",
                    own.lag()
                ),
            }),
            position => Ok(ActionResult::At(position)),
        }
    }

    /// Waits briefly for the instance to apply what it received, and returns its state in any case. Fails if the
    /// instance has lost transactions since the latest observation.
    async fn applied_soon(
        &mut self,
        dialect: Dialect,
        own: Replication,
    ) -> Result<Replication, DriverError> {
        let own = match self.all_applied(dialect, own, SURVEY_PATIENCE).await {
            Err(DriverError::UnderWay { .. } | DriverError::Refused { .. }) => {
                self.replication(dialect).await?
            }
            applied => applied?,
        };
        self.recovery.check_reported(self.number)?;
        Ok(own)
    }

    /// Fails if the server has restarted since the latest observation. Otherwise returns its dialect and replication
    /// state.
    pub(super) async fn is_as_seen(&mut self) -> Result<(Dialect, Replication), DriverError> {
        let dialect = self.dialect().await?;
        let own = self.replication(dialect).await?;
        let there = self.acting_run();
        match (&self.process, there) {
            (Some(seen), Some(there)) if !is_same(seen, &there) => Err(DriverError::Refused {
                what: "a command for an earlier run".to_owned(),
                answer: format!(
                    "the server was restarted: run {seen:?} is gone, run {there:?} answers"
                ),
            }),
            (Some(_) | None, _) => Ok((dialect, own)),
        }
    }

    /// Whether the primary answers. A frozen process still accepts connections, so only an answer counts. An
    /// error is an answer too.
    pub(super) async fn sees(&mut self, primary: &Endpoint) -> bool {
        let cached = self
            .to_primary
            .take()
            .filter(|(endpoint, _)| endpoint == primary);
        let connector = self.connector.to(primary);
        let mut warm = cached.map(|(_, conn)| conn);
        let asking = super::ask(&mut warm, &connector, "SELECT 1", SEES_WITHIN);
        let answered = match timeout(SEES_WITHIN, asking).await {
            Ok(Ok(_)) => true,
            Ok(Err(trouble)) => trouble.is_answer(),
            Err(_) => false,
        };
        self.to_primary = warm.map(|conn| (primary.clone(), conn));
        answered
    }
}
