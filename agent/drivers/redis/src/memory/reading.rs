//! Says what a reading must ask, and makes facts of the answers.

use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::former_primary::OldClientsAction;
use tenure_agent::driver::net::host_and_port;
use tenure_agent::driver::runs::{LoadedData, ProcessChange, WriteKeeping};
use tenure_client::store::{Purpose, StoreError};
use tenure_core::failover::store::{Aspect, Goal};
use tenure_core::values::{Endpoint, Epoch, Millis, Moment};

use super::{Contact, Effect, Memory, elapsed, is_due};
use crate::connection::answer::another_run;
use crate::facts::answers::{
    Answers, Background, CheckOrder, Findings, Question, Replicas, Silence, StatusQuestion,
};
use crate::facts::info::Attached;
use crate::facts::members::{Attachments, Members};
use crate::facts::status::Status;
use crate::facts::synced::SyncedWrite;
use crate::facts::{Chores, Facts, Found, Pause, Primary, Restart};

/// How often the agent checks the account of each connection while all members are attached. Redis
/// walks through all its clients for each check.
const REPLICAS_EVERY: Millis = Millis(1_000);

/// Why a replica's agent reads the primary.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PrimaryNeed {
    /// The next step can depend on it.
    ForNextStep,
    /// The link is down, perhaps because the primary lets the replica wait for a full resync.
    ForResync,
}

fn primary_need(facts: &Facts, epoch: Epoch, primary: &Endpoint) -> Option<PrimaryNeed> {
    if !facts.refuses_writes() {
        return None;
    }
    if !facts.is_attached_to(primary) || !facts.notes.follows(epoch, primary) {
        return Some(PrimaryNeed::ForNextStep);
    }
    let upstream = facts.own.replication.upstream.as_ref()?;
    upstream.is_down().then_some(PrimaryNeed::ForResync)
}

/// Whether the instance may have writes of its own. A replica that can continue needs no disk.
fn may_need_room(facts: &Facts, theirs: &Primary) -> bool {
    let offset = facts.own.replication.track.offset;
    let compared = facts.compared_with(theirs);
    compared.is_none_or(|comparison| offset > comparison.fork) || facts.notes.fork.is_some()
}

/// What to ask.
impl Memory {
    /// The first question of an observation. None right after a start: the loop reads again after
    /// that step, and if it found the new process, it would report it without a fence.
    pub(crate) fn observation_question(&self) -> Option<StatusQuestion> {
        if self.has_just_started {
            return None;
        }
        Some(if self.is_managed && self.contact != Contact::Serving {
            StatusQuestion::ObservationWithTestWrite
        } else {
            StatusQuestion::Observation
        })
    }

    /// The first question of a reading for a goal.
    pub(crate) fn goal_question(goal: &Goal, aspect: Aspect) -> StatusQuestion {
        match (goal, aspect) {
            (Goal::Primary(_), Aspect::Members) => StatusQuestion::BriefWithReplicas,
            (Goal::Primary(_) | Goal::Idle, _) | (_, Aspect::Position) => StatusQuestion::Brief,
            (Goal::Replica { .. }, _) => StatusQuestion::Replica,
        }
    }

    /// What to ask after these answers. None once they are complete.
    pub(crate) fn next_question(
        &self,
        purpose: Purpose<'_>,
        answers: &Answers,
        now: Moment,
    ) -> Option<Question> {
        match purpose {
            Purpose::Observation => self.next_for_observation(answers, now),
            Purpose::Goal(Goal::Replica { epoch, primary, .. }, Aspect::Role) => {
                self.next_for_replica(*epoch, primary, answers, now)
            }
            Purpose::Goal(..) => None,
        }
    }

    fn next_for_replica(
        &self,
        epoch: Epoch,
        primary: &Endpoint,
        answers: &Answers,
        now: Moment,
    ) -> Option<Question> {
        if self.is_restarted(&answers.own) || answers.free_space.is_asked() {
            return None;
        }
        let facts = self.facts(answers.own.clone(), &answers.background, now);
        let is_needed = primary_need(&facts, epoch, primary)? == PrimaryNeed::ForNextStep;
        match &answers.primary {
            None if is_needed || self.resync.is_question_due(now) => {
                Some(Question::Primary(primary.clone()))
            }
            Some(Ok(theirs)) if is_needed && may_need_room(&facts, theirs) => {
                Some(Question::FreeSpace)
            }
            None | Some(_) => None,
        }
    }

