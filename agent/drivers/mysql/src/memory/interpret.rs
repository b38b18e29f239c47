//! Turns the first answers of a reading into facts, and compares them with the earlier readings.
//!
//! This is where the data get a new run, and where their GTIDs come under suspicion.

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::members::ReplicaLinks;
use tenure_agent::driver::runs::{LoadedData, ProcessChange};
use tenure_core::failover::store::{Aspect, Goal, ReplicaKind};
use tenure_core::values::{Endpoint, Millis, Moment, Position};

use super::copy_progress::CopyStage;
use super::inquiry::Inquiry;
use super::link_error::LinkError;
use super::stuck::Stuck;
use super::{Checks, Effect, MaybeRestored, Memory, Task};
use crate::answers::{
    Accounts, Answers, CopyFiles, GoalAnswers, ObservedAnswers, PrimaryGtids, ServerAnswers,
};
use crate::facts::accounts::{AccountRules, READER, repairs};
use crate::facts::dialect::Dialect;
use crate::facts::events::Events;
use crate::facts::gtid::Gtids;
use crate::facts::status::{Replica, Status};
use crate::facts::{
    Baseline, CopyFacts, Facts, PlanSettings, Reading, Role, Room, Setup, Stopped, Suspicion,
    UpkeepFacts,
};

/// How often the journal gets the instance's GTIDs.
const NOTE_GTIDS_EVERY: Millis = Millis(10_000);

type Copier = LongStepState<Endpoint, ()>;

impl Memory {
    /// Takes in the first answers of a reading. Returns the facts, with the questions that are
    /// still open.
    pub(crate) fn interpret(&mut self, answers: Answers<'_>, now: Moment) -> Inquiry {
        let copier = &answers.copier;
        self.note_end_of_copy(copier);
        match answers.server {
            ServerAnswers::Observed(answers) => self.observed(*answers, copier, now),
            ServerAnswers::ForGoal(answers) => self.for_goal(*answers, copier, now),
            ServerAnswers::Stopped {
                start,
                is_half_swapped,
                seen,
            } => {
                let stage = self.copying.as_ref().map(|copying| copying.stage);
                let stopped = Stopped {
                    start,
                    is_copying: stage.is_some_and(|stage| stage != CopyStage::Prepared),
                    is_lingering: self.waits.is_lingering(now),
                    is_half_swapped,
                };
                Inquiry::complete(Reading::Stopped(stopped, seen))
            }
            ServerAnswers::Unanswered(seen) => Inquiry::complete(Reading::Unanswered(seen)),
            ServerAnswers::NotAsked => {
                let ended = || "all data is copied, and the instance is starting".to_owned();
                let progress = self.copy_progress(copier, now).unwrap_or_else(ended);
                Inquiry::complete(Reading::Copying(progress))
            }
        }
    }

    /// Takes in what has proven a fence: the server's status, or None if no process runs. Returns
    /// the position.
    pub(super) fn fenced(&mut self, own: Option<Status>, now: Moment) -> Position {
        // The test writes go on until here, because they show whether the instance is stuck.
        self.effects.push(Effect::TestWrites(None));
        let Some(own) = own else {
            return Position::Unknown;
        };
        let position = self.facts(own, &Copier::Idle, now).position();
        self.notes.runs.settle_fence();
        position
    }

    fn observed(&mut self, answers: ObservedAnswers, copier: &Copier, now: Moment) -> Inquiry {
        let ObservedAnswers {
            own,
            new_process,
            copy_files,
            ..
        } = answers;
        self.dialect = Some(own.dialect);
        self.compare_with_primary(&own, answers.primary_gtids);
        if let Some(process) = new_process {
            self.note_process(&own, &process);
        }
        if !std::mem::replace(&mut self.checks.is_observed, true) {
            self.effects.push(Effect::WatchProcess);
        }
        let account = own.replica().map(|replica| replica.user.as_str());
        let found = own.semi.former(own.lineage.epoch(), account);
        self.notes.former.see(found, self.is_managed);
        self.give_up_unused_backup(&own, copy_files);
        if self.has_new_data(&own, copy_files) {
            self.note_new_data();
        }
        if self.is_managed
            && answers.is_log_closed
            && self.notes.suspicion != Some(Suspicion::LogClosed)
        {
            if !own.read_only {
                self.notes.runs.demand_fence();
            }
            self.notes.suspicion = Some(Suspicion::LogClosed);
            self.notes.runs.lose();
        }
        if self.is_managed && own.read_only && own.replica().is_some_and(Replica::is_linked) {
            self.notes.role = Some(Role::Replica);
        }
        let mut facts = self.facts(own, copier, now);
        self.notes.note_durability(&facts.own);
        facts.upkeep.overdue_write = answers.overdue_write;
        facts.upkeep.write_waits_for_replicas = answers.write_waits_for_replicas;
        Inquiry::of_observation(self, facts, answers.since_cut_off, now)
    }

