//! Observes an instance. This also acts at once if the instance has restarted, or if commits no longer wait
//! for replicas.

use std::time::Duration;

use tenure_core::Presence;
use tenure_core::agent::{Observation, Observed};
use tokio::time::Instant;

use super::dialect::Dialect;
use super::lineage::{self, Lineage};
use super::probe;
use super::process::is_same;
use super::reclone::Copying;
use super::relay_log::RelayLog;
use super::status::Status;
use super::{AssignedRole, DriverError, Last, Mysql, StoreError, ask};

/// The errors of an unknown schema, and of an unknown table.
const NO_TABLE: [u16; 2] = [1049, 1146];

/// The status of an instance, and the server process that reported it.
pub(super) struct Readings {
    dialect: Dialect,
    run: String,
    pub(super) seen: Status,
    lineage: Lineage,
}

impl Readings {
    pub(super) fn role(&self, assigned: Option<AssignedRole>) -> Observed {
        let was_primary = assigned.is_some_and(AssignedRole::is_primary);
        match &self.seen.replication.replica {
            _ if !self.seen.read_only => Observed::Writable,
            _ if was_primary => Observed::Fenced,
            Some(replica) => Observed::Following {
                linked: replica.is_linked(),
            },
            None => Observed::Following { linked: false },
        }
    }
}

impl Mysql {
    pub(super) async fn look(&mut self) -> Observation {
        self.supervisor.tasks();
        match self.looked().await {
            Ok(Ok(look)) => self.answered(look).await,
            Ok(Err(error)) => {
                self.supervisor
                    .unanswered(self.run_number(), Presence::Running, &error.to_string())
            }
            Err(StoreError::Refused) => self.gone().await,
            Err(trouble) => self
                .supervisor
                .unseen(self.run_number(), &trouble.at_login()),
        }
    }

    /// Reads the instance's status. Takes one round trip, or two if the agent's tables are missing.
    async fn looked(&mut self) -> Result<Result<Readings, DriverError>, StoreError> {
        let within = self.settings.answer_within;
        if self.watching.is_none() {
            self.watching = Some(self.connector.open().await?);
        }
        let dialect = match &self.watching {
            Some(conn) => conn.dialect,
            None => Dialect::MariaDb,
        };
        let looks = dialect.look();
        let text = match self.has_tables {
            true => format!("{looks}; {}", lineage::READ),
            false => looks.to_owned(),
        };
        let answers = match ask(&mut self.watching, &self.connector, &text, within).await {
            Err(StoreError::Server { code, .. }) if NO_TABLE.contains(&code) => {
                self.has_tables = false;
                ask(&mut self.watching, &self.connector, looks, within).await?
            }
            answered => answered?,
        };
        let rows = answers.get(3).map(Vec::as_slice).unwrap_or_default();
        let lineage = Lineage::read(rows);
        let Some(conn) = &self.watching else {
            return Err(StoreError::Unreachable(
                "the connection was closed".to_owned(),
            ));
        };
        let (run, version) = (conn.run.clone(), conn.version.clone());
        self.version = version;
        self.dialect = Some(dialect);
        Ok(Status::read(dialect, &answers).map(|seen| Readings {
            dialect,
            run,
            seen,
            lineage,
        }))
    }

    /// Reports that the process is gone, because its port refuses connections.
    async fn gone(&mut self) -> Observation {
        self.supervisor.note_exit();
        self.end_lingering().await;
        self.last = Last::default();
        self.watching = None;
        // The instance must not run while its data is replaced.
        if !self.copying.as_ref().is_some_and(Copying::is_under_way) {
            self.supervisor.start_if_due().await;
            // Process a completed copy now, so that the next process counts as a new store.
            let _ = self.copy_goes_on(Duration::ZERO).await;
        }
        self.supervisor.exited()
    }

    async fn answered(&mut self, mut look: Readings) -> Observation {
        self.supervisor.note_running();
        self.is_run(&look);
        self.check_relay_log(&look.seen.replication);
        if self.supervisor.fence_due && self.fence(false).await.is_ok() {
            look.seen.read_only = true;
        }
        if !self.has_tables {
            // The next observation uses the result.
            let _ = self.looks_for_tables().await;
        }
        self.acting.warm_up(&self.connector).await;
        self.apply_again(look.dialect, &look.seen.replication).await;
        self.copy_ends().await;
        self.note_filter(&look.seen);
        self.upkeep.is_durable = Some(look.seen.is_durable());
        let stranger = match look.role(self.assigned) {
            Observed::Writable => {
                self.hold_to_policy(&mut look).await;
                self.forget_primary(&look).await;
                if self.was_primary() {
                    self.take_over(look.dialect, look.lineage.epoch()).await;
                }
                self.detach_strangers(look.dialect, look.seen.semi.clients)
                    .await
            }
            Observed::Nothing | Observed::Fenced | Observed::Following { .. } | Observed::Peer => {
                None
            }
        };
        self.keep_up(look.dialect, &look.seen).await;
        self.keep_as_set(look.dialect, &look.seen).await;
        self.keep_probing(&look).await;
        let linked = look.role(self.assigned) == Observed::Following { linked: true };
        if linked && self.supervisor.managed {
            self.remember(AssignedRole::Replica);
        }
        self.supervisor.writable = look.role(self.assigned) == Observed::Writable;
        self.supervisor.position = self.position(&look.seen.replication, &look.lineage);
        self.last = Last {
            datadir: look.seen.datadir.clone(),
            server_id: look.seen.server_id,
        };
        self.observation(&look, stranger)
    }

