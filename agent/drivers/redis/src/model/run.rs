//! Takes steps in the model. The real memory notes each step and gives its commands. This module
//! stands in for the work of `crate::run` at other instances and in tasks of its own.

use std::path::PathBuf;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::former_primary::{Deposal, DeposalAction, FormerState};
use tenure_agent::driver::shell::{DriverMemory as _, Tasks as _};
use tenure_core::failover::store::RequestError;
use tenure_core::values::{Endpoint, Millis, NodeId};
use tenure_world::store::Process;
use tenure_world::world::model::{At, refused};
use tenure_world::world::{World, node_of};

use super::read::reach;
use super::server::{MAX_LAG, address, endpoint, node_at, store_of};
use super::{Instance, RedisModel, Save};
use crate::commands::{self, Change};
use crate::facts::Facts;
use crate::facts::account::account_of;
use crate::facts::answers::StatusQuestion;
use crate::facts::members::Members;
use crate::facts::notes::Fork;
use crate::facts::tail::{Counted, DataMatch, Tail};
use crate::plan::Step;
use crate::run::relink::may_reconnect;

/// How long a replica without an agent keeps a login that it does not use.
const LENT_FOR: Millis = Millis(2_000);
/// A save that takes longer outlasts its step.
const SAVE_TIMEOUT: Millis = Millis(500);

impl RedisModel {
    pub(super) fn perform(
        &mut self,
        world: &mut World,
        at: At,
        step: &Step,
        change: &Change,
        facts: &Facts,
    ) -> Result<(), RequestError> {
        let instance = self.instance(at);
        match step {
            Step::Promote { epoch, .. } => {
                let promoted = instance.server.execute_promotion(world, at, change, *epoch);
                if let Some(former) = facts.former_primary() {
                    let run = instance.shell.memory().run_number();
                    instance.shell.host_mut().deposal = Some(Deposal::new(former.clone(), run));
                    instance.tasks.deposed_history = facts.own.replication.track.history.clone();
                    self.go_on_deposing(world, at);
                }
                promoted?;
            }
            Step::Fence => instance.server.fence(world, at, change),
            Step::CompareData { pair, primary } => {
                let is_same = |there| store_of(world, there).log == store_of(world, at).log;
                let found = if reach(world, at, primary).is_ok_and(is_same) {
                    DataMatch::Same
                } else {
                    DataMatch::NotProven
                };
                instance.tasks.compared = Some((pair.clone(), found));
            }
            Step::SaveTail(fork) if change.commands().is_empty() => {
                instance.save_tail(world, at, fork, facts)?;
            }
            Step::Relink(away) => self.lend_logins(world, at, away, facts),
            Step::Depose(_) => {
                instance.shell.host_mut().retry_deposal();
                self.go_on_deposing(world, at);
            }
            Step::CreateBacklog => instance.server.create_backlog(store_of(world, at)),
            Step::DisconnectClients => {
                instance.remember(|memory, now| memory.note_disconnected(0, now));
            }
            Step::Admit(_)
            | Step::Pause(_)
            | Step::Unpause
            | Step::Detach
            | Step::RefuseWrites
            | Step::SaveTail(_)
            | Step::Attach { .. }
            | Step::CloseLogin
            | Step::Set(..) => instance.server.execute(world, at, change)?,
            Step::AbortFailover
            | Step::DropLink
            | Step::ResizeBacklog(_)
            | Step::SkipSyncDelay
            | Step::RestoreSyncDelay(_)
            | Step::EditFile
            | Step::RaiseMaxClients(_)
            | Step::Start => unreachable!("no answer of the model calls for {step}"),
        }
        Ok(())
    }

    /// Gives the replica the login of its account. Returns whether the primary still has that.
    pub(super) fn renew_login(
        &mut self,
        world: &mut World,
        at: At,
        primary: &Endpoint,
        facts: &Facts,
    ) -> Result<bool, RequestError> {
        let user = facts
            .primary
            .as_ref()
            .and_then(|theirs| theirs.user.clone());
        let user = user.expect("the plan attaches only a replica with an account");
        let there = reach(world, at, primary)?;
        let accounts = &self.current(world, there).server.accounts;
        let has_account = accounts.contains_key(&user);
        let instance = self.instance(at);
        instance.server.masteruser = user;
        instance.is_resync_journalled = instance.has_open_intent;
        Ok(has_account)
    }

