//! Promotes, detaches, pauses and measures an instance.

use std::time::Duration;

use redis::{Pipeline, Value};
use tenure_core::agent::ActionResult;
use tenure_core::{Endpoint, Epoch, Millis};
use tokio::time::{Instant, timeout};

use super::answer::{Answers, another_run, text};
use super::info::{Process, Replication};
use super::{AssignedRole, DriverError, NOWHERE, Redis, Verdict};

/// How long a primary may take to answer another instance's agent.
const SEES_WITHIN: Duration = Duration::from_millis(150);

/// Reads the section "replication" of `INFO` from the answer at this index.
pub(super) fn replication(answers: &Answers, index: usize) -> Result<Replication, DriverError> {
    Replication::read(&answers.text(index)?)
        .ok_or_else(|| answers.unreadable(index, "the section \"replication\""))
}

impl Redis {
    /// Makes the instance a primary that takes writes. Nothing is left to do when this returns.
    pub(super) async fn promote(
        &mut self,
        epoch: Epoch,
        acks: u32,
    ) -> Result<ActionResult, DriverError> {
        const WORDS: &[&str] = &[
            "CONFIG SET min-replicas-max-lag",
            "CONFIG SET min-replicas-to-write",
            "REPLICAOF NO ONE",
            "CLIENT UNPAUSE",
            "ROLE",
        ];
        self.is_as_seen().await?;
        // After each promotion, the agent gets a new list of permitted replicas.
        (self.permits, self.acks) = (None, None);
        self.saving.forget();
        self.old_clients = None;
        (self.followed, self.attaching) = (None, None);
        self.verdict = Verdict::default();
        self.received.forget();
        self.recovery.end();
        self.remember(AssignedRole::Primary);
        let mut pipe = Pipeline::new();
        self.add_acks(&mut pipe, &acks.to_string());
        pipe.cmd("REPLICAOF").arg("NO").arg("ONE");
        pipe.cmd("CLIENT").arg("UNPAUSE");
        pipe.cmd("ROLE");
        let answers = self.send_to_same_process(WORDS, &pipe).await?;
        answers.all_done()?;
        let role = answers.get(4)?.as_sequence().and_then(<[Value]>::first);
        let role = role.and_then(text);
        if role.as_deref() != Some("master") {
            return Err(DriverError::Refused {
                what: "REPLICAOF NO ONE".to_owned(),
                answer: format!("its role is {role:?} afterwards"),
            });
        }
        self.epoch = epoch;
        self.acks = Some(acks);
        self.probe_acks
            .store(acks, std::sync::atomic::Ordering::Relaxed);
        self.supervisor.fence_due = false;
        self.supervisor.quiesced_until = None;
        self.supervisor.probe().turn(Some(epoch));
        Ok(ActionResult::Done)
    }

    /// Sets how many replicas a write needs, and how recently Redis must have heard from them. Without the
    /// second setting, Redis ignores the first.
    pub(super) fn add_acks(&self, pipe: &mut Pipeline, acks: &str) {
        let lag = self.settings.min_replicas_max_lag;
        let mut set = |name: &str, value: &str| {
            pipe.cmd("CONFIG").arg("SET").arg(name).arg(value);
        };
        set("min-replicas-max-lag", &lag.to_string());
        set("min-replicas-to-write", acks);
    }

    pub(super) async fn detach(&mut self) -> Result<ActionResult, DriverError> {
        const WORDS: &[&str] = &["REPLICAOF nowhere", "INFO replication"];
        let own = self.is_as_seen().await?;
        // A primary has no link to cut. As a replica of nowhere it would look like a replica, whose data may
        // be discarded.
        if own.upstream.is_none() {
            return Ok(ActionResult::At(own.position(self.was_primary())));
        }
        let mut pipe = Pipeline::new();
        pipe.cmd("REPLICAOF").arg(NOWHERE.0).arg(NOWHERE.1);
        pipe.cmd("INFO").arg("replication");
        let answers = self.send_to_same_process(WORDS, &pipe).await?;
        answers.all_done()?;
        let own = self.without_new_loss(replication(&answers, 1)?)?;
        Ok(ActionResult::At(own.position(self.was_primary())))
    }

