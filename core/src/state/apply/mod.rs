//! `apply` is the only way to change the state. It is total and deterministic: every entry has an
//! outcome, and the outcome is the same on every server.

mod access;
mod assignment;
mod automation;
mod client;
mod copies;
mod counters;
mod delivery;
mod ephemeral;
mod era;
mod failover;
mod history;
mod instance;
mod node;
mod pin;
pub(crate) mod proof;
mod replacement;
mod server;
mod service;
mod settings;

pub use era::{Restore, RestoredIdentities};

use crate::records::{NodeRecord, NodeRef, Service, Subject};
use crate::state::change::Change;
use crate::state::{
    Applied, Ask, Command, Created, Detail, Done, Envelope, Key, Outcome, Record, Reject,
    RejectCode, RequestId, State,
};
use crate::values::limits::{BATCH_COMMANDS_MAX, CLIENT_TEXT_BYTES_MAX, CLIENT_WINDOW_MAX};
use crate::values::{LogIndex, Revision, ServiceName};
use client::ANSWER_TEXT_BYTES_MAX;
use std::sync::Arc;

/// The result of a command: what it created, or why it was rejected. A reject rolls the change
/// back. So a command may write before it has checked everything.
type ApplyResult = Result<Option<Created>, Reject>;

impl State {
    /// Applies the entry at `index`.
    ///
    /// # Panics
    /// If `index` is not higher than every index applied before. Then the log was read out of
    /// order, and continuing would fork the state.
    pub fn apply(&mut self, index: LogIndex, envelope: &Envelope) -> Applied {
        assert!(
            index > self.applied,
            "entry {index} comes after {}",
            self.applied
        );
        self.applied = index;
        // The caller may have lost its rights while the command was under way.
        let known = envelope
            .request
            .as_ref()
            .and_then(|request| self.answer_known(request));
        let early = match self.permits(envelope) {
            // Promise 6: if the first attempt took effect, a reject would wrongly say that nothing
            // changed.
            Err(reject) => known
                .filter(|outcome| matches!(outcome, Outcome::Done(_)))
                .or(Some(Outcome::Rejected(reject))),
            Ok(()) => known,
        };
        if let Some(outcome) = early {
            return Applied {
                outcome,
                events: vec![],
                hidden: vec![],
            };
        }
        if let (Some(request), Command::Copies { what, .. }) =
            (&envelope.request, &envelope.command)
            && what.changes_items()
        {
            let reject = Reject::new(RejectCode::Invalid, Subject::Client(request.client))
                .detail(Detail::RequestIdOnItems);
            return Applied {
                outcome: Outcome::Rejected(reject),
                events: vec![],
                hidden: vec![],
            };
        }
        let mut applied = self.execute(index, envelope);
        if let Some(request) = &envelope.request {
            self.keep_answer(index, request, &applied.outcome);
            let key = Key::Client(request.client);
            if !applied.hidden.contains(&key) {
                applied.hidden.push(key);
            }
        }
        applied
    }

    /// Checks that the caller of an entry may commit it.
    ///
    /// # Errors
    /// A reject with the code `NotAllowed`.
    pub fn permits(&self, envelope: &Envelope) -> Result<(), Reject> {
        let Some(by) = &envelope.by else {
            return Ok(());
        };
        let client = envelope.request.map(|request| Ask::Client(request.client));
        let mut asks = [Ask::Command(&envelope.command)].into_iter().chain(client);
        let allowed = asks.try_for_each(|ask| self.may(by, ask, envelope.stamp));
        allowed.map_err(|why| Reject::denied(self.subject(by), why))
    }

    fn execute(&mut self, index: LogIndex, envelope: &Envelope) -> Applied {
        let mut change = Change::new(self, index);
        let created = match run(&mut change, envelope, &envelope.command) {
            Ok(created) => created,
            Err(reject) => {
                change.roll_back();
                return Applied {
                    outcome: Outcome::Rejected(reject.with_names(self)),
                    events: vec![],
                    hidden: vec![],
                };
            }
        };
        let (answers, revision) = (change.answers.take(), change.revision);
        let touched = std::mem::take(&mut change.touched);
        let (events, hidden): (Vec<_>, Vec<_>) = change
            .commit()
            .into_iter()
            .partition(|event| event.key.is_visible());
        let mut hidden: Vec<Key> = hidden.into_iter().map(|event| event.key).collect();
        hidden.extend(touched);
        if !events.is_empty() {
            self.revision = revision;
            self.remember(envelope, &mut hidden);
        }
        let revision = self.revision;
        let outcome = match answers {
            Some(answers) => Outcome::Answered { revision, answers },
            None => Outcome::Done(Done { revision, created }),
        };
        Applied {
            outcome,
            events,
            hidden,
        }
    }

