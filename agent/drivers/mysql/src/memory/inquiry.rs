//! Chooses the further questions of a reading, and adds their answers to its facts.
//!
//! A failover waits for each question of a goal, so a goal asks only what its plan will use.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use tenure_agent::driver::former_primary::OldClientsAction;
use tenure_agent::driver::health::LimitAction;
use tenure_client::store::StoreError;
use tenure_core::failover::store::{Aspect, Goal};
use tenure_core::records::Unmanaged;
use tenure_core::values::{Endpoint, Epoch, Millis, Moment};

use super::stuck::RetryDue;
use super::{Effect, Memory, Registered, probe_wait};
use crate::answers::{Answer, ConnectionUse, Glance, Listing, Question};
use crate::facts::comparison::compare;
use crate::facts::dialect::Dialect;
use crate::facts::row::Row;
use crate::facts::status::{Replica, Status};
use crate::facts::{
    Baseline, BeforeAdoption, Facts, LimitRaise, Primary, Reading, Role, Suspicion, TableCheck,
    errant, lineage,
};

/// For this long after an attach, a reading does not ask the primary again.
const COMPARED_FOR: Millis = Millis(250);
/// A step that is not tried is planned again many times a second, and each measurement of a copy
/// opens all tablespaces of the primary.
const SIZE_KEPT_FOR: Millis = Millis(30_000);
/// How often the agent reads the tables of accounts and events. It compares variables at each
/// observation.
const CATALOG_EVERY: Millis = Millis(1_000);
/// How often the agent checks whether few connections are left for replicas and itself.
const LIMIT_EVERY: Millis = Millis(1_000);
/// How often the agent asks whether the primary still has what is in the relay log of a stopped
/// replica.
const RELAY_LOG_EVERY: Millis = Millis(250);
/// How long the agent reuses its list of replica connections, while the same replicas are
/// registered.
const LISTED_FOR: Millis = Millis(1_000);
const READ_BACK_EVERY: Millis = Millis(400);
/// How long after a fence its last statement may still take effect.
const CUT_OFF_FOR: Duration = Duration::from_secs(5);

/// A reading, and the questions that it still has.
#[derive(Debug)]
pub(crate) struct Inquiry {
    reading: Reading,
    open: VecDeque<Question>,
    subject: Subject,
}

/// What a reading is for.
#[derive(Debug)]
enum Subject {
    Observation,
    /// The role of a replica of this primary.
    Following(Epoch, Endpoint),
    OtherGoal,
}

impl Inquiry {
    pub(super) fn complete(reading: Reading) -> Self {
        Self {
            reading,
            open: VecDeque::new(),
            subject: Subject::OtherGoal,
        }
    }

    pub(super) fn for_goal(
        memory: &Memory,
        facts: Facts,
        goal: &Goal,
        aspect: Aspect,
        now: Moment,
    ) -> Self {
        let mut open = VecDeque::new();
        let mut subject = Subject::OtherGoal;
        if aspect == Aspect::Role && *goal != Goal::Idle && facts.own.lineage.epoch().is_none() {
            open.push_back(Question::Schemas);
        }
        if let (Goal::Replica { epoch, primary, .. }, Aspect::Role) = (goal, aspect) {
            subject = Subject::Following(*epoch, primary.clone());
            open.extend(of_replica(memory, &facts, *epoch, primary, now));
        }
        Self {
            reading: Reading::Running(Box::new(facts)),
            open,
            subject,
        }
    }

    /// `since_cut_off` is the time since the agent last disconnected clients.
    pub(super) fn of_observation(
        memory: &mut Memory,
        mut facts: Facts,
        since_cut_off: Option<Duration>,
        now: Moment,
    ) -> Self {
        facts.upkeep.is_role_new = memory.is_role_new(now);
        facts.upkeep.was_cut_off = since_cut_off.is_some_and(|since| since < CUT_OFF_FOR);
        let mut round = Round {
            memory,
            facts: &mut facts,
            now,
            asked: Vec::new(),
        };
        round.ask_for_repairs();
        round.ask_for_report();
        Self {
            open: round.asked.into(),
            reading: Reading::Running(Box::new(facts)),
            subject: Subject::Observation,
        }
    }

    /// The next question, with the facts so far. None once the reading is complete.
    pub(crate) fn next_question(&mut self) -> Option<(Question, &Facts)> {
        let Reading::Running(facts) = &self.reading else {
            return None;
        };
        Some((self.open.pop_front()?, facts))
    }

