//! The Admin service: change the state, look at the servers, change the group of servers.

use super::{backup, parse, read::Reads, refusal};
use crate::consensus::{Consensus, Peer};
use crate::control::Control;
use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use std::time::Duration;
use tenure_core::state::State;
use tenure_core::state::topology::{self, Topology};
use tenure_core::values::{Endpoint, ServerId};
use tenure_proto::{NotOnWire, v1};
use tonic::{Request, Response, Status};

mod operate;
mod status;

pub(super) use status::HealthRounds;

/// Entries of history in an answer: the default and the maximum.
const HISTORY_DEFAULT: usize = 100;
const HISTORY_MAX: usize = 10_000;

pub(super) struct Service {
    downloads: backup::Downloads,
    consensus: Consensus,
    control: Control,
    reads: Reads,
    health_rounds: std::sync::Arc<HealthRounds>,
}

impl Service {
    pub(super) fn new(
        consensus: Consensus,
        control: Control,
        reads: Reads,
        health_rounds: std::sync::Arc<HealthRounds>,
    ) -> Self {
        Self {
            downloads: backup::Downloads::default(),
            health_rounds,
            consensus,
            control,
            reads,
        }
    }

    fn peer(&self, request: &v1::AddServerRequest) -> Result<Peer, Status> {
        let endpoint = |field: &str, text: &str| {
            Endpoint::new(text).map_err(|why| refusal::invalid(format!("{field}: {why}")))
        };
        let raft = endpoint("raft", &request.raft)?.to_string();
        let api = endpoint("api", &request.api)?.to_string();
        Ok(Peer {
            id: server_id(request.id)?,
            raft,
            api,
        })
    }
}

fn server_id(id: u64) -> Result<ServerId, Status> {
    if id == 0 {
        return Err(refusal::invalid("id: servers are numbered from 1"));
    }
    Ok(ServerId(id))
}

