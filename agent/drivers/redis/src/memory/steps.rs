//! The commands of each step for the instance itself, and what the agent notes of the step.

use std::time::Duration;

use tenure_agent::driver::net::host_and_port;
use tenure_agent::driver::rejoin::RejoinPermit;
use tenure_core::failover::store::FenceKind;
use tenure_core::values::{Endpoint, Epoch, Millis, Moment};

use super::{Effect, Memory};
use crate::commands::{self, Change, ENDLESS};
use crate::facts::info::Process;
use crate::facts::members::Admission;
use crate::facts::notes::Rebuild;
use crate::facts::{Facts, Pause};
use crate::plan::Step;

const SYNC_DELAY: &str = "repl-diskless-sync-delay";

impl Memory {
    /// Notes a step, and returns its commands for the instance. There are none for a step that
    /// works elsewhere, or in a task of its own.
    ///
    /// The notes come before the commands, because those may take effect without an answer.
    pub(super) fn begin_step(&mut self, step: &Step, facts: &Facts, now: Moment) -> Change {
        let max_lag_s = self.settings.max_lag_s;
        match step {
            Step::Promote { epoch, acks } => self.promote(*epoch, *acks, facts, now),
            Step::Admit(admission) => self.admit(admission, facts, now),
            Step::Pause(lasting) => {
                self.quiet_until = Some(now.after(*lasting));
                let pause = commands::pause(Duration::from_millis(lasting.0));
                self.count_replicas_again(facts).and(pause)
            }
            Step::Unpause => {
                self.quiet_until = None;
                self.effects.push(Effect::ResetProbe);
                self.count_replicas_again(facts).and(commands::unpause())
            }
            Step::AbortFailover => commands::abort_failover(),
            Step::Detach => commands::detach(),
            Step::Fence => {
                self.paused = None;
                commands::fence(max_lag_s)
            }
            Step::RefuseWrites => {
                // Clients may have written since the tail was saved.
                self.effects.push(Effect::ForgetTail);
                commands::refuse_writes(max_lag_s)
            }
            Step::SaveTail(fork) => {
                self.notes.fork = Some(fork.clone());
                if facts.own.replication.upstream.is_some() {
                    // A replica without a link refuses to send its replication stream. As a primary
                    // it stays fenced.
                    return commands::become_primary();
                }
                self.save_avoided_since = None;
                Change::default()
            }
            Step::Attach {
                epoch,
                primary,
                permit,
            } => self.attach(*epoch, primary, permit, facts, now),
            Step::CloseLogin => commands::close_replication_login(),
            Step::Set(name, value) => commands::set_parameter(name, value),
            Step::DropLink => commands::disconnect_primary(),
            Step::ResizeBacklog(bytes) => {
                commands::set_parameter("repl-backlog-size", &bytes.to_string())
            }
            Step::SkipSyncDelay => {
                self.notes.sync_delay = Some(facts.own.get(SYNC_DELAY).to_owned());
                commands::set_parameter(SYNC_DELAY, "0")
            }
            // Any other value is one that an operator has set since.
            Step::RestoreSyncDelay(delay) if facts.own.get(SYNC_DELAY) == "0" => {
                commands::set_parameter(SYNC_DELAY, delay)
            }
            Step::RestoreSyncDelay(_)
            | Step::CompareData { .. }
            | Step::CreateBacklog
            | Step::EditFile
            | Step::DisconnectClients
            | Step::RaiseMaxClients(_)
            | Step::Relink(_)
            | Step::Depose(_)
            | Step::Start => Change::default(),
        }
    }

    /// Notes that Redis has confirmed the commands of a step.
    pub(super) fn finish_step(&mut self, step: &Step, now: Moment) {
        match step {
            Step::Pause(_) | Step::Unpause | Step::Attach { .. } => self.paused = None,
            Step::Fence => self.finish_fence(FenceKind::Full, now),
            Step::ResizeBacklog(bytes) => self.notes.backlog_size = Some(*bytes),
            Step::RestoreSyncDelay(_) => self.notes.sync_delay = None,
            Step::Promote { .. }
            | Step::Admit(_)
            | Step::Detach
            | Step::RefuseWrites
            | Step::CompareData { .. }
            | Step::SaveTail(_)
            | Step::CloseLogin
            | Step::DropLink
            | Step::CreateBacklog
            | Step::SkipSyncDelay
            | Step::AbortFailover
            | Step::Set(..)
            | Step::EditFile
            | Step::DisconnectClients
            | Step::RaiseMaxClients(_)
            | Step::Relink(_)
            | Step::Depose(_)
            | Step::Start => {}
        }
    }

