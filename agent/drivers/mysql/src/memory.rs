//! All that the driver remembers of its instance, and every change to that.
//!
//! Nothing here reads a clock, a socket or a file, so the simulation runs this very code. What must
//! happen outside is left as an [`Effect`].
//!
//! | File | Has |
//! |---|---|
//! | this one | the state, and what requests and steps do to it |
//! | `calls.rs` | the calls of the shell |
//! | `interpret.rs` | what the first answers of a reading mean, above all for the data's identity |
//! | `inquiry.rs` | the further questions of a reading, and what their answers mean |
//! | `report.rs` | what the leader hears |

mod ack_waits;
mod calls;
pub(crate) mod copy_progress;
mod inquiry;
mod interpret;
mod link;
mod link_error;
mod probe_wait;
mod relay_log;
pub(crate) mod report;
mod stuck;
mod table_check;
#[cfg(test)]
mod tests;
mod timer;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::former_primary::OldClients;
use tenure_agent::driver::health::{ConnectionLimit, Wait};
use tenure_agent::driver::rejoin::RejoinPermit;
use tenure_agent::driver::settings::OnDiverged;
use tenure_client::store::StoreError;
use tenure_core::failover::store::{Aspect, Goal};
use tenure_core::records::TestWrite;
use tenure_core::values::{Endpoint, Epoch, Millis, Moment};

use crate::answers::CopySize;
use crate::facts::accounts::replica_user;
use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::row::Row;
use crate::facts::status::Status;
use crate::facts::{CopyNote, Facts, LimitRaise, Notes, PrimaryRole, Source, Suspicion};
use crate::plan::Step;
use crate::settings::Settings;
use ack_waits::AckWaits;
use copy_progress::{CopyStage, Copying};
use link::Link;
use link_error::LinkError;
use relay_log::RelayLog;
use stuck::Stuck;
use table_check::TableComparison;
use timer::Timer;

/// For this long after the leader has asked for another role, the periodic checks wait. Each of its
/// next orders would otherwise wait for them.
const ROLE_NEW_FOR: Millis = Millis(250);

/// What the driver knows of one instance.
#[derive(Debug, Clone)]
pub(crate) struct Memory {
    settings: Arc<Settings>,
    /// The account with which the instance logs in at its primary as a member.
    account: String,
    /// The part that the journal keeps. A restarted agent has forgotten the rest.
    notes: Notes,
    /// Whether the agent has ever sent this instance a command. It changes none before that.
    is_managed: bool,
    /// The kind of server at the latest observation that it has answered.
    dialect: Option<Dialect>,
    /// The role that the leader has asked for last, and since when.
    asked: Option<(AskedRole, Moment)>,
    /// As primary: the replicas that may be attached. None until the core names them.
    members: Option<Vec<Endpoint>>,
    waits: AckWaits,
    old_clients: OldClients,
    /// As replica of MySQL: whether the primary has accepted the link.
    link: Link,
    limit: LimitWatch,
    checks: Checks,
    earlier: Earlier,
    copying: Option<Copying>,
    /// As [`crate::facts::CopyFacts::has_ended`].
    has_copy_ended: bool,
    /// What must still be done outside, in this order.
    effects: Vec<Effect>,
}

/// What must be done outside because the memory has changed. None of these changes the server's
/// settings or its role: that takes a [`Step`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Send steps only to the process in the notes, and check the logins there anew.
    UseNewProcess,
    /// Watch the process that has answered the latest observation for its exit.
    WatchProcess,
    /// Keep hold of that process, because the agent may have to kill it once its port is closed.
    HoldProcess,
    /// Send test writes in this epoch, or stop them.
    TestWrites(Option<Epoch>),
    /// Tell the probe what its write on this connection waits for.
    ExplainWait(u32, Wait),
    /// Answer other agents that ask for a backup.
    OpenCopyPort,
    /// Read the GTID sets of this MySQL primary in the background.
    ReadPrimaryGtids(Endpoint),
    /// List the tables here and at the primary in the background, after a pause.
    ListTables {
        primary: Endpoint,
        pause: Duration,
    },
    /// Compare the definitions now, because a switchover asks for the position.
    CompareForSwitchover,
    /// Stop this work, and forget its result.
    Forget(Task),
    Inform(&'static str),
    Warn(String),
}

/// Work that outlasts one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Task {
    /// Saves the transactions that only this instance has.
    Saving,
    /// Keeps the logs of an instance that has these transactions.
    Keeping,
    Copying,
    Listing,
    /// Compares definitions and rows.
    Comparing,
}

