//! The steps that save or remove errant transactions, and the checks of promise 11: nothing is
//! destroyed on a guess.
//!
//! The checks compare the world's logs, and never the GTIDs. So they also find a comparison that
//! the GTIDs have misled.

use std::path::PathBuf;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::rejoin::RejoinPermit;
use tenure_agent::driver::shell::Tasks as _;
use tenure_core::failover::store::RequestError;
use tenure_core::values::{Endpoint, Millis, Moment};
use tenure_world::store::{Process, common};
use tenure_world::world::model::refused;
use tenure_world::world::{World, node_of};

use super::Sql;
use super::server::{Receiver, Server, Tables};
use super::transactions::{Gtid, GtidState};
use crate::facts::comparison::Comparison;
use crate::facts::dialect::Dialect;
use crate::facts::gtid::{BinlogState, Gtids};
use crate::facts::{Aside, Facts, Tail, TailKey};

/// The pause after a failed copy.
const COPY_AGAIN_AFTER: Millis = Millis(10_000);
/// How long an instance stays blocked before an operator rebuilds it.
const OPERATOR_COMES_AFTER: Millis = Millis(2_000);

/// The task of a copy of all data.
#[derive(Debug, Clone)]
pub(super) struct CopyTask {
    primary: Endpoint,
    state: CopyState,
}

#[derive(Debug, Clone)]
enum CopyState {
    /// It fails if either server restarts.
    Running {
        primary_restarts: u64,
        own_restarts: u64,
        ends: Moment,
    },
    /// The backup of MariaDB waits for the swap, and no longer depends on the primary.
    Prepared(Backup),
    Replaced,
    Failed(Moment),
}

/// The data of a primary at the end of a copy.
#[derive(Debug, Clone)]
struct Backup {
    log: Vec<u64>,
    tables: Tables,
    /// Empty for MariaDB, whose backup has them only in a file.
    gtids: GtidState,
}

impl Sql {
    /// What the task of a copy has come to.
    pub(super) fn copier(&self, now: Moment, node: u64) -> LongStepState<Endpoint, ()> {
        let Some(task) = &self.instances[&node].driver.tasks.copy else {
            return LongStepState::Idle;
        };
        let key = task.primary.clone();
        match task.state {
            CopyState::Running { .. } => LongStepState::Running { key, bytes: 0 },
            CopyState::Prepared(_) | CopyState::Replaced => LongStepState::Done { key, output: () },
            CopyState::Failed(at) => LongStepState::Failed {
                key,
                error: std::io::Error::other("the copy was interrupted").into(),
                is_retry_due: now.since(at) >= COPY_AGAIN_AFTER,
            },
        }
    }

    /// The primary with which the plan has compared the instance. None if it has lost data since,
    /// which no plan can know.
    fn compared_primary(&self, facts: &Facts) -> Option<u64> {
        let theirs = &facts.primary.as_ref()?.as_ref().ok()?.status;
        let primary = u64::from(theirs.server_id());
        let server = self.server(primary);
        let done = server.executed.shown(self.dialect());
        let is_same =
            server.tables.lineage == theirs.lineage && done.has_all_of(&theirs.replication.done);
        is_same.then_some(primary)
    }

    /// Checks that each change from this index on is at the primary, or in a file of the agent.
    fn check_saved(&self, world: &mut World, node: u64, facts: &Facts, from: usize, act: &str) {
        let Some(primary) = self.compared_primary(facts) else {
            return;
        };
        let own = self.store(world, node);
        let from = from.max(common(own, self.store(world, primary)));
        let saved = &self.instances[&node].saved;
        let is_lost = |entry: &&u64| self.transactions.is_change(**entry) && !saved.contains(entry);
        let lost = own.log[from..].iter().filter(is_lost).count();
        if lost > 0 {
            world.broken(&format!(
                "n{node} {act}, with {lost} writes that n{primary} lacks and that were not saved"
            ));
        }
    }

    /// Checks that an instance which is about to attach has nothing of its own.
    pub(super) fn check_shared(&self, world: &mut World, node: u64, facts: &Facts) {
        if let Some(primary) = self.compared_primary(facts)
            && !self.has_empty_twins(world, node, primary)
        {
            world.broken(&format!(
                "n{node} attaches to n{primary}, which lacks some of its transactions"
            ));
        }
    }

    pub(super) fn discard_relay_log(&mut self, world: &mut World, node: u64, facts: &Facts) {
        let applied = self.server(node).applied;
        self.check_saved(world, node, facts, applied, "discards its relay log");
        let store = world.store_at(self.at(node));
        let server = &mut self.instance(node).server;
        server.discard_relay_log(store);
        if let Some(channel) = &mut server.channel {
            channel.relay_start = Some(server.executed.clone());
        }
    }