    /// Adds an entry to the history, and drops the oldest entries over the limit.
    fn remember(&mut self, envelope: &Envelope, hidden: &mut Vec<Key>) {
        if let Some(entry) = history::entry(self, envelope) {
            hidden.push(Key::History(self.revision));
            self.put(Record::History(Arc::new(entry)));
        }
        delivery::trim_history(self, hidden);
    }

    /// The answer to a request that must not be executed: a retry that was answered before, or a
    /// request that breaks a rule.
    ///
    /// Only an existing registration proves that a request was not applied before. So a request
    /// without one is rejected.
    fn answer_known(&self, request: &RequestId) -> Option<Outcome> {
        let subject = || Subject::Client(request.client);
        let rejected = |code| Some(Outcome::Rejected(Reject::new(code, subject())));
        let Some(client) = self.clients.get(&request.client) else {
            return rejected(RejectCode::UnknownClient);
        };
        if let Some(known) = client.answers.get(&request.sequence) {
            return Some(known.clone());
        }
        if request.sequence < client.first_incomplete {
            let reject = Reject::new(RejectCode::RequestSettled, subject())
                .values(client.first_incomplete, request.sequence);
            return Some(Outcome::Rejected(reject));
        }
        if request.sequence < request.first_incomplete {
            let reject = Reject::new(RejectCode::Invalid, subject())
                .values(request.first_incomplete, request.sequence)
                .detail(Detail::RequestTooOld);
            return Some(Outcome::Rejected(reject));
        }
        // If later requests filled the window, the oldest request would be refused, and the window
        // could never advance. So the last place in the window is reserved for the oldest request.
        let oldest = request.sequence == request.first_incomplete;
        let places = if oldest { 1 } else { 2 };
        let under_way = client.answers.range(request.first_incomplete..).count();
        let text = client.text_bytes(request.first_incomplete);
        let texts = ANSWER_TEXT_BYTES_MAX.saturating_mul(places);
        if under_way.saturating_add(places) > CLIENT_WINDOW_MAX
            || text.saturating_add(texts) > CLIENT_TEXT_BYTES_MAX
        {
            return rejected(RejectCode::RequestWindowFull);
        }
        None
    }

    /// Keeps the answer for a retry, drops the answers that the client has received, and marks the
    /// client as active.
    fn keep_answer(&mut self, index: LogIndex, request: &RequestId, answer: &Outcome) {
        let Some(shared) = self.clients.get_mut(&request.client) else {
            return;
        };
        let client = Arc::make_mut(shared);
        let was_active = client.last_active;
        client.last_active = index;
        client.first_incomplete = client.first_incomplete.max(request.first_incomplete);
        client.answers.insert(request.sequence, answer.clone());
        while let Some(settled) = client.answers.first_entry()
            && *settled.key() < client.first_incomplete
        {
            drop(settled.remove());
        }
        self.derived
            .clients_by_activity
            .remove(&(was_active, request.client));
        self.derived
            .clients_by_activity
            .insert((index, request.client));
    }
}