/// The part of a goal that changes in a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AskedRole {
    Primary(Epoch),
    Replica(Epoch),
    Idle,
}

/// What the agent has found out about one server process.
#[derive(Debug, Clone, Default)]
struct Checks {
    /// Whether this agent has observed it before.
    is_observed: bool,
    /// Whether it started with `rpl_semi_sync_slave_enabled`, which can discard transactions.
    started_as_semi_sync_replica: bool,
    /// Whether its accounts and plug-ins were once seen in order.
    is_set_up: bool,
    /// A remark about a filter on its binary log, if there is one. None before the agent has
    /// looked.
    log_filter: Option<Option<String>>,
    has_wrong_heartbeat: bool,
    promoted_at: Option<Moment>,
    listed_events_in: Option<Epoch>,
    /// Why the instance could not take the role that it was given, and when.
    failed: Option<(StoreError, Moment)>,
    /// When accounts, tables and events are read, and what only an operator can do about them.
    catalog: Timer,
    remarks: Vec<String>,
    /// The replicas that were registered when the agent last found no non-member.
    registered: Option<Registered>,
    tls_warning: Option<String>,
    /// The latest test write that the instance has applied, and when it is read again.
    test_write: Option<TestWrite>,
    reading_back: Timer,
}

#[derive(Debug, Clone)]
struct Registered {
    acknowledging: u64,
    replicas: Vec<Row>,
    at: Moment,
}

/// What earlier readings of the same data in one server process have shown.
#[derive(Debug, Clone, Default)]
struct Earlier {
    source: Option<Source>,
    attached_at: Option<Moment>,
    relay_log: RelayLog,
    stuck: Option<Stuck>,
    link_error: Option<LinkError>,
    tables: TableComparison,
    /// The applied transactions at the previous reading, and at the previous observation.
    done: Option<Gtids>,
    done_when_observed: Option<Gtids>,
    noting: Timer,
    asking_for_relay_log: Timer,
    /// The size of a copy, and when it was measured.
    copy_size: Option<(CopySize, Moment)>,
    maybe_restored: Option<MaybeRestored>,
}

/// The GTIDs of a read-only instance have shrunk. The instance is suspected until a step has judged
/// that.
#[derive(Debug, Clone)]
struct MaybeRestored {
    suspicion_before: Option<Suspicion>,
}

/// What the agent knows of `max_connections`.
#[derive(Debug, Clone, Default)]
struct LimitWatch {
    limit: ConnectionLimit,
    check: Timer,
    /// The raise that the latest check has asked for. It stays until a step has tried it.
    raise: Option<LimitRaise>,
}

impl Memory {
    /// The memory of an agent that has just started. `endpoint` is where others reach the instance.
    pub(crate) fn new(settings: Arc<Settings>, endpoint: &Endpoint, notes: Notes) -> Self {
        Self {
            settings,
            account: replica_user(endpoint),
            is_managed: notes.role.is_some(),
            notes,
            dialect: None,
            asked: None,
            members: None,
            waits: AckWaits::default(),
            old_clients: OldClients::default(),
            link: Link::default(),
            limit: LimitWatch::default(),
            checks: Checks::default(),
            earlier: Earlier::default(),
            copying: None,
            has_copy_ended: false,
            effects: Vec::new(),
        }
    }

    /// Whether the accounts and the plug-ins of this process were once seen in order.
    pub(crate) fn is_set_up(&self) -> bool {
        self.checks.is_set_up
    }

    /// The copy of all data whose end is not noted yet.
    pub(crate) fn copying(&self) -> Option<&Copying> {
        self.copying.as_ref()
    }

    /// Whether a reading for this goal leaves the server alone while the task of a copy runs.
    pub(crate) fn awaits_copy(&self, goal: &Goal, aspect: Aspect) -> bool {
        self.copying.is_some() && matches!((goal, aspect), (Goal::Replica { .. }, Aspect::Role))
    }

    /// Whether a reading for this goal begins with the accounts.
    pub(crate) fn needs_accounts(&self, goal: &Goal, aspect: Aspect) -> bool {
        let is_due = aspect == Aspect::Members || (aspect == Aspect::Role && !self.is_set_up());
        is_due && matches!(goal, Goal::Primary(_))
    }

    pub(crate) fn note_poolers(&mut self, may_be_paused: bool) {
        self.notes.is_resume_due = may_be_paused;
    }

