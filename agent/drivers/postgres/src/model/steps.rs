//! What each step and each job does, and the checks of promise 11: nothing is destroyed on a guess.
//! The checks compare the world's logs, so they also find a comparison that the timelines mislead.

use tenure_agent::driver::rejoin::SavedWrites;
use tenure_agent::driver::shell::Tasks as _;
use tenure_client::store::StoreError;
use tenure_core::failover::store::RequestError;
use tenure_core::values::{Endpoint, Millis, Moment};
use tenure_world::store::{Process, common};
use tenure_world::world::model::refused;
use tenure_world::world::{World, node_of};

use super::Cluster;
use super::server::{Phase, Timelines, is_write, length};
use crate::facts::history::Kinship;
use crate::facts::jobs::JobOutput;
use crate::facts::names::slot_of;
use crate::facts::snapshot::Values;
use crate::facts::{Facts, Link};
use crate::plan::{self, SlotOrder, Step, Tail};

/// How long a job takes, unless it is a copy.
const JOB_TIME: Millis = Millis(20);
/// How long a server takes to open after the agent has started it.
const OPENS_AFTER: Millis = Millis(60);

/// A job that is running.
#[derive(Debug, Clone)]
pub(super) struct Task {
    step: Step,
    ends: Moment,
}

/// The directory that `pg_basebackup` has written.
#[derive(Debug, Clone)]
pub(super) struct Backup {
    log: Vec<u64>,
    timelines: Timelines,
}

impl Cluster {
    /// A step does only what its statements do. So if the plan leaves one out, a check fails.
    pub(super) fn take(
        &mut self,
        world: &mut World,
        node: u64,
        step: &Step,
        facts: Option<&Facts>,
    ) -> Result<(), RequestError> {
        if step.job().is_some() {
            self.begin_job(world, node, step);
            return Ok(());
        }
        let (now, settings) = (world.now, self.instances[&node].settings());
        let server = self.server_mut(node);
        match step {
            Step::Stop => self.stop(world, node),
            Step::WritePassfile => server.passfile = Some(settings.passfile_digest()),
            Step::Depose(former) => self.depose(world, node, node_of(former).0),
            Step::ReserveSlot(primary) => {
                let primary = self.log_in(world, node, primary).map_err(refused)?;
                let slot = slot_of(&settings.instance.endpoint);
                let orders = [SlotOrder::Drop(slot.clone()), SlotOrder::Create(slot)];
                self.order_slots(world, primary, &orders);
            }
            // The model has no segments, and no transaction that stays open.
            Step::AskForCopy(_) | Step::CompleteSegment | Step::HoldClients(_) => {}
            _ if server.phase != Phase::Open => return Err(refused("the session has ended")),
            Step::Configure(values) => server.configure(values, now),
            Step::Attach(link, _) => {
                let facts = facts.unwrap();
                server.configure(&plan::changes_for(facts, &settings, link), now);
                self.check_shared(world, node, facts, &link.primary);
            }
            Step::WakeReceiver => server.receiver.connects_at = now,
            Step::StartFenced => server.has_signal = true,
            Step::EndReceiver(_) => server.receiver.stream = None,
            Step::EndSenders(pids) => {
                for standby in pids {
                    self.server_mut((*standby).into()).receiver.stream = None;
                }
            }
            Step::Promote(epoch) => server.promotion = Some(*epoch),
            Step::AwaitPromotion => self.let_server_work(world, node),
            Step::Slots(orders) => self.order_slots(world, node, orders),
            Step::EndReaders
            | Step::AskArchive
            | Step::ResumeReplay
            | Step::Restore(..)
            | Step::Rearchive(..) => {
                unreachable!("the model has no queries and no archive")
            }
            Step::Start
            | Step::Restart(_)
            | Step::EndRecovery(_)
            | Step::Checkpoint
            | Step::CheckpointPrimary(_)
            | Step::SaveTail(_)
            | Step::Rewind(..)
            | Step::Fetch(..)
            | Step::Swap(..) => unreachable!("it is a job"),
        }
        if self.store(world, node).writable {
            self.count_acks(world, node);
        }
        Ok(())
    }