    /// Notes that the start program runs. The new process must take no writes before a promotion.
    pub(super) fn note_start(&mut self) {
        self.has_just_started = true;
        self.notes.runs.demand_fence();
    }

    /// Notes that a former primary's clients were disconnected, and how many writes it had refused
    /// by then.
    pub(crate) fn note_disconnected(&mut self, refused_writes: u64, now: Moment) {
        self.old_clients.disconnected(Some(refused_writes), now);
    }

    /// What must precede a command that ends the agent's pause, or begins another.
    fn count_replicas_again(&self, facts: &Facts) -> Change {
        let max_lag_s = self.settings.max_lag_s;
        match self.paused.map(|(pause, _)| facts.replicas_after(pause)) {
            Some(Some(acks)) => commands::require_replicas(&acks.to_string(), max_lag_s),
            Some(None) => commands::refuse_writes(max_lag_s),
            None => Change::default(),
        }
    }

    fn promote(&mut self, epoch: Epoch, acks: u32, facts: &Facts, now: Moment) -> Change {
        // After each promotion, the agent gets a new list of members.
        self.members = None;
        self.old_clients.promoted();
        self.paused = None;
        self.quiet_until = None;
        self.received.forget();
        self.notes.note_promotion(epoch, acks);
        let process = Process::number(&facts.own.process.run);
        self.effects
            .extend([Effect::ForgetTail, Effect::AimProbe { process, acks }]);
        let mut change = commands::show_acks(acks)
            .and(commands::require_replicas(
                &acks.to_string(),
                self.settings.max_lag_s,
            ))
            .and(commands::become_primary())
            .and(commands::unpause());
        if facts.would_await_replicas(acks) {
            change.push(self.await_replicas(Pause::WaitingForReplicas, now));
        }
        change
    }

    fn admit(&mut self, admission: &Admission, facts: &Facts, now: Moment) -> Change {
        let mut change = Change::default();
        let is_paused = self.paused.is_some() || self.is_quiet(now);
        if !is_paused && facts.would_lose_adopted_links(admission) {
            change.push(self.await_replicas(Pause::Adoption, now));
        }
        for account in &admission.accounts {
            change.push(commands::make_account(account));
        }
        for account in &admission.stale {
            change.push(commands::delete_account(account));
        }
        for id in &admission.kill {
            change.push(commands::disconnect(*id));
        }
        change
    }

    /// Lets writers wait for the replicas that are about to attach. Redis would refuse them.
    fn await_replicas(&mut self, pause: Pause, now: Moment) -> Change {
        self.paused = Some((pause, now));
        self.quiet_until = Some(now.after(Millis::from(pause.time_limit() * 2)));
        commands::pause(ENDLESS).and(commands::set_parameter("min-replicas-to-write", "0"))
    }

    /// The commands that follow the new login.
    fn attach(
        &mut self,
        epoch: Epoch,
        primary: &Endpoint,
        permit: &RejoinPermit,
        facts: &Facts,
        now: Moment,
    ) -> Change {
        let Some(theirs) = &facts.primary else {
            return Change::default();
        };
        let is_given_up = facts.notes.is_given_up(epoch);
        self.notes.runs.follow();
        if facts.needs_full_resync(theirs) {
            self.give_up_data();
        }
        self.resync.begin(now);
        self.save_avoided_since = None;
        self.quiet_until = None;
        self.notes.followed = Some(theirs.followed(epoch, primary));
        self.notes.rejoin.note(permit);
        self.notes.rebuild = is_given_up.then_some(Rebuild::Begun(epoch));
        if is_given_up {
            self.notes.rejected_before = facts.own.rejected;
        }

        let (own_host, own_port) = &self.settings.announced;
        let mut change = self
            .count_replicas_again(facts)
            .and(commands::set_parameter("replica-announce-ip", own_host))
            .and(commands::set_parameter(
                "replica-announce-port",
                &own_port.to_string(),
            ));
        if facts.was_primary() && facts.own.replication.upstream.is_none() {
            // Its paused writers would get `READONLY`.
            change.push(commands::disconnect_clients());
        }
        // Redis ignores `REPLICAOF` for the primary that it follows already.
        change.push(commands::detach());
        if is_given_up {
            // The instance stays fenced, and takes a replication id that the primary does not know.
            change.push(commands::become_primary());
        }
        let (host, port) = host_and_port(primary);
        change.push(commands::replicate_from(&host, port));
        // A paused replica would apply nothing.
        change.and(commands::unpause())
    }
}
