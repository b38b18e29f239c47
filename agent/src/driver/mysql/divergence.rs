//! Finds transactions that the primary lacks, and removes them before an instance follows.

use tenure_core::{Endpoint, Epoch, Rejoin};

use super::super::store::RejoinResult;
use super::comparison::compare;
use super::dialect::Dialect;
use super::gtid::{BinlogState, Gtids};
use super::lineage::DataSet;
use super::status::{Replication, Status};
use super::{DriverError, Mysql};

impl Mysql {
    /// Whether a replica that follows this primary has transactions which the primary lacks.
    ///
    /// One statement on the replica is enough, such as `FLUSH PRIVILEGES`. Replication then stops at the
    /// primary's next transaction, and a restart of replication does not help.
    pub(super) async fn is_apart(
        &mut self,
        dialect: Dialect,
        primary: &Endpoint,
    ) -> Result<bool, DriverError> {
        // Ask the replica first. Otherwise what it receives between the two answers would count as its own.
        let (own, _) = self.holding(dialect).await?;
        let Ok(theirs) = self.ask_primary(dialect, primary).await else {
            // The replica goes on as it is, and the next call compares again.
            return Ok(false);
        };
        let found = compare(dialect, &own, &theirs.holding);
        let is_apart = found.is_none_or(|found| !found.own.is_empty());
        if !is_apart {
            self.is_fed_by(primary, &theirs);
        }
        Ok(is_apart)
    }

    /// The transactions that a replica has logged by itself since it began to follow. The primary did not
    /// have them then, and has not sent them since.
    ///
    /// Each observation searches for them, so that the agent removes them early. Otherwise the primary's next
    /// transaction would stop replication, or the next failover would find them.
    ///
    /// This compares what was applied at the previous observation with what is received now. A replica must receive
    /// before it applies.
    pub(super) fn logged_by_itself(&mut self, seen: &Status) -> Option<Gtids> {
        let own = &seen.replication;
        let before = self.done_before.replace(own.done.clone())?;
        let source = self.source.as_ref().filter(|_| !self.was_primary())?;
        let received = source.compared.with(&own.replica.as_ref()?.received);
        let written = BinlogState::read(&seen.written).unwrap_or_default();
        let alone = before.without(&received);
        let alone = alone.with(&source.strays.among(&written));
        (!alone.is_empty()).then_some(alone)
    }

    /// Reads the instance's own history, and the position from which it would start to replicate.
    async fn holding(&mut self, dialect: Dialect) -> Result<(DataSet, String), DriverError> {
        let answers = self
            .send("reading its transactions", dialect.look())
            .await?;
        let seen = Status::read(dialect, &answers)?;
        let holding = DataSet {
            server: seen.server(),
            lineage: self.lineage().await?,
            gtids: seen.replication.done,
            written: seen.written,
        };
        Ok((holding, seen.follows_from))
    }

    /// Compares the histories, and prepares the data for following. Transactions that only this instance has are
    /// saved and removed. The caller must have stopped the receiver.
    pub(super) async fn made_to_fit(
        &mut self,
        dialect: Dialect,
        own: Replication,
        epoch: Epoch,
        primary: &Endpoint,
    ) -> Result<RejoinResult, DriverError> {
        if own.replica.is_some() {
            // Stop the applier before the observation. Otherwise what it applies afterwards would be applied a
            // second time.
            let stop = dialect.stop_replication();
            self.send("stopping replication", stop).await?;
        }
        // Ask the primary again now. What the instance received since the last answer would count as its own.
        let theirs = &self.ask_primary(dialect, primary).await?;
        let (holding, follows_from) = self.holding(dialect).await?;
        let holding = self.begun_after_copy(dialect, holding).await?;
        let compared = compare(dialect, &holding, &theirs.holding);
        match compared {
            Some(found) if found.own.is_empty() => {
                let from = holding.gtids.to_string();
                if dialect == Dialect::MariaDb && follows_from != from {
                    self.begin_at(&from).await?;
                }
                Ok((found.rejoin, "it has no extra writes".to_owned()))
            }
            _ if holding.lineage.epoch().is_none() && self.is_empty().await? => {
                self.begin_empty(dialect).await?;
                Ok((Rejoin::Behind, "it has no data".to_owned()))
            }
            found => {
                self.resynchronised(dialect, epoch, primary, theirs, holding, found)
                    .await
            }
        }
    }

    /// Makes MariaDB follow after all transactions in its own log. MySQL does this by itself.
    async fn begin_at(&mut self, from: &str) -> Result<(), DriverError> {
        let text = format!("SET GLOBAL gtid_strict_mode = 1; SET GLOBAL gtid_slave_pos = '{from}'");
        self.send("setting the position from which it follows", &text)
            .await?;
        Ok(())
    }

    /// Makes an empty server follow from the beginning. Its log has only the statements that created its
    /// accounts.
    async fn begin_empty(&mut self, dialect: Dialect) -> Result<(), DriverError> {
        let stop = dialect.forget_primary();
        let forget = dialect.forget_log(&self.version);
        let text = match dialect {
            Dialect::MariaDb => format!(
                "{stop}; {forget}; SET GLOBAL gtid_strict_mode = 1; SET GLOBAL gtid_slave_pos = ''"
            ),
            Dialect::MySql => format!("{stop}; {forget}"),
        };
        self.send("deleting an empty server's log", &text).await?;
        Ok(())
    }
}