    /// Notes in what the replica alone differs. It is rebuilt for that only if its old data stay.
    /// Once it has asked to leave the members, it goes on.
    pub(crate) fn note_outvoted(&mut self, what: Option<String>) {
        let keeps_old_data = self
            .dialect
            .is_some_and(|dialect| self.settings.copy_method(dialect).keeps_old_data());
        let may_rebuild = keeps_old_data
            && self.can_replace_data()
            && self.settings.on_diverged == OnDiverged::SaveAndResync;
        if self.notes.needs_copy.is_none() {
            self.notes.outvoted = what.filter(|_| may_rebuild);
        }
    }

    fn can_replace_data(&self) -> bool {
        let settings = &self.settings;
        self.dialect != Some(Dialect::MariaDb)
            || settings.reclone.is_some()
            || settings.helper.is_some()
            || settings.process.start.is_some()
    }

    // ----- Requests -----

    /// Notes that a request for a goal begins. A repetition changes nothing.
    fn note_goal(&mut self, goal: &Goal, aspect: Aspect, now: Moment) {
        self.is_managed |= aspect != Aspect::Position;
        let role = match goal {
            Goal::Primary(goal) => AskedRole::Primary(goal.epoch),
            Goal::Replica { epoch, .. } => AskedRole::Replica(*epoch),
            Goal::Idle => AskedRole::Idle,
        };
        if self.asked.is_none_or(|(asked, _)| asked != role) {
            self.asked = Some((role, now));
        }
        if let (Goal::Primary(goal), Aspect::Members) = (goal, aspect) {
            self.members = Some(goal.members.values().cloned().collect());
        }
        if let (Goal::Replica { .. }, Aspect::Position) = (goal, aspect) {
            self.effects.push(Effect::CompareForSwitchover);
        }
        let (&Goal::Replica { epoch, .. }, Aspect::Role) = (goal, aspect) else {
            return;
        };
        self.effects.push(Effect::TestWrites(None));
        self.members = None;
        self.notes.end_lapsed_order(epoch);
        if self.notes.primary_role().is_some() {
            self.old_clients.replaced_in(epoch, now);
        }
    }

    // ----- Steps -----

    /// Notes a step before its statements are sent, because those may take effect without an
    /// answer.
    fn note_step(&mut self, step: &Step, facts: Option<&Facts>, now: Moment) {
        match (step, facts) {
            // A fence would make an instance count as managed, and so hide it from an adoption.
            (Step::Start, _) if self.is_managed => self.notes.runs.demand_fence(),
            (Step::KillLingering, _) => self.waits.note_kill(),
            (Step::RaiseConnectionLimit(_), _) => self.limit.raise = None,
            (Step::ConfirmReset, _) if self.earlier.maybe_restored.is_some() => {
                self.earlier.maybe_restored = None;
                self.notes.runs.demand_fence();
            }
            (Step::AcceptRestore, _) => {
                if let Some(restored) = self.earlier.maybe_restored.take() {
                    self.notes.suspicion = restored.suspicion_before;
                }
            }
            (Step::Assume(role) | Step::Open(role) | Step::WriteEpoch(role), _) => {
                self.assume(*role, now);
            }
            (Step::StartApplier(_), Some(Facts { own, .. })) => {
                let replica = own.replica();
                if replica.is_some_and(|replica| replica.discards_at_start(own.dialect)) {
                    self.notes.become_replica(own, true);
                }
            }
            (
                Step::Attach {
                    epoch,
                    primary,
                    permit,
                },
                Some(facts),
            ) => {
                self.note_rejoin(permit);
                self.begin_attach(&facts.own, *epoch, primary);
            }
            (Step::HoldClients(_), _) => self.notes.is_resume_due = self.settings.pooler.is_some(),
            (Step::AskForCopy(need), _) => self.notes.needs_copy = Some(*need),
            (Step::Copy(..), _) => self.has_copy_ended = false,
            _ => {}
        }
    }