    /// Takes in the answer to the latest question.
    ///
    /// # Errors
    /// The error of a question for a goal. An observation goes on, and reports it as a remark.
    pub(crate) fn hear(
        &mut self,
        memory: &mut Memory,
        answer: Result<Answer, StoreError>,
        now: Moment,
    ) -> Result<(), StoreError> {
        let Reading::Running(facts) = &mut self.reading else {
            return Ok(());
        };
        let mut round = Round {
            memory,
            facts,
            now,
            asked: Vec::new(),
        };
        match (answer, &self.subject) {
            (Ok(answer), subject) => round.hear(answer, subject),
            (Err(error), Subject::Observation) => {
                round.memory.checks.remarks = vec![error.to_string()];
            }
            (Err(error), Subject::Following(..) | Subject::OtherGoal) => return Err(error),
        }
        for question in round.asked.into_iter().rev() {
            self.open.push_front(question);
        }
        Ok(())
    }

    pub(crate) fn into_reading(self) -> Reading {
        self.reading
    }
}

/// The questions for an instance that is to follow this primary.
fn of_replica(
    memory: &Memory,
    facts: &Facts,
    epoch: Epoch,
    primary: &Endpoint,
    now: Moment,
) -> Vec<Question> {
    let mut asked = vec![Question::SavedTail];
    if facts.can_verify_copy() {
        asked.push(Question::CopyFault(primary.clone()));
    }
    if facts.own.replication.done.is_empty() {
        asked.push(Question::CopyPosition);
    }
    if facts.was_primary() {
        asked.push(Question::Events);
    }
    let source = facts.source.as_ref();
    let knows_source = source.is_some_and(|source| source.is_of(epoch, primary));
    let attached_at = memory.earlier.attached_at;
    let is_compared = attached_at.is_some_and(|at| now.since(at) < COMPARED_FOR);
    // If the attach has discarded the relay log, the replica counts as linked only after another
    // reading of the primary.
    if !(facts.attached_to(primary).is_some() && knows_source && is_compared) {
        asked.push(Question::Primary(primary.clone()));
    }
    asked
}

/// One change to the memory and to the facts, and the questions that follow from it.
struct Round<'a> {
    memory: &'a mut Memory,
    facts: &'a mut Facts,
    now: Moment,
    asked: Vec<Question>,
}

