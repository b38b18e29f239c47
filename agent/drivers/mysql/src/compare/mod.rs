//! Compares a replica's definitions and rows with its primary's, all the time.
//!
//! The replica's agent does that, by reading both servers. It writes nothing, locks no row, and
//! never holds replication up. `ledger.rs` chooses what comes next, `task.rs` takes that step, and
//! `suspects.rs` says when two readings prove a difference.

mod definitions;
mod ledger;
mod pair;
mod source;
mod suspects;
pub(crate) mod table;
mod task;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tenure_agent::driver::{Fellows, InstanceAt, StateFile};
use tenure_client::store::{Observation, StoreError, warn};
use tenure_core::records::Sameness;
use tenure_core::values::{Endpoint, Note, Timestamp};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::connection::Connector;
use crate::facts::status::Replica;
use crate::facts::{Facts, Role};
use crate::inspect;
use crate::settings::Settings;
use ledger::{Ledger, Saved, Subject};
use task::Task;

/// How often the file gets the times of the latest comparisons.
const SAVE_EVERY: Duration = Duration::from_secs(300);
/// How long a replica must have followed a primary. The first commits after a failover come first.
const BEGINS_AFTER: Duration = Duration::from_secs(1);
/// How long an operator waits for a replica that does not replicate.
const UNLINKED_FOR: Duration = Duration::from_secs(10);
/// Surveys that are closer together than this belong to one switchover.
const SURVEYS_APART: Duration = Duration::from_secs(2);
const UNLINKED: &str = "it does not replicate from the primary, or is a delayed replica";

/// What the task and the driver both use.
struct Shared {
    ledger: Mutex<Ledger>,
    /// Tells the task that a step may be due sooner.
    news: Notify,
}

pub(crate) struct Comparer {
    shared: Arc<Shared>,
    file: StateFile<Saved>,
    saved_at: Instant,
    settings: Arc<Settings>,
    own: Connector,
    fellows: watch::Receiver<Fellows>,
    /// The primary that the instance follows, and since when that is so.
    primary: Option<Endpoint>,
    since: Instant,
    /// The primary with which the results were found.
    reference: Option<Endpoint>,
    /// At most one [`Task`].
    task: JoinSet<()>,
    /// When a switchover last asked for the position.
    surveyed_at: Option<Instant>,
    apply_error: String,
    is_replica: bool,
}

