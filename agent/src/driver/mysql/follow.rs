//! Attaches the instance to a primary. Before that it compares histories, and saves transactions that only
//! this instance has.
//!
//! The server discards its relay log when it changes its primary, but the replica has acknowledged what is in
//! there. So the replica first applies it, or the agent checks that the new primary has it.

use tenure_core::agent::ActionResult;
use tenure_core::{Endpoint, Epoch};
use tokio::time::{Instant, sleep, timeout};

use super::connection::{Answers, host_and_port};
use super::dialect::Dialect;
use super::errant::ErrantTransactions;
use super::gtid::Gtids;
use super::lineage::{self, DataSet, Lineage};
use super::setup::replica_user;
use super::status::{Replica, Replication, Status, unreadable};
use super::stuck::Stuck;
use super::{AssignedRole, DriverError, Mysql, StoreError};

/// How often the agent checks whether the link is up.
const LOOK_EVERY: std::time::Duration = std::time::Duration::from_millis(2);
/// How long a replica may take to apply what it received. After that it gets this from the new primary
/// instead.
const APPLY_PATIENCE: std::time::Duration = std::time::Duration::from_millis(50);
/// How long one call waits for a running copy of the data.
const COPY_PATIENCE: std::time::Duration = std::time::Duration::from_millis(500);
/// How soon the agent retries a replica's failed connection. The server itself would wait for a second.
const KICK_AFTER: std::time::Duration = std::time::Duration::from_millis(10);

/// What the agent knows of the primary that a replica follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Source {
    /// The epoch in the primary's data when the replica began to follow.
    pub(super) epoch: u64,
    /// The primary's transactions at that time.
    pub(super) from: Gtids,
    /// The primary's transactions when the agent last compared them with the replica's.
    pub(super) compared: Gtids,
    /// How to recognise what the replica logs by itself meanwhile.
    pub(super) strays: ErrantTransactions,
    primary: Endpoint,
}

/// What a primary reports about itself.
pub(super) struct PrimaryStatus {
    pub(super) holding: DataSet,
}

impl Mysql {
    /// Follows a primary. If that fails, the instance's remark says why until it succeeds.
    pub(super) async fn follow(
        &mut self,
        epoch: Epoch,
        primary: Endpoint,
    ) -> Result<ActionResult, DriverError> {
        let followed = self.follow_now(epoch, primary).await;
        if matches!(followed, Err(DriverError::TimedOut { .. })) {
            // A timeout mostly means that a client holds a lock. Clients of a replica have no writes to lose.
            self.end_clients().await?;
        }
        self.undone = followed.as_ref().err().map(ToString::to_string);
        let is_held = matches!(followed, Err(DriverError::Held(_)));
        self.held_since = is_held.then(Instant::now);
        followed
    }

    async fn follow_now(
        &mut self,
        epoch: Epoch,
        primary: Endpoint,
    ) -> Result<ActionResult, DriverError> {
        self.supervisor.probe().turn(None);
        self.permits = None;
        if self.was_primary() && self.successor.as_ref().is_none_or(|it| it.0 != epoch) {
            self.successor = Some((
                epoch,
                vec![Instant::now(), Instant::now() + super::fence::CACHES_LAST],
            ));
        }
        self.copy_goes_on(COPY_PATIENCE).await?;
        let (dialect, own) = self.is_as_seen().await?;
        if !self.is_closed(dialect).await? {
            self.fence(false).await?;
        }
        self.prepare(dialect).await?;
        let replica = own.replica.as_ref();
        self.has_everything(dialect, replica, &primary).await?;
        if self.is_at_it(dialect, &own, &primary) && !self.is_apart(dialect, &primary).await? {
            self.forget_other_source(epoch, &primary);
            self.go_on(dialect, &primary).await?;
            return Ok(self.verdict.report());
        }
        let assigned = self.assigned;
        let was_primary = assigned.is_some_and(AssignedRole::is_primary);
        let theirs = self.ask_primary(dialect, &primary).await?;
        if was_primary {
            self.events_of_former_primary(dialect).await?;
        }
        let purged = is_too_late_for(&own, &primary);
        let own = self.received_is_safe(dialect, own, &theirs).await?;
        let compared = self.made_to_fit(dialect, own, epoch, &primary).await?;
        self.verdict.note(compared, was_primary);
        if purged {
            self.copied_since_purged(dialect, &primary).await?;
        }
        // The attach may time out and still take effect. The instance would then acknowledge writes while it counts as
        // a fenced primary. So take notes first.
        self.remember(AssignedRole::Replica);
        self.forget_other_source(epoch, &primary);
        self.attach(dialect, &primary).await?;
        self.is_fed_by(&primary, &theirs);
        self.supervisor.fence_due = false;
        self.upkeep.is_misattached = false;
        Ok(self.verdict.report())
    }

