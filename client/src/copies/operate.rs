//! The commands of operators: verify copies, rebalance them, and empty nodes.

use super::Copies;
use crate::{Consistency, Error, Header, call, discovery::read_plan};
use serde::Serialize;
use tenure_core::copies::ItemName;
use tenure_core::records::NodeRef;
use tenure_core::values::NodeId;
use tenure_proto::v1;

/// What to do with the rebalancing of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RebalanceAction {
    /// Start a rebalance. A running one continues.
    Start,
    /// Count the copies that would move, and move nothing.
    DryRun,
    /// Pause the running rebalance.
    Pause,
    /// Resume the paused rebalance.
    Resume,
    /// Cancel the rebalance. Moves that have begun are finished or dropped.
    Cancel,
}

impl RebalanceAction {
    fn to_wire(self) -> v1::rebalance_request::Action {
        use v1::rebalance_request::Action;
        match self {
            Self::Start => Action::Start,
            Self::DryRun => Action::DryRun,
            Self::Pause => Action::Pause,
            Self::Resume => Action::Resume,
            Self::Cancel => Action::Cancel,
        }
    }
}

/// The result of a dry run. All fields are 0 for other actions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Balanced {
    /// Number of checked items.
    pub looked: u64,
    /// Number of copies that would move.
    pub moves: u64,
    /// The size of these copies, in bytes.
    pub bytes: u64,
    /// The changes of each affected node.
    pub nodes: Vec<BalancedNode>,
}

/// The changes of one node in a dry run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BalancedNode {
    /// The node's id.
    #[serde(rename = "node_id")]
    pub node: NodeId,
    /// Number of copies that the node would get.
    pub comes: u64,
    /// Number of copies that the node would lose.
    pub leaves: u64,
}

/// The items of one service that prevent the drain or the removal of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ObstacleReport {
    /// The name of the service.
    pub service: String,
    /// Number of items with a copy on the node.
    pub items: u64,
    /// Number of items that would find no other node if this node drained.
    pub drain: u64,
    /// The names of the first items that prevent the drain.
    pub drain_items: Vec<String>,
    /// Number of items that would have too few fresh copies if the node were removed now.
    pub removal: u64,
    /// The names of the first items that prevent the removal.
    pub removal_items: Vec<String>,
}

impl Copies {
    /// Starts a verification: the nodes read their copies, and the cluster compares the checksums
    /// with the recorded ones. `items` limits it to these items; empty means all. Returns at once
    /// with the number of copies to compare. [`Copies::status`] shows the progress. A change of
    /// leader ends the verification.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] when there was no answer: check the status to see whether it runs.
    /// After all other errors the call had no effect, and [`Error::is_retryable`] says whether a
    /// retry may help.
    pub async fn verify(&self, items: &[ItemName]) -> Result<u64, Error> {
        let items = items.iter().map(|item| item.as_str().to_owned()).collect();
        self.send_verify(items, false).await
    }

    /// Cancels the running verification, if there is one.
    ///
    /// # Errors
    /// As for [`Copies::verify`]; a retry is safe.
    pub async fn cancel_verify(&self) -> Result<(), Error> {
        self.send_verify(vec![], true).await.map(drop)
    }

    async fn send_verify(&self, items: Vec<String>, cancel: bool) -> Result<u64, Error> {
        let request = v1::VerifyRequest {
            service: self.name(),
            items,
            cancel,
        };
        let wire = call::ask(&self.shared, &self.change(), request).await?;
        Ok(wire.copies)
    }

    /// Controls the rebalance, which moves copies to the nodes where they belong. Each move first
    /// makes a fresh copy on the new node, and then deletes the old one. So no item ever has fewer
    /// copies than before.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] when there was no answer; a retry is safe. After all other errors
    /// the call had no effect, and [`Error::is_retryable`] says whether a retry may help.
    pub async fn rebalance(&self, action: RebalanceAction) -> Result<Balanced, Error> {
        let request = v1::RebalanceRequest {
            service: self.name(),
            action: action.to_wire().into(),
            actor: self.actor(),
        };
        let plan = match action {
            // A dry run changes nothing, so any server can answer.
            RebalanceAction::DryRun => read_plan(&self.shared, Consistency::Linearizable),
            RebalanceAction::Start
            | RebalanceAction::Pause
            | RebalanceAction::Resume
            | RebalanceAction::Cancel => self.change(),
        };
        let wire = call::ask(&self.shared, &plan, request).await?;
        let node = |wire: v1::rebalance_response::OfNode| BalancedNode {
            node: NodeId(wire.node),
            comes: wire.comes,
            leaves: wire.leaves,
        };
        Ok(Balanced {
            looked: wire.looked,
            moves: wire.moves,
            bytes: wire.bytes,
            nodes: wire.nodes.into_iter().map(node).collect(),
        })
    }

    /// Removes all copies on a node from the catalog, so that its instance can be removed. With
    /// `accept_loss`, items may end up with too few fresh copies, or with none.
    ///
    /// # Errors
    /// [`Error::Rejected`] without `accept_loss` while an item needs its copy there; the error
    /// names the items. [`Error::OutcomeUnknown`] when there was no answer; a retry is safe.
    pub async fn empty_storage_node(
        &self,
        node: &NodeRef,
        accept_loss: bool,
    ) -> Result<Header, Error> {
        let request = v1::EmptyStorageNodeRequest {
            service: self.name(),
            node: Some(node.into()),
            accept_loss,
            actor: self.actor(),
        };
        let wire = call::ask(&self.shared, &self.change(), request).await?;
        Header::from_wire(wire.header)
    }
}
