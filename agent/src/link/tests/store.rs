//! A store that obeys the driver's actions, and that a test can make hang or change.

use std::sync::{Arc, Mutex, MutexGuard};

use tenure_core::agent::{Action, ActionResult, Observation, Observed, PersistentService};
use tenure_core::{Health, NodeId, Position, Presence};

use super::rig::{BOOT, service};
use crate::driver::{Driver, DriverFuture, PresenceSender, PresenceWatch, StoreError};
use crate::state::{Directory, StateFile};

type Matches = Box<dyn Fn(&Action) -> bool + Send>;

/// The actions that the store got, and its behaviour.
pub(super) struct Inner {
    pub(super) seen: Observation,
    pub(super) actions: Vec<Action>,
    pub(super) kept_when_promoted: Option<PersistentService>,
    pub(super) hangs: Option<Matches>,
    pub(super) looks_hang: bool,
}

#[derive(Clone)]
pub(super) struct Store {
    pub(super) inner: Arc<Mutex<Inner>>,
    pub(super) teller: PresenceSender,
    pub(super) directory: Arc<Directory>,
}

impl Store {
    pub(super) fn new(directory: Arc<Directory>) -> Self {
        let store = Self {
            inner: Arc::new(Mutex::new(Inner {
                seen: Observation {
                    presence: Presence::Running,
                    run: 1,
                    health: Health::Healthy,
                    role: Observed::Fenced,
                    position: Position::at(
                        tenure_core::HistoryId::new("h").expect("a short name"),
                        7,
                    ),
                    ..Observation::nothing()
                },
                actions: Vec::new(),
                kept_when_promoted: None,
                hangs: None,
                looks_hang: false,
            })),
            teller: PresenceSender::new(),
            directory,
        };
        store.teller.say(Presence::Running);
        store
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap()
    }
}

/// The state that the agent has saved so far.
pub(super) fn kept(directory: &Directory) -> Option<PersistentService> {
    let (_, kept) = StateFile::open(directory, BOOT, NodeId(1), 1).unwrap();
    kept?.services.get(&service()).copied()
}

impl Driver for Store {
    fn observe(&mut self) -> DriverFuture<'_, Observation> {
        Box::pin(async {
            if self.lock().looks_hang {
                std::future::pending::<()>().await;
            }
            self.lock().seen.clone()
        })
    }

    fn act(&mut self, action: Action) -> DriverFuture<'_, Result<ActionResult, StoreError>> {
        Box::pin(async move {
            self.lock().actions.push(action.clone());
            let hangs = self.lock().hangs.as_ref().is_some_and(|it| it(&action));
            if hangs {
                std::future::pending::<()>().await;
            }
            let position = self.lock().seen.position.clone();
            let (role, action_result) = match action {
                Action::Promote { .. } => {
                    let kept = kept(&self.directory);
                    self.lock().kept_when_promoted = kept;
                    (Observed::Writable, ActionResult::Done)
                }
                Action::Fence { .. } => (Observed::Fenced, ActionResult::At(position)),
                Action::Follow { .. } => (
                    Observed::Following { linked: true },
                    ActionResult::Follows(None),
                ),
                Action::Permit { .. } => (Observed::Writable, ActionResult::Permits(position)),
                Action::Detach
                | Action::Quiesce { .. }
                | Action::Resume
                | Action::Measure
                | Action::Probe { .. } => panic!("unexpected action {action:?}"),
            };
            self.lock().seen.role = role;
            Ok(action_result)
        })
    }

    fn presence(&mut self) -> PresenceWatch {
        self.teller.watch()
    }
}
