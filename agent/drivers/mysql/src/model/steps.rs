//! What each step does to a server.

use tenure_agent::driver::former_primary::{Deposal, DeposalAction, DeposalLook, FormerState};
use tenure_core::failover::store::{FenceKind, RequestError};
use tenure_core::values::{Endpoint, Millis, NodeId};
use tenure_world::store::Process;
use tenure_world::world::model::refused;
use tenure_world::world::{World, node_of};

use super::Sql;
use super::server::{Channel, Receiver};
use crate::facts::accounts::READER;
use crate::facts::dialect::Dialect;
use crate::facts::row::Row;
use crate::facts::{Facts, PrimaryRole};
use crate::plan::Step;

impl Sql {
    #[expect(clippy::too_many_lines, reason = "a table with one row for each step")]
    pub(super) fn obey(
        &mut self,
        world: &mut World,
        node: u64,
        step: &Step,
        facts: &Facts,
    ) -> Result<(), RequestError> {
        let now = world.now;
        let at = self.at(node);
        let server = &mut self.instance(node).server;
        match step {
            Step::SetUp(changes) => changes
                .iter()
                .for_each(|change| server.tables.set_up(change)),
            Step::SetVariable { .. } => server.variables.has_net_timeout = true,
            Step::SetAckCount(count) => {
                server.variables.waits_for = *count;
                world.store_at(at).acks_needed = usize::try_from(*count).unwrap();
            }
            Step::EndConnections(nodes) => {
                let attached = Vec::from_iter(self.attached(world, node));
                for replica in nodes.iter().filter(|replica| attached.contains(replica)) {
                    world.store_at(self.at(*replica)).unlink();
                }
            }
            Step::Fence => tenure_simulated_drivers::fence(self, world, at, FenceKind::Full),
            Step::Close { gently } => {
                let store = world.store_at(at);
                store.fenced = true;
                if !gently {
                    store.cut_off();
                }
            }
            Step::Depose(_) => self.driver(node).shell.host_mut().retry_deposal(),
            Step::Open(role) | Step::WriteEpoch(role) => self.promote(world, node, *role, facts),
            Step::WaitForReplicas(acks) => {
                server.variables.acknowledges = false;
                server.variables.waits_for = (*acks).into();
                world.store_at(at).acks_needed = *acks as usize;
            }
            Step::ForgetPrimary => server.channel = None,
            // The model has no transaction that stays open.
            Step::HoldClients(_) => {}
            Step::Pause(lasting) => world.store_at(at).pause(now, Some(Millis::from(*lasting))),
            Step::Resume => world.store_at(at).pause(now, None),
            Step::StopReceiver => self.stop_receiver(world, node),
            Step::StopApplier => self.stop_replication(world, node),
            Step::HoldApplier => server
                .channel
                .iter_mut()
                .for_each(|channel| channel.applies = false),
            Step::StartApplier(_) => self.start_applier(world, node, facts),
            Step::RestartReceiver => {
                self.stop_receiver(world, node);
                self.start_replication(world, node, facts);
            }
            Step::CreateAccountAt(primary) => {
                let primary = self.log_in(world, node, primary)?;
                let tables = &mut self.instance(primary).server.tables;
                tables.create_account(&facts.settings.account, false);
            }
            Step::Attach { primary, .. } => return self.attach(world, node, facts, primary),
            Step::SaveTail(_, found) => self.save_tail(world, node, facts, found.as_ref()),
            Step::DeleteEpoch(epoch) => server.tables.delete_epoch(*epoch),
            Step::CommitEmpty(primary, gtids) => {
                return self.commit_empty(world, node, primary, gtids);
            }
            Step::Rewind(fork, permit) => self.rewind(world, node, facts, fork, permit),
            Step::SetPosition(gtids) => self.set_gtids(world, node, facts, &gtids.to_string()),
            Step::SwapData(_) => self.swap_data(world, node),
            Step::Copy(primary, permit) => {
                return self.begin_copy(world, node, facts, primary, permit);
            }
            // The world lets time pass during a wait, and its clients hold no locks.
            Step::AwaitApplied(..) | Step::EndClients | Step::EndOldClients => {}
            // These change only the memory.
            Step::Assume(_) | Step::AskForCopy(_) => {}
            Step::Start
            | Step::KillLingering
            | Step::RestoreOldData
            | Step::RaiseConnectionLimit(_)
            | Step::ConfirmReset
            | Step::AcceptRestore
            | Step::StopAdministrators
            | Step::LetClientsIn
            | Step::CommitOnceMore(_)
            | Step::RecreateTables(..)
            | Step::ListEvents(_)
            | Step::EnableEvents(_)
            | Step::DisableEvents(_)
            | Step::TryDisableEvents(_)
            | Step::KeepRelayLog(..)
            | Step::RemoveChannel(_)
            | Step::Reset(_)
            | Step::ResetToLead => {
                world.broken(&format!("n{node} is {step}, which no fact calls for"))
            }
        }
        Ok(())
    }

    /// The node of another server at which the agent can log in.
    pub(super) fn log_in(
        &self,
        world: &World,
        node: u64,
        other: &Endpoint,
    ) -> Result<u64, RequestError> {
        let reached = self.reach(world, node, other);
        reached.map_err(|error| refused(&error.to_string()))
    }