    /// Does what the real [`Deposal`] asks for, until it has to wait.
    pub(super) fn go_on_deposing(&mut self, world: &mut World, at: At) {
        let instance = self.instance(at);
        let Some(mut deposal) = instance.shell.host_mut().deposal.take() else {
            return;
        };
        let history = instance.tasks.deposed_history.clone();
        let (node, now) = (node_of(deposal.former()).0, world.now);
        let there = At { node, ..at };
        loop {
            match deposal.next(now) {
                DeposalAction::Done => return,
                DeposalAction::Wait(_) | DeposalAction::Retry(_) => break,
                DeposalAction::Look(_) if world.sees(at, deposal.former()) => {
                    let server = &self.current(world, there).server;
                    let status = server.status(world, there, StatusQuestion::Observation);
                    deposal.saw(status.as_former_primary(&history), now);
                }
                DeposalAction::Look(_) if store_of(world, there).process == Process::Gone => {
                    deposal.saw(FormerState::Gone, now);
                }
                DeposalAction::Look(_) => deposal.failed(now),
                DeposalAction::Fence => {
                    world.count("former primary deposed");
                    let fence = commands::fence(MAX_LAG.into());
                    self.instance(there).server.fence(world, there, &fence);
                    deposal.fenced();
                }
            }
        }
        self.instance(at).shell.host_mut().deposal = Some(deposal);
    }

    fn lend_logins(&mut self, world: &mut World, at: At, away: &Members, facts: &Facts) {
        for (host, _) in away {
            let node = node_at(host);
            let replica = At { node, ..at };
            if world.node(node).agent.is_some() || !world.sees(at, &endpoint(replica)) {
                continue;
            }
            let other = self.current(world, replica);
            if !may_reconnect(
                &other.server.replication(world, replica),
                &facts.own.replication,
            ) {
                continue;
            }
            world.count("login lent");
            let (host, port) = address(replica);
            other.server.masteruser = account_of(&host, port, &facts.own.process.run);
            let store = world.store_at(replica);
            store.lacks_login = store.follows != Some(NodeId(at.node));
            self.instance(at).tasks.loans.push((replica, world.now));
        }
    }

    /// Takes back the logins that were used, or are too old.
    pub(super) fn end_loans(&mut self, world: &mut World, at: At) {
        for (replica, since) in std::mem::take(&mut self.instance(at).tasks.loans) {
            let store = store_of(world, replica);
            if !store.linked && !store.is_receiving_all() && world.now.since(since) < LENT_FOR {
                self.instance(at).tasks.loans.push((replica, since));
            } else if world.sees(at, &endpoint(replica)) {
                let close = commands::close_replication_login();
                let server = &mut self.current(world, replica).server;
                server.execute(world, replica, &close).expect("it works");
            }
        }
    }
}

impl Instance {
    fn save_tail(
        &mut self,
        world: &mut World,
        at: At,
        fork: &Fork,
        facts: &Facts,
    ) -> Result<(), RequestError> {
        let own = &facts.own.replication;
        if world.now < store_of(world, at).loads_until {
            return Err(refused("LOADING Redis is loading the dataset in memory"));
        }
        if self
            .tasks
            .saving
            .as_ref()
            .is_none_or(|save| save.fork != *fork)
        {
            let in_backlog = fork.offset.filter(|offset| own.has_backlog_after(*offset));
            self.tasks.saving = Some(self.begin_save(world, at, fork, in_backlog));
        }
        if matches!(self.saving(world.now), LongStepState::Running { .. }) {
            return Err(refused(
                "the agent is saving the writes that exist only on this instance",
            ));
        }
        Ok(())
    }

    /// Saves the writes after an offset in the backlog, or else all data.
    fn begin_save(&mut self, world: &mut World, at: At, fork: &Fork, after: Option<u64>) -> Save {
        let store = store_of(world, at);
        let is_wanted =
            |index: &usize| after.is_none_or(|after| store.offset_at(index + 1) > after);
        let writes = Vec::from_iter(
            (0..store.log.len())
                .filter(is_wanted)
                .map(|index| store.log[index]),
        );
        let changes = writes.len() as u64;
        let mut save = Save {
            fork: fork.clone(),
            tail: Tail::nothing(),
            writes,
            ends: world.now,
        };
        if changes == 0 {
            return save;
        }
        save.tail = Tail {
            path: Some(PathBuf::from("tail")),
            bytes: changes * store.bytes_per_write,
            counted: after.map(|_| Counted {
                changes,
                ..Counted::default()
            }),
        };
        if after.is_none() {
            if store.copy_time > SAVE_TIMEOUT {
                save.ends = world.now.after(store.copy_time);
            }
            world.count("all data saved");
            self.server.send_all(world, at);
        }
        save
    }
}
