//! Takes steps, and fences an instance: makes it refuse every write in any state, and checks that it does.

use std::sync::atomic::Ordering;
use std::time::Duration;

use redis::Pipeline;
use tenure_agent::driver::store::{OnDiverged, StoreError, host_and_port};
use tenure_agent::driver::{DriverError, millis};
use tenure_core::{Endpoint, Position};
use tokio::time::{Instant, sleep};

use super::account::{add_making, fresh_secret, without_right};
use super::answer::{Answers, commands};
use super::facts::{Facts, Fork, Notes, Role};
use super::info::Replication;
use super::members::clients;
use super::pause::{self, ENDLESS, Pause};
use super::plan::Step;
use super::tail::{self, Tail, TailSpec};
use super::{CLOSED, FENCED, NOWHERE, Redis};
use super::{depose, probe};

/// The pause before the agent retries a fence.
const FENCE_AGAIN_AFTER: Duration = Duration::from_millis(5);
/// How long one step waits until the tail is saved.
const SAVE_TIMEOUT: Duration = Duration::from_millis(500);
/// The places of the answers that prove a fence.
const ACKS: usize = 5;
const INFO: usize = 6;

/// The commands with which a durable proxy or a client waits for replicas.
const AWAITS_REPLICAS: [&str; 4] = ["spublish", "publish", "wait", "waitaof"];
/// How many paused writers a fence closes one by one. Redis walks all its clients for each.
const CLOSED_MAX: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fence {
    Whole,
    /// An orderly fence.
    Still,
}

fn set(pipe: &mut Pipeline, name: &str, value: &str) {
    pipe.cmd("CONFIG").arg("SET").arg(name).arg(value);
}

fn detach(pipe: &mut Pipeline) {
    pipe.cmd("REPLICAOF").arg(NOWHERE.0).arg(NOWHERE.1);
}

impl Redis {
    /// Notes come before the commands, because those may take effect without an answer.
    #[expect(clippy::too_many_lines, reason = "a table with one row for each step")]
    pub(crate) async fn take(&mut self, step: &Step, facts: &Facts) -> Result<(), DriverError> {
        let mut pipe = Pipeline::new();
        let replaces_pause = matches!(step, Step::Pause(_) | Step::Unpause | Step::Attach { .. });
        match (
            self.paused.filter(|_| replaces_pause),
            facts.notes.as_primary(),
        ) {
            (Some((Pause::Early, _)), Some((_, acks))) => {
                self.set_acks(&mut pipe, &acks.to_string())
            }
            (Some(_), _) => pipe = self.refusing(),
            (None, _) => {}
        }
        match step {
            Step::Promote { epoch, acks } => {
                // After each promotion, the agent gets a new list of members.
                (
                    self.members,
                    self.old_clients,
                    self.supervisor.quiesced_until,
                ) = (None, None, None);
                self.depose_former(facts);
                self.saving.forget();
                self.received.forget();
                self.recovery.end();
                self.probe_acks.store(*acks, Ordering::Relaxed);
                let (run, role) = (
                    facts.notes.run.clone(),
                    Some(Role::Primary {
                        epoch: *epoch,
                        acks: *acks,
                    }),
                );
                let received = self.received.without_offset();
                self.journal.note(|notes| {
                    *notes = Notes {
                        run,
                        role,
                        received,
                        former: notes.former.clone(),
                        adopted_up_to: notes.adopted_up_to,
                        ..Notes::default()
                    }
                });
                let is_early = *acks > 0 && facts.own.replication.upstream.is_some();
                self.paused = None;
                self.set_acks(&mut pipe, &acks.to_string());
                pipe.cmd("REPLICAOF").arg("NO").arg("ONE");
                pipe.cmd("CLIENT").arg("UNPAUSE");
                if is_early {
                    self.await_replicas(&mut pipe);
                }
            }
            Step::Admit(admission) => {
                let is_paused =
                    self.paused.is_some() || self.supervisor.quiesced_until > Some(Instant::now());
                if !is_paused && facts.would_lose_adopted_links(admission) {
                    self.await_replicas(&mut pipe);
                }
                for account in &admission.accounts {
                    add_making(&mut pipe, account);
                }
                for account in &admission.stale {
                    pipe.cmd("ACL").arg("DELUSER").arg(account);
                }
                for id in &admission.kill {
                    pipe.cmd("CLIENT").arg("KILL").arg("ID").arg(id);
                }
                if pipe.is_empty() {
                    return Ok(());
                }
                let answers = self
                    .connections
                    .send_to(&facts.own.process.run, &pipe)
                    .await?;
                return answers.all_done().map_err(without_right);
            }
            Step::Pause(lasting) => {
                pause::announce(&self.connections.connector).await;
                self.pause(&mut pipe, Duration::from_millis(lasting.0));
            }
            Step::Unpause => {
                self.supervisor.quiesced_until = None;
                self.supervisor.probe().reset();
                pipe.cmd("CLIENT").arg("UNPAUSE");
            }
            Step::AbortFailover => pipe = commands(&["FAILOVER ABORT"]),
            Step::Detach => detach(&mut pipe),
            Step::Fence => {
                (self.paused, self.deposing) = (None, None);
                let answers = self.connections.send(&self.fencing(Fence::Whole)).await?;
                return self.proven(&answers).map(drop);
            }
            Step::RefuseWrites => {
                // Clients may have written since the tail was saved.
                self.saving.forget();
                pipe = self.refusing();
            }
            Step::SaveTail(fork) => return self.save_tail(fork, facts).await,
            Step::Attach {
                epoch,
                primary,
                compared,
            } => {
                let Some(theirs) = &facts.primary else {
                    return Ok(());
                };
                let user = theirs.user.as_deref().unwrap_or(CLOSED);
                self.add_attaching(&mut pipe, facts, primary, user).await?;
                self.recovery.aim_at(theirs.replication.track.offset);
                self.resync.begin();
                self.deposing = None;
                self.supervisor.quiesced_until = None;
                self.journal.note(|notes| {
                    notes.followed = Some(theirs.followed(*epoch, primary));
                    notes.rejoin.note(compared.clone(), facts.was_primary());
                });
            }
            Step::CloseLogin => {
                set(&mut pipe, "masteruser", CLOSED);
                set(&mut pipe, "masterauth", CLOSED);
            }
            Step::Set(name, value) => set(&mut pipe, name, value),
        }
        self.connections
            .send_to(&facts.own.process.run, &pipe)
            .await?
            .all_done()?;
        self.paused.take_if(|_| replaces_pause);
        Ok(())
    }

