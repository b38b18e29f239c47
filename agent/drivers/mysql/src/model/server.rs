//! What a server has beside the world's [`Store`]: GTIDs, the relay log, replication threads,
//! accounts and settings.
//!
//! The log of the `Store` has all that the server has received. It has applied the first
//! [`Server::applied`] entries, and the others are its relay log.

use tenure_core::values::{Millis, Moment};
use tenure_world::store::Store;

use super::transactions::{GtidState, Transactions, uuid};
use crate::facts::accounts::{Account, AccountChange};
use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::lineage::Lineage;
use crate::facts::row::Row;
use crate::facts::semisync::{Naming, Plugins, SEMI_TIMEOUT, SemiSync};
use crate::facts::{Setup, variables};

/// The state of a replica's receiver thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Receiver {
    /// It is connected, or tries to connect.
    Running,
    Stopped,
    /// The primary has refused the replica's GTIDs with this error.
    Failed(&'static str),
}

/// The settings and threads of replication.
#[derive(Debug, Clone)]
pub(super) struct Channel {
    pub(super) primary: u64,
    /// The account with which it logs in there.
    pub(super) user: String,
    pub(super) receiver: Receiver,
    pub(super) applies: bool,
    /// The GTIDs before the relay log. None after a restart, when the server shows none as
    /// received.
    pub(super) relay_start: Option<GtidState>,
}

/// The transactions on which the applier is working.
#[derive(Debug, Clone, Copy, Default)]
struct Batch {
    /// The length of the log with them.
    until: usize,
    done_at: Moment,
}

/// A row of `tenure.epochs`.
#[derive(Debug, Clone)]
struct EpochRow {
    /// Where the log had its transaction.
    index: usize,
    row: Row,
}

/// What a copy of all data takes along, beside the log.
#[derive(Debug, Clone, Default)]
pub(super) struct Tables {
    epochs: Vec<EpochRow>,
    pub(super) lineage: Lineage,
    pub(super) accounts: Vec<Account>,
    pub(super) plugins: Plugins,
    pub(super) has_clone_plugin: bool,
}

impl Tables {
    fn change_epochs(&mut self, change: impl FnOnce(&mut Vec<EpochRow>)) {
        change(&mut self.epochs);
        let mut rows = Vec::from_iter(self.epochs.iter().map(|stored| stored.row.clone()));
        rows.sort_by_key(|row| std::cmp::Reverse(row.number("epoch")));
        self.lineage = Lineage::read(&rows);
    }

    pub(super) fn delete_epoch(&mut self, epoch: u64) {
        self.change_epochs(|rows| rows.retain(|stored| stored.row.number("epoch") != Some(epoch)));
    }

    pub(super) fn account(&self, user: &str) -> Option<&Account> {
        self.accounts.iter().find(|account| account.user == user)
    }

    pub(super) fn create_account(&mut self, user: &str, is_locked: bool) {
        if self.account(user).is_none() {
            self.accounts.push(Account {
                user: user.to_owned(),
                host: "%".to_owned(),
                is_locked,
                is_lasting: true,
                is_expired: false,
                is_foreign: false,
                is_granted: true,
                needs_tls: false,
            });
        }
    }

    pub(super) fn set_up(&mut self, setup: &Setup) {
        match setup {
            Setup::InstallSemiSyncPlugin("source") => self.plugins.source = Some(Naming::New),
            Setup::InstallSemiSyncPlugin(_) => self.plugins.replica = Some(Naming::New),
            Setup::InstallClonePlugin => self.has_clone_plugin = true,
            Setup::Account { user, change } => match change {
                AccountChange::Create { is_locked } => self.create_account(user, *is_locked),
                AccountChange::Lock | AccountChange::Unlock => {
                    for account in self
                        .accounts
                        .iter_mut()
                        .filter(|account| account.user == *user)
                    {
                        account.is_locked = *change == AccountChange::Lock;
                    }
                }
                AccountChange::Grant
                | AccountChange::DropDuplicate { .. }
                | AccountChange::SetPassword
                | AccountChange::EndExpiry { .. }
                | AccountChange::SetTls => {}
            },
        }
    }
}

/// The variables that a restart resets.
#[derive(Debug, Clone, Default)]
pub(super) struct Variables {
    /// How many replicas commits wait for.
    pub(super) waits_for: u64,
    /// Whether the server acknowledges what it receives.
    pub(super) acknowledges: bool,
    pub(super) has_net_timeout: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Server {
    pub(super) author: u32,
    /// The [`Store::restarts`] that the model has dealt with.
    pub(super) restarts: u64,
    pub(super) applied: usize,
    pub(super) executed: GtidState,
    /// The binary logs lack the entries before this one.
    pub(super) binlog_start: usize,
    pub(super) before_binlog: GtidState,
    /// Whether the data are a copy of `mariadb-backup`, which leaves the GTIDs in a file.
    pub(super) lacks_gtids: bool,
    /// Whether `mariadb-backup` has begun a copy that has not replaced the data.
    pub(super) has_backup_beside: bool,
    pub(super) tables: Tables,
    pub(super) variables: Variables,
    pub(super) channel: Option<Channel>,
    /// How long the applier takes for all that is in the relay log.
    pub(super) apply_time: Millis,
    batch: Batch,
}

impl Server {
    /// A server with a new data directory.
    pub(super) fn new(dialect: Dialect, author: u32, apply_time: Millis) -> Self {
        // MariaDB has semi-synchronous replication built in.
        let naming = (dialect == Dialect::MariaDb).then_some(Naming::Old);
        let plugins = Plugins {
            source: naming,
            replica: naming,
        };
        Self {
            author,
            restarts: 0,
            applied: 0,
            executed: GtidState::default(),
            binlog_start: 0,
            before_binlog: GtidState::default(),
            lacks_gtids: false,
            has_backup_beside: false,
            tables: Tables {
                plugins,
                ..Tables::default()
            },
            variables: Variables::default(),
            channel: None,
            apply_time,
            batch: Batch::default(),
        }
    }

