//! Makes an instance follow a primary. First the agent compares their histories and saves writes that exist
//! only here. Then it attaches the instance.

use std::time::Duration;

use redis::{Pipeline, Value};
use tenure_core::agent::ActionResult;
use tenure_core::{Endpoint, Epoch, Rejoin};

use super::super::store::{OnDiverged, RejoinResult};
use super::attach::{Followed, PrimaryStatus};
use super::connection::host_and_port;
use super::history::{compare, has_lost};
use super::info::{Replication, Upstream, keys};
use super::probe::KEY_PREFIX;
use super::roles::replication;
use super::saved_role::AssignedRole;
use super::tail::{Tail, TailSpec};
use super::{DriverError, FENCED, Redis};

/// How long one call waits until the tail is saved.
const SAVE_PATIENCE: Duration = Duration::from_millis(500);

/// The state of the instance just before it follows a primary. The instance already refuses every write.
struct OwnState {
    replication: Replication,
    /// Whether the instance holds no key except the key of the agent's probe.
    empty: bool,
    /// Whether the data belong to a history. False for a replica that has not received anything from a
    /// primary yet.
    belongs: bool,
}

impl Redis {
    pub(super) async fn follow(
        &mut self,
        epoch: Epoch,
        primary: Endpoint,
    ) -> Result<ActionResult, DriverError> {
        self.supervisor.probe().turn(None);
        (self.permits, self.acks) = (None, None);
        let is_new = self.followed.as_ref().is_none_or(|it| it.epoch != epoch);
        if is_new {
            self.received.forget();
        }
        let own = self.stand_still().await?;
        let upstream = own.replication.upstream.as_ref();
        if self.is_on_its_way(upstream, &primary).await? {
            // Without the primary's run id the agent could not notice later that the primary was restarted.
            let is_this = |it: &Followed| it.epoch == epoch && it.primary == primary;
            if let Some(attached) = self.attaching.take().filter(is_this) {
                self.followed = Some(attached);
            } else if is_new && upstream.is_some_and(|it| it.linked || it.syncing) {
                self.remember_followed(epoch, &primary).await?;
            }
            if upstream.is_some_and(Upstream::is_down) {
                self.ask_whether_it_waits(&primary).await;
            }
            return Ok(self.verdict.report());
        }
        let assigned = self.assigned;
        let was_primary = match assigned {
            Some(AssignedRole::Primary) => true,
            // After a restart, a replica looks like a primary, because it follows nothing. Its last role
            // tells the difference.
            Some(AssignedRole::Replica) => false,
            None => own.replication.upstream.is_none(),
        };
        if was_primary {
            self.note_successor(epoch);
        }
        let theirs = self.ask_primary(&primary).await?;
        self.keep_from_older(&own, epoch, &primary, &theirs)?;
        let compared = self
            .compared(own, epoch, &primary, &theirs, assigned)
            .await?;
        self.verdict.note(compared, was_primary);
        self.attach(epoch, &primary, &theirs).await?;
        self.supervisor.fence_due = false;
        Ok(self.verdict.report())
    }

    /// Makes the instance refuse every write, then reads its replication state and counts its keys.
    async fn stand_still(&mut self) -> Result<OwnState, DriverError> {
        const WORDS: &[&str] = &[
            "CONFIG SET replica-read-only",
            "CONFIG SET min-replicas-max-lag",
            "CONFIG SET min-replicas-to-write",
            "INFO replication",
            "INFO keyspace",
            "EXISTS",
        ];
        let mut pipe = Pipeline::new();
        let set = ["SET", "replica-read-only", "yes"];
        pipe.cmd("CONFIG").arg(&set);
        self.add_acks(&mut pipe, FENCED);
        pipe.cmd("INFO").arg("replication");
        pipe.cmd("INFO").arg("keyspace");
        let probed = format!("{KEY_PREFIX}{}", self.service);
        pipe.cmd("EXISTS").arg(probed);
        let answers = self.send(WORDS, &pipe).await?;
        (0..5).try_for_each(|index| answers.get(index).map(|_| ()))?;
        // A replica without a link may refuse reads. Then the probe's key counts as data.
        let probed = answers.get(5).is_ok_and(|value| *value == Value::Int(1));
        let replication = replication(&answers, 3)?;
        Ok(OwnState {
            belongs: replication.position(self.was_primary()).is_some(),
            replication,
            empty: keys(&answers.text(4)?) <= u64::from(probed),
        })
    }