    fn next_for_observation(&self, answers: &Answers, now: Moment) -> Option<Question> {
        if answers.findings.is_some() {
            return None;
        }
        let own = &answers.own;
        if !self.is_managed && !answers.former_settings.is_asked() {
            return Some(Question::FormerSettings);
        }
        if !answers.replicas.is_asked() && self.are_replicas_due(own, now) {
            return Some(Question::Replicas);
        }
        // Nothing may delay the fence of a restarted process. The reading after that step has the
        // rest.
        let is_urgent = self.needs_fence(own) || self.do_writers_wait(now);
        let is_count_due = self.old_clients.next(now) == OldClientsAction::CountRefusals;
        if !answers.refused_writes.is_asked() && is_count_due && !is_urgent {
            return Some(Question::RefusedWrites);
        }
        let followed = self.notes.followed.as_ref().filter(|_| own.is_linked());
        let linked_to = followed.map(|followed| followed.primary.clone());
        if let Some(primary) = linked_to.as_ref().filter(|_| !is_urgent)
            && !answers.upstream.is_asked()
            && self.stream.is_question_due(own, now)
        {
            return Some(Question::UpstreamPosition(primary.clone()));
        }
        let needs_replicas = self.notes.as_primary().is_some_and(|(_, acks)| acks > 0);
        Some(Question::Checks(CheckOrder {
            is_new_process: self.is_new(own) || !self.has_observed,
            is_urgent,
            is_managed: self.is_managed,
            promises_no_loss: own.takes_writes() && needs_replicas,
            linked_to,
        }))
    }

    /// Whether writers are paused for a change of role. An adoption takes too long for that.
    fn do_writers_wait(&self, now: Moment) -> bool {
        match self.pause(now) {
            Some(paused) => paused.pause != Pause::Adoption && !paused.is_overdue(),
            None => self.is_quiet(now),
        }
    }

    fn are_replicas_due(&self, own: &Status, now: Moment) -> bool {
        let is_primary = own.replication.upstream.is_none() && !self.is_new(own);
        let Some(members) = self.members.as_ref().filter(|_| is_primary) else {
            return false;
        };
        let listed = &own.replication.attached;
        let attached: Members = listed.iter().map(Attached::address).collect();
        let mut others = members.clone();
        others.remove(&self.settings.announced);
        // Two replicas may announce the same address, so the number must match too.
        if !attached.is_subset(&others) || attached.len() != listed.len() {
            return true;
        }
        // The members of a new primary are still on their way.
        !self.do_writers_wait(now)
            && (attached != others || is_due(self.replicas_read_at, REPLICAS_EVERY, now))
    }

    /// Whether the notes name no process, or another one.
    fn is_new(&self, own: &Status) -> bool {
        self.notes.runs.compare(&own.process.run) != ProcessChange::Same
    }

    fn is_restarted(&self, own: &Status) -> bool {
        self.notes.runs.compare(&own.process.run) == ProcessChange::Restarted
    }

    fn needs_fence(&self, own: &Status) -> bool {
        self.notes.runs.is_fence_due()
            || (self.is_restarted(own) && self.is_managed)
            || self.inherited_pause(own) == Some(Pause::SwitchoverFence)
    }

    /// An earlier agent may have ended during an endless pause. The settings show which one.
    fn inherited_pause(&self, own: &Status) -> Option<Pause> {
        if self.has_observed || self.is_new(own) || self.paused.is_some() {
            return None;
        }
        own.inherited_pause(&self.notes)
    }
}

/// What the answers mean.
impl Memory {
    /// Makes the facts of a reading, and notes what must be known later.
    ///
    /// # Errors
    /// Only for a goal: Redis was restarted since the latest observation, or the primary that the
    /// next step depends on has not answered. A retry is safe.
    pub(crate) fn interpret(
        &mut self,
        purpose: Purpose<'_>,
        answers: Answers,
        now: Moment,
    ) -> Result<Facts, StoreError> {
        let Purpose::Goal(goal, aspect) = purpose else {
            return Ok(self.interpret_observation(answers, now));
        };
        let run = &answers.own.process.run;
        if let Some(seen) = self.notes.runs.process().filter(|seen| seen != run) {
            return Err(another_run(seen, run));
        }
        self.notes.runs.see_process(run, self.is_managed);
        if let (Goal::Replica { epoch, primary, .. }, Aspect::Role) = (goal, aspect) {
            return self.interpret_for_replica(*epoch, primary, answers, now);
        }
        self.note_received(&answers.own);
        let attachments = self.attachments(answers.replicas.given());
        Ok(Facts {
            attachments,
            ..self.facts(answers.own, &answers.background, now)
        })
    }

