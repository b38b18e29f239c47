//! All that the driver remembers of its instance, and every change to that.
//!
//! Nothing here reads a clock, a socket or a file, so the simulation runs this very code.
//! `reading.rs` says what to ask, and turns the answers into facts. `steps.rs` gives the commands
//! of each step, and `report.rs` the observation. `calls.rs` has the calls of the shell.

mod calls;
mod disk;
mod reading;
pub(crate) mod report;
mod resync;
mod steps;
mod stream;
#[cfg(test)]
mod tests;

use std::time::Duration;

use tenure_agent::driver::former_primary::OldClients;
use tenure_agent::driver::net::host_and_port;
use tenure_core::failover::store::{Aspect, FenceKind, Goal, Observation, StoreRequest};
use tenure_core::values::{Endpoint, Epoch, Millis, Moment};

use crate::facts::info::Process;
use crate::facts::members::Members;
use crate::facts::notes::Notes;
use crate::facts::received::Received;
use crate::facts::{Facts, Pause, Paused, PlanSettings};
use disk::DiskWatch;
use resync::Resync;
use stream::StreamWatch;

/// What the driver knows of its instance beyond the present reading.
#[derive(Debug, Clone)]
pub(crate) struct Memory {
    settings: PlanSettings,
    /// The only part that outlasts the agent.
    notes: Notes,
    /// Whether the leader has ever directed the instance. The driver changes none before that.
    is_managed: bool,
    /// Whether this agent has observed any process.
    has_observed: bool,
    /// Whether the latest step has run the start program.
    has_just_started: bool,
    contact: Contact,
    received: Received,
    /// As primary: the replicas that may be attached. None until the core names them.
    members: Option<Members>,
    /// When an observation last read the accounts of the attached replicas.
    replicas_read_at: Option<Moment>,
    /// The endless pause that the agent has begun and not ended, and when.
    paused: Option<(Pause, Moment)>,
    /// Until when Redis may hold the test write back on purpose, which is no stall.
    quiet_until: Option<Moment>,
    disk: DiskWatch,
    resync: Resync,
    stream: StreamWatch,
    old_clients: OldClients,
    /// Since when a failed save, here or at the primary, has kept the agent from asking for another
    /// one.
    save_avoided_since: Option<Moment>,
    effects: Vec<Effect>,
}

/// What the agent has last seen of the process that it manages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contact {
    /// It has not read the process, or has been locked out of it since.
    Lost,
    /// A primary that takes writes. The leader needs the test write only in a failover, and no
    /// candidate takes writes then.
    Serving,
    /// Any other instance, or a primary that syncs each write, whose note needs the test write.
    NeedsTestWrite,
}

/// What must happen outside the memory after it has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Let the test writes go only to the process with this number, and wait for `acks` replicas.
    AimProbe { process: u64, acks: u32 },
    /// Send test writes in this epoch, or stop them.
    TurnProbe(Option<Epoch>),
    /// The time for which the test write has waited so far is no stall.
    ResetProbe,
    /// Watch the process that the checks have just found for its exit.
    WatchProcess,
    /// Forget what was saved or compared, because the data may have changed since.
    ForgetTail,
}

/// Whether this much time has passed since something happened, or it has never happened.
fn is_due(last: Option<Moment>, every: Millis, now: Moment) -> bool {
    last.is_none_or(|last| now.since(last) >= every)
}

fn elapsed(since: Moment, now: Moment) -> Duration {
    Duration::from_micros(now.0.saturating_sub(since.0))
}

impl Memory {
    /// The memory of an agent that has just started, and has found these notes in its journal.
    pub(crate) fn new(settings: PlanSettings, notes: Notes) -> Self {
        let aim = notes.as_primary().map(|(_, acks)| Effect::AimProbe {
            process: notes.runs.process().map_or(0, Process::number),
            acks,
        });
        Self {
            settings,
            is_managed: notes.role.is_some(),
            has_observed: false,
            has_just_started: false,
            contact: Contact::Lost,
            disk: DiskWatch::default(),
            received: notes.received.clone(),
            members: None,
            replicas_read_at: None,
            paused: None,
            quiet_until: None,
            resync: Resync::default(),
            stream: StreamWatch::default(),
            old_clients: OldClients::default(),
            save_avoided_since: None,
            effects: Vec::from_iter(aim),
            notes,
        }
    }