    pub(super) async fn quiesce(&mut self, lasting: Millis) -> Result<ActionResult, DriverError> {
        const WORDS: &[&str] = &["CLIENT PAUSE", "INFO replication"];
        let mut pipe = Pipeline::new();
        pipe.cmd("CLIENT").arg("PAUSE").arg(lasting.0).arg("WRITE");
        pipe.cmd("INFO").arg("replication");
        // Set before the command is sent. From then on Redis may hold the probe's write, which must not count
        // as a stall.
        self.supervisor.quiesced_until = Some(Instant::now() + Duration::from_millis(lasting.0));
        let answers = self.send(WORDS, &pipe).await?;
        answers.all_done()?;
        let own = replication(&answers, 1)?;
        if own.upstream.is_some() {
            self.resume().await?;
            return Err(DriverError::Refused {
                what: "a pause of writes".to_owned(),
                answer: "it is a replica".to_owned(),
            });
        }
        Ok(ActionResult::At(own.position(self.was_primary())))
    }

    pub(super) async fn resume(&mut self) -> Result<ActionResult, DriverError> {
        let mut pipe = Pipeline::new();
        pipe.cmd("CLIENT").arg("UNPAUSE");
        self.send(&["CLIENT UNPAUSE"], &pipe).await?.all_done()?;
        self.supervisor.quiesced_until = None;
        self.supervisor.probe().forgive();
        Ok(ActionResult::Done)
    }

    pub(super) async fn measure(&mut self) -> Result<ActionResult, DriverError> {
        let own = self.is_as_seen().await?;
        Ok(ActionResult::At(own.position(self.was_primary())))
    }

    /// Fails if the instance was restarted since the last observation, or has lost writes. Otherwise returns its
    /// replication state.
    pub(super) async fn is_as_seen(&mut self) -> Result<Replication, DriverError> {
        const WORDS: &[&str] = &["INFO server", "INFO replication"];
        let mut pipe = Pipeline::new();
        pipe.cmd("INFO").arg("server");
        pipe.cmd("INFO").arg("replication");
        let answers = self.send(WORDS, &pipe).await?;
        let there = Process::read(&answers.text(0)?).run;
        let seen = self.run.get_or_insert_with(|| there.clone());
        if *seen != there {
            return Err(another_run(seen, &there));
        }
        self.without_new_loss(replication(&answers, 1)?)
    }

    /// Fails if a reading shows a loss of writes that no observation has reported yet.
    fn without_new_loss(&mut self, own: Replication) -> Result<Replication, DriverError> {
        self.check_received(&own);
        self.recovery.check_reported(self.run_number())?;
        Ok(own)
    }

    /// Whether the primary answers.
    ///
    /// A process that was stopped still accepts connections, so only an answer counts. An error is an answer
    /// too. The answer of a restarted primary does not count: it takes no writes without its agent.
    pub(super) async fn sees(&mut self, primary: &Endpoint) -> bool {
        let cached = self
            .to_primary
            .take()
            .filter(|(endpoint, conn)| endpoint == primary && !conn.is_closed());
        let connector = self.connector.to(primary);
        let mut pipe = Pipeline::new();
        pipe.cmd("INFO").arg("server");
        let mut warm = cached.map(|(_, conn)| conn);
        let asking = super::ask(&mut warm, &connector, &pipe, SEES_WITHIN);
        let answered = timeout(SEES_WITHIN, asking).await;
        self.to_primary = warm.map(|conn| (primary.clone(), conn));
        let values = match answered {
            Ok(Ok(values)) => values,
            Ok(Err(trouble)) => return connector.explained(trouble).await.is_answer(),
            Err(_) => return false,
        };
        let followed = self.followed.as_ref().filter(|it| it.primary == *primary);
        let said = Answers::new(&["INFO server"], values).text(0);
        let there = said.map(|text| Process::read(&text).run).ok();
        match followed.zip(there) {
            Some((followed, there)) => followed.run == there,
            None => true,
        }
    }
}