    /// Records which run of the server answers. A restarted primary that keeps its commits is the same store.
    /// A restarted replica may have lost transactions that it had received but not applied.
    fn is_run(&mut self, look: &Readings) {
        let known = self.process.as_deref();
        if known.is_some_and(|known| is_same(known, &look.run)) && self.sought {
            return;
        }
        let another = !known.is_some_and(|known| is_same(known, &look.run));
        let first = known.is_none();
        self.process = Some(look.run.clone());
        self.sought = true;
        let process = self.watching.as_ref().and_then(|conn| conn.process.clone());
        self.supervisor
            .tasks()
            .exit
            .is(process.map(|process| process.local));
        if !another {
            return;
        }
        self.prepared = false;
        self.source = None;
        self.relay_log = RelayLog::default();
        self.permits = None;
        self.adoption = None;
        self.held_since = None;
        self.done_before = None;
        // While an operator had `sync_binlog` at 0, a crash could lose commits. The configuration file does
        // not show that.
        let is_durable = look.seen.is_durable() && self.upkeep.is_durable != Some(false);
        let keeps = self.was_primary() && is_durable && !look.seen.acknowledges;
        if !keeps || self.number == 0 {
            self.number = number_of(&look.run);
        }
        self.careless = look.seen.acknowledges && !first;
        self.supervisor.fence_due = self.supervisor.managed && !first;
        self.save_role();
    }

    /// Makes the primary read-only if commits do not wait for replicas, because they could be lost with this
    /// instance. It takes writes again only after a new promotion.
    async fn hold_to_policy(&mut self, look: &mut Readings) {
        let acks = match self.assigned {
            Some(AssignedRole::Primary { acks }) => acks,
            Some(AssignedRole::Replica) | None => return,
        };
        if self.adopted(look.dialect, &look.seen.semi).await {
            return;
        }
        let Some(gap) = look.seen.semi.gap(acks) else {
            return;
        };
        let within = self.settings.fence_within;
        let close = look.dialect.close();
        if self
            .acting
            .ask(&self.connector, close, within)
            .await
            .is_ok()
        {
            look.seen.read_only = true;
        }
        self.gap = Some((gap, Instant::now()));
    }

    /// Makes a primary forget the primary that it followed before. Otherwise somebody could start that
    /// replication again.
    async fn forget_primary(&mut self, look: &Readings) {
        let stale = look.seen.replication.replica.is_some() && self.was_primary();
        if stale && !self.upkeep.can_wait(&look.seen) {
            let text = look.dialect.forget_primary();
            // The next observation shows whether this helped.
            let _ = self.send("removing old replication settings", text).await;
        }
    }

    /// Turns the probe's writes on or off, and finds out what an overdue one waits for.
    async fn keep_probing(&mut self, look: &Readings) {
        let writable = look.role(self.assigned) == Observed::Writable;
        let writes = writable && self.has_tables && self.prepared;
        self.supervisor.keep_probing(writes.then_some(self.epoch));
        let Some(connection) = self.supervisor.probe().overdue() else {
            return;
        };
        // A commit that waits for replicas also blocks the commits behind it. So look for such a commit, not
        // only at the probe's.
        let text = format!(
            "SELECT STATE AS state, STATE LIKE '%semi-sync ACK%' AS waits FROM information_schema.PROCESSLIST \
             WHERE ID = {connection} OR STATE LIKE '%semi-sync ACK%' ORDER BY waits DESC LIMIT 1"
        );
        let within = self.settings.answer_within;
        let answers = ask(&mut self.watching, &self.connector, &text, within).await;
        let Some(found) = answers.iter().flatten().flatten().next() else {
            return;
        };
        let acks = match self.assigned {
            Some(AssignedRole::Primary { acks }) => acks,
            Some(AssignedRole::Replica) | None => 0,
        };
        let enough = look.seen.semi.clients >= u64::from(acks.max(1));
        let wait = probe::wait(found.text("state"), enough);
        self.supervisor.probe().waits_for(connection, wait);
    }
}

/// Derives a number from the name of a server process; never 0.
fn number_of(run: &str) -> u64 {
    let mut digest = tenure_core::Digest::new();
    digest.update(run.as_bytes());
    digest.value().max(1)
}