    /// Lets writers wait for the replicas that are about to attach. Redis would refuse them.
    fn await_replicas(&mut self, pipe: &mut Pipeline) {
        self.paused = Some((Pause::Early, Instant::now()));
        self.pause(pipe, ENDLESS);
        self.supervisor.quiesced_until = Some(Instant::now() + Pause::Early.time_limit() * 2);
        set(pipe, "min-replicas-to-write", "0");
    }

    fn pause(&mut self, pipe: &mut Pipeline, lasting: Duration) {
        // From now on Redis may hold the probe's write, which must not count as a stall.
        self.supervisor.quiesced_until = Some(Instant::now() + lasting);
        pipe.cmd("CLIENT")
            .arg("PAUSE")
            .arg(millis(lasting).0)
            .arg("WRITE");
    }

    fn depose_former(&mut self, facts: &Facts) {
        let is_replica = facts.own.replication.upstream.is_some();
        if let Some(followed) = facts.notes.followed.as_ref().filter(|_| is_replica) {
            let (former, history) = (
                self.connections.connector.to(&followed.primary),
                &facts.own.replication.track.history,
            );
            let fence = self.fencing(Fence::Whole);
            self.deposing = Some(depose::start(
                former,
                self.connections.within,
                history.clone(),
                &fence,
            ));
        }
    }

    /// Sets how many replicas a write needs, and how recently Redis must have heard from them. Without the
    /// second setting, Redis ignores the first.
    fn set_acks(&self, pipe: &mut Pipeline, acks: &str) {
        set(
            pipe,
            "min-replicas-max-lag",
            &self.settings.min_replicas_max_lag.to_string(),
        );
        set(pipe, "min-replicas-to-write", acks);
    }

    fn refusing(&self) -> Pipeline {
        let mut pipe = commands(&["CONFIG SET replica-read-only yes"]);
        self.set_acks(&mut pipe, FENCED);
        pipe
    }