    /// Saves the applied transactions that the comparison names, as far as the binary logs have
    /// them.
    pub(super) fn save_tail(
        &mut self,
        world: &mut World,
        node: u64,
        facts: &Facts,
        found: Option<&Comparison>,
    ) {
        let dialect = self.dialect();
        let key = TailKey::of(&facts.own, found);
        let is_wanted = |gtid: Gtid| match dialect {
            Dialect::MariaDb => !key.fork.has_all_of(&gtid.alone(dialect)),
            Dialect::MySql => key.own.has_all_of(&gtid.alone(dialect)),
        };
        let all = &self.transactions;
        let log = &self.store(world, node).log;
        let instance = self.instances.get_mut(&node).unwrap();
        let server = &instance.server;
        let mut tail = Tail {
            is_complete: true,
            ..Tail::default()
        };
        for (index, &entry) in log[..server.applied].iter().enumerate() {
            if !is_wanted(all.gtid(entry)) {
                continue;
            }
            if index < server.binlog_start {
                tail.is_complete = false;
                continue;
            }
            tail.transactions += 1;
            tail.changes += u64::from(all.is_change(entry));
            instance.saved.insert(entry);
        }
        tail.path = (tail.changes > 0).then(|| PathBuf::from("tail"));
        if !tail.is_complete && !facts.settings.copy_method.keeps_old_data() {
            instance
                .rebuilt_at
                .get_or_insert(world.now.after(OPERATOR_COMES_AFTER));
        }
        instance.driver.tasks.tail = Some((key, tail));
    }

    /// Gives an instance a new data directory, if the plan has left that to an operator.
    pub(super) fn let_operator_rebuild(&mut self, world: &mut World, node: u64) {
        let instance = self.instance(node);
        if instance.rebuilt_at.take_if(|at| world.now >= *at).is_none() {
            return;
        }
        let store = world.store_at(self.at(node));
        if !store.linked && !store.is_open() {
            store.restart(usize::MAX);
            world.count("rebuilt by an operator");
            self.follow_world(world);
        }
    }

    pub(super) fn commit_empty(
        &mut self,
        world: &mut World,
        node: u64,
        primary: &Endpoint,
        gtids: &[String],
    ) -> Result<(), RequestError> {
        let primary = self.log_in(world, node, primary)?;
        if !self.store(world, primary).takes_writes(world.now) {
            return Err(refused("the primary takes no writes"));
        }
        for text in gtids {
            let gtid = Gtid::last_of(Dialect::MySql, text);
            if !self.server(primary).executed.has(gtid) {
                self.log_empty(world, primary, gtid);
            }
        }
        Ok(())
    }

    fn log_empty(&mut self, world: &mut World, node: u64, gtid: Gtid) {
        let entry = u64::MAX - world.new_history();
        self.transactions.add_empty(entry, gtid);
        let log = &mut world.store_at(self.at(node)).log;
        log.push(entry);
        let server = &mut self.instances.get_mut(&node).unwrap().server;
        server.apply(&mut self.transactions, log, log.len());
    }

    /// A new primary passes on the transactions of which its log has kept only the GTIDs.
    pub(super) fn log_skipped_transactions(&mut self, world: &mut World, node: u64) {
        if self.dialect() == Dialect::MariaDb {
            return;
        }
        let log = &self.store(world, node).log;
        let logged = self.transactions.after(&GtidState::default(), log);
        for gtid in self.server(node).executed.beyond(&logged) {
            self.log_empty(world, node, gtid);
        }
    }

    /// A rewind takes back only GTIDs. So a change beyond the fork would stay in the data for good.
    pub(super) fn rewind(
        &mut self,
        world: &mut World,
        node: u64,
        facts: &Facts,
        fork: &Gtids,
        permit: &RejoinPermit,
    ) {
        let dialect = self.dialect();
        let driver = self.driver(node);
        driver.remember(|memory, _| memory.note_rejoin(permit));
        self.discard_relay_log(world, node, facts);
        let all = &self.transactions;
        let log = &mut world.store_at(self.at(node)).log;
        let is_kept = |entry: &u64| fork.has_all_of(&all.gtid(*entry).alone(dialect));
        let kept = log.iter().rposition(is_kept).map_or(0, |index| index + 1);
        if log
            .split_off(kept)
            .iter()
            .any(|entry| all.is_change(*entry))
        {
            world.broken(&format!(
                "n{node} takes back the GTIDs of writes that stay in its data"
            ));
        }
        let state = match dialect {
            Dialect::MariaDb => {
                let written = BinlogState::read(facts.own.values.text("written"));
                written.unwrap().up_to(fork)
            }
            Dialect::MySql => fork.to_string(),
        };
        self.set_gtids(world, node, facts, &state);
    }

    /// Deletes the binary logs and the settings of replication. `state` are the GTIDs of the data.
    pub(super) fn set_gtids(&mut self, world: &mut World, node: u64, facts: &Facts, state: &str) {
        let driver = self.driver(node);
        driver.remember(|memory, _| memory.begin_reset(&facts.own));
        self.stop_serving(world, node);
        let state = GtidState::read(self.dialect(), state);
        let log = &self.store(world, node).log;
        self.instance(node).server.begin_binlog(log, state);
    }