    fn log_in(&self, world: &World, node: u64, at: &Endpoint) -> Result<u64, &'static str> {
        let other = node_of(at).0;
        match self.reaches(world, node, other) {
            true => Ok(other),
            false => Err("the primary does not answer"),
        }
    }

    fn depose(&mut self, world: &mut World, node: u64, former: u64) {
        if !self.reaches(world, node, former) || !self.store(world, former).writable {
            return;
        }
        let history = |node| self.snapshot(world, node).wal.history;
        let kinship = history(former).kinship(&history(node));
        if matches!(kinship, Kinship::Ancestor(_)) {
            self.stop(world, former);
        }
    }

    fn order_slots(&mut self, world: &World, node: u64, orders: &[SlotOrder]) {
        let status = self.snapshot(world, node).status;
        let is_unused = |name| status.slot(name).is_none_or(|slot| !slot.is_active);
        let server = self.server_mut(node);
        for order in orders {
            match order {
                SlotOrder::Create(name) => {
                    let from = Some(server.kept.checkpoint.at);
                    server.kept.slots.entry(name.clone()).or_insert(from);
                }
                SlotOrder::Advance(name, to) if is_unused(name) => {
                    if let Some(Some(from)) = server.kept.slots.get_mut(name) {
                        *from = length(*to).max(*from);
                    }
                }
                SlotOrder::Drop(name) if is_unused(name) => drop(server.kept.slots.remove(name)),
                SlotOrder::Advance(..) | SlotOrder::Drop(_) => {}
            }
        }
    }

    /// Checks that an instance which attaches has nothing of its own, unless either server has
    /// changed since the comparison, which no plan can know.
    fn check_shared(&self, world: &World, node: u64, facts: &Facts, primary: &Endpoint) {
        let primary = node_of(primary).0;
        let (own, theirs) = (self.store(world, node), self.store(world, primary));
        let is_unchanged = matches!(&facts.primary, Some(Ok(compared))
            if theirs.writable && compared.wal == self.snapshot(world, primary).wal);
        if is_unchanged && common(own, theirs) < length(facts.own.wal.end()) {
            world.broken(&format!(
                "n{node} attaches to n{primary}, which lacks some of its WAL"
            ));
        }
    }

    fn begin_job(&mut self, world: &mut World, node: u64, step: &Step) {
        if matches!(step, Step::Rewind(..) | Step::Swap(..)) {
            self.stop(world, node);
            self.server_mut(node).is_damaged |= matches!(step, Step::Rewind(..));
        }
        let lasts = match matches!(step, Step::Fetch(..)) {
            true => self.store(world, node).copy_time,
            false => JOB_TIME,
        };
        let task = Task {
            step: step.clone(),
            ends: world.now.after(lasts),
        };
        self.instance(node).tasks.insert(step.job().unwrap(), task);
    }

    /// Ends the jobs that are due. Those of a dead agent, and those that the memory has given up,
    /// end without their effect.
    pub(super) fn let_jobs_work(&mut self, world: &mut World, node: u64) {
        let (session, now) = (world.node(node).session, world.now);
        let instance = self.instance(node);
        if std::mem::replace(&mut instance.session, session) != session {
            instance.tasks.clear();
        }
        if instance.tasks.is_empty() || !world.runs(node) {
            return;
        }
        let due = instance.tasks.extract_if(.., |_, task| now >= task.ends);
        for (job, task) in Vec::from_iter(due) {
            let result = self.end_job(world, node, &task.step);
            world.note(&format!("n{node} ends the job {job:?}: {result:?}"));
            let result = result.map_err(|what| StoreError::Stalled {
                what: what.to_owned(),
            });
            let instance = self.instance(node);
            instance.remember(|memory, now| memory.jobs_ended(vec![(job, result)], now));
        }
    }

    fn end_job(
        &mut self,
        world: &mut World,
        node: u64,
        step: &Step,
    ) -> Result<JobOutput, &'static str> {
        let own = self.instances[&node].endpoint.clone();
        match step {
            Step::Start => self.start(world, node)?,
            Step::Checkpoint => self.checkpoint(world, node, &own)?,
            Step::CheckpointPrimary(primary) => self.checkpoint(world, node, primary)?,
            Step::SaveTail(tail) => return self.save_tail(world, node, tail),
            Step::Rewind(_, link, _) => self.rewind(world, node, link)?,
            Step::Fetch(_, primary, _) => {
                let primary = self.log_in(world, node, primary)?;
                self.instance(node).backup = Some(Backup {
                    log: self.store(world, primary).log.clone(),
                    timelines: self.server(primary).timelines.clone(),
                });
            }
            Step::Swap(_, link, ..) => self.swap(world, node, link),
            // The model has no subtransactions, so its servers open by themselves.
            Step::EndRecovery(_) => {}
            Step::Stop
            | Step::Configure(_)
            | Step::StartFenced
            | Step::WritePassfile
            | Step::CompleteSegment
            | Step::EndReceiver(_)
            | Step::AskArchive
            | Step::Promote(_)
            | Step::AwaitPromotion
            | Step::EndReaders
            | Step::ResumeReplay
            | Step::Restart(_)
            | Step::Restore(..)
            | Step::EndSenders(_)
            | Step::HoldClients(_)
            | Step::Depose(_)
            | Step::ReserveSlot(_)
            | Step::Attach(..)
            | Step::WakeReceiver
            | Step::AskForCopy(_)
            | Step::Slots(_)
            | Step::Rearchive(..) => unreachable!("{step} is no job of the model"),
        }
        Ok(JobOutput::Done)
    }

    fn start(&mut self, world: &mut World, node: u64) -> Result<(), &'static str> {
        let (number, opens) = (world.new_history(), world.now.after(OPENS_AFTER));
        if self.server(node).is_damaged {
            world.broken(&format!("n{node} is started with half a rewind"));
        }
        let store = world.store_at(self.at(node));
        if store.process != Process::Running {
            return Err("the server does not start");
        }
        let instance = self.instance(node);
        if instance.server.phase == Phase::Stopped {
            store.restart(0);
            instance.restarts = store.restarts;
            instance.server.start(number, &store.log, opens);
        }
        Ok(())
    }

    fn checkpoint(&mut self, world: &World, node: u64, at: &Endpoint) -> Result<(), &'static str> {
        let other = self.log_in(world, node, at)?;
        let log = &self.store(world, other).log;
        self.server_mut(other).make_checkpoint(log, world.now);
        Ok(())
    }

    fn save_tail(
        &mut self,
        world: &World,
        node: u64,
        tail: &Tail,
    ) -> Result<JobOutput, &'static str> {
        let (server, from) = (self.server(node), length(tail.from));
        let saved = self.store(world, node).log.get(from..length(tail.to));
        let saved = saved.filter(|_| server.phase == Phase::Open && server.kept.oldest <= from);
        let saved = saved.ok_or("its WAL cannot be read")?;
        self.instance(node).saved.extend(saved);
        Ok(JobOutput::Saved(SavedWrites {
            what: "its WAL".to_owned(),
            bytes: tail.to.beyond(tail.from),
            path: "tail".into(),
        }))
    }

    fn rewind(&mut self, world: &mut World, node: u64, link: &Link) -> Result<(), &'static str> {
        let primary = self.log_in(world, node, &link.primary)?;
        let (own, theirs) = (self.store(world, node), self.store(world, primary));
        let (fork, source) = (common(own, theirs), self.server(primary));
        if !theirs.writable || fork == 0 || fork == own.log.len() {
            return Err("pg_rewind has failed");
        }
        let saved = &self.instances[&node].saved;
        let is_lost = |entry: &&u64| is_write(**entry) && !saved.contains(entry);
        let lost = own.log[fork..].iter().filter(is_lost).count();
        if lost > 0 {
            world.broken(&format!(
                "n{node} is rewound, with {lost} writes that n{primary} lacks and that were not saved"
            ));
        }
        let last = theirs.log.last().map(|last| (theirs.log.len() - 1, *last));
        let (timelines, oldest) = (source.timelines.clone(), source.kept.oldest);
        let settings = plan::settings_of(&self.instances[&node].settings(), link);
        self.replace_files(world.now, node, timelines, &settings);
        // `pg_rewind` also copies the primary's `pg_wal`. The rest must come from that primary.
        let has_wal = oldest <= fork;
        let kept = if has_wal { theirs.log.len() - 1 } else { fork };
        let log = theirs.log[..kept].to_vec();
        let server = self.server_mut(node);
        (server.replay.consistent_at, server.kept.checkpoint.at) = (last, fork);
        world.store_at(self.at(node)).log = log;
        Ok(())
    }

    fn swap(&mut self, world: &mut World, node: u64, link: &Link) {
        let Some(Backup { log, timelines }) = self.instance(node).backup.take() else {
            world.broken(&format!("n{node} swaps its data without a copy"));
        };
        let settings = plan::settings_of(&self.instances[&node].settings(), link);
        self.stop(world, node);
        self.replace_files(world.now, node, timelines, &settings);
        let server = self.server_mut(node);
        (server.kept.oldest, server.kept.checkpoint.at) = (log.len(), log.len());
        let store = world.store_at(self.at(node));
        store.wipe();
        store.log = log;
    }

    fn replace_files(&mut self, now: Moment, node: u64, timelines: Timelines, settings: &Values) {
        let passfile = self.instances[&node].settings().passfile_digest();
        let server = self.server_mut(node);
        (server.timelines, server.passfile) = (timelines, Some(passfile));
        (server.is_damaged, server.replay.consistent_at) = (false, None);
        server.kept.slots.clear();
        server.configure(settings, now);
    }
}