    fn for_goal(&mut self, answers: GoalAnswers<'_>, copier: &Copier, now: Moment) -> Inquiry {
        let mut facts = self.facts(answers.own, copier, now);
        if let Some(accounts) = &answers.accounts {
            facts.setup = self.setup(accounts);
        }
        if let Some(attached) = &answers.attached {
            self.sort_attached(attached, &mut facts);
        }
        if let (Goal::Replica { primary, kind, .. }, Aspect::Role) = (answers.goal, answers.aspect)
        {
            facts.settings.account = self.account(*kind);
            if let Copier::Failed {
                key,
                error,
                is_retry_due: false,
            } = copier
                && key == primary
            {
                facts.copy.failure = Some(error.clone());
            }
        }
        Inquiry::for_goal(self, facts, answers.goal, answers.aspect, now)
    }

    /// Puts the notes beside a status, after it has noted what the status shows to be lost.
    fn facts(&mut self, own: Status, copier: &Copier, now: Moment) -> Facts {
        self.note_losses(&own, now);
        self.earlier.stuck = Stuck::after(self.earlier.stuck.take(), &own.replication);
        self.earlier.link_error =
            LinkError::after(self.earlier.link_error.take(), &own.replication);
        let settings = &self.settings;
        let kind = match own.replica().is_some_and(|replica| replica.user == READER) {
            true => ReplicaKind::Reader,
            false => ReplicaKind::Member,
        };
        let stage = self.copying.as_ref().map(|copying| copying.stage);
        Facts {
            notes: self.notes.clone(),
            settings: PlanSettings {
                endpoint: settings.endpoint.clone(),
                account: self.account(kind),
                needs_tls: settings.tls.is_some(),
                on_diverged: settings.on_diverged,
                copy_method: settings.copy_method(own.dialect),
                link_within: settings.link_within,
                apply_within: settings.apply_within,
                is_managed: self.is_managed,
                is_fence_due: self.notes.runs.is_fence_due(),
                has_wrong_heartbeat: self.checks.has_wrong_heartbeat,
                can_be_reader: !self.checks.started_as_semi_sync_replica,
                is_stuck: self.earlier.stuck.is_some(),
            },
            source: self.earlier.source.clone(),
            primary: None,
            setup: Vec::new(),
            non_members: Vec::new(),
            schemas: None,
            baseline: Baseline::default(),
            events: Events::default(),
            copy: CopyFacts {
                progress: self.copy_progress(copier, now),
                has_ended: self.has_copy_ended,
                is_prepared: stage == Some(CopyStage::Prepared),
                ..CopyFacts::default()
            },
            room: Room::default(),
            tail: None,
            upkeep: UpkeepFacts::default(),
            own,
        }
    }

    /// The account with which the instance logs in at its primary.
    fn account(&self, kind: ReplicaKind) -> String {
        match kind == ReplicaKind::Reader {
            true => READER.to_owned(),
            false => self.account.clone(),
        }
    }

    // ----- The identity of the data -----

    /// Notes that another process of the server answers. Each one is a new run.
    fn note_process(&mut self, own: &Status, process: &str) {
        // Somebody may have restored a backup.
        let loaded = match self.has_shrunk(own) {
            true => LoadedData::Unproven,
            false => self.notes.loaded_by(own),
        };
        let notes = &mut self.notes;
        let is_first = notes.runs.see_process(process, self.is_managed) == ProcessChange::First;
        notes.runs.see_loaded(loaded);
        notes.has_restarted = !is_first;
        notes.had = String::new();
        self.effects.push(Effect::UseNewProcess);
        self.members = None;
        self.forget_readings();
        self.checks = Checks {
            started_as_semi_sync_replica: own.semi.acknowledges && !is_first,
            ..Checks::default()
        };
    }