    /// Makes the result of an observation without answers.
    pub(crate) fn interpret_silence(&mut self, silence: Silence) -> Found {
        self.has_just_started = false;
        match silence {
            Silence::Exited(start, seen) => {
                self.stop_serving();
                Found::Stopped(start, seen)
            }
            Silence::LockedOut(seen) => {
                self.contact = Contact::Lost;
                Found::Unanswered(seen)
            }
            Silence::Unanswered(seen) => Found::Unanswered(seen),
        }
    }

    fn interpret_for_replica(
        &mut self,
        epoch: Epoch,
        primary: &Endpoint,
        answers: Answers,
        now: Moment,
    ) -> Result<Facts, StoreError> {
        let followed = self.notes.followed.as_ref();
        if followed.is_none_or(|followed| followed.epoch != epoch) {
            self.received.forget();
        }
        self.note_received(&answers.own);
        let mut facts = self.facts(answers.own, &answers.background, now);
        let (Some(need), Some(theirs)) = (primary_need(&facts, epoch, primary), answers.primary)
        else {
            return Ok(facts);
        };
        if need == PrimaryNeed::ForResync {
            // Without an answer the instance does not count as waiting.
            let theirs = theirs.as_ref().ok().map(|theirs| &theirs.replication);
            self.resync.hear(theirs, &self.settings.announced, now);
            return Ok(facts);
        }
        if facts.was_primary() && !facts.is_attached_to(primary) {
            self.old_clients.replaced_in(epoch, now);
        }
        let theirs = theirs?;
        if theirs.lacks_working_save || facts.own.persistence.has_save_failed {
            facts.save_avoided_for = elapsed(*self.save_avoided_since.get_or_insert(now), now);
        } else {
            self.save_avoided_since = None;
        }
        facts.primary = Some(theirs);
        facts.free_space = answers.free_space.given();
        Ok(facts)
    }

    fn interpret_observation(&mut self, mut answers: Answers, now: Moment) -> Facts {
        let own = &answers.own;
        if self.is_new(own) {
            // These are about the process before.
            answers.background.saving = LongStepState::Idle;
            answers.background.comparing = LongStepState::Idle;
            answers.background.to_depose = None;
        }
        self.note_process(own, now);
        self.note_rejections(own);
        if own.is_linked() && self.is_managed {
            self.notes.note_link(own);
            self.resync.note_link();
        }
        self.resync.see(own, now);
        if let Some(found) = answers.former_settings.given() {
            self.notes.former.see(found, self.is_managed);
        }
        self.note_received(own);
        if self.is_managed && !own.persistence.loading {
            let serves =
                own.takes_writes() && !self.notes.runs.is_fence_due() && !own.syncs_each_write();
            self.contact = if serves {
                Contact::Serving
            } else {
                Contact::NeedsTestWrite
            };
            self.note_synced_run(own);
        }
        if answers.replicas.is_asked() {
            self.replicas_read_at = Some(now);
        }
        let attachments = self.attachments(answers.replicas.given());
        let findings = answers.findings.unwrap_or_default();
        let mut chores = self.chores(&answers.background, findings, now);
        self.notes.is_test_write_saved |=
            self.disk.see(own, chores.probe.writes) && self.is_managed;
        if let Some(refused) = answers.refused_writes.given() {
            self.old_clients.counted(refused, now);
        }
        chores.has_old_clients = self.old_clients.next(now) == OldClientsAction::Disconnect;
        if self.is_managed {
            chores.bytes_per_second = self.stream.measure(own, now);
            chores.is_link_dead = self.stream.is_link_dead(own, answers.upstream, now);
        }
        Facts {
            attachments,
            chores,
            ..self.facts(answers.own, &answers.background, now)
        }
    }

    /// Puts the memory beside a status.
    fn facts(&self, own: Status, background: &Background, now: Moment) -> Facts {
        Facts {
            own,
            primary: None,
            attachments: None,
            saving: background.saving.clone(),
            comparing: background.comparing.clone(),
            free_space: None,
            save_avoided_for: Duration::ZERO,
            is_resync_paused: self.resync.is_paused(now),
            notes: self.notes.clone(),
            settings: self.settings.clone(),
            is_managed: self.is_managed,
            is_fence_due: self.notes.runs.is_fence_due(),
            paused: self.pause(now),
            chores: Chores::default(),
        }
    }