    /// Stops replication, so that the rest of the relay log is never applied. Then writes the epoch
    /// and lets writes in.
    fn promote(&mut self, world: &mut World, node: u64, role: PrimaryRole, facts: &Facts) {
        let at = self.at(node);
        let dialect = self.dialect();
        if let Some(former) = facts.predecessor() {
            let driver = self.driver(node);
            driver.shell.host_mut().deposal = Some(Deposal::new(former, facts.notes.runs.number()));
            driver.tasks.deposes_in = role.epoch;
        }
        if facts.own.read_only {
            self.stop_replication(world, node);
            let server = &mut self.instance(node).server;
            server.discard_relay_log(world.store_at(at));
            server.variables.acknowledges = false;
            server.variables.waits_for = role.acks.into();
        }
        self.log_skipped_transactions(world, node);
        let before = self.store(world, node).log.len();
        let acks = u32::try_from(self.server(node).variables.waits_for).unwrap();
        world.promote_store(at, role.epoch, acks.min(role.acks));
        if let Some(&entry) = self.store(world, node).log.get(before) {
            let done = &facts.own.replication.done;
            let row = Row::of(&[
                ("epoch", &role.epoch.to_string()),
                ("began", &done.count().to_string()),
                ("gtids", &done.to_string()),
            ]);
            let server = self.server(node);
            let gtid = server.executed.next(dialect, server.author);
            self.transactions.add_epoch(entry, gtid, row);
        }
        self.admit_replicas(world, node);
    }

    /// Does what the real [`Deposal`] asks for, until it has to wait.
    pub(super) fn go_on_deposing(&mut self, world: &mut World, node: u64) {
        let driver = self.driver(node);
        let Some(mut deposal) = driver.shell.host_mut().deposal.take() else {
            return;
        };
        let replaced_in = driver.tasks.deposes_in;
        let (former, now) = (node_of(deposal.former()).0, world.now);
        loop {
            match deposal.next(now) {
                DeposalAction::Done => return,
                DeposalAction::Wait(_) | DeposalAction::Retry(_) => break,
                DeposalAction::Look(_) if self.store(world, former).process == Process::Gone => {
                    deposal.saw(FormerState::Gone, now);
                }
                DeposalAction::Look(_) if !self.can_log_in(world, node, former) => {
                    deposal.failed(now)
                }
                DeposalAction::Look(DeposalLook::First) if world.node(former).agent.is_some() => {
                    deposal.saw(FormerState::Attended, now);
                }
                DeposalAction::Look(_) => {
                    let status = self.status(world, former);
                    deposal.saw(status.as_former_primary(replaced_in), now);
                }
                DeposalAction::Fence => {
                    world.count("fenced by its successor");
                    world.fence_store(self.at(former), FenceKind::Full);
                    deposal.fenced();
                }
            }
        }
        self.driver(node).shell.host_mut().deposal = Some(deposal);
    }

    fn stop_receiver(&mut self, world: &mut World, node: u64) {
        world.detach_store(self.at(node));
        let channel = self.instance(node).server.channel.as_mut();
        if let Some(channel) = channel.filter(|channel| channel.receiver == Receiver::Running) {
            channel.receiver = Receiver::Stopped;
        }
    }

    pub(super) fn stop_replication(&mut self, world: &mut World, node: u64) {
        self.stop_receiver(world, node);
        if let Some(channel) = &mut self.instance(node).server.channel {
            channel.applies = false;
        }
    }

    /// MariaDB discards its relay log if both threads were stopped.
    fn start_applier(&mut self, world: &mut World, node: u64, facts: &Facts) {
        let channel = self.server(node).channel.as_ref();
        let is_stopped = channel
            .is_some_and(|channel| !channel.applies && channel.receiver != Receiver::Running);
        if is_stopped && self.dialect() == Dialect::MariaDb {
            self.discard_relay_log(world, node, facts);
        }
        if let Some(channel) = &mut self.instance(node).server.channel {
            channel.applies = true;
        }
    }

    fn start_replication(&mut self, world: &mut World, node: u64, facts: &Facts) {
        self.start_applier(world, node, facts);
        let at = self.at(node);
        let server = &mut self.instance(node).server;
        if let Some(channel) = &mut server.channel {
            channel.receiver = Receiver::Running;
            channel.relay_start.get_or_insert(server.executed.clone());
            if channel.user != READER {
                world.store_at(at).follow(NodeId(channel.primary));
            }
        }
    }

    fn attach(
        &mut self,
        world: &mut World,
        node: u64,
        facts: &Facts,
        primary: &Endpoint,
    ) -> Result<(), RequestError> {
        let mut applies = facts.own.replica().is_some_and(|replica| replica.applies);
        if facts.own.must_stop_to_attach() {
            self.stop_replication(world, node);
            applies = false;
        }
        let channel = self.server(node).channel.as_ref();
        let is_receiving = channel.is_some_and(|channel| channel.receiver == Receiver::Running);
        if is_receiving {
            return Err(refused("replication must be stopped first"));
        }
        if !applies {
            self.discard_relay_log(world, node, facts);
        }
        self.check_shared(world, node, facts);
        let now = world.now;
        world.store_at(self.at(node)).pause(now, None);
        let server = &mut self.instance(node).server;
        let relay_start = server
            .channel
            .take()
            .and_then(|channel| channel.relay_start);
        server.channel = Some(Channel {
            primary: node_of(primary).0,
            user: facts.settings.account.clone(),
            receiver: Receiver::Stopped,
            applies,
            relay_start,
        });
        server.variables.waits_for = 0;
        server.variables.acknowledges = !facts.is_reader();
        server.variables.has_net_timeout = true;
        self.start_replication(world, node, facts);
        Ok(())
    }
}
