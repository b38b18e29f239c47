//! Takes steps in the model. Each sends the same commands, and makes the same notes, as its
//! counterpart in `crate::run`.

use std::path::PathBuf;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::rejoin::RejoinPermit;
use tenure_core::store::{FenceKind, RequestError};
use tenure_core::{Endpoint, Epoch, Millis, NodeId};
use tenure_world::store::Process;
use tenure_world::world::model::{At, refused};
use tenure_world::world::{World, node_of};

use super::read::reach;
use super::server::{FENCE, Following, MAX_LAG, address, endpoint, node_at, store_of};
use super::{Instance, RedisModel, Save};
use crate::facts::account::{account_of, replica_of};
use crate::facts::members::{Admission, Members};
use crate::facts::notes::Fork;
use crate::facts::tail::{Counted, DataMatch, Tail};
use crate::facts::{Facts, Pause, acks};
use crate::plan::Step;
use crate::run::relink::may_reconnect;

/// How long a replica without an agent keeps a login that it does not use.
const LENT_FOR: Millis = Millis(2_000);
/// A save that takes longer outlasts its step.
const SAVE_TIMEOUT: Millis = Millis(500);

impl RedisModel {
    pub(super) fn take(
        &mut self,
        world: &mut World,
        at: At,
        step: &Step,
        facts: &Facts,
    ) -> Result<(), RequestError> {
        let instance = self.instance(at);
        match step {
            Step::Promote { epoch, acks } => {
                let promoted = instance.promote(world, at, *epoch, *acks, facts);
                if let Some(former) = facts.former_primary() {
                    let history = facts.own.replication.track.history.clone();
                    self.depose(world, at, former.clone(), history);
                }
                promoted?;
            }
            Step::Admit(admission) => instance.admit(world, at, admission),
            Step::Pause(lasting) => {
                instance.count_replicas_again(world, at, facts);
                instance.server.pause(world, at, Some(*lasting));
            }
            Step::Unpause => {
                instance.count_replicas_again(world, at, facts);
                instance.server.unpause(world, at);
            }
            Step::Detach => instance
                .server
                .replicate_from(world, at, Following::Nowhere)?,
            Step::Fence => instance.fence(world, at, FenceKind::Full),
            Step::RefuseWrites => {
                instance.agent.forget_tail();
                instance.server.require_replicas(world, at, FENCE, MAX_LAG);
            }
            Step::CompareData { pair, primary } => {
                let is_same = |there| store_of(world, there).log == store_of(world, at).log;
                let found = if reach(world, at, primary).is_ok_and(is_same) {
                    DataMatch::Same
                } else {
                    DataMatch::NotProven
                };
                instance.agent.compared = Some((pair.clone(), found));
            }
            Step::SaveTail(fork) => instance.save_tail(world, at, fork, facts)?,
            Step::Attach {
                epoch,
                primary,
                permit,
            } => self.attach(world, at, (*epoch, primary), permit, facts)?,
            Step::CloseLogin => instance.server.close_login(world, at),
            Step::Set(name, value) => instance.set(world, at, name, value),
            Step::Relink(away) => self.lend_logins(world, at, away, facts),
            Step::Depose(_) => {
                if let Some((former, history)) = instance.agent.to_depose.take() {
                    self.depose(world, at, former, history);
                }
            }
            Step::CreateBacklog => instance.server.create_backlog(store_of(world, at)),
            Step::AbortFailover
            | Step::DropLink
            | Step::ResizeBacklog(_)
            | Step::SkipSyncDelay
            | Step::RestoreSyncDelay(_)
            | Step::EditFile
            | Step::DisconnectClients
            | Step::RaiseMaxClients(_)
            | Step::Start => unreachable!("no fact of the model calls for {step}"),
        }
        Ok(())
    }

    fn attach(
        &mut self,
        world: &mut World,
        at: At,
        (epoch, primary): (Epoch, &Endpoint),
        permit: &RejoinPermit,
        facts: &Facts,
    ) -> Result<(), RequestError> {
        let Some(theirs) = &facts.primary else {
            return Ok(());
        };
        let user = theirs.user.clone().unwrap_or_default();
        let there = reach(world, at, primary)?;
        let has_account = self
            .current(world, there)
            .server
            .accounts
            .contains_key(&user);
        let instance = self.instance(at);
        instance.agent.to_depose = None;
        instance.notes.followed = Some(theirs.followed(epoch, primary));
        instance.notes.rejoin.note(permit);
        instance.count_replicas_again(world, at, facts);
        instance.server.masteruser = user;
        (instance.server.announced_ip, instance.server.announced_port) = address(at);
        instance.is_resync_journalled = instance.has_open_intent;
        let primary = node_of(primary);
        let attached = instance
            .server
            .replicate_from(world, at, Following::Node(primary));
        let store = world.store_at(at);
        store.lacks_login = !has_account || store.follows != Some(primary);
        instance.server.unpause(world, at);
        attached
    }