    fn note_losses(&mut self, own: &Status, now: Moment) {
        let is_replica = self.notes.primary_role().is_none();
        if is_replica && self.earlier.relay_log.has_lost(&own.replication) {
            let news = "the replica has discarded its relay log";
            self.effects.push(Effect::Inform(news));
            self.notes.runs.lose();
        }
        if self.is_managed {
            self.check_gtids(own, now);
            if let Some(replica) = own.replica().filter(|_| is_replica) {
                self.check_replica(replica);
            }
        }
        // Every reading must notice an operator's `STOP REPLICA`, because the step after it may
        // start replication again.
        let replica = own.replica();
        if replica.is_none_or(|replica| !replica.applies && !replica.has_receiver()) {
            self.notes.may_be_importing = false;
        }
    }

    /// Notes a filter or a missing table, either of which keeps transactions from a replica.
    fn check_replica(&mut self, replica: &Replica) {
        let suspicion = &mut self.notes.suspicion;
        // The next run of the server may have no filter.
        if let Some(filter) = replica.filter.clone() {
            *suspicion = Some(Suspicion::Filtered(filter));
        }
        if replica.lacks_position_table() {
            suspicion.get_or_insert(Suspicion::NoPositionTable);
        }
    }

    /// Whether the instance lacks transactions that it had at an earlier reading.
    fn has_shrunk(&self, own: &Status) -> bool {
        let lacks = |before: &Gtids| own.replication.done.has_shrunk(before);
        match &self.earlier.done {
            Some(before) => lacks(before),
            None => Gtids::read(own.dialect, &self.notes.had).is_some_and(|had| lacks(&had)),
        }
    }

    /// Notices that somebody has reset the GTIDs. The agent's own resets do not count.
    fn check_gtids(&mut self, own: &Status, now: Moment) {
        if self.notes.is_replacing {
            self.earlier.done = None;
            return self.notes.had.clear();
        }
        let done = &own.replication.done;
        let has_shrunk = self.has_shrunk(own);
        self.earlier.done = Some(done.clone());
        if has_shrunk {
            self.effects.push(Effect::Warn(format!(
                "the instance's GTID set has shrunk to '{done}', as after a reset or a restore. Unless this was a \
                 restore in maintenance, the agent fences the instance. See docs/reference/mysql.md"
            )));
            if own.read_only {
                let suspicion_before = self.notes.suspicion.clone();
                let restored = &mut self.earlier.maybe_restored;
                restored.get_or_insert(MaybeRestored { suspicion_before });
            } else {
                self.earlier.maybe_restored = None;
                self.notes.runs.demand_fence();
            }
            self.notes.suspicion.get_or_insert(Suspicion::Shrunk);
            self.notes.runs.lose();
        }
        let is_due = self.earlier.noting.is_due(NOTE_GTIDS_EVERY, now);
        if has_shrunk || is_due || self.notes.had.is_empty() {
            self.notes.had = done.to_string();
        }
    }

    /// Notes what a MySQL replica lacks for good, and asks for the next reading of its primary.
    fn compare_with_primary(&mut self, own: &Status, theirs: Option<PrimaryGtids>) {
        let is_linked = own.replica().is_some_and(Replica::is_linked);
        self.link = self.link.after(is_linked, None);
        let notes = &mut self.notes;
        let is_replica = own.dialect == Dialect::MySql && notes.primary_role().is_none();
        let Some(source) = self.earlier.source.as_mut().filter(|_| is_replica) else {
            return;
        };
        if let Some(theirs) = theirs.filter(|theirs| theirs.primary == source.primary) {
            source.compared = source.compared.with(&theirs.executed);
            let lacks = theirs.purged.without(&own.replication.all());
            self.link = self.link.after(is_linked, Some(&lacks));
            notes.may_be_importing |= self.link.is_accepted() && notes.lacks_for_good.is_none();
            notes.may_be_importing &= !lacks.is_empty();
            notes.lacks_for_good = (!lacks.is_empty()).then(|| lacks.to_string());
        }
        // A replica that was detached has no primary to compare with.
        let replica = own.replica();
        if replica.is_some_and(|replica| replica.has_receiver() || replica.failed_with("purged")) {
            let reading = Effect::ReadPrimaryGtids(source.primary.clone());
            self.effects.push(reading);
        }
    }

    // ----- Copies of all data -----

    /// A sentence on the running copy. None if there is none.
    fn copy_progress(&self, copier: &Copier, now: Moment) -> Option<String> {
        let bytes = match copier {
            Copier::Running { bytes, .. } => *bytes,
            Copier::Idle | Copier::Done { .. } | Copier::Failed { .. } => 0,
        };
        Some(self.copying.as_ref()?.progress(bytes, now))
    }