    async fn compared(
        &mut self,
        own: OwnState,
        epoch: Epoch,
        primary: &Endpoint,
        theirs: &PrimaryStatus,
        assigned: Option<AssignedRole>,
    ) -> Result<RejoinResult, DriverError> {
        let track = &theirs.replication.track;
        let compared = own.belongs.then(|| compare(&own.replication.track, track));
        match compared.flatten() {
            Some(found) if own.replication.track.offset <= found.fork => {
                Ok((found.rejoin, "it has no extra writes".to_owned()))
            }
            Some(found) => {
                let tail = self.tail(own, epoch, primary, Some(found.fork)).await?;
                let harmless = tail.counted.is_some_and(|counted| counted.changes == 0);
                let rejoin = match (harmless, track.offset > found.fork) {
                    (true, true) => Rejoin::Behind,
                    (true, false) => Rejoin::Identical,
                    (false, _) => found.rejoin,
                };
                Ok((rejoin, said_of(&tail)))
            }
            None if own.empty => Ok((Rejoin::Behind, "it has no data".to_owned())),
            // A replica has its data from a primary, even if the agent no longer knows which. So there is
            // nothing to save.
            None if assigned == Some(AssignedRole::Replica) => {
                Ok((Rejoin::Behind, "it was a replica before".to_owned()))
            }
            None => {
                let tail = self.tail(own, epoch, primary, None).await?;
                Ok((Rejoin::Diverged, said_of(&tail)))
            }
        }
    }

    /// Refuses to follow a primary that has lost data which this instance got from it. Following it would
    /// delete the last copy of these data. After a change of primary this check does not apply, because that
    /// decision already accepts the loss.
    fn keep_from_older(
        &self,
        own: &OwnState,
        epoch: Epoch,
        primary: &Endpoint,
        theirs: &PrimaryStatus,
    ) -> Result<(), DriverError> {
        let followed = self.followed.as_ref();
        let Some(followed) = followed.filter(|it| it.epoch == epoch && it.primary == *primary)
        else {
            return Ok(());
        };
        let restarted = followed.run != theirs.run;
        // An account at the restarted primary proves that the primary's agent has checked the new process.
        let looked_at = restarted && self.each_has_an_account();
        let lost = has_lost(&own.replication.track, &theirs.replication.track, restarted);
        if own.empty || looked_at || !lost {
            return Ok(());
        }
        let (host, port) = host_and_port(primary);
        let why = if restarted {
            "was restarted"
        } else {
            "was rolled back"
        };
        Err(DriverError::Held(format!(
            "{primary} {why} and has less data than its replica {}, which keeps its data: fail over to it, or \
             discard its data with REPLICAOF {host} {port}",
            self.connector.endpoint
        )))
    }

    /// Saves the writes after the fork to a file. With `on_diverged = "hold"` it only counts them, and fails
    /// if there are any.
    async fn tail(
        &mut self,
        own: OwnState,
        epoch: Epoch,
        primary: &Endpoint,
        fork: Option<u64>,
    ) -> Result<Tail, DriverError> {
        let empty = own.empty;
        let own = self.as_source(own.replication).await?;
        let reaches = |fork: u64| {
            own.backlog_from
                .is_some_and(|from| from <= fork.saturating_add(1))
        };
        if empty && !fork.is_some_and(reaches) {
            return Ok(Tail::nothing());
        }
        let stem = format!("{}.epoch-{epoch}.{}", self.service, own.track.history);
        let saves = self.settings.on_diverged == OnDiverged::SaveAndResync;
        let wanted = TailSpec {
            fork,
            to: own.track.offset,
            backlog_from: own.backlog_from,
            stem: saves.then(|| self.settings.save_dir.join(stem)),
            history: own.track.history,
        };
        let spawn =
            |wanted, bytes| tokio::spawn(super::tail::read(self.connector.clone(), wanted, bytes));
        let tail = self.saving.tail(wanted, SAVE_PATIENCE, spawn).await?;
        let matters = tail.counted.is_none_or(|counted| counted.changes > 0);
        if !saves && matters {
            return Err(self.held(primary, &tail));
        }
        Ok(tail)
    }

    /// Turns a replica without a link into a primary, because such a replica refuses to send its replication stream.
    /// The instance stays fenced, so it takes no writes.
    async fn as_source(&mut self, own: Replication) -> Result<Replication, DriverError> {
        const WORDS: &[&str] = &["REPLICAOF NO ONE", "INFO replication"];
        if own.upstream.is_none() {
            return Ok(own);
        }
        let mut pipe = Pipeline::new();
        pipe.cmd("REPLICAOF").arg("NO").arg("ONE");
        pipe.cmd("INFO").arg("replication");
        let answers = self.send(WORDS, &pipe).await?;
        answers.all_done()?;
        replication(&answers, 1)
    }

    fn held(&self, primary: &Endpoint, tail: &Tail) -> DriverError {
        let (host, port) = host_and_port(primary);
        let what = match tail.counted {
            Some(counted) => format!("{} changes ({} bytes)", counted.changes, tail.bytes),
            None => "data of another history".to_owned(),
        };
        DriverError::Held(format!(
            "{} has {what} that {primary} lacks, and on_diverged is \"hold\": copy what is wanted, \
             then discard it with REPLICAOF {host} {port}, or set on_diverged = \"save-and-resync\"",
            self.connector.endpoint
        ))
    }
}

fn said_of(tail: &Tail) -> String {
    match (&tail.path, tail.counted) {
        (Some(path), Some(counted)) => format!(
            "{} changes ({} bytes) saved to {}",
            counted.changes,
            tail.bytes,
            path.display()
        ),
        (Some(path), None) => {
            format!(
                "all its data ({} bytes) saved to {}",
                tail.bytes,
                path.display()
            )
        }
        (None, _) => "it has no writes that the primary lacks, except heartbeats".to_owned(),
    }
}
