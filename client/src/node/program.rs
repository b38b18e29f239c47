//! An instance without data: the program itself. To the node it is one more [`Store`], whose goals
//! become roles.
//!
//! Its fence is complete when the program drops its lease, or when that lease expires. A node that
//! leaves reports that it has ended, and that report is a fence proof too.

use crate::store::{
    Attempt, Facts, FenceKind, FenceResult, Goal, InstanceMode, Next, Observation, PrimaryGoal,
    Purpose, Store, StoreError, Validity, WriteAccess,
};
use std::{ops::Deref, time::Duration};
use tenure_core::failover::Writes;
use tenure_core::records::{Health, ProgramLease};
use tenure_core::values::{Endpoint, Millis, Note};
use tokio::{sync::watch, time::timeout};

/// After this time, a program that has not asked for its lease counts as failing.
const TAKEN_WITHIN: Duration = Duration::from_millis(200);

/// What an instance is to be. [`Node::next_role`](super::Node::next_role) returns it.
#[derive(Debug)]
#[non_exhaustive]
pub enum Role {
    /// The only active instance.
    Primary(Lease),
    /// A standby.
    #[non_exhaustive]
    Replica {
        /// Where the primary is reached.
        primary: Endpoint,
    },
    /// One of the equals of a service of the kind `peers`.
    Peer,
    /// A standby while the role moves, or while the service has no primary.
    Idle,
}

/// The role of primary, for one epoch. It has the methods of [`Validity`].
///
/// Drop it when the work has stopped: the successor begins at once. If you keep it after it is
/// [lost](Validity::lost), the successor waits until no time [remains](Validity::remaining). In a
/// planned move, that takes up to the service's `stop_timeout`.
///
/// If you drop it while it is valid, another instance takes over. This one is a candidate again
/// from its next call of [`Node::next_lease`](super::Node::next_lease) or
/// [`Node::next_role`](super::Node::next_role).
#[derive(Debug)]
#[must_use = "dropping a lease hands the role over"]
pub struct Lease {
    validity: Validity,
    slot: watch::Sender<RoleSlot>,
}

impl Lease {
    /// A handle for other tasks and threads. Dropping that handle changes nothing.
    #[must_use]
    pub fn validity(&self) -> Validity {
        self.validity.clone()
    }

    /// Drops the lease after the work had to be broken off for lack of time. The receipt then says
    /// that the lease ran out.
    pub fn cut_short(self) {
        self.slot.send_modify(|slot| slot.was_cut_short = true);
    }
}

impl Deref for Lease {
    type Target = Validity;

    fn deref(&self) -> &Validity {
        &self.validity
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let next = if self.is_valid() {
            LeaseState::Withdrawn
        } else {
            LeaseState::Free
        };
        let is_in_time = self.is_renewable();
        self.slot.send_modify(|slot| {
            self.validity.revoke();
            if matches!(&slot.lease_state, LeaseState::Holds(lease) if lease.epoch() == self.epoch()) {
                if is_in_time && !slot.was_cut_short {
                    slot.resign();
                }
                slot.lease_state = next;
                if matches!(&slot.offer, Offer::Primary(offered) if offered.epoch() == self.epoch()) {
                    slot.set_offer(Offer::Idle);
                }
            }
        });
    }
}

/// What the node and the program tell each other about one instance.
#[derive(Debug, Default)]
pub(super) struct RoleSlot {
    offer: Offer,
    /// Whether the program has received `offer`.
    is_taken: bool,
    lease_state: LeaseState,
    pub(super) condition: Condition,
    /// Why the lease alone does not show that the program serves.
    pub(super) unproven: Option<String>,
    /// Whether the program has ended its latest lease on purpose, and without trouble.
    has_resigned: bool,
    /// Whether the work of the latest lease was [broken off](Lease::cut_short).
    was_cut_short: bool,
    /// Whether the instance has been primary, and has heard of no successor.
    pub(super) is_latest_primary: bool,
    /// How many leases have ended. Each lease is a run of its own, so that the leader gives the
    /// next one a new epoch, also on this node.
    leases_ended: u64,
}