    /// Adds the commands that attach the instance. An account gets a new password each time.
    async fn add_attaching(
        &mut self,
        pipe: &mut Pipeline,
        facts: &Facts,
        primary: &Endpoint,
        user: &str,
    ) -> Result<(), DriverError> {
        let shared = &self.settings.replication;
        // The agent would never notice an outdated password, because only Redis logs in with it.
        let _read_again = shared.has_changed();
        let secret = shared.secret().map_or_else(fresh_secret, Ok)?;
        if shared.username.is_none() {
            let mut pipe = Pipeline::new();
            pipe.cmd("ACL")
                .arg("SETUSER")
                .arg(user)
                .arg("resetpass")
                .arg(format!(">{secret}"));
            self.connections
                .ask_primary(primary, &pipe)
                .await?
                .all_done()?;
        }
        let (own_host, own_port) = host_and_port(&self.instance.endpoint);
        set(pipe, "masteruser", user);
        set(pipe, "masterauth", &secret);
        set(pipe, "replica-announce-ip", &own_host);
        set(pipe, "replica-announce-port", &own_port.to_string());
        if facts.was_primary() && facts.own.replication.upstream.is_none() {
            // Its paused writers would get `READONLY`.
            pipe.cmd("CLIENT").arg("KILL").arg("TYPE").arg("normal");
        }
        // Redis ignores `REPLICAOF` for the primary that it follows already.
        detach(pipe);
        let (host, port) = host_and_port(primary);
        pipe.cmd("REPLICAOF").arg(host).arg(port);
        // A paused replica would apply nothing.
        pipe.cmd("CLIENT").arg("UNPAUSE");
        Ok(())
    }

    /// Saves the writes after the fork to a file. With `on_diverged = "block"` it only counts them.
    async fn save_tail(&mut self, fork: &Fork, facts: &Facts) -> Result<(), DriverError> {
        self.journal.note(|notes| notes.fork = Some(fork.clone()));
        let own = &facts.own.replication;
        if own.upstream.is_some() {
            // A replica without a link refuses to send its replication stream. As a primary it stays fenced.
            self.journal.flush().await?;
            let pipe = commands(&["REPLICAOF NO ONE"]);
            return self
                .connections
                .send_to(&facts.own.process.run, &pipe)
                .await?
                .all_done();
        }
        let reaches = |fork: u64| {
            own.backlog_from
                .is_some_and(|from| from <= fork.saturating_add(1))
        };
        let has_nothing = facts.own.is_empty() && !fork.offset.is_some_and(reaches);
        let stem = format!(
            "{}.epoch-{}.{}",
            self.instance.service, fork.epoch, own.track.history
        );
        let saves = self.settings.on_diverged == OnDiverged::SaveAndResync;
        let wanted = TailSpec {
            fork: fork.offset,
            to: own.track.offset,
            backlog_from: own.backlog_from,
            stem: saves.then(|| self.settings.save_dir.join(stem)),
            history: own.track.history.clone(),
        };
        let connector = self.connections.connector.clone();
        let spawn = |_, bytes| match has_nothing {
            true => tokio::spawn(async { Ok(Tail::nothing()) }),
            false => tokio::spawn(tail::read(connector, wanted, bytes)),
        };
        self.saving
            .tail(fork.clone(), SAVE_TIMEOUT, spawn)
            .await
            .map(drop)
    }

    /// The commands that fence the instance.
    ///
    /// Outside a switchover, the instance becomes a replica of nowhere. It refuses writes with the error that
    /// clients know from any failover. It accepts no replicas, and disconnects clients that wait for an
    /// acknowledgement. If an operator makes it a primary by hand, it still refuses writes.
    ///
    /// In a switchover, the instance stays a primary, and its replicas stay attached. The fence is then a pause without
    /// an end, as in Redis's own `FAILOVER`. No key expires in it either; these deletions would cost a full resync.
    fn fencing(&self, fence: Fence) -> Pipeline {
        let mut pipe = self.refusing();
        match fence {
            Fence::Whole => {
                detach(&mut pipe);
                pipe.cmd("CLIENT").arg("KILL").arg("TYPE").arg("replica");
            }
            Fence::Still => {
                pipe.cmd("CLIENT")
                    .arg("PAUSE")
                    .arg(millis(ENDLESS).0)
                    .arg("WRITE");
                set(&mut pipe, "min-replicas-max-lag", "0");
            }
        }
        pipe.cmd("CONFIG").arg("GET").arg("min-replicas-to-write");
        pipe.cmd("INFO").arg("replication");
        if fence == Fence::Whole {
            pipe.cmd("CLIENT").arg("UNPAUSE");
        }
        pipe
    }

