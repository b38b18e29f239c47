//! The lock by which machines take turns to be patched. It is the lifecycle of the node that has
//! it, and the leader ends it.

use super::{OF_SERVICES, Ops, declined, find_node};
use crate::Error;
use tenure_core::health::Problem;
use tenure_core::records::{Discard, Lifecycle, NodeRecord, NodeRef, Subject};
use tenure_core::state::{Command, RecordKind, State};
use tenure_core::values::grammar::listed;
use tenure_core::values::{NodeId, Note, ServerId, ServiceName};

/// How far a machine is on its way to being patched.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum PatchTurn {
    /// The node does not have the lock yet. The text says why.
    Waiting(String),
    /// This call has taken the lock.
    Locked,
    /// The node has the lock, but must not stop yet. The text says why.
    Preparing(String),
    /// The node has the lock and no primary, and the cluster can do without its machine.
    Ready,
}

fn primaries_on(state: &State, node: NodeId) -> Vec<&ServiceName> {
    let is_here = |service: &&ServiceName| {
        let primary = state.assignment(service).and_then(|now| now.primary);
        primary.is_some_and(|primary| primary.node == node)
    };
    state.services_on(node).filter(is_here).collect()
}

impl Ops {
    /// Takes the next step towards patching a node and the server on its machine. Call it until it
    /// returns [`PatchTurn::Ready`]. The node's own credentials are enough.
    ///
    /// # Errors
    /// [`Error::Refused`] if an operator has taken the node out of service. After any other error
    /// the node may have the lock, and a retry is safe.
    pub async fn advance_patch(
        &self,
        node: &NodeRef,
        server: Option<ServerId>,
        reason: &Note,
    ) -> Result<PatchTurn, Error> {
        let state = self.state(OF_SERVICES, &[]).await?;
        let own = find_node(&state, node)?;
        let name = &own.name;
        if !own.lifecycle.has_patch_lock() && own.lifecycle != Lifecycle::Active {
            return Err(declined(format!(
                "{name} is not active, but in the stage \"{}\". Check that its agent runs, and run `tenure node activate \
                 {name}` first",
                own.lifecycle
            )));
        }
        if let Some(holder) = state
            .patch_lock_holder()
            .filter(|holder| holder.id != own.id)
        {
            return Ok(PatchTurn::Waiting(format!(
                "{} is being patched.",
                holder.name
            )));
        }
        let primaries = primaries_on(&state, own.id);
        let has_lock = own.lifecycle == Lifecycle::Patching;
        if has_lock && !primaries.is_empty() {
            let services = listed(&primaries);
            return Ok(PatchTurn::Preparing(format!(
                "The primary of {services} has yet to move away."
            )));
        }
        // An answer from before the lock reserves nothing, so this asks again with the lock.
        let obstacle = self
            .may_stop(server, Some(node))
            .await?
            .obstacles
            .into_iter()
            .next();
        Ok(match obstacle {
            Some(why) if has_lock => PatchTurn::Preparing(why),
            Some(why) => PatchTurn::Waiting(why),
            None if has_lock => PatchTurn::Ready,
            None => match self
                .set_stage(own, Lifecycle::Patching, reason.clone())
                .await
            {
                Ok(()) => PatchTurn::Locked,
                Err(Error::Rejected(reject)) => {
                    PatchTurn::Waiting(format!("The lock was refused: {reject}."))
                }
                Err(why) => return Err(why),
            },
        })
    }

    /// Whether patching a node would move a primary. Ask this before [`Ops::advance_patch`], which
    /// moves them whatever that loses.
    ///
    /// # Errors
    /// [`Error::Refused`] if the move would lose more than `discard` and the policy accept.
    pub async fn patch_moves_primary(
        &self,
        node: &NodeRef,
        discard: Discard,
    ) -> Result<bool, Error> {
        let state = self.state(OF_SERVICES, &[]).await?;
        let primaries = primaries_on(&state, find_node(&state, node)?.id);
        if primaries.is_empty() {
            return Ok(false);
        }
        for finding in self.status().await?.plain_findings() {
            let is_moved = |service: &&&ServiceName| finding.subject == Subject::from(**service);
            if let Problem::WouldLose { kind, what, .. } = &finding.what
                && !discard.has(*kind)
                && let Some(service) = primaries.iter().find(is_moved)
            {
                return Err(declined(format!(
                    "moving the primary of {service} away from {node} would lose {what}. To accept that, add `--discard {}`",
                    Discard::from_iter(discard.kinds().chain([*kind]))
                )));
            }
        }
        Ok(true)
    }

    /// Says that the work on a node is over, so that the leader ends its lock once its instances
    /// are in sync. Returns whether the lock has ended. Repeating the call is safe.
    pub async fn end_patch(&self, node: &NodeRef) -> Result<bool, Error> {
        let state = self.state(&[RecordKind::Node], &[]).await?;
        let own = find_node(&state, node)?;
        if own.lifecycle == Lifecycle::Patching {
            self.set_stage(own, Lifecycle::Returning, own.reason.clone())
                .await?;
        }
        Ok(!own.lifecycle.has_patch_lock())
    }

    /// Whether any node has the lock for patching.
    pub async fn is_patching(&self) -> Result<bool, Error> {
        let state = self.state(&[RecordKind::Node], &[]).await?;
        Ok(state.patch_lock_holder().is_some())
    }

    async fn set_stage(&self, node: &NodeRecord, to: Lifecycle, reason: Note) -> Result<(), Error> {
        let command = Command::SetLifecycle {
            node: node.id.into(),
            expected: node.modified,
            to,
            reason,
            accept_loss: false,
        };
        self.client.admin().execute(command).await.map(drop)
    }
}
