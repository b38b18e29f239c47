//! Operators' requests about the copies of a service.

use super::{Service, bounded, check_kind, rebalance_step};
use crate::api::{command, parse, refusal};
use crate::caller::Author;
use std::collections::BTreeMap;
use tenure_core::copies::rebalance::rebalance;
use tenure_core::copies::{CopiesCommand, ItemId, ItemName};
use tenure_core::state::State;
use tenure_core::values::{NodeId, ServiceName};
use tenure_proto::v1;
use tonic::Status;

/// Items that a dry run checks under one lock of the state.
const ITEMS_PER_STEP: u32 = 2_000;

/// The leader's view of running repairs, rebalances and verifications.
#[derive(Default)]
pub(super) struct RunningWork {
    pub(super) repair: Option<v1::RepairStatus>,
    pub(super) rebalance: Option<v1::RebalanceStatus>,
    pub(super) verify: Option<v1::VerifyStatus>,
}

impl Service {
    /// Returns nothing when this server does not lead.
    pub(super) async fn running_work(&self, service: &ServiceName) -> RunningWork {
        if !self.consensus.leads() {
            return RunningWork::default();
        }
        let seen = self.control.copies_progress(service.clone()).await;
        let Ok((_, progress)) = seen else {
            return RunningWork::default();
        };
        RunningWork {
            repair: Some((&progress.repair).into()),
            rebalance: progress.rebalance.as_ref().map(Into::into),
            verify: progress.verify.as_ref().map(Into::into),
        }
    }

    pub(super) async fn verify_copies(
        &self,
        request: v1::VerifyRequest,
    ) -> Result<v1::VerifyResponse, Status> {
        bounded(request.items.len())?;
        let service = parse::service(&request.service)?;
        refusal::unless_leading(&self.consensus)?;
        let names = request.items.iter().map(|name| {
            ItemName::new(name).map_err(|why| refusal::invalid(format!("items: {why}")))
        });
        let names: Vec<ItemName> = names.collect::<Result<_, _>>()?;
        let check = |state: &State| check_kind(state, &service);
        let (_, checked) = self.reads.read(None, check).await?;
        checked?;
        let items = (!request.cancel).then_some(names);
        let begun = self.control.verify_copies(service, items).await;
        let (_, copies) = begun.map_err(|why| refusal::control(&self.consensus, why))?;
        Ok(v1::VerifyResponse { copies })
    }

    pub(super) async fn rebalance_copies(
        &self,
        author: Author,
        request: v1::RebalanceRequest,
    ) -> Result<v1::RebalanceResponse, Status> {
        let service = parse::service(&request.service)?;
        let Some(step) = rebalance_step(request.action)? else {
            return self.dry_run(&service).await;
        };
        let what = CopiesCommand::Rebalance(step);
        let _done = command::on_copies(&self.consensus, &author, service, what).await?;
        Ok(v1::RebalanceResponse::default())
    }

    /// Counts the moves of a rebalance. Works in parts, so that the server can apply entries in
    /// between.
    async fn dry_run(&self, service: &ServiceName) -> Result<v1::RebalanceResponse, Status> {
        let check = |state: &State| check_kind(state, service);
        let (_, checked) = self.reads.read(None, check).await?;
        checked?;
        let mut response = v1::RebalanceResponse::default();
        let mut nodes: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
        let mut from: Option<ItemId> = None;
        loop {
            let look = |state: &State| {
                let catalog = state.catalog(service)?;
                Some(rebalance(
                    catalog,
                    &BTreeMap::new(),
                    from,
                    ITEMS_PER_STEP,
                    usize::MAX,
                ))
            };
            let Some(moves) = self.consensus.reader().read(look) else {
                break;
            };
            response.looked += moves.looked;
            response.bytes += moves.bytes;
            response.moves += u64::try_from(moves.assign.len()).unwrap_or(u64::MAX);
            for assign in &moves.assign {
                nodes.entry(assign.to).or_default().0 += 1;
            }
            for leaves in &moves.leave {
                nodes.entry(leaves.to).or_default().1 += 1;
            }
            from = moves.next;
            if from.is_none() {
                break;
            }
            tokio::task::yield_now().await;
        }
        let of_node =
            |(node, (comes, leaves)): (NodeId, (u64, u64))| v1::rebalance_response::OfNode {
                node: node.0,
                comes,
                leaves,
            };
        response.nodes = nodes.into_iter().map(of_node).collect();
        Ok(response)
    }

    pub(super) async fn empty_the_storage_node(
        &self,
        author: Author,
        request: v1::EmptyStorageNodeRequest,
    ) -> Result<v1::EmptyStorageNodeResponse, Status> {
        let service = parse::service(&request.service)?;
        let node = parse::node("node", request.node)?;
        let find = |state: &State| {
            check_kind(state, &service)?;
            Ok::<_, Status>(state.find_node(&node).map(|node| node.id))
        };
        let (_, found) = self.reads.read(None, find).await?;
        let node = found?.ok_or_else(|| refusal::not_found(format!("there is no node {node}")))?;
        let accept_loss = request.accept_loss;
        let what = CopiesCommand::Empty { node, accept_loss };
        let _done = command::on_copies(&self.consensus, &author, service, what).await?;
        Ok(v1::EmptyStorageNodeResponse {
            header: Some(self.header()),
        })
    }
}
