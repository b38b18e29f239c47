//! Makes a program a node. It has the same runner as `tenure agent`, on a thread of its own.

mod bounded;
mod builder;
mod error;
mod join;
mod program;
mod run;

pub use builder::NodeBuilder;
pub use error::NodeError;

pub use program::{Lease, Role};

use join::Departure;
use parking_lot::Mutex;
use program::{Condition, RoleSlot};
use std::sync::mpsc;
use std::{collections::BTreeMap, time::Duration};
use tenure_core::values::ServiceName;
use tokio::sync::{oneshot, watch};

/// How long `drop` waits for the node to leave. The process may exit right after it.
const DROPPED_WITHIN: Duration = Duration::from_millis(500);

/// This program, as a member of the cluster. [`Client::node`](crate::Client::node) begins one.
///
/// A thread of the node sends the heartbeats. So a busy program keeps its lease, and a program that
/// hangs keeps it too. Tell the node of that with [`set_failing`](Self::set_failing).
///
/// Dropping the node ends its leases, and blocks for up to 0.5 s to tell the leader. Prefer
/// [`leave`](Self::leave).
#[derive(Debug)]
#[must_use = "dropping a node makes it leave"]
pub struct Node {
    slots: BTreeMap<ServiceName, watch::Sender<RoleSlot>>,
    contact: run::Contact,
    /// The thread closes this when it has ended.
    ended: watch::Receiver<Option<NodeError>>,
    leave: Option<oneshot::Sender<Departure>>,
    /// As `ended`, for a wait without a runtime.
    gone: Mutex<mpsc::Receiver<()>>,
}

impl Node {
    /// Waits until this node's instance of a stateless service is primary. Each lease has a higher
    /// epoch than any before. You may drop the future and call again.
    ///
    /// # Errors
    /// As for [`next_role`](Self::next_role).
    pub async fn next_lease(&self, service: &str) -> Result<Lease, NodeError> {
        loop {
            if let Role::Primary(lease) = self.next_role(service).await? {
                return Ok(lease);
            }
        }
    }

    /// Waits for a role that the program has not received yet. Quick changes may be merged into
    /// one. You may drop the future and call again.
    ///
    /// # Errors
    /// The node has ended, as [`ended`](Self::ended) tells. [`NodeError::Invalid`] if the node has
    /// no such instance, or if that is a [`Store`](crate::Store).
    pub async fn next_role(&self, service: &str) -> Result<Role, NodeError> {
        let slot = self.slot(service)?;
        tokio::select! {
            biased;
            why = self.ended() => Err(why),
            role = program::next_role(slot) => Ok(role),
        }
    }

    /// Says why the instance cannot do its work, or with None that it can again. Operators see the
    /// reason. A failing instance gets no role and no requests. A primary that fails for 2 s is
    /// replaced, if a standby is ready.
    ///
    /// # Errors
    /// [`NodeError::Invalid`] as for [`next_role`](Self::next_role).
    pub fn set_failing(&self, service: &str, why: Option<&str>) -> Result<(), NodeError> {
        let failing = |why: &str| Condition::Failing(why.to_owned());
        self.set_condition(service, why.map_or(Condition::Ready, failing))
    }

    /// Says why the instance should get no role and no new requests although nothing is wrong, such
    /// as while it warms up or before it stops. This raises no alarm, and a peer keeps its
    /// connections. It ends with the next [`set_failing`](Self::set_failing), so pass None to that
    /// once the instance is ready.
    ///
    /// # Errors
    /// [`NodeError::Invalid`] as for [`next_role`](Self::next_role).
    pub fn set_not_ready(&self, service: &str, why: &str) -> Result<(), NodeError> {
        self.set_condition(service, Condition::NotReady(why.to_owned()))
    }

    fn set_condition(&self, service: &str, condition: Condition) -> Result<(), NodeError> {
        self.slot(service)?.send_if_modified(|slot| {
            let before = std::mem::replace(&mut slot.condition, condition);
            before != slot.condition
        });
        Ok(())
    }

    /// Says why it is unknown whether the instance serves while it has the lease, or with None that
    /// it does. This is for a wrapper of another program. The health of the service is UNKNOWN
    /// meanwhile, but the role does not move.
    ///
    /// # Errors
    /// [`NodeError::Invalid`] as for [`next_role`](Self::next_role).
    pub fn set_unproven(&self, service: &str, why: Option<&str>) -> Result<(), NodeError> {
        self.slot(service)?.send_if_modified(|slot| {
            let before = std::mem::replace(&mut slot.unproven, why.map(str::to_owned));
            before != slot.unproven
        });
        Ok(())
    }

    /// How long ago Tenure's leader last answered this node. None if it never has. A standby that
    /// is out of touch cannot take over.
    #[must_use]
    pub fn since_last_contact(&self) -> Option<Duration> {
        self.contact.borrow().map(|at| at.elapsed())
    }

    /// Waits until the program is no node any more, and returns why. For example, an operator has
    /// removed the node. A loss of the servers does not end it. You may drop the future and call
    /// again.
    pub async fn ended(&self) -> NodeError {
        why_it_ended(self.ended.clone()).await
    }

    /// Hands all roles over, and leaves. A [`Store`](crate::Store) that is primary gets up to 5 s
    /// for a switchover. A [`Lease`] is lost at once, but is renewed until it is dropped, for up to
    /// the service's `stop_timeout`. The call waits for that.
    ///
    /// The cluster records a clean exit, and does not wait for an instance without data to come
    /// back. It keeps the node's records unless the node is [ephemeral](NodeBuilder::ephemeral).
    pub async fn leave(mut self) {
        self.begin_to_leave(Departure::Patient);
        while self.ended.changed().await.is_ok() {}
    }

    fn begin_to_leave(&mut self, how: Departure) {
        let Some(leave) = self.leave.take() else {
            return;
        };
        for slot in self.slots.values() {
            slot.send_modify(RoleSlot::resign);
        }
        let _has_ended = leave.send(how);
    }

    fn slot(&self, service: &str) -> Result<&watch::Sender<RoleSlot>, NodeError> {
        let found = self.slots.iter().find(|(name, _)| name.as_str() == service);
        found.map(|(_, slot)| slot).ok_or_else(|| {
            NodeError::Invalid(format!(
                "this node has no stateless instance of {service:?}. Add one with `instance` before `join`"
            ))
        })
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.begin_to_leave(Departure::Immediate);
        let _still_leaves = self.gone.lock().recv_timeout(DROPPED_WITHIN);
    }
}

async fn why_it_ended(mut ended: watch::Receiver<Option<NodeError>>) -> NodeError {
    let why = ended
        .wait_for(Option::is_some)
        .await
        .ok()
        .and_then(|outcome| outcome.clone());
    why.unwrap_or_else(|| NodeError::Stopped("its thread has panicked".to_owned()))
}