    /// Whether the instance already follows this primary, and logs in there with its own replica account.
    fn is_at_it(&self, dialect: Dialect, own: &Replication, primary: &Endpoint) -> bool {
        let Some(replica) = &own.replica else {
            return false;
        };
        let same = (replica.host.clone(), replica.port) == host_and_port(primary);
        let by_own = replica.user == replica_user(&self.announced) && replica.by_gtid;
        // A wrong password or changed settings are repaired only by attaching again.
        let by_own = by_own && !replica.is_denied && !self.upkeep.is_misattached;
        let by_own = by_own && (replica.verifies || self.settings.tls.is_none());
        // A restarted server acknowledges only after the agent has attached it again.
        let is_attached = replica.applies || self.source.is_some();
        let has_more =
            own.unapplied().is_some() && is_attached && !replica.discards_at_start(dialect);
        let at_it = replica.receiving != "No" || has_more;
        same && by_own && at_it && !self.was_primary()
    }

    /// Restarts stopped replication threads, if the replica keeps its relay log then.
    async fn go_on(&mut self, dialect: Dialect, primary: &Endpoint) -> Result<(), DriverError> {
        // Read the state again. The link may have come up since, and a restart would lose its acknowledgements.
        let own = self.replication(dialect).await?;
        if is_too_late_for(&own, primary) {
            return self.copied_since_purged(dialect, primary).await;
        }
        let replica = own.replica.as_ref();
        let Some(replica) = replica.filter(|it| !it.discards_at_start(dialect)) else {
            return Ok(());
        };
        self.stuck = Stuck::after(self.stuck.take(), &own);
        let now = Instant::now();
        if !replica.applies && self.stuck.as_mut().is_none_or(|it| it.tries(now)) {
            self.send("restarting the applier", dialect.start_applying())
                .await?;
        }
        if self.needs_reconnect(replica) {
            self.receives_no_more(dialect).await?;
            let text = dialect.start_replication();
            self.send("restarting the receiver", text).await?;
            let _ = timeout(self.settings.link_within, self.link(dialect)).await;
        }
        Ok(())
    }

    /// Whether the agent should restart the receiver.
    ///
    /// Without a running applier the restart would discard the relay log, and a stuck applier stops at any moment.
    /// The server then retries the connection by itself, once a second.
    fn needs_reconnect(&self, replica: &Replica) -> bool {
        let has_failed = !replica.receives() && !replica.receive_error.is_empty();
        replica.applies && (replica.receiving == "No" || (has_failed && self.stuck.is_none()))
    }

    /// Forgets an earlier primary. Otherwise transactions of the new primary would count towards the earlier epoch, and
    /// a failover would pass over the replica that has most of them.
    fn forget_other_source(&mut self, epoch: Epoch, primary: &Endpoint) {
        self.source
            .take_if(|it| it.epoch < epoch.0 || it.primary != *primary);
    }

    /// Records the epoch of the transactions that the instance receives from now on.
    pub(super) fn is_fed_by(&mut self, primary: &Endpoint, theirs: &PrimaryStatus) {
        let epoch = theirs.holding.lineage.epoch();
        let gtids = theirs.holding.gtids.clone();
        self.recovery.aim_at(gtids.clone());
        let server = u32::try_from(self.last.server_id).unwrap_or(0);
        let strays = ErrantTransactions::beyond(&theirs.holding, server);
        if let Some(known) = &mut self.source
            && Some(known.epoch) == epoch
            && known.primary == *primary
        {
            (known.compared, known.strays) = (gtids, strays);
            return;
        }
        self.source = epoch.map(|epoch| Source {
            epoch,
            from: gtids.clone(),
            compared: gtids,
            strays,
            primary: primary.clone(),
        });
    }

    /// Stops the receiver, and makes sure that received transactions survive a change of primary. That change discards
    /// the relay log.
    ///
    /// The replica first tries to apply them. It tries only briefly, because it acknowledges nothing
    /// meanwhile. After that the new primary must have all of them. Then the replica counts as a new store,
    /// because it lacks acknowledged transactions until it receives them again. It also counts as a new store
    /// if it can never apply them.
    async fn received_is_safe(
        &mut self,
        dialect: Dialect,
        mut own: Replication,
        theirs: &PrimaryStatus,
    ) -> Result<Replication, DriverError> {
        // A running receiver adds to the relay log. So only a reading after its stop shows all that is in there.
        if own.replica.as_ref().is_some_and(|it| it.receiving != "No") {
            self.receives_no_more(dialect).await?;
            own = self.replication(dialect).await?;
        }
        match self.all_applied(dialect, own, APPLY_PATIENCE).await {
            Err(error @ DriverError::UnderWay { .. }) => {
                let own = self.replication(dialect).await?;
                if !theirs.holding.gtids.has_all_of(&own.all()) {
                    return Err(error);
                }
                self.is_another_store();
                Ok(own)
            }
            Err(DriverError::Refused { .. }) => {
                self.is_another_store();
                self.replication(dialect).await
            }
            applied => applied,
        }
    }

