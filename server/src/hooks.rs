//! Hooks send the history's events to other systems: in order, and at least once.
//!
//! The replicated history is the queue. The leader sends an entry, and then commits the hook's
//! cursor. If the leader dies in between, its successor sends the entry again, so a new leader
//! repeats at most one event and skips none. The history keeps up to 10,000 entries for a hook that
//! has fallen behind. The export of traces is implemented as one more hook.

mod event;
mod post;
mod program;
mod trace;

use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use tenure_core::records::HistoryEntry;
use tenure_core::state::{Command, State};
use tenure_core::values::{Millis, Revision, Timestamp};
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::config::hooks::{Hook, Target};
use crate::consensus::Consensus;
use event::Event;

/// The pause after a failed attempt. Each further failure doubles it.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const PAUSES: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(PAUSE_FIRST)
    .with_max_delay(PAUSE_MAX)
    .without_max_times();
/// How long a change of primary waits for its confirmation before it is sent without one.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(5);
/// The same limit for a trace. It is longer, because a trace is not urgent and should show a slow
/// promotion.
const TRACED_WITHIN: Duration = Duration::from_secs(60);
/// Entries of the history that are read at once.
const PORTION: usize = 256;

/// Runs one hook whenever this server leads, until the server stops. `started` is the start of this
/// server.
pub(crate) async fn run(consensus: Consensus, hook: Hook, started: Timestamp) {
    let mut leadership = consensus.leadership();
    let sender = Sender {
        consensus,
        hook,
        started,
    };
    loop {
        let leads = leadership.borrow_and_update().leader == Some(sender.consensus.id());
        tokio::select! {
            biased;
            () = sender.consensus.closed() => return,
            // A late attempt could undo the work of the next leader's hook. So cancel the running
            // attempt.
            Ok(()) = leadership.changed() => {}
            () = sender.lead(), if leads => {}
        }
    }
}

struct Sender {
    consensus: Consensus,
    hook: Hook,
    started: Timestamp,
}

impl Sender {
    async fn lead(&self) {
        let mut pauses = PAUSES.build();
        loop {
            self.until(|state| {
                self.queue(state)
                    .is_none_or(|mut queue| queue.next().is_some())
            })
            .await;
            if let Err(why) = self.advance().await {
                let pause = pauses.next().unwrap_or(PAUSE_MAX);
                tracing::warn!(hook = %self.hook.name, why, again_in = %Millis::from(pause), "could not deliver an event to a hook; retrying");
                sleep(pause).await;
            } else {
                pauses = PAUSES.build();
            }
        }
    }

    /// Sends the next wanted entry, and commits the hook's new cursor.
    async fn advance(&self) -> Result<(), String> {
        let reader = self.consensus.reader();
        // A deposed leader would send stale events. So ask a quorum first.
        let Ok(index) = self.consensus.read_index().await else {
            sleep(PAUSE_FIRST).await;
            return Ok(());
        };
        reader.wait_applied(index).await;
        let queue: Option<Vec<_>> =
            reader.read(|state| Some(self.queue(state)?.take(PORTION).cloned().collect()));
        let Some(queue) = queue else {
            return self
                .commit(reader.read(|state| self.first_place(state)))
                .await;
        };
        let mut events = queue
            .iter()
            .map(|entry| Event::new(self.consensus.cluster(), entry));
        if let Some(event) = events.find(|event| event.is_wanted_by(&self.hook)) {
            self.send(&event).await?;
            self.commit(event.entry.revision).await?;
        } else if let Some(last) = queue.last() {
            self.commit(last.revision).await?;
        }
        Ok(())
    }

    /// The entries that the hook has not reached. None if the state does not know the hook.
    fn queue<'a>(
        &self,
        state: &'a State,
    ) -> Option<impl Iterator<Item = &'a Arc<HistoryEntry>> + use<'a>> {
        let from = state.delivery(&self.hook.name)?.upto.next();
        Some(state.history().range(from..).map(|(_, entry)| entry))
    }

    /// Old events would page people again. So a new hook gets only the events since this server
    /// started.
    fn first_place(&self, state: &State) -> Revision {
        let last = state
            .history()
            .values()
            .rfind(|entry| entry.stamp < self.started);
        last.map_or(Revision(0), |entry| entry.revision)
    }

    async fn send(&self, event: &Event<'_>) -> Result<(), String> {
        let hook = &self.hook;
        let time_limit = if hook.sends_traces() {
            TRACED_WITHIN
        } else {
            CONFIRMED_WITHIN
        };
        let age = Duration::from_millis(clock::wall().0.saturating_sub(event.entry.stamp.0));
        let settled = self.until(|state| event.is_settled(state));
        let _unconfirmed = timeout(time_limit.saturating_sub(age), settled).await;
        let message = self
            .consensus
            .reader()
            .read(|state| match hook.sends_traces() {
                true => Some(trace::export(state, event.cluster, event.receipt(state)?)),
                false => Some(event.message(state, &hook.name)),
            });
        // A primary that was named by hand has no receipt, and so no trace.
        let Some(message) = message else {
            return Ok(());
        };
        let attempt = async {
            match &hook.target {
                Target::Program(program, arguments) => {
                    program::run(program, arguments, &message).await
                }
                Target::Post(target) => post::send(target, message.to_string()).await,
            }
        };
        let sent = timeout(hook.timeout, attempt).await;
        let sent =
            sent.unwrap_or_else(|_| Err(format!("timed out after {}", Millis::from(hook.timeout))));
        self.consensus.meters().hook_attempt(&hook.name, &sent);
        sent
    }

    async fn commit(&self, upto: Revision) -> Result<(), String> {
        let hook = self.hook.name.clone();
        let noted = self
            .consensus
            .submit_own("hook", Command::NoteDelivered { hook, upto })?;
        noted.await.map(drop).map_err(|error| error.to_string())
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) {
        let reader = self.consensus.reader();
        let mut progress = reader.progress();
        while !reader.read(&holds) && progress.changed().await.is_ok() {}
    }
}