    pub(crate) async fn fence_or_kill(&mut self, orderly: bool) -> Result<Position, DriverError> {
        self.supervisor.probe().turn(None);
        // After this, the former primary may get its role back.
        (self.members, self.deposing, self.paused) = (None, None, None);
        let first = if orderly { Fence::Still } else { Fence::Whole };
        let mut reply = self.fence_by_command(first).await;
        if orderly && reply.is_ok() && self.let_replicas_confirm().await.is_some() {
            // After the pause, the primary asks its replicas for the acknowledgements that clients wait for.
            // This request moves its position. If a replica has the request and the successor does not, the
            // replica needs a resync. So the agent reads the position once more, after the request.
            reply = self.fence_by_command(Fence::Still).await;
        }
        match reply {
            Ok(own) => {
                self.paused = orderly.then(|| (Pause::Still, Instant::now()));
                let was_primary = self.journal.notes().as_primary().is_some();
                Ok(own.map_or(Position::Unknown, |it| it.position(was_primary)))
            }
            Err(failed) => self
                .supervisor
                .last_resort(failed, false)
                .await
                .map(|()| Position::Unknown),
        }
    }

    /// Ends the pause of an orderly fence, if somebody waits for replicas to confirm a write that is done. Redis asks
    /// them only while it is not paused. None if the pause goes on.
    async fn let_replicas_confirm(&mut self) -> Option<()> {
        let asking = commands(&["CLIENT LIST TYPE normal"]);
        let list = self.connections.send(&asking).await.ok()?.text(0).ok()?;
        let blocked = clients(&list)
            .into_iter()
            .filter(|it| it.is_blocked && it.name != probe::NAME);
        let (waiting, writers): (Vec<_>, Vec<_>) =
            blocked.partition(|it| AWAITS_REPLICAS.contains(&it.command.as_str()));
        waiting.first()?;
        // The paused writers would get `NOREPLICAS`.
        let mut pipe = self.refusing();
        for writer in writers.iter().take(CLOSED_MAX) {
            pipe.cmd("CLIENT").arg("KILL").arg("ID").arg(writer.id);
        }
        pipe.cmd("CLIENT").arg("UNPAUSE");
        let _proven_by_the_next_fence = self.connections.send(&pipe).await;
        Some(())
    }

    /// None if no process runs, so that nothing can take writes.
    async fn fence_by_command(&mut self, fence: Fence) -> Result<Option<Replication>, DriverError> {
        let pipe = self.fencing(fence);
        let until = Instant::now() + self.settings.fence_within;
        // The open connection may be dead without an error. So one attempt gets only half of the time.
        let half = self.settings.fence_within / 2;
        loop {
            let answered = self.connections.act(None, &pipe, half).await;
            let is_over = Instant::now() >= until;
            match answered {
                Err(StoreError::Refused) => return Ok(None),
                Err(error) if is_over => {
                    return Err(error.about(&self.settings.endpoint, "the fence"));
                }
                Err(StoreError::Timeout(_)) => continue,
                Err(StoreError::Unreachable(_) | StoreError::Denied(_)) => {}
                Ok(Ok(answers)) if is_over || !answers.has("BUSY") => {
                    return self.proven(&answers).map(Some);
                }
                // Redis obeys no other command while a script runs. A script that has written cannot be ended. The
                // answer to the next attempt shows whether this has worked.
                Ok(_) | Err(StoreError::Server { .. }) => {
                    let _ = self
                        .connections
                        .ask_within(&commands(&["SCRIPT KILL", "FUNCTION KILL"]), half)
                        .await;
                }
            }
            sleep(FENCE_AGAIN_AFTER).await;
        }
    }

    /// Checks the instance's answers to a fence. Returns its replication state.
    fn proven(&mut self, answers: &Answers) -> Result<Replication, DriverError> {
        // An instance that still loads its data takes no writes. It also refuses to become a replica, which
        // does no harm.
        if !answers.has("LOADING") {
            answers.all_done()?;
        }
        let set = answers.parameter(ACKS)?;
        if set != FENCED {
            return Err(DriverError::Refused {
                what: "CONFIG SET min-replicas-to-write".to_owned(),
                answer: format!("the value is still {set} instead of {FENCED}"),
            });
        }
        self.supervisor.fence_due = false;
        // Clients may have written since the tail was saved. The fence also cuts a running save off.
        self.saving.forget();
        answers.replication(INFO)
    }
}