fn run(change: &mut Change<'_>, envelope: &Envelope, command: &Command) -> ApplyResult {
    change.state.settings.admit(command)?;
    match command {
        Command::OpenClient => client::open(change, envelope.by.clone()),
        Command::Access(what) => access::run(change, envelope.stamp, what),
        Command::CloseClient { client } => client::close(change, *client),
        Command::NoteDelivered { hook, upto } => delivery::note(change, hook, *upto),
        Command::Batch(commands) => batch(change, envelope, commands),
        Command::SetSettings { .. }
        | Command::RaiseFeatureLevel { .. }
        | Command::ShareTables { .. }
        | Command::NoteBackup { .. } => settings::run(change, command),
        Command::AdmitServer { .. } | Command::BindServer { .. } | Command::RetireServer { .. } => {
            server::run(change, command)
        }
        Command::AddNode { .. }
        | Command::UpdateNode { .. }
        | Command::JoinNode { .. }
        | Command::SetLifecycle { .. }
        | Command::NoteProxies { .. }
        | Command::RemoveNode { .. } => node::run(change, command),
        Command::AddService { .. }
        | Command::UpdateService { .. }
        | Command::RemoveService { .. } => service::run(change, command),
        Command::AddInstance { .. }
        | Command::UpdateInstance { .. }
        | Command::RemoveInstance { .. }
        | Command::ReportInstance { .. } => instance::run(change, command),
        Command::SetPrimary { .. } | Command::SetInSync { .. } => assignment::run(change, command),
        Command::SetPin { .. } | Command::RemovePin { .. } => pin::run(change, command),
        Command::SetAutomation { .. }
        | Command::SetPause { .. }
        | Command::RemovePause { .. }
        | Command::OrderToLeave { .. }
        | Command::ReleaseInstance { .. } => automation::run(change, command),
        Command::Promote { .. }
        | Command::SetMembers { .. }
        | Command::VoidProposals { .. }
        | Command::CompleteReceipt { .. }
        | Command::NoteReturn { .. }
        | Command::NoteSetAside { .. }
        | Command::Review { .. } => failover::run(change, envelope.stamp, command),
        Command::Copies { service, what } => copies::run(change, service, what),
        Command::BeginEra {
            succeeds,
            above,
            primaries,
        } => era::begin(change, *succeeds, *above, *primaries),
        Command::DismissNode { member } => ephemeral::dismiss(change, *member),
        Command::TakeOver { era } => era::take_over(change, *era),
        Command::ConfirmRecovery {
            era,
            assurances,
            back,
        } => era::confirm(change, *era, assurances, back),
        Command::Adopt {
            service,
            expected,
            membership_record,
        } => era::adopt(change, service, *expected, membership_record),
        Command::ReturnNode { member, name } => era::return_node(change, *member, name),
    }
}

fn batch(change: &mut Change<'_>, envelope: &Envelope, commands: &[Command]) -> ApplyResult {
    at_most(Subject::Batch, commands.len(), BATCH_COMMANDS_MAX)?;
    for (step, command) in (0..).zip(commands) {
        let of_items = matches!(command, Command::Copies { what, .. } if what.changes_items());
        let alone = matches!(
            command,
            Command::Access(_)
                | Command::BeginEra { .. }
                | Command::ConfirmRecovery { .. }
                | Command::Batch(_)
                | Command::OpenClient
                | Command::CloseClient { .. }
        );
        if of_items || alone {
            return Err(Reject::new(RejectCode::NotInBatch, Subject::Command).step(step));
        }
        run(change, envelope, command).map_err(|reject| reject.step(step))?;
    }
    Ok(None)
}

/// The node that a command names, present or removed.
fn node(state: &State, node: &NodeRef) -> Result<Arc<NodeRecord>, Reject> {
    let missing = || Reject::new(RejectCode::NotFound, Subject::Node(node.clone()));
    state.find_node(node).cloned().ok_or_else(missing)
}

/// The present node that a command names.
fn present_node(state: &State, wanted: &NodeRef) -> Result<Arc<NodeRecord>, Reject> {
    let found = node(state, wanted)?;
    if found.is_present() {
        Ok(found)
    } else {
        Err(Reject::new(RejectCode::NotFound, &found.name)
            .detail(Detail::Lifecycle(found.lifecycle)))
    }
}

fn known_service(state: &State, name: &ServiceName) -> Result<Arc<Service>, Reject> {
    let missing = || Reject::new(RejectCode::NotFound, name);
    state.services.get(name).cloned().ok_or_else(missing)
}

/// Checks the condition of most commands: the record has not changed since the caller read it.
fn unchanged(subject: &Subject, expected: Revision, actual: Revision) -> Result<(), Reject> {
    if expected == actual {
        Ok(())
    } else {
        Err(Reject::new(RejectCode::Changed, subject.clone()).values(expected.0, actual.0))
    }
}

/// Checks the size of a value in a command.
fn at_most(subject: Subject, count: usize, max: usize) -> Result<(), Reject> {
    if count <= max {
        return Ok(());
    }
    Err(Reject::new(RejectCode::LimitReached, subject).values(max as u64, count as u64))
}

/// Checks that the state has room for one more record.
fn within_limit(subject: Subject, count: usize, max: usize) -> Result<(), Reject> {
    if count < max {
        Ok(())
    } else {
        Err(Reject::new(RejectCode::LimitReached, subject).values(max as u64, count as u64))
    }
}