    /// The run id that the primary at this endpoint had when the instance was attached to it.
    pub(crate) fn run_of(&self, primary: &Endpoint) -> Option<&str> {
        let followed = self.notes.followed.as_ref()?;
        (followed.primary == *primary).then_some(followed.run.as_str())
    }

    /// The endless pause that the agent has begun and not ended.
    pub(crate) fn pause(&self, now: Moment) -> Option<Paused> {
        self.paused.map(|(pause, since)| Paused {
            pause,
            lasted: elapsed(since, now),
        })
    }

    fn is_quiet(&self, now: Moment) -> bool {
        self.quiet_until.is_some_and(|until| now < until)
    }

    /// Hears that the pursuit of a goal begins. This may be repeated.
    fn note_goal(&mut self, goal: &Goal, aspect: Aspect) {
        self.is_managed |= aspect != Aspect::Position;
        match (goal, aspect) {
            (Goal::Primary(goal), Aspect::Members) => {
                self.members = Some(goal.members.values().map(host_and_port).collect());
            }
            (Goal::Replica { .. }, Aspect::Role) => {
                self.effects.push(Effect::TurnProbe(None));
                self.members = None;
            }
            (Goal::Primary(_) | Goal::Replica { .. } | Goal::Idle, _) => {}
        }
    }

    /// Hears that a request was fulfilled. A goal comes with the facts that proved it.
    fn fulfilled(&mut self, request: &StoreRequest, facts: Option<&Facts>) {
        let (StoreRequest::Reach { goal, aspect }, Some(facts)) = (request, facts) else {
            return;
        };
        match (goal, aspect) {
            (Goal::Primary(goal), Aspect::Role) => {
                self.notes.runs.settle_fence();
                self.effects.push(Effect::TurnProbe(Some(goal.epoch)));
            }
            (Goal::Replica { epoch, primary, .. }, Aspect::Role) => {
                self.notes.runs.settle_fence();
                self.stop_serving();
                facts.note_following(&mut self.notes, *epoch, primary);
            }
            (Goal::Idle, Aspect::Role) => self.stop_serving(),
            (Goal::Primary(_) | Goal::Replica { .. } | Goal::Idle, _) => {}
        }
    }

    /// The next observation may have to show how recent the data are.
    fn stop_serving(&mut self) {
        if self.contact == Contact::Serving {
            self.contact = Contact::NeedsTestWrite;
        }
    }

    /// Notes that a full resync is replacing the data.
    fn give_up_data(&mut self) {
        self.received.forget();
        self.notes.runs.give_up();
        self.notes.is_test_write_saved = false;
        self.disk.note_other_data();
    }

    /// Hears that Redis has confirmed a fence.
    fn finish_fence(&mut self, kind: FenceKind, now: Moment) {
        self.paused = (kind == FenceKind::Switchover).then_some((Pause::SwitchoverFence, now));
        self.notes.runs.settle_fence();
        // Clients may have written since the tail was saved. The fence also cuts a running save
        // off.
        self.effects.push(Effect::ForgetTail);
    }

    /// Says what the facts of an observation mean, and lets the test writes follow the role.
    fn report_running(&mut self, facts: &Facts, now: Moment) -> Observation {
        // The probe writes real data, so it writes only to an instance that the agent manages.
        let epoch = facts
            .notes
            .as_primary()
            .map_or(Epoch(0), |(epoch, _)| epoch);
        let probes = facts.takes_writes() && self.is_managed;
        self.effects
            .push(Effect::TurnProbe(probes.then_some(epoch)));
        if self.is_quiet(now) {
            self.effects.push(Effect::ResetProbe);
        }
        self.notes.reported_run = self.notes.runs.number();
        report::observation(self, facts, now)
    }
}