    /// Notes the end of a copy, if one has just ended.
    fn note_end_of_copy(&mut self, copier: &Copier) {
        let Some(copying) = &mut self.copying else {
            return;
        };
        let is_untouched = copying.stage != CopyStage::Replacing;
        match copier {
            Copier::Running { .. } => return,
            // An operator has had the instance promoted meanwhile, so its data must stay.
            Copier::Done { .. } if is_untouched && self.notes.unverified_copy.is_none() => {
                self.forget(Task::Copying);
            }
            Copier::Done { .. } if is_untouched => {
                copying.stage = CopyStage::Prepared;
                return;
            }
            Copier::Done { .. } => {
                self.forget(Task::Copying);
                self.notes.copy_succeeded();
                self.note_new_data();
            }
            Copier::Failed { error, .. } => {
                let warning = format!("cannot copy all data from the primary: {error}");
                self.effects.push(Effect::Warn(warning));
                // A failed swap would fail again after each complete backup, so it counts as an
                // attempt.
                self.has_copy_ended = !is_untouched && self.notes.is_on_trial;
                self.notes.is_replacing = false;
                if is_untouched {
                    self.notes.cancel_copy();
                }
            }
            Copier::Idle => {}
        }
        self.copying = None;
    }

    /// Forgets a backup that has not replaced the data and no longer should, so that the plan
    /// decides again.
    fn give_up_unused_backup(&mut self, own: &Status, files: CopyFiles) {
        let Some(copy) = &self.notes.unverified_copy else {
            return;
        };
        let is_unused = match &self.copying {
            // Promise 11: an operator may have restored the instance or written to it, and nothing
            // of that is saved.
            Some(copying) => {
                let has_changed = copying.process.as_deref() != self.notes.runs.process()
                    || own.replication.done.to_string() != copy.own_before;
                copying.stage == CopyStage::Prepared && has_changed
            }
            // The swap has failed, or an earlier agent has ended before it. Intact data must not
            // count as half a copy.
            None => {
                self.settings.copy_method(own.dialect).keeps_old_data() && files.has_backup_beside
            }
        };
        if !is_unused {
            return;
        }
        if let Some(copying) = self.copying.take() {
            self.forget(Task::Copying);
            // A restart is an interruption, but a client that writes here would spoil every backup.
            self.has_copy_ended = copying.process.as_deref() == self.notes.runs.process();
        }
        self.notes.is_replacing = false;
        self.notes.cancel_copy();
    }

    /// Whether the data were replaced unseen: by an operator with a new server, or by the copy of
    /// an earlier agent.
    fn has_new_data(&self, own: &Status, files: CopyFiles) -> bool {
        if self.copying.is_some() {
            return false;
        }
        let notes = &self.notes;
        let was_copying = notes.unverified_copy.is_some() && notes.is_replacing;
        let is_copied = match self.settings.helper {
            // Asking the helper for the position would block the thread that fences.
            Some(_) => {
                self.settings.copy_method(own.dialect).keeps_old_data() && !files.has_backup_beside
            }
            None => files.has_position,
        };
        (was_copying && own.replication.done.is_empty() && is_copied)
            || (notes.suspicion.is_some()
                && own.lineage.epoch().is_none()
                && own.replica().is_none())
    }

    fn note_new_data(&mut self) {
        self.forget_readings();
        self.has_copy_ended = true;
        self.forget(Task::Comparing);
        self.notes.new_data();
    }

    // ----- Accounts and members -----

    /// What the agent's accounts and the plug-in for copies lack.
    pub(super) fn setup(&mut self, accounts: &Accounts) -> Vec<Setup> {
        let members = self.member_accounts();
        let rules = AccountRules {
            agent: &self.settings.login.username,
            members: members.as_ref(),
            needs_tls: self.settings.tls.is_some(),
        };
        let mut setup = repairs(&accounts.found, rules);
        // Both ends of a copy need the plug-in. A primary whose commits wait could not install it
        // then.
        if accounts.lacks_clone_plugin {
            setup.push(Setup::InstallClonePlugin);
        }
        self.checks.is_set_up |= setup.is_empty();
        setup
    }

    /// Finds the non-members among the connections of replicas. It finds none while the members are
    /// unknown.
    pub(super) fn sort_attached(&self, attached: &ReplicaLinks, facts: &mut Facts) {
        let Some(members) = self.member_accounts() else {
            return;
        };
        facts.upkeep.has_attached_member = attached.attached_members(&members) > 0;
        facts.non_members = attached.non_members(&members);
    }
}