/// What the program says about its ability to work.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Condition {
    #[default]
    Ready,
    /// It is starting, or stopping in order.
    NotReady(String),
    Failing(String),
}

impl Condition {
    fn failure(&self) -> Option<&str> {
        match self {
            Self::Failing(why) => Some(why),
            Self::Ready | Self::NotReady(_) => None,
        }
    }
}

#[derive(Debug, Default)]
enum Offer {
    #[default]
    Idle,
    Primary(Validity),
    Replica(Endpoint),
    Peer,
}

/// What the program has done with its latest lease.
#[derive(Debug, Default)]
enum LeaseState {
    #[default]
    Free,
    Holds(Validity),
    /// It has dropped a valid lease, and has not asked for a role since.
    Withdrawn,
}

/// Waits for an offer that the program has not received yet.
pub(super) async fn next_role(slot: &watch::Sender<RoleSlot>) -> Role {
    let mut changes = slot.subscribe();
    slot.send_if_modified(|slot| {
        let is_back = matches!(slot.lease_state, LeaseState::Withdrawn);
        if is_back {
            slot.lease_state = LeaseState::Free;
        }
        is_back
    });
    loop {
        let mut role = None;
        slot.send_if_modified(|current| {
            role = current.take(slot);
            role.is_some()
        });
        match role {
            Some(role) => return role,
            // `slot` is a sender, so the channel stays open.
            None => drop(changes.changed().await),
        }
    }
}

impl RoleSlot {
    fn take(&mut self, slot: &watch::Sender<Self>) -> Option<Role> {
        if std::mem::replace(&mut self.is_taken, true) {
            return None;
        }
        Some(match &self.offer {
            Offer::Primary(validity) if validity.is_valid() => {
                self.lease_state = LeaseState::Holds(validity.clone());
                let (validity, slot) = (validity.clone(), slot.clone());
                Role::Primary(Lease { validity, slot })
            }
            Offer::Idle | Offer::Primary(_) => Role::Idle,
            Offer::Replica(primary) => Role::Replica {
                primary: primary.clone(),
            },
            Offer::Peer => Role::Peer,
        })
    }

    fn set_offer(&mut self, next: Offer) {
        let was_primary = matches!(self.offer, Offer::Primary(_));
        let is_primary = matches!(next, Offer::Primary(_));
        self.leases_ended += u64::from(was_primary && !is_primary);
        self.has_resigned &= !is_primary;
        self.was_cut_short &= !is_primary;
        self.is_latest_primary =
            is_primary || (self.is_latest_primary && matches!(next, Offer::Idle));
        self.offer = next;
        self.is_taken = false;
    }

    pub(super) fn resign(&mut self) {
        self.has_resigned = self.condition.failure().is_none() && !std::thread::panicking();
    }

    /// Asks the program to stop within this time. A lease that it has not taken yet ends at once.
    pub(super) fn wind_down(&mut self, within: Millis) {
        let Offer::Primary(lease) = &self.offer else {
            return;
        };
        if self.is_working() {
            lease.wind_down(within);
        } else {
            lease.revoke();
            self.set_offer(Offer::Idle);
        }
    }

    /// Whether the program has taken the lease that is on offer, and has not dropped it.
    pub(super) fn is_working(&self) -> bool {
        matches!((&self.offer, &self.lease_state), (Offer::Primary(offered), LeaseState::Holds(held)) if offered.epoch() == held.epoch())
    }

    fn program_lease(&self) -> ProgramLease {
        match self.lease_state {
            LeaseState::Free | LeaseState::Withdrawn if !self.was_cut_short => {
                ProgramLease::Released
            }
            LeaseState::Free | LeaseState::Withdrawn | LeaseState::Holds(_) => ProgramLease::Kept,
        }
    }

    pub(super) fn make_peer(&mut self) {
        (self.offer, self.is_taken) = (Offer::Peer, false);
    }
}

/// The node's end of a [`RoleSlot`].
pub(super) struct Program {
    slot: watch::Sender<RoleSlot>,
    changes: watch::Receiver<RoleSlot>,
}

impl Program {
    pub(super) fn new(slot: watch::Sender<RoleSlot>) -> Self {
        Self {
            changes: slot.subscribe(),
            slot,
        }
    }