impl Round<'_> {
    #[expect(
        clippy::too_many_lines,
        reason = "a table with one row for each answer"
    )]
    fn hear(&mut self, answer: Answer, subject: &Subject) {
        let facts = &mut *self.facts;
        let checks = &mut self.memory.checks;
        let following = match subject {
            Subject::Following(epoch, primary) => Some((*epoch, primary)),
            Subject::Observation | Subject::OtherGoal => None,
        };
        match answer {
            Answer::Schemas(names) => facts.schemas = Some(names),
            Answer::CopyFault(fault) => self.verify_copy(fault),
            Answer::CopyPosition(position) => facts.copy.copied_up_to = position,
            Answer::SavedTail(tail) => facts.tail = tail,
            Answer::Primary(theirs) => {
                if let Some((epoch, primary)) = following {
                    self.hear_primary(*theirs, epoch, primary);
                }
            }
            Answer::Contents { own, theirs } => {
                facts.baseline = Baseline::of(&facts.own, &own, &theirs);
                if let Some((_, primary)) = following {
                    self.ask_for_rejoin(primary);
                }
            }
            Answer::RoomToSave(room) => facts.room = room,
            Answer::RoomToCopy(Some((size, needed))) => {
                let known = &mut self.memory.earlier.copy_size;
                known.get_or_insert((size, self.now));
                facts.room.copy_bytes = size.transferred;
                facts.room.for_copy = needed;
            }

            Answer::LogFilter(filter) => checks.log_filter = filter,
            Answer::Listing(listing) => self.compare_tables(listing),
            Answer::ConnectionUse(Some(used)) => self.check_limit(used),
            Answer::Unfenced(former) => facts.upkeep.unfenced = former,
            Answer::BlockedCopy(is_blocked) => {
                facts.upkeep.deadlock = self.memory.waits.blocked_copy(&facts.own, is_blocked);
            }
            Answer::Members(members) => {
                facts.upkeep.deadlock = self.memory.waits.lost_acks(&facts.own, &members);
            }
            Answer::Registered(replicas) => self.hear_registered(replicas),
            Answer::Attached(attached) => {
                if let Some(attached) = &attached {
                    self.memory.sort_attached(attached, facts);
                }
                // The next observation lists them again.
                if attached.is_none() || !facts.non_members.is_empty() {
                    self.memory.checks.registered = None;
                }
            }
            Answer::Glance(why, theirs) => self.hear_glance(why, theirs.as_deref()),
            Answer::WorkerError(error) => {
                let stuck = self.memory.earlier.stuck.as_mut();
                facts.upkeep.retry = stuck.map(|stuck| stuck.retry(error, self.now));
            }
            Answer::Files {
                secret_error,
                kept_data,
            } => {
                checks.remarks = Vec::from_iter(secret_error);
                self.remark_on_tables(kept_data.as_deref());
            }
            Answer::Accounts(accounts) => {
                facts.setup = self.memory.setup(&accounts);
                self.ask_for_catalog();
            }
            Answer::Heartbeat(is_right) => {
                checks.has_wrong_heartbeat = !is_right;
                self.asked.push(Question::Events);
            }
            Answer::BrokenTables(broken) => {
                let epoch = facts.notes.primary_role().map(|role| role.epoch);
                facts.upkeep.broken_tables = broken;
                facts.upkeep.has_unlisted_events = checks.listed_events_in != epoch;
                self.asked.push(Question::Events);
            }
            Answer::Events(events) => {
                if following.is_none() && !facts.own.read_only {
                    checks.remarks.extend(events.remark());
                }
                facts.events = events;
            }
            Answer::WaitOf(connection, Some(state)) => {
                let acks = facts.serving_role().map_or(1, |role| role.acks.max(1));
                let wait = probe_wait::wait(&state, facts.own.semi.clients >= u64::from(acks));
                let explaining = Effect::ExplainWait(connection, wait);
                self.memory.effects.push(explaining);
            }
            Answer::TestWrite(written) => checks.test_write = written,
            Answer::Unmanaged {
                registered,
                schemas,
            } => self.hear_unmanaged(registered, schemas),
            Answer::Logins(warning) => checks.tls_warning = warning,
            Answer::Probe(status) => facts.upkeep.probe = status,
            Answer::RoomToCopy(None) | Answer::ConnectionUse(None) | Answer::WaitOf(_, None) => {}
        }
    }

    // ----- For the role of a replica -----

    /// Notes what is wrong with the data that a copy has just produced.
    fn verify_copy(&mut self, fault: Option<String>) {
        let notes = &mut self.memory.notes;
        if fault.is_none() && self.facts.has_recent_copy() {
            notes.tables = TableCheck::Passed;
        }
        notes.unverified_copy = None;
        notes.suspicion = notes.suspicion.take().or(fault.map(Suspicion::BadCopy));
        self.facts.notes = notes.clone();
    }

    fn hear_primary(
        &mut self,
        theirs: Result<Primary, StoreError>,
        epoch: Epoch,
        primary: &Endpoint,
    ) {
        if self.facts.attached_to(primary).is_some() {
            self.memory.forget_other_source(epoch, primary);
            if let Ok(theirs) = &theirs {
                self.note_source_if_shared(primary, &theirs.status);
            }
        }
        let has_answered = theirs.is_ok();
        self.facts.primary = Some(theirs);
        if has_answered && self.facts.needs_baseline(primary) {
            self.asked.push(Question::Contents(primary.clone()));
        } else {
            self.ask_for_rejoin(primary);
        }
    }

    fn note_source_if_shared(&mut self, primary: &Endpoint, theirs: &Status) {
        if !theirs.read_only && is_shared(&self.facts.own, theirs) {
            self.memory.note_source(&self.facts.own, primary, theirs);
        }
    }

    /// Asks what the steps of a rejoin need. An instance that can simply follow needs none of them,
    /// and is not delayed.
    fn ask_for_rejoin(&mut self, primary: &Endpoint) {
        let facts = &*self.facts;
        let Some(Ok(theirs)) = &facts.primary else {
            return;
        };
        let own = &facts.own.replication;
        let tail = facts.tail.as_ref();
        let may_need_copy = facts.notes.suspicion.is_some()
            || facts.notes.rebuild.is_some()
            || facts.notes.outvoted.is_some()
            || facts.baseline == Baseline::Missing
            || !own.unlogged(&theirs.status.replication.done).is_empty()
            || facts.has_unfinished_copy()
            || facts.needs_purged_logs_of(primary)
            || tail.is_some_and(|(_, tail)| !tail.is_harmless());
        if !may_need_copy && is_shared(&facts.own, &theirs.status) {
            return;
        }
        // MariaDB refuses to list a log that it has turned off.
        if facts.notes.suspicion != Some(Suspicion::LogClosed) {
            self.asked.push(Question::RoomToSave);
        }
        if may_need_copy && facts.copy.failure.is_none() {
            let known = &mut self.memory.earlier.copy_size;
            known.take_if(|(_, at)| self.now.since(*at) >= SIZE_KEPT_FOR);
            let size = known.map(|(size, _)| size);
            self.asked.push(Question::RoomToCopy(primary.clone(), size));
        }
    }

    // ----- For the repairs -----

    fn ask_for_repairs(&mut self) {
        let Self { memory, facts, .. } = self;
        let now = self.now;
        if memory.checks.log_filter.is_none() && !facts.own.has_stranded_commits() {
            self.asked.push(Question::LogFilter);
        }
        if facts.notes.role == Some(Role::Replica) {
            self.asked.push(Question::Listing);
        } else {
            memory.forget_table_comparison();
        }
        let promoted_at = *memory.checks.promoted_at.get_or_insert(now);
        facts.upkeep.as_primary = Duration::from_millis(now.since(promoted_at).0);
        facts.upkeep.may_be_restored = memory.earlier.maybe_restored.is_some();
        if !facts.settings.is_managed {
            return;
        }
        facts.upkeep.limit_raise = memory.limit.raise;
        if !facts.upkeep.is_role_new && memory.limit.check.is_due(LIMIT_EVERY, now) {
            self.asked.push(Question::ConnectionUse);
        }
        if facts.settings.is_fence_due {
            return;
        }
        facts.upkeep.has_old_clients = memory.old_clients.next(now) == OldClientsAction::Disconnect;
        self.asked.push(Question::Unfenced);
        self.ask_about_waits();
        self.ask_about_relay_log();
        let is_busy = self.facts.is_busy() || self.facts.upkeep.is_role_new;
        if !is_busy && self.memory.checks.catalog.is_due(CATALOG_EVERY, now) {
            self.asked.extend([Question::Files, Question::Accounts]);
        }
    }

    /// At a primary: asks who is attached, and whether commits wait for ever.
    fn ask_about_waits(&mut self) {
        let Self { memory, facts, .. } = self;
        let own = &facts.own;
        match facts.serving_role().filter(|role| role.acks > 0) {
            None => memory.waits = Default::default(),
            Some(role) => {
                if own.dialect == Dialect::MySql {
                    let count = memory.waits.wanted_count(own, role.acks, self.now);
                    facts.upkeep.count = Some(count);
                    if count > u64::from(role.acks) {
                        memory.effects.push(Effect::HoldProcess);
                    }
                }
                if !facts.upkeep.is_role_new && memory.waits.is_check_due(self.now) {
                    let is_waiting = facts.upkeep.write_waits_for_replicas;
                    let members = memory.members.clone().filter(|_| is_waiting);
                    self.asked
                        .push(match own.semi.clients < u64::from(role.acks) {
                            true => Question::BlockedCopy,
                            false => Question::Members(members.unwrap_or_default()),
                        });
                }
            }
        }
        if !own.read_only && memory.members.is_some() {
            self.asked.push(match own.dialect {
                Dialect::MariaDb => Question::Registered,
                Dialect::MySql => Question::Attached,
            });
        }
    }

    /// MariaDB 10.11 can crash when somebody lists the connections while one of them ends. So the
    /// agent lists them only when the registered replicas have changed, and once a second.
    fn hear_registered(&mut self, replicas: Vec<Row>) {
        let acknowledging = self.facts.own.semi.clients;
        let known = &mut self.memory.checks.registered;
        if known.as_ref().is_some_and(|known| {
            known.acknowledging == acknowledging
                && known.replicas == replicas
                && self.now.since(known.at) < LISTED_FOR
        }) {
            return;
        }
        *known = Some(Registered {
            acknowledging,
            replicas,
            at: self.now,
        });
        self.asked.push(Question::Attached);
    }

    /// At a replica whose applier has stopped: asks whether its relay log can be done without.
    fn ask_about_relay_log(&mut self) {
        let Some(replica) = self.facts.replica() else {
            return;
        };
        let primary = replica.primary();
        let stuck = self.memory.earlier.stuck.as_mut();
        let due = stuck.and_then(|stuck| stuck.retry_due(&self.facts.own, self.now));
        match due {
            Some(RetryDue::Now) => self.begin_retry(),
            Some(RetryDue::IfPrimaryHasAll) => {
                let glance = Question::Glance(Glance::BeforeRetry, primary.clone());
                self.asked.push(glance);
            }
            None => {}
        }
        let asking = &mut self.memory.earlier.asking_for_relay_log;
        if self.facts.is_relay_log_exposed()
            && self.facts.own.replication.unapplied().is_some()
            && (asking.is_due(RELAY_LOG_EVERY, self.now) || due.is_some())
        {
            let glance = Question::Glance(Glance::ForRelayLog, primary);
            self.asked.push(glance);
        }
    }

    fn begin_retry(&mut self) {
        if self.facts.own.dialect == Dialect::MySql {
            return self.asked.push(Question::WorkerError);
        }
        let stuck = self.memory.earlier.stuck.as_mut();
        self.facts.upkeep.retry = stuck.map(|stuck| stuck.retry(None, self.now));
    }

    fn hear_glance(&mut self, why: Glance, theirs: Option<&Status>) {
        let own = &self.facts.own;
        let has_all =
            theirs.is_some_and(|theirs| theirs.replication.done.has_all_of(&own.replication.all()));
        match (why, theirs) {
            (Glance::BeforeRetry, _) => {
                if let Some(stuck) = &mut self.memory.earlier.stuck {
                    stuck.note_primary(has_all, self.now);
                }
                if has_all {
                    self.begin_retry();
                }
            }
            (Glance::ForRelayLog, _) => self.facts.upkeep.is_relay_log_at_risk = !has_all,
            (Glance::ForSource, Some(theirs)) => {
                if let Some(primary) = self.facts.unread_source() {
                    self.note_source_if_shared(&primary, theirs);
                }
            }
            (Glance::BeforeAdoption, Some(theirs)) => {
                if let Some(found) = &mut self.facts.upkeep.before_adoption {
                    let errant = errant::before_adoption(own, theirs).map(|errant| {
                        let what = errant::described(&errant);
                        format!("{what}. `tenure check` on its machine prints the remedy")
                    });
                    found.obstacle = errant.or(found.obstacle.take());
                }
            }
            (Glance::ForSource | Glance::BeforeAdoption, None) => {}
        }
    }

    fn compare_tables(&mut self, listing: Listing) {
        let Self { memory, facts, .. } = self;
        let comparison = &mut memory.earlier.tables;
        match listing {
            Listing::Running => return,
            Listing::Idle => {}
            Listing::Ended(listed) => {
                if let Some(result) = comparison.add(listed) {
                    facts.notes.tables = result.clone();
                    memory.notes.tables = result;
                }
            }
        }
        let Some(pause) = comparison.next_listing(&facts.own.replication.done) else {
            return;
        };
        // A suspected replica, such as one with a filter, is known to differ.
        let primary = facts
            .replica()
            .filter(|link| link.is_linked() && !facts.is_misattached(link))
            .filter(|_| facts.notes.suspicion.is_none())
            .and_then(Replica::primary);
        let listing = primary.map(|primary| Effect::ListTables { primary, pause });
        memory.effects.extend(listing);
    }

    /// An account with the right CONNECTION ADMIN gets one connection beyond the limit. So an agent
    /// can raise the limit even if clients hold all the others when it starts.
    fn check_limit(&mut self, ConnectionUse { taken, limit }: ConnectionUse) {
        let watch = &mut self.memory.limit;
        watch.raise = match watch.limit.needs(taken, limit) {
            LimitAction::Raise(to) => Some(LimitRaise {
                taken,
                from: limit,
                to,
            }),
            LimitAction::Nothing | LimitAction::Full => None,
        };
        watch.limit.looked("max_connections", taken, limit);
        self.facts.upkeep.limit_raise = watch.raise;
    }

    /// Reminds the operator of tables that a rebuild has set aside, until their directory is gone,
    /// and of a comparison that fails.
    fn remark_on_tables(&mut self, kept_data: Option<&Path>) {
        let Self { memory, facts, .. } = self;
        let remarks = &mut memory.checks.remarks;
        match (&facts.notes.kept_tables, kept_data) {
            (Some(tables), Some(directory)) => remarks.push(format!(
                "the directory {} has {tables}, which the primary lacked when the agent rebuilt this instance. Save \
                 what you need, then remove that directory",
                directory.display()
            )),
            (Some(_), None) if facts.notes.unverified_copy.is_none() => {
                memory.notes.kept_tables = None;
            }
            (Some(_) | None, _) => {}
        }
        if let Some(error) = &memory.earlier.tables.failure
            && facts.notes.tables == TableCheck::Pending
        {
            remarks.push(format!(
                "this replica cannot be promoted until the agent has compared its tables with the primary's ({error})"
            ));
        }
    }

    /// Asks about the rest of the catalog, once the accounts have been read.
    fn ask_for_catalog(&mut self) {
        let facts = &*self.facts;
        if let Some(primary) = facts.unread_source() {
            let glance = Question::Glance(Glance::ForSource, Some(primary));
            self.asked.push(glance);
        }
        if !facts.own.read_only {
            // While commits wait for replicas, a repair of these would wait too.
            if facts.upkeep.overdue_write.is_none() {
                self.asked.push(Question::BrokenTables);
            }
        } else if facts.replica().is_some() {
            self.asked.push(Question::Heartbeat);
        } else {
            self.memory.checks.has_wrong_heartbeat = false;
            self.asked.push(Question::Events);
        }
    }

    // ----- For the report -----

    /// A fence must not wait for these questions, and another reading follows it.
    fn ask_for_report(&mut self) {
        let Self { memory, facts, .. } = self;
        let own = &facts.own;
        let role = facts.serving_role();
        let has_gap = role.is_some_and(|role| own.semi.gap(role.acks).is_some());
        if facts.settings.is_fence_due || has_gap {
            return self.asked.push(Question::Probe);
        }
        // Otherwise the report would count a pause of writes as a stall.
        let test_writes = Effect::TestWrites(facts.probed_epoch());
        memory.effects.push(test_writes);
        let waiting = facts.upkeep.overdue_write.map(Question::WaitOf);
        self.asked.extend(waiting);
        if !facts.settings.is_managed {
            self.asked.push(Question::Unmanaged);
        } else if own.read_only && !own.replica().is_some_and(Replica::is_linked) {
            // In a failover the test write would mislead, because the relay log may have much more.
            memory.checks.test_write = None;
        } else if memory.checks.reading_back.is_due(READ_BACK_EVERY, self.now) {
            self.asked.push(Question::TestWrite);
        }
        if !facts.upkeep.is_role_new {
            self.asked.push(Question::Logins);
        }
        self.asked.push(Question::Probe);
    }

    /// Notes what the leader must know of the replication that somebody has set up by hand.
    fn hear_unmanaged(&mut self, registered: Option<usize>, schemas: Option<Vec<String>>) {
        let own = &self.facts.own;
        let upstream = own.upstream().filter(|replica| replica.receives());
        let primary = upstream.and_then(Replica::primary);
        let is_agents = |name: &String| name == lineage::SCHEMA;
        let unmanaged = Unmanaged {
            has_data: !schemas.is_some_and(|names| names.iter().all(is_agents)),
            attached: registered
                .and_then(|count| u32::try_from(count).ok())
                .unwrap_or(u32::MAX),
            follows: primary.is_some(),
            recorded_epoch: own.lineage.epoch().map(Epoch),
            waits_for: own.semi.waits_for(),
        };
        let plain = own.loses_encryption();
        let plain = plain.filter(|_| !self.facts.settings.needs_tls);
        self.facts.upkeep.before_adoption = Some(BeforeAdoption {
            unmanaged,
            obstacle: plain.map(str::to_owned),
        });
        if primary.is_some() {
            let glance = Question::Glance(Glance::BeforeAdoption, primary);
            self.asked.push(glance);
        }
    }
}

/// Whether the primary has all transactions of the instance.
fn is_shared(own: &Status, theirs: &Status) -> bool {
    compare(own.dialect, &own.data(), &theirs.data()).is_some_and(|found| found.own.is_empty())
}