    /// Reads the primary's history. Creates this instance's account there if it is missing.
    pub(super) async fn ask_primary(
        &mut self,
        dialect: Dialect,
        primary: &Endpoint,
    ) -> Result<PrimaryStatus, DriverError> {
        let user = replica_user(&self.announced);
        let text = format!(
            "{}; {}; SELECT COUNT(*) AS count FROM mysql.user WHERE User = '{user}'",
            dialect.look(),
            lineage::READ
        );
        let answers = self.told_beyond(primary, &text).await?;
        let seen = Status::read(dialect, &answers)?;
        if seen.server_id == self.last.server_id && seen.server_id != 0 {
            return Err(DriverError::Held(format!(
                "{} and its primary {primary} both have server-id {}: set another server-id in the \
                 replica's configuration, and restart the replica",
                self.connector.endpoint, seen.server_id
            )));
        }
        if seen.read_only {
            return Err(DriverError::Refused {
                what: format!("following {primary}"),
                answer: "that instance is read-only and not promoted yet".to_owned(),
            });
        }
        let server = seen.server();
        let rows = answers.get(3).map(Vec::as_slice).unwrap_or_default();
        let lineage = Lineage::read(rows);
        if lineage.epoch().is_none() {
            return Err(DriverError::Refused {
                what: format!("following {primary}"),
                answer: "that instance has no epoch in its data and is not promoted yet".to_owned(),
            });
        }
        let count = answers
            .get(4)
            .and_then(|rows| rows.first()?.number("count"));
        if count == Some(0) {
            let text = self.making_replica(&user);
            self.told_beyond(primary, &text).await?;
        }
        Ok(PrimaryStatus {
            holding: DataSet {
                server,
                lineage,
                gtids: seen.replication.done,
                written: seen.written,
            },
        })
    }

    pub(super) async fn told_beyond(
        &mut self,
        primary: &Endpoint,
        text: &str,
    ) -> Result<Answers, DriverError> {
        let connector = self.connector.to(primary);
        let cached = self
            .to_primary
            .take()
            .filter(|(endpoint, _)| endpoint == primary);
        let mut warm = cached.map(|(_, conn)| conn);
        let within = self.settings.answer_within;
        let began = Instant::now();
        let answered = super::ask(&mut warm, &connector, text, within).await;
        tracing::debug!(%primary, took_us = began.elapsed().as_micros(), "asked");
        self.to_primary = warm.map(|conn| (primary.clone(), conn));
        answered.map_err(|trouble: StoreError| trouble.about(primary, "the agent's request"))
    }

    async fn attach(&mut self, dialect: Dialect, primary: &Endpoint) -> Result<(), DriverError> {
        let text = format!(
            "{}; {}; {}",
            self.following(dialect, primary),
            dialect.acknowledge(),
            dialect.start_replication()
        );
        self.send("setting up replication", &text).await?;
        self.pause = None;
        self.supervisor.quiesced_until = None;
        // The next observation notices a link that is still down.
        let _ = timeout(self.settings.link_within, self.link(dialect)).await;
        Ok(())
    }

    /// Waits for the link, and reconnects after a failed attempt.
    async fn link(&mut self, dialect: Dialect) -> Result<(), DriverError> {
        let mut tried = Instant::now();
        loop {
            let own = self.replication(dialect).await?;
            let replica = own
                .replica
                .ok_or_else(|| unreadable("the query for its primary", ""))?;
            if replica.receives() {
                return Ok(());
            }
            if self.needs_reconnect(&replica) && tried.elapsed() >= KICK_AFTER {
                let text = format!(
                    "{}; {}",
                    dialect.stop_receiving(),
                    dialect.start_replication()
                );
                self.send("restarting the receiver", &text).await?;
                tried = Instant::now();
            }
            sleep(LOOK_EVERY).await;
        }
    }
}

/// Whether this primary has reported that it purged what the replica lacks.
fn is_too_late_for(own: &Replication, primary: &Endpoint) -> bool {
    own.replica.as_ref().is_some_and(|replica| {
        let same = (replica.host.clone(), replica.port) == host_and_port(primary);
        same && !replica.receives() && lacks_what_is_purged(&replica.receive_error)
    })
}

/// Whether an error says that the primary purged what a replica lacks. Both dialects say "purged".
fn lacks_what_is_purged(error: &str) -> bool {
    error.contains("purged")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_purged_logs_cause_a_full_copy() {
        let gone = [
            "Got fatal error 1236 from master when reading data from binary log: 'Could not find GTID state \
             requested by slave in any binlog files. Probably the slave state is too old and required \
             binlog files have been purged.'",
            "Got fatal error 1236 from source: 'Cannot replicate because the source purged required binary \
             logs.'",
        ];
        assert!(gone.into_iter().all(lacks_what_is_purged));
        assert!(!lacks_what_is_purged("error reconnecting to master") && !lacks_what_is_purged(""));
    }
}