#[tonic::async_trait]
impl v1::admin_server::Admin for Service {
    async fn execute(
        &self,
        request: Request<v1::ExecuteRequest>,
    ) -> Result<Response<v1::ExecuteResponse>, Status> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        let done = self.commit(author, request.into_inner()).await?;
        Ok(Response::new(done.into()))
    }

    async fn status(
        &self,
        request: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        let author = parse::author(&request, "")?;
        let health = self.health_rounds.answer(&author, request.into_inner());
        health.await.map(Response::new)
    }

    async fn plan(
        &self,
        request: Request<v1::PlanRequest>,
    ) -> Result<Response<v1::PlanResponse>, Status> {
        let v1::PlanRequest { topology, remove } = request.into_inner();
        let topology = topology.ok_or_else(|| refusal::invalid("topology: is missing"))?;
        let topology = Topology::try_from(topology).map_err(refusal::invalid)?;
        let plan = |state: &State| topology::plan(state, &topology, remove);
        let (header, plan) = self.reads.read(None, plan).await?;
        let steps = plan
            .steps
            .iter()
            .map(TryInto::try_into)
            .collect::<Result<_, NotOnWire>>();
        let steps = steps.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(v1::PlanResponse {
            header: Some(header),
            steps,
            blockers: plan.blockers.iter().map(v1::Reason::of).collect(),
        }))
    }

    async fn history(
        &self,
        request: Request<v1::HistoryRequest>,
    ) -> Result<Response<v1::HistoryResponse>, Status> {
        let v1::HistoryRequest { limit, consistency } = request.into_inner();
        let limit = parse::limit(limit, HISTORY_DEFAULT, HISTORY_MAX);
        let latest = |state: &State| {
            let newest_first = state.history().values().rev().take(limit);
            newest_first.map(|entry| entry.as_ref().into()).collect()
        };
        let (header, entries) = self.reads.read(consistency, latest).await?;
        Ok(Response::new(v1::HistoryResponse {
            header: Some(header),
            entries,
        }))
    }

    async fn raft_status(
        &self,
        _request: Request<v1::RaftStatusRequest>,
    ) -> Result<Response<v1::RaftStatusResponse>, Status> {
        Ok(Response::new(status::own_log(&self.consensus)))
    }

    async fn add_server(
        &self,
        request: Request<v1::AddServerRequest>,
    ) -> Result<Response<v1::AddServerResponse>, Status> {
        let consensus = self.consensus.acting_for(parse::author(&request, "")?);
        let request = request.into_inner();
        let peer = self.peer(&request)?;
        if request.moved {
            let id = peer.id;
            let moved = consensus.move_server(peer).await;
            moved.map_err(refusal::membership)?;
            let servers = self.consensus.group().servers;
            let voter = servers
                .iter()
                .any(|server| server.peer.id == id && server.voter);
            return Ok(Response::new(v1::AddServerResponse { voter }));
        }
        let added = consensus.add_server(peer, request.learner).await;
        let voter = added.map_err(refusal::membership)?;
        Ok(Response::new(v1::AddServerResponse { voter }))
    }

    async fn remove_server(
        &self,
        request: Request<v1::RemoveServerRequest>,
    ) -> Result<Response<v1::RemoveServerResponse>, Status> {
        let consensus = self.consensus.acting_for(parse::author(&request, "")?);
        let id = server_id(request.into_inner().id)?;
        consensus
            .remove_server(id)
            .await
            .map_err(refusal::membership)?;
        Ok(Response::new(v1::RemoveServerResponse {}))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let to = match request.into_inner().to {
            0 => None,
            id => Some(ServerId(id)),
        };
        let leader = self
            .consensus
            .transfer_leader(to)
            .await
            .map_err(refusal::membership)?;
        Ok(Response::new(v1::TransferLeaderResponse {
            leader: leader.0,
        }))
    }

    async fn digest(
        &self,
        _request: Request<v1::DigestRequest>,
    ) -> Result<Response<v1::DigestResponse>, Status> {
        let reader = self.consensus.reader().clone();
        let digest = tenure_storage::work::blocking(move || reader.digest()).await;
        let digest = digest.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(v1::DigestResponse {
            server: self.consensus.id().0,
            applied: digest.applied.0,
            revision: digest.revision.0,
            digest: digest.digest.to_string(),
        }))
    }

    async fn checkpoint(
        &self,
        _request: Request<v1::CheckpointRequest>,
    ) -> Result<Response<v1::CheckpointResponse>, Status> {
        let applied = self.consensus.checkpoint().await;
        let applied = applied
            .map_err(|why| refusal::invalid(format!("the checkpoint was not written: {why}")))?;
        Ok(Response::new(v1::CheckpointResponse { applied: applied.0 }))
    }

    type BackupStream = BoxStream<'static, Result<v1::BackupChunk, Status>>;

    async fn backup(
        &self,
        request: Request<v1::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let failed = |why| Status::internal(format!("the backup failed: {why}"));
        let passphrase =
            Some(request.into_inner().passphrase).filter(|passphrase| !passphrase.is_empty());
        let chunks =
            self.downloads
                .begin(self.consensus.clone(), self.reads.clone(), passphrase)?;
        Ok(Response::new(
            chunks
                .map_ok(|data| v1::BackupChunk { data })
                .map_err(failed)
                .boxed(),
        ))
    }

    async fn confirm_backup(
        &self,
        request: Request<v1::ConfirmBackupRequest>,
    ) -> Result<Response<v1::ConfirmBackupResponse>, Status> {
        let current_at = request.into_inner().current_at_ms;
        let age = Duration::from_millis(crate::clock::wall().0.saturating_sub(current_at));
        self.consensus.own_settings().note_backup(age);
        Ok(Response::new(v1::ConfirmBackupResponse {}))
    }

    async fn switchover(
        &self,
        request: Request<v1::SwitchoverRequest>,
    ) -> Result<Response<v1::MovedResponse>, Status> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        let moved = self.switch_over(author, request.into_inner()).await;
        moved.map(Response::new)
    }

    async fn restart(
        &self,
        request: Request<v1::RestartRequest>,
    ) -> Result<Response<v1::MovedResponse>, Status> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        let begun = self.restart_instance(author, request.into_inner()).await;
        begun.map(Response::new)
    }

    async fn verify(
        &self,
        request: Request<v1::VerifyDataRequest>,
    ) -> Result<Response<v1::MovedResponse>, Status> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        let begun = self.verify_replica(author, request.into_inner()).await;
        begun.map(Response::new)
    }

    async fn failover(
        &self,
        request: Request<v1::FailoverRequest>,
    ) -> Result<Response<v1::MovedResponse>, Status> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        let moved = self.fail_over(author, request.into_inner()).await;
        moved.map(Response::new)
    }

    async fn explain(
        &self,
        request: Request<v1::ExplainRequest>,
    ) -> Result<Response<v1::ExplainResponse>, Status> {
        let explained = self.explanation(request.into_inner()).await;
        explained.map(Response::new)
    }

    async fn what_if(
        &self,
        request: Request<v1::WhatIfRequest>,
    ) -> Result<Response<v1::WhatIfResponse>, Status> {
        let forecast = self
            .forecast(&crate::caller::Caller::of(&request), request.into_inner())
            .await;
        forecast.map(Response::new)
    }

    async fn receipts(
        &self,
        request: Request<v1::ReceiptsRequest>,
    ) -> Result<Response<v1::ReceiptsResponse>, Status> {
        let receipts = self.latest_receipts(request.into_inner()).await;
        receipts.map(Response::new)
    }

    async fn hearing(
        &self,
        request: Request<v1::HearingRequest>,
    ) -> Result<Response<v1::HearingResponse>, Status> {
        self.heard_nodes(request.into_inner())
            .await
            .map(Response::new)
    }
}