    /// Applies the log until it has this length. A primary gives its new writes their GTIDs here.
    pub(super) fn apply(&mut self, all: &mut Transactions, log: &[u64], until: usize) {
        while self.applied < until.min(log.len()) {
            let index = self.applied;
            let entry = log[index];
            let gtid = all.known_gtid(entry).unwrap_or_else(|| {
                let gtid = self.executed.next(all.dialect, self.author);
                all.name_write(entry, gtid);
                gtid
            });
            self.executed.add(gtid);
            if let Some(row) = all.row(entry).cloned() {
                self.tables.change_epochs(|rows| {
                    if rows
                        .iter()
                        .all(|stored| stored.row.text("epoch") != row.text("epoch"))
                    {
                        rows.push(EpochRow { index, row });
                    }
                });
            }
            self.applied += 1;
        }
    }

    pub(super) fn applies(&self) -> bool {
        self.channel.as_ref().is_some_and(|channel| channel.applies)
    }

    /// Lets a running applier work.
    pub(super) fn keep_applying(&mut self, all: &mut Transactions, log: &[u64], now: Moment) {
        if !self.applies() || now < self.batch.done_at {
            return;
        }
        let is_quick = self.apply_time == Millis(0);
        let until = if is_quick {
            log.len()
        } else {
            self.batch.until
        };
        self.apply(all, log, until);
        let has_more = self.applied < log.len();
        self.batch = Batch {
            until: log.len(),
            done_at: if has_more {
                now.after(self.apply_time)
            } else {
                now
            },
        };
    }

    /// How long the applier needs for its present batch.
    pub(super) fn busy_for(&self, now: Moment) -> Millis {
        self.batch.done_at.since(now)
    }

    /// The GTIDs of the whole log, with the relay log.
    pub(super) fn received(&self, all: &Transactions, log: &[u64]) -> GtidState {
        all.after(&self.executed, &log[self.applied..])
    }

    /// Forgets the relay log.
    pub(super) fn discard_relay_log(&mut self, store: &mut Store) {
        store.log.truncate(self.applied);
        self.batch = Batch::default();
    }

    /// Makes the binary logs begin after the whole log, with these GTIDs.
    pub(super) fn begin_binlog(&mut self, log: &[u64], gtids: GtidState) {
        self.applied = log.len();
        self.binlog_start = log.len();
        self.before_binlog = gtids.clone();
        self.executed = gtids;
        self.lacks_gtids = false;
        self.channel = None;
        self.batch = Batch::default();
    }

    /// Deals with a restart, which has lost the relay log and may have lost more.
    pub(super) fn restarted(&mut self, all: &Transactions, store: &mut Store) {
        self.discard_relay_log(store);
        self.restarts = store.restarts;
        self.variables = Variables::default();
        if let Some(channel) = &mut self.channel {
            channel.receiver = Receiver::Stopped;
            channel.applies = false;
            channel.relay_start = None;
        }
        let kept = store.log.len();
        if kept == self.applied {
            return;
        }
        self.applied = kept;
        self.tables
            .change_epochs(|rows| rows.retain(|stored| stored.index < kept));
        if kept < self.binlog_start {
            self.binlog_start = kept;
            if !self.lacks_gtids {
                self.before_binlog = all.after(&GtidState::default(), &store.log);
            }
        }
        self.executed = all.after(&self.before_binlog, &store.log[self.binlog_start..]);
    }

    /// The position that `mariadb-backup` has left in the data directory.
    pub(super) fn copied_up_to(&self, all: &Transactions, log: &[u64]) -> Option<Gtids> {
        let last = log.last().filter(|_| self.lacks_gtids)?;
        Some(all.gtid(*last).alone(all.dialect))
    }

    pub(super) fn semi_sync(&self, clients: u64) -> SemiSync {
        let waits = self.variables.waits_for > 0;
        SemiSync {
            enabled: waits,
            waits,
            clients,
            timeout: SEMI_TIMEOUT,
            alone: true,
            point: "AFTER_SYNC".to_owned(),
            count: self.variables.waits_for.max(1),
            acknowledges: self.variables.acknowledges,
            plugins: self.tables.plugins,
        }
    }

    /// The variables of a server that is configured as the guide says.
    pub(super) fn values(&self, dialect: Dialect, node: u64, is_paused: bool) -> Row {
        let timeout = match self.variables.has_net_timeout {
            true => "5",
            false => "60",
        };
        let mut values = vec![("server_id", node.to_string())];
        match dialect {
            Dialect::MariaDb => {
                values.push(("author", self.author.to_string()));
                values.push(("written", self.executed.binlog_state()));
                values.push(("slave_net_timeout", timeout.to_owned()));
            }
            Dialect::MySql => {
                values.push(("author", uuid(self.author)));
                values.push(("version", "8.4.0".to_owned()));
                values.push(("replica_net_timeout", timeout.to_owned()));
            }
        }
        if is_paused {
            values.push(("pause", "1".to_owned()));
        }
        let right = variables::wanted(dialect).map(|(name, value)| (name, value.to_owned()));
        let named = right.chain(values);
        named
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }
}