    /// Notes a step that the server has confirmed.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the next reading shows what most steps have done"
    )]
    fn note_confirmed(&mut self, step: &Step, facts: &Facts, now: Moment) {
        match step {
            Step::Attach { primary, .. } => {
                if let Some(Ok(theirs)) = &facts.primary {
                    self.note_source(&facts.own, primary, &theirs.status);
                    self.earlier.attached_at = Some(now);
                }
            }
            Step::ListEvents(_) => {
                self.checks.listed_events_in = facts.notes.primary_role().map(|role| role.epoch);
            }
            // The server does not count the writes that it refuses.
            Step::EndOldClients => self.old_clients.disconnected(None, now),
            _ => {}
        }
    }

    /// Notes that the agent has raised `max_connections`. The next check comes at once, because
    /// clients may take the new connections.
    pub(crate) fn limit_raised(&mut self, raise: LimitRaise) {
        self.limit.limit.raised(raise.from, raise.to);
        self.limit.check = Timer::default();
    }

    /// Notes how the histories compare, until the leader has heard it.
    pub(crate) fn note_rejoin(&mut self, permit: &RejoinPermit) {
        self.notes.rejoin.note(permit);
    }

    /// Notes that the agent is about to delete the logs. A restarted agent must not take this reset
    /// for somebody else's, so the notes must be on disk first.
    pub(crate) fn begin_reset(&mut self, own: &Status) {
        if own.replication.unapplied().is_some() {
            self.notes.become_replica(own, true);
        }
        self.forget_readings();
        self.notes.had.clear();
        self.notes.is_replacing = true;
    }

    /// Notes that a copy of all data is about to begin. A clone drops the data at once, so the
    /// notes must be on disk first. `kept_tables` names those for whose sake the old data stay.
    pub(crate) fn prepare_copy(
        &mut self,
        copy: CopyNote,
        permit: &RejoinPermit,
        kept_tables: Option<String>,
    ) {
        if kept_tables.is_some() {
            self.notes.kept_tables = kept_tables;
        }
        self.notes.begin_copy(copy, permit);
        // A clone may drop the data and fail before the next reading. That is nobody's reset.
        self.earlier.done = None;
        self.notes.had.clear();
    }

    /// Notes that the task of that copy runs.
    pub(crate) fn copy_began(&mut self, facts: &Facts, primary: &Endpoint, now: Moment) {
        self.copying = Some(Copying {
            from: primary.clone(),
            stage: match facts.settings.copy_method.keeps_old_data() {
                true => CopyStage::Fetching,
                false => CopyStage::Replacing,
            },
            process: facts.notes.runs.process().map(str::to_owned),
            since: now,
            about: facts.room.copy_bytes,
        });
    }

    /// Notes that a backup is about to replace the data directory. The notes must be on disk first.
    pub(crate) fn prepare_swap(&mut self) {
        self.notes.is_on_trial = true;
    }

    /// Notes that the task of that swap runs.
    pub(crate) fn swap_began(&mut self) {
        if let Some(copying) = &mut self.copying {
            copying.stage = CopyStage::Replacing;
        }
    }

    fn assume(&mut self, role: PrimaryRole, now: Moment) {
        // The leader names the members again for each epoch.
        let noted = self.notes.primary_role();
        if noted.is_none_or(|noted| noted.epoch != role.epoch) {
            self.members = None;
            self.old_clients.promoted();
            self.earlier.source = None;
            self.checks.promoted_at = Some(now);
        }
        self.notes.become_primary(role);
    }

    fn begin_attach(&mut self, own: &Status, epoch: Epoch, primary: &Endpoint) {
        let applies = own.replica().is_some_and(|replica| replica.applies);
        self.notes.become_replica(own, !applies);
        self.notes.note_attach(own);
        self.forget_table_comparison();
        self.forget_other_source(epoch, primary);
        self.checks.has_wrong_heartbeat = false;
    }

    // ----- Shared by steps and readings -----

    fn is_role_new(&self, now: Moment) -> bool {
        self.asked
            .is_some_and(|(_, at)| now.since(at) < ROLE_NEW_FOR)
    }

    fn forget(&mut self, task: Task) {
        self.effects.push(Effect::Forget(task));
    }

    /// Forgets all that was read from data which are no longer the same.
    fn forget_readings(&mut self) {
        self.earlier = Earlier::default();
        self.forget(Task::Saving);
        self.forget(Task::Listing);
    }

    fn forget_table_comparison(&mut self) {
        self.earlier.tables = TableComparison::default();
        self.forget(Task::Listing);
    }

    /// Forgets an earlier primary. Otherwise transactions of the new primary would count towards
    /// the earlier epoch, and a failover would pass over the replica that has most of them.
    fn forget_other_source(&mut self, epoch: Epoch, primary: &Endpoint) {
        let source = &mut self.earlier.source;
        source.take_if(|source| !source.is_of(epoch, primary));
    }

    /// Records the epoch of the transactions that the instance receives from now on.
    fn note_source(&mut self, own: &Status, primary: &Endpoint, theirs: &Status) {
        self.earlier.source = Source::after(self.earlier.source.take(), own, primary, theirs);
    }

    fn member_accounts(&self) -> Option<BTreeSet<String>> {
        Some(self.members.as_ref()?.iter().map(replica_user).collect())
    }
}
