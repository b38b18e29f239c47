//! Runs the operator's `post_receive` program, and knows what is wrong with the operator's hooks.
//!
//! The program runs once for each push that this node has taken, one at a time for a repository,
//! and always on the current refs. Another node may take a push meanwhile and run its own program,
//! and a mirror would then be set back by the slower of the two. So if the refs have changed by the
//! end of a run, the program runs again.

use super::{StorageServer, push::IncomingPush};
use crate::git::{self, HookRun, OperatorHooks, Refs};
use crate::item::VersionId;
use crate::local_store::LocalStore;
use crate::peer::{ItemRequest, MESSAGE_BYTES_MAX, id_of};
use crate::stream::{self, Reader};
use crate::{Error, ErrorKind, blocking};
use axum::body::Body;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tenure_core::copies::ItemName;
use tokio::sync::Semaphore;

/// Each push that waits for its program keeps a scratch repository on the disk.
const WAITING_MAX: usize = 1_000;
const FAILURES_MAX: usize = 100;
/// The file with the repository's name, in the scratch repository of a push that awaits its
/// program.
const PENDING: &str = "post-receive-pending";

/// Whose turn it is to run the program of one repository. Each push that waits has a reference.
type Turn = tokio::sync::Mutex<()>;

/// The operator's hooks on one storage node.
pub(super) struct Hooks {
    pub(super) programs: OperatorHooks,
    turns: Mutex<BTreeMap<ItemName, Weak<Turn>>>,
    room: Semaphore,
    /// Why the latest run of a hook has failed, by the hook's setting and the repository.
    failures: Mutex<BTreeMap<(&'static str, ItemName), String>>,
    /// The setting of a hook whose file was not executable at the last check.
    missing: Mutex<Option<&'static str>>,
}

impl Hooks {
    pub(super) fn new(programs: OperatorHooks) -> Self {
        Self {
            programs,
            turns: Mutex::default(),
            room: Semaphore::new(WAITING_MAX),
            failures: Mutex::default(),
            missing: Mutex::default(),
        }
    }

    /// Looks whether the programs are still there. Blocks.
    pub(super) fn check_files(&self) {
        let missing = self
            .programs
            .all()
            .find(|(_, path)| !git::is_executable(path));
        *self.missing.lock() = missing.map(|(key, _)| key);
    }

    /// Notes the pushes for which an earlier process has not finished the program. Blocks.
    pub(super) fn note_interrupted(&self, local_store: &LocalStore) {
        for scratch in local_store.work_directories() {
            let name = std::fs::read_to_string(scratch.join(PENDING)).unwrap_or_default();
            if let Ok(name) = ItemName::new(&name) {
                tracing::warn!(repository = %name, "the agent had stopped before `post_receive` had run for a push");
                let why = ErrorKind::Unavailable.error("the agent stopped before it had run");
                self.record("post_receive", &name, Err(why));
            }
        }
    }

    pub(super) fn record(&self, hook: &'static str, name: &ItemName, outcome: Result<(), Error>) {
        let mut failures = self.failures.lock();
        let key = (hook, name.clone());
        match outcome {
            Ok(()) => drop(failures.remove(&key)),
            Err(why) if failures.len() < FAILURES_MAX => {
                drop(failures.insert(key, why.to_string()))
            }
            Err(_) => {}
        }
    }

    fn turn(&self, name: &ItemName) -> Arc<Turn> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn: Arc<Turn> = turns.get(name).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(name.clone(), Arc::downgrade(&turn));
        turn
    }
}

impl StorageServer {
    /// What is wrong with the operator's hooks. None if nothing is.
    pub(crate) fn hook_warning(&self) -> Option<String> {
        let hooks = &self.hooks;
        if let Some(key) = *hooks.missing.lock() {
            return Some(format!(
                "the program of `{key}` is missing or not executable. Put it back"
            ));
        }
        if let Some(((key, name), why)) = hooks.failures.lock().first_key_value() {
            return Some(format!(
                "`{key}` did not work for {name}: {why}. See the agent's log. This ends when it works there, or the agent restarts"
            ));
        }
        let (list, own) = (self.gateway.node_list.lock(), self.node.as_str());
        let mut of_others = list.hooks.iter().filter(|(_, node)| *node != own);
        let (key, node) =
            of_others.find(|(key, _)| hooks.programs.all().all(|(set, _)| set != *key))?;
        Some(format!(
            "it has no `{key}` program, but {node} has one, so some pushes bypass it. Set it on every storage node"
        ))
    }
}

impl IncomingPush {
    /// Tells the operator's program of this push, which has made `version`.
    pub(super) async fn announce(self: &Arc<Self>, version: u64) {
        let (hooks, name) = (&self.server.hooks, &self.git.name);
        if hooks.programs.post_receive.is_none() {
            return;
        }
        let record = |outcome: Result<(), Error>| {
            if let Err(why) = &outcome {
                tracing::warn!(repository = %name, version, %why, "`post_receive` did not work for a push");
            }
            hooks.record("post_receive", name, outcome);
        };
        let Ok(_place) = hooks.room.try_acquire() else {
            return record(Err(ErrorKind::Unavailable.error(format!(
                "it was left out, because {WAITING_MAX} pushes wait for it"
            ))));
        };
        let turn = hooks.turn(name);
        let pending = tokio::fs::write(self.git.scratch.join(PENDING), name.as_str());
        // Without the file, only the warning after a restart is lost.
        let (_alone, _is_noted) = tokio::join!(turn.lock(), pending);
        let mut run = HookRun::ForPush;
        loop {
            let seen = match self.update_refs().await {
                Ok(seen) => seen,
                Err(why) if why.kind == ErrorKind::Absent => return record(Ok(())),
                Err(why) => {
                    return record(Err(why.reword(|why| format!("it got no refs ({why})"))));
                }
            };
            let push = self.clone();
            let shown = if run == HookRun::ForPush {
                version
            } else {
                seen.version
            };
            record(blocking(move || push.git.post_receive(shown, run)).await);
            let is_followed = Arc::strong_count(&turn) > 1;
            if is_followed || self.current_version().await.is_ok_and(|now| now == seen) {
                return;
            }
            run = HookRun::ForNewerRefs;
        }
    }

    async fn current_version(&self) -> Result<VersionId, Error> {
        id_of(&self.server.gateway.read(&self.git.name).await?)
    }

    /// Gives the scratch repository the current refs, and the objects that it lacks for them.
    async fn update_refs(&self) -> Result<VersionId, Error> {
        let (gateway, name) = (&self.server.gateway, &self.git.name);
        let answer = gateway.read(name).await?;
        let id = id_of(&answer)?;
        let text = stream::read_all(answer.into_body(), MESSAGE_BYTES_MAX).await?;
        let (scratch, refs) = (self.git.scratch.clone(), Refs::parse(&text)?);
        let lacking = blocking(move || git::lacking_tips(&scratch, &refs)).await?;
        let mut pack = None;
        if let Some(tips) = lacking {
            let tips = || Body::from(tips.clone());
            let answer = gateway.ask_fresh(name, |id, _| ItemRequest::Pack(id), tips);
            pack = Some(Reader::new(answer.await?.into_body()));
        }
        let scratch = self.git.scratch.clone();
        blocking(move || {
            pack.map(|pack| git::index_pack(&scratch, pack))
                .transpose()?;
            git::replace_refs(&scratch, &text)
        })
        .await?;
        Ok(id)
    }
}