    /// Notices a process that this agent has not observed before.
    fn note_process(&mut self, own: &Status, now: Moment) {
        if self.has_observed && !self.is_new(own) {
            return;
        }
        if self.needs_fence(own) {
            self.notes.runs.demand_fence();
        }
        if let Some(pause @ (Pause::WaitingForReplicas | Pause::Adoption)) =
            self.inherited_pause(own)
        {
            self.paused = Some((pause, now));
        }
        if self.is_new(own) {
            self.note_new_process(&own.process.run);
        }
        // An earlier agent may have ended during a promotion. The new history of a primary is no
        // loss.
        if own.replication.upstream.is_none() && !own.is_fenced() {
            self.received.forget();
        }
        self.has_observed = true;
        self.effects.push(Effect::WatchProcess);
    }

    fn note_new_process(&mut self, run: &str) {
        // Replicas must not attach to a new process before its agent has checked it. So the agent
        // makes no accounts there yet.
        self.members = None;
        self.replicas_read_at = None;
        self.paused = None;
        self.received.forget();
        if std::mem::replace(&mut self.contact, Contact::Lost) == Contact::Lost {
            self.notes.note_unwatched_restart();
        }
        self.notes.runs.see_process(run, self.is_managed);
        self.notes.note_new_process();
        self.disk.note_new_process();
        self.effects.push(Effect::ForgetTail);
    }

    /// Counts a loss if the replica lacks writes that it had received.
    fn note_received(&mut self, own: &Status) {
        let upstream = own.replication.upstream.as_ref();
        let is_replica = self.notes.as_primary().is_none();
        if let Some(followed) = self.notes.followed.as_ref().filter(|_| is_replica) {
            let elsewhere = upstream.filter(|upstream| {
                (upstream.host.clone(), upstream.port) != host_and_port(&followed.primary)
            });
            if elsewhere.is_some_and(|upstream| !upstream.is_nowhere()) {
                self.received.note_other_upstream(&mut self.notes.runs);
            }
            self.received.note(&own.replication, &mut self.notes.runs);
        }
        if upstream.is_some_and(|upstream| upstream.syncing) {
            self.give_up_data();
        }
        if own.is_linked() {
            self.notes.runs.serve();
        }
        self.notes.received = self.received.without_offset();
    }

    fn note_rejections(&mut self, own: &Status) {
        let notes = &mut self.notes;
        if own.keys == 0 && !own.persistence.loading && !own.is_linked() {
            notes.forget_rejections();
        }
        if own.replication.upstream.is_some() {
            notes.rejected_before = notes.rejected_before.min(own.rejected);
            notes.rejected = notes.rejected.max(own.rejected - notes.rejected_before);
        }
    }

    /// Finds out whether this process continues the one before, and notes whether the next may.
    fn note_synced_run(&mut self, own: &Status) {
        let is_primary = self.notes.as_primary().is_some();
        let (runs, noted) = (&mut self.notes.runs, self.notes.synced);
        runs.see_loaded(match noted.is_some_and(|noted| noted.is_loaded_by(own)) {
            true => LoadedData::Latest,
            false => LoadedData::Unproven,
        });
        let of_this_run = noted.filter(|_| runs.may_be_continued());
        self.notes.synced = SyncedWrite::after(of_this_run, own).filter(|_| is_primary);
        runs.see_keeping(WriteKeeping {
            is_primary,
            syncs_each_write: self.notes.synced.is_some(),
        });
    }

    /// Puts the members beside the attached replicas. None while either is unknown.
    fn attachments(&mut self, replicas: Option<Replicas>) -> Option<Attachments> {
        let (replicas, members) = (replicas?, self.members.clone()?);
        let newest = replicas.connections.last().map_or(0, |client| client.id);
        self.notes.adopted_up_to.get_or_insert(newest);
        Some(Attachments {
            members,
            attached: replicas.attached,
            connections: replicas.connections,
            users: replicas.users,
        })
    }

    fn chores(&mut self, background: &Background, findings: Findings, now: Moment) -> Chores {
        self.notes.was_included |= findings.file.restart == Restart::Fenced;
        self.notes.may_reject = findings.may_reject.unwrap_or(self.notes.may_reject);
        let mut chores = Chores {
            file: findings.file,
            more_clients: findings.more_clients,
            warnings: findings.warnings,
            to_depose: background.to_depose.clone(),
            probe: background.probe.clone(),
            ..Chores::default()
        };
        // The members of a new primary are on their way. Each loan would open two connections.
        if background.may_relink && !self.do_writers_wait(now) {
            chores.members_to_help = self.members.clone().unwrap_or_default();
        }
        chores
    }
}