fn wall_clock() -> Timestamp {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

impl Comparer {
    pub(crate) fn new(
        instance: &InstanceAt,
        settings: Arc<Settings>,
        fellows: watch::Receiver<Fellows>,
    ) -> Self {
        let file = StateFile::<Saved>::new(&instance.directory, &instance.service, "comparison");
        let ledger = Ledger::new(file.latest().cloned().unwrap_or_default());
        // This connector does not look for the server's process, which takes long.
        let mut own = Connector::new(&settings).to(&settings.endpoint);
        own.within = inspect::WITHIN;
        Self {
            shared: Arc::new(Shared {
                ledger: Mutex::new(ledger),
                news: Notify::new(),
            }),
            file,
            saved_at: Instant::now(),
            settings,
            own,
            fellows,
            primary: None,
            reference: None,
            since: Instant::now(),
            task: JoinSet::new(),
            surveyed_at: None,
            apply_error: String::new(),
            is_replica: true,
        }
    }

    fn change(&self, change: impl FnOnce(&mut Ledger)) {
        change(&mut self.shared.ledger.lock());
        self.shared.news.notify_one();
    }

    pub(crate) fn maintained(&self) {
        self.change(Ledger::doubt_all);
    }

    /// A migration may have made the replica differ a moment ago.
    pub(crate) fn prepare_switchover(&mut self) {
        if !self.is_surveyed() {
            self.change(Ledger::doubt_definitions);
        }
        self.surveyed_at = Some(Instant::now());
    }

    fn is_surveyed(&self) -> bool {
        self.surveyed_at
            .is_some_and(|at| at.elapsed() < SURVEYS_APART)
    }

    /// Forgets all results, because the data are no longer those that were compared.
    pub(crate) fn forget(&mut self) {
        self.task = JoinSet::new();
        self.change(Ledger::forget);
    }

    pub(crate) fn verify(&self) -> Result<(), StoreError> {
        if self.primary.is_none() {
            return Err(StoreError::Blocked(UNLINKED.to_owned()));
        }
        self.change(|ledger| ledger.verify(wall_clock()));
        Ok(())
    }

    /// Takes in an observation, and adds the results to it. `facts` is None unless the server
    /// answers.
    pub(crate) fn report(&mut self, facts: Option<&Facts>, seen: &mut Observation) {
        let is_finalized = self.fellows.borrow().is_finalized;
        if let Some(facts) = facts {
            self.observe(facts);
        }
        let link = facts
            .and_then(Facts::replica)
            .filter(|link| link.receives() && link.applies && link.delay_s == 0);
        self.follow(
            link.and_then(Replica::primary)
                .filter(|_| is_finalized && self.is_replica),
        );
        let mut ledger = self.shared.ledger.lock();
        if self.primary.is_none() && self.since.elapsed() >= UNLINKED_FOR && ledger.is_verifying() {
            ledger.give_up(UNLINKED);
        }
        // A restarted agent may not have heard from the servers yet, but its file shows the
        // finalize.
        let has_begun = is_finalized || !ledger.is_empty();
        if has_begun && (ledger.has_news || self.saved_at.elapsed() >= SAVE_EVERY) {
            self.file.keep(ledger.saved());
            self.saved_at = Instant::now();
        }
        if has_begun && self.is_replica {
            let can_compare = self.primary.is_some() && ledger.refused.is_none();
            // The answer to a survey may reach the leader before the next observation does.
            let unasked = (!self.is_surveyed()).then(|| Subject::Schemas.to_string());
            let awaited = ledger.awaited().or(unasked).filter(|_| can_compare);
            seen.facts.sameness = Some(Box::new(Sameness {
                awaited: awaited.as_deref().map(Note::truncated),
                is_unknown: can_compare && ledger.is_unknown(),
                ..ledger.sameness()
            }));
            warn(seen, ledger.warning().filter(|_| self.primary.is_some()));
        }
    }

    fn observe(&mut self, facts: &Facts) {
        self.is_replica = facts.notes.role == Some(Role::Replica);
        // A fence leaves a former primary its role for a while, but it has no results then.
        if facts.notes.primary_role().is_some() && !self.shared.ledger.lock().is_forgotten() {
            self.forget();
        }
        self.shared
            .ledger
            .lock()
            .note_run(facts.notes.runs.number());
        let error = facts.replica().map_or("", |link| &link.apply_error);
        if error != self.apply_error {
            error.clone_into(&mut self.apply_error);
            if !error.is_empty() {
                self.change(|ledger| ledger.note_replication_error(error));
            }
        }
    }

    fn follow(&mut self, primary: Option<Endpoint>) {
        if primary.is_some() && self.reference != primary {
            if self.reference.is_some() {
                self.change(Ledger::doubt_all);
            }
            self.reference.clone_from(&primary);
        }
        if self.primary != primary {
            (self.primary, self.since, self.task) = (primary, Instant::now(), JoinSet::new());
            self.surveyed_at = None;
        }
        let may_begin = self.since.elapsed() >= BEGINS_AFTER || self.is_surveyed();
        let is_due = self.task.is_empty() && may_begin;
        if let Some(primary) = self.primary.as_ref().filter(|_| is_due) {
            let task = Task {
                shared: self.shared.clone(),
                settings: self.settings.clone(),
                primary: self.own.to(primary),
                own: self.own.clone(),
                fellows: self.fellows.clone(),
            };
            self.task.spawn(task.run());
        }
    }

    /// The differences, if another replica has the primary's data there, and none is rebuilt first.
    pub(crate) fn outvoted(&self) -> Option<String> {
        let fellows = self.fellows.borrow();
        let may_go = fellows.has_turn && !fellows.witnesses.is_empty();
        self.shared.ledger.lock().outvoted().filter(|_| may_go)
    }
}