    /// Fences the primary before this one, if it still takes writes under the history that has
    /// ended.
    fn depose(&mut self, world: &mut World, at: At, former: Endpoint, history: String) {
        let node = node_of(&former).0;
        let there = At { node, ..at };
        self.instance(at).agent.to_depose = None;
        if !world.sees(at, &former) {
            let is_refused = store_of(world, there).process == Process::Gone;
            self.instance(at).agent.to_depose = (!is_refused).then_some((former, history));
            return;
        }
        let other = self.current(world, there);
        let found = other.server.replication(world, there);
        if store_of(world, there).is_open() && found.track.history == history {
            world.count("former primary deposed");
            other.server.fence(world, there, FenceKind::Full);
        }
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
            self.instance(at).agent.loans.push((replica, world.now));
        }
    }

    /// Takes back the logins that were used, or are too old.
    pub(super) fn end_loans(&mut self, world: &mut World, at: At) {
        for (replica, since) in std::mem::take(&mut self.instance(at).agent.loans) {
            let store = store_of(world, replica);
            if !store.linked && !store.is_receiving_all() && world.now.since(since) < LENT_FOR {
                self.instance(at).agent.loans.push((replica, since));
            } else if world.sees(at, &endpoint(replica)) {
                self.current(world, replica)
                    .server
                    .close_login(world, replica);
            }
        }
    }
}

impl Instance {
    pub(super) fn fence(&mut self, world: &mut World, at: At, kind: FenceKind) {
        self.agent.paused = None;
        self.agent.to_depose = None;
        self.server.fence(world, at, kind);
        self.agent.fenced_at = world.now;
        self.agent.is_fence_due = false;
        self.agent.forget_tail();
    }

    fn promote(
        &mut self,
        world: &mut World,
        at: At,
        epoch: Epoch,
        acks: u32,
        facts: &Facts,
    ) -> Result<(), RequestError> {
        self.agent.members = None;
        self.agent.paused = None;
        self.agent.forget_tail();
        self.notes.note_promotion(epoch, acks);
        // A history that begins now is that of the new epoch.
        world.store_at(at).epoch = epoch;
        self.server.announced_ip = acks::shown(acks);
        self.server.require_replicas(world, at, acks, MAX_LAG);
        let promoted = self.server.replicate_from(world, at, Following::Nobody);
        if self.server.following == Following::Nobody {
            world.promote_store(at, epoch, acks);
            self.server.create_backlog(store_of(world, at));
        }
        self.server.unpause(world, at);
        if acks > 0 && facts.own.replication.upstream.is_some() {
            self.agent.paused = Some((Pause::WaitingForReplicas, world.now));
            self.server.pause(world, at, None);
            self.server.require_replicas(world, at, 0, MAX_LAG);
        }
        promoted
    }

    fn admit(&mut self, world: &mut World, at: At, admission: &Admission) {
        for account in &admission.accounts {
            let (host, _) = replica_of(account).split_once(':').expect("an address");
            self.server
                .make_account(world, at, account, NodeId(node_at(host)));
        }
        for account in &admission.stale {
            self.server.delete_account(world, at, account);
        }
        for node in admission.kill.iter().copied() {
            world.store_at(At { node, ..at }).unlink();
        }
    }

    /// What precedes a command that ends the agent's pause, or begins another.
    fn count_replicas_again(&mut self, world: &mut World, at: At, facts: &Facts) {
        if let Some((pause, _)) = self.agent.paused.take() {
            let count = facts.replicas_after(pause).unwrap_or(FENCE);
            self.server.require_replicas(world, at, count, MAX_LAG);
        }
    }

    fn set(&mut self, world: &mut World, at: At, name: &str, value: &str) {
        let server = &mut self.server;
        let number = || value.parse().expect("a number");
        match name {
            "min-replicas-to-write" => server.require_replicas(world, at, number(), server.max_lag),
            "min-replicas-max-lag" => {
                server.require_replicas(world, at, server.min_replicas, number())
            }
            "replica-announce-ip" => server.announced_ip = value.to_owned(),
            "replica-announce-port" => server.announced_port = value.parse().expect("a port"),
            other => unreachable!("the model never changes {other}"),
        }
    }

    fn save_tail(
        &mut self,
        world: &mut World,
        at: At,
        fork: &Fork,
        facts: &Facts,
    ) -> Result<(), RequestError> {
        self.notes.fork = Some(fork.clone());
        let own = &facts.own.replication;
        if own.upstream.is_some() {
            return self.server.replicate_from(world, at, Following::Nobody);
        }
        if world.now < store_of(world, at).loads_until {
            return Err(refused("LOADING Redis is loading the dataset in memory"));
        }
        if self
            .agent
            .saving
            .as_ref()
            .is_none_or(|save| save.fork != *fork)
        {
            let in_backlog = fork.offset.filter(|offset| own.has_backlog_after(*offset));
            self.agent.saving = Some(self.begin_save(world, at, fork, in_backlog));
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
            counted: after.map(|_| Counted { changes, others: 0 }),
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
