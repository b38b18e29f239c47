//! The one file in which a driver keeps what the store cannot tell it: its notes, and what it is about to destroy.

use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tenure_core::Timestamp;

use super::store::StateFile;
use super::{DriverError, InstanceAt};

/// Promise 11: the agent destroys something at most this often for one reason.
const TIMES_MAX: usize = 2;
/// How many earlier intents the journal keeps.
const KEPT: usize = 32;
/// How long the agent reports an act, in milliseconds. A server that has forgotten an old act would take it for new.
const REPORTED_FOR: u64 = 600_000;

/// What operators read about a lost journal.
pub(super) const LOST: &str = "the agent could not read its journal, so this instance may lack writes and does not count in a failover. Check \
     or replace its data, then run `tenure node maintenance NODE` and `tenure node activate NODE`. Those commands \
     make Tenure trust that data again, so a failover to this instance would lose any writes that it still lacks";

/// What a step is about to destroy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    /// The act, such as "copying all data".
    pub what: String,
    /// Why. It names the epoch, so that the same trouble under a later primary counts as another reason.
    pub why: String,
    /// What a restarted agent needs to finish or undo the act.
    pub detail: String,
}

/// What a store keeps in its journal.
pub trait Notes:
    Serialize + DeserializeOwned + Default + Clone + PartialEq + Send + Sync + 'static
{
}

impl<N: Serialize + DeserializeOwned + Default + Clone + PartialEq + Send + Sync + 'static> Notes
    for N
{
}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
struct Entries<N> {
    notes: N,
    /// The act that has begun, and is not known to have ended.
    open: Option<Intent>,
    /// The acts that have begun, the latest last.
    begun: Vec<Intent>,
    /// When the latest of them began.
    begun_at: Option<Timestamp>,
    /// Whether an earlier journal could not be read, and no operator has looked at the instance since.
    is_lost: bool,
}

/// The file `SERVICE.journal`. A missing file is that of a new instance.
///
/// A file that cannot be read may have said that the instance lacks writes, or that the agent was replacing its data. So
/// the instance's position is unknown from then on, and the agent destroys nothing, until an operator has looked at it.
#[derive(Debug)]
pub struct Journal<N> {
    entries: Entries<N>,
    file: StateFile<Entries<N>>,
}

impl<N: Notes> Journal<N> {
    /// Reads the journal of an instance.
    #[must_use]
    pub fn of(instance: &InstanceAt) -> Self {
        let file = StateFile::new(&instance.directory, &instance.service, "journal");
        let mut entries: Entries<N> = file.latest().cloned().unwrap_or_default();
        entries.is_lost |= file.was_unreadable();
        Self { entries, file }
    }

    /// The store's notes.
    pub fn notes(&self) -> &N {
        &self.entries.notes
    }

    /// Changes the notes. They reach the disk in the background. Must be called within a tokio runtime.
    pub fn note(&mut self, change: impl FnOnce(&mut N)) {
        self.change(|it| change(&mut it.notes));
    }

    /// Waits until the notes are on disk.
    ///
    /// # Errors
    /// [`DriverError::Local`]. A retry is safe.
    pub async fn flush(&mut self) -> Result<(), DriverError> {
        self.file.flush().await
    }

    /// The act that has begun, and is not known to have ended.
    pub fn open(&self) -> Option<&Intent> {
        self.entries.open.as_ref()
    }

    /// Notes that the open act has ended. The same act then counts as another one.
    pub fn close(&mut self) {
        self.change(|it| it.open = None);
    }

    /// Takes the open act back, because the store has refused to begin it.
    pub(super) fn withdraw(&mut self) {
        self.change(|it| {
            it.begun.pop();
            (it.open, it.begun_at) = (None, None);
        });
    }

    /// The latest act with its reason and its time, if it is recent.
    pub(super) fn recent(&self) -> Option<String> {
        let (Intent { what, why, .. }, at) = (self.entries.begun.last()?, self.entries.begun_at?);
        (now().0.abs_diff(at.0) < REPORTED_FOR)
            .then(|| format!("the agent began {what} at {at}, because {why}"))
    }

    /// Forgets how often each act was done, and a lost journal, because an operator has looked at the instance.
    pub(super) fn reset(&mut self) {
        self.change(|it| it.begun.clear());
        self.start_anew();
    }

    /// Whether an earlier journal could not be read.
    pub(super) fn is_lost(&self) -> bool {
        self.entries.is_lost
    }

    /// Accepts that nothing is known of the time before a lost journal.
    pub(super) fn start_anew(&mut self) {
        self.change(|it| it.is_lost = false);
    }

    /// Writes an intent to disk. Returns false if it only repeats the open one.
    pub(super) async fn begin(&mut self, intent: &Intent) -> Result<bool, DriverError> {
        if self.is_lost() {
            return Err(DriverError::Blocked(format!(
                "the instance cannot be repaired by {}, because {LOST}",
                intent.what
            )));
        }
        let is_same = |it: &Intent| it.what == intent.what && it.why == intent.why;
        let is_new = !self.open().is_some_and(is_same);
        if is_new && self.entries.begun.iter().filter(|it| is_same(it)).count() >= TIMES_MAX {
            return Err(DriverError::Blocked(format!(
                "the agent stopped {} after {TIMES_MAX} attempts that did not help ({}). Find the cause. To let the \
                 agent try again, run `tenure node maintenance NODE` and `tenure node activate NODE`",
                intent.what, intent.why
            )));
        }
        self.change(|it| {
            it.open = Some(intent.clone());
            if is_new {
                it.begun.push(intent.clone());
                it.begun_at = Some(now());
            }
            it.begun.drain(..it.begun.len().saturating_sub(KEPT));
        });
        self.flush().await?;
        Ok(is_new)
    }

    fn change(&mut self, change: impl FnOnce(&mut Entries<N>)) {
        let before = self.entries.clone();
        change(&mut self.entries);
        if self.entries != before {
            self.file.keep(self.entries.clone());
        }
    }
}

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    Timestamp(u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX))
}