    /// Ends all replication from and to a server whose logs are deleted.
    fn stop_serving(&self, world: &mut World, node: u64) {
        let store = world.store_at(self.at(node));
        store.detach();
        store.writable = false;
        store.cut_off();
    }

    pub(super) fn begin_copy(
        &mut self,
        world: &mut World,
        node: u64,
        facts: &Facts,
        primary: &Endpoint,
        permit: &RejoinPermit,
    ) -> Result<(), RequestError> {
        let donor = self.log_in(world, node, primary)?;
        let channel = self.server(node).channel.as_ref();
        if channel.is_some_and(|channel| channel.applies || channel.receiver == Receiver::Running) {
            self.stop_replication(world, node);
            return Ok(());
        }
        let Some(Ok(theirs)) = &facts.primary else {
            return Ok(());
        };
        // What the binary logs no longer have stays in the old data directory.
        let keeps_old_data = facts.settings.copy_method.keeps_old_data();
        let from = if keeps_old_data {
            self.server(node).binlog_start
        } else {
            0
        };
        if facts.notes.rebuild.is_none() {
            self.check_saved(world, node, facts, from, "replaces its data");
        }
        let now = world.now;
        let state = CopyState::Running {
            primary_restarts: self.server(donor).restarts,
            own_restarts: self.server(node).restarts,
            ends: now.after(self.store(world, node).copy_time),
        };
        let note = facts.copy_note(&theirs.status, Aside::Old);
        let instance = self.instance(node);
        instance.server.has_backup_beside = keeps_old_data;
        instance.driver.remember(|memory, now| {
            memory.prepare_copy(note, permit, None);
            memory.copy_began(facts, primary, now);
        });
        let primary = primary.clone();
        instance.driver.tasks.copy = Some(CopyTask { primary, state });
        if !keeps_old_data {
            self.drop_data(world, node);
        }
        Ok(())
    }

    /// A clone begins with this.
    fn drop_data(&mut self, world: &mut World, node: u64) {
        self.stop_serving(world, node);
        world.store_at(self.at(node)).wipe();
        let dialect = self.dialect();
        let server = &mut self.instance(node).server;
        let mut empty = Server::new(dialect, server.author, server.apply_time);
        empty.restarts = server.restarts;
        empty.tables.plugins = server.tables.plugins;
        *server = empty;
    }

    pub(super) fn go_on_copying(&mut self, world: &mut World, node: u64) {
        let Some(CopyTask {
            primary,
            state:
                CopyState::Running {
                    primary_restarts,
                    own_restarts,
                    ends,
                },
        }) = &self.instances[&node].driver.tasks.copy
        else {
            return;
        };
        let primary = node_of(primary).0;
        let store = self.store(world, node);
        let is_intact = store.process != Process::Gone
            && store.restarts == *own_restarts
            && self.server(primary).restarts == *primary_restarts
            && self.store(world, primary).writable
            && self.can_log_in(world, node, primary);
        if !is_intact {
            world.count("copy failed");
            self.instance(node).server.has_backup_beside = false;
            self.end_copy(node, CopyState::Failed(world.now));
        } else if world.now >= *ends && store.process == Process::Running {
            self.finish_copy(world, node, primary);
        }
    }

    /// Returns the state before.
    fn end_copy(&mut self, node: u64, state: CopyState) -> Option<CopyState> {
        let task = self.driver(node).tasks.copy.as_mut()?;
        Some(std::mem::replace(&mut task.state, state))
    }

    fn finish_copy(&mut self, world: &mut World, node: u64, primary: u64) {
        let mut backup = Backup {
            log: self.store(world, primary).log.clone(),
            tables: self.server(primary).tables.clone(),
            gtids: GtidState::default(),
        };
        if self.dialect() == Dialect::MySql {
            backup.gtids = self.server(primary).executed.clone();
            self.end_copy(node, CopyState::Replaced);
            self.restart_with(world, node, backup);
        } else {
            self.end_copy(node, CopyState::Prepared(backup));
        }
    }

    pub(super) fn swap_data(&mut self, world: &mut World, node: u64) {
        let Some(CopyState::Prepared(backup)) = self.end_copy(node, CopyState::Replaced) else {
            world.broken(&format!("n{node} swaps its data without a backup"));
        };
        let driver = self.driver(node);
        driver.remember(|memory, _| memory.prepare_swap());
        driver.remember(|memory, _| memory.swap_began());
        self.restart_with(world, node, backup);
    }

    /// The server restarts with the primary's data, and with empty binary logs.
    fn restart_with(&mut self, world: &mut World, node: u64, backup: Backup) {
        let Backup { log, tables, gtids } = backup;
        let is_clone = self.dialect() == Dialect::MySql;
        let store = world.store_at(self.at(node));
        store.wipe();
        store.log = log;
        store.needs_copy = false;
        store.restart(0);
        let instance = self.instance(node);
        instance.server.tables = tables;
        instance.server.begin_binlog(&store.log, gtids);
        instance.server.lacks_gtids = !is_clone;
        instance.server.has_backup_beside = false;
        self.follow_world(world);
    }
}