    /// Offers the program a role, once it has given up its lease.
    async fn offer(&mut self, next: Offer) {
        let is_same = match (&next, &self.slot.borrow().offer) {
            (Offer::Primary(next), Offer::Primary(now)) => now.epoch() == next.epoch(),
            (Offer::Replica(next), Offer::Replica(now)) => now == next,
            (Offer::Idle, Offer::Idle | Offer::Peer) => true,
            (Offer::Idle | Offer::Primary(_) | Offer::Replica(_) | Offer::Peer, _) => false,
        };
        if is_same {
            return;
        }
        self.until_released().await;
        let is_primary = matches!(next, Offer::Primary(_));
        self.slot.send_modify(|slot| slot.set_offer(next));
        if is_primary {
            drop(timeout(TAKEN_WITHIN, self.changes.wait_for(|slot| slot.is_taken)).await);
        }
    }

    /// Promise 1: the leader takes the end of a fence as proof that the program has stopped.
    async fn until_released(&mut self) {
        loop {
            let left = match &self.changes.borrow_and_update().lease_state {
                LeaseState::Holds(lease) => lease.remaining(),
                LeaseState::Free | LeaseState::Withdrawn => Duration::ZERO,
            };
            if left.is_zero() {
                return;
            }
            drop(timeout(left, self.changes.changed()).await);
        }
    }
}

impl Store for Program {
    type Facts = Facts;
    type Step = Goal;

    async fn read(&mut self, _: Purpose<'_>) -> Result<Facts, StoreError> {
        let slot = self.changes.borrow_and_update();
        let mut error = slot.condition.failure();
        let mode = match (&slot.offer, &slot.lease_state) {
            (_, LeaseState::Withdrawn) => {
                error = error.or(Some("the program has given up the role"));
                InstanceMode::Gone
            }
            (Offer::Primary(lease), _) => {
                error = error.or((!slot.is_taken)
                    .then_some("your program was made primary but does not ask for its lease, so it does no work. Its code must call `Node::next_lease`"));
                InstanceMode::Primary {
                    confirms: lease.is_valid(),
                }
            }
            (Offer::Replica(_), _) => InstanceMode::Replica { linked: true },
            (Offer::Idle | Offer::Peer, _) => InstanceMode::Idle,
        };
        let facts = Facts::new(mode)
            .in_run(slot.leases_ended + 1)
            .resigned(slot.has_resigned);
        Ok(error.into_iter().fold(facts, Facts::failing))
    }

    fn plan(facts: &Facts, goal: &Goal, attempt: &Attempt<Goal>) -> Next<Goal> {
        facts.plan(goal, attempt)
    }

    async fn run(
        &mut self,
        goal: &Goal,
        _: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let next = match (goal, access.lease()) {
            (Goal::Primary(_), Some(lease)) => Offer::Primary(lease.clone()),
            (Goal::Replica { primary, .. }, _) => Offer::Replica(primary.clone()),
            (Goal::Primary(_), None) | (Goal::Idle, _) => Offer::Idle,
        };
        self.offer(next).await;
        if let Goal::Primary(PrimaryGoal {
            pause: Some(within),
            ..
        }) = goal
        {
            self.slot.send_modify(|slot| slot.wind_down(*within));
        }
        Ok(())
    }

    async fn fence(&mut self, _: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        self.offer(Offer::Idle).await;
        Ok(FenceResult::ReadBack)
    }

    fn run_number(&self, facts: &Facts) -> u64 {
        facts.run_number()
    }

    fn report(&mut self, facts: Facts) -> Observation {
        let mut seen = facts.report();
        seen.facts.program = Some(self.slot.borrow().program_lease());
        if let Condition::NotReady(why) = &self.slot.borrow().condition
            && seen.health.serves()
        {
            (seen.health, seen.note) = (Health::Starting, Note::truncated(why));
        }
        if let Some(why) = &self.slot.borrow().unproven
            && seen.writes == Writes::Confirmed
            && seen.health.serves()
        {
            (seen.writes, seen.note) = (Writes::Unknown, Note::truncated(why));
        }
        seen
    }

    async fn changed(&mut self) {
        drop(self.changes.changed().await);
    }
}
