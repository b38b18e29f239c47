//! Maps each request type to its gRPC method.

use crate::servers::Server;
use futures_util::future::BoxFuture;
use tenure_proto::v1;
use tonic::{Response, Status};

/// A request with one answer.
pub(crate) trait Request: Clone {
    type Answer;

    /// Sends the request.
    ///
    /// Rust compiles an `async fn` in each program that awaits it. Without the box, each program
    /// would compile the HTTP client again for each of these calls.
    fn send(self, to: &Server) -> BoxFuture<'static, Result<Self::Answer, Status>>;
}

macro_rules! requests {
    ($($service:ident.$method:ident($request:ident) -> $answer:ident;)*) => {$(
        impl Request for v1::$request {
            type Answer = v1::$answer;

            fn send(self, to: &Server) -> BoxFuture<'static, Result<v1::$answer, Status>> {
                let mut client = to.$service();
                Box::pin(async move { client.$method(self).await.map(Response::into_inner) })
            }
        }
    )*};
}

requests! {
    access.confirm(ConfirmRequest) -> AccessChanged;
    access.enrol(EnrolRequest) -> Issued;
    access.invite(InviteRequest) -> InviteResponse;
    access.sponsor(SponsorRequest) -> Issued;
    access.key_proxy(KeyProxyRequest) -> Issued;
    access.renew(RenewRequest) -> Issued;
    access.revoke(RevokeRequest) -> AccessChanged;
    access.rotate_ca(RotateCaRequest) -> AccessChanged;
    access.set_rights(SetRightsRequest) -> AccessChanged;
    access.standing(StandingRequest) -> StandingResponse;
    access.who(WhoRequest) -> WhoResponse;
    admin.add_server(AddServerRequest) -> AddServerResponse;
    admin.checkpoint(CheckpointRequest) -> CheckpointResponse;
    admin.confirm_backup(ConfirmBackupRequest) -> ConfirmBackupResponse;
    admin.digest(DigestRequest) -> DigestResponse;
    admin.explain(ExplainRequest) -> ExplainResponse;
    admin.failover(FailoverRequest) -> MovedResponse;
    admin.hearing(HearingRequest) -> HearingResponse;
    admin.history(HistoryRequest) -> HistoryResponse;
    admin.plan(PlanRequest) -> PlanResponse;
    admin.raft_status(RaftStatusRequest) -> RaftStatusResponse;
    admin.receipts(ReceiptsRequest) -> ReceiptsResponse;
    admin.remove_server(RemoveServerRequest) -> RemoveServerResponse;
    admin.restart(RestartRequest) -> MovedResponse;
    admin.status(StatusRequest) -> StatusResponse;
    admin.switchover(SwitchoverRequest) -> MovedResponse;
    admin.transfer_leader(TransferLeaderRequest) -> TransferLeaderResponse;
    admin.verify(VerifyDataRequest) -> MovedResponse;
    admin.what_if(WhatIfRequest) -> WhatIfResponse;
    copies.accept(AcceptCopiesRequest) -> ReportCopiesResponse;
    copies.admit(AdmitRequest) -> AdmitResponse;
    copies.empty_storage_node(EmptyStorageNodeRequest) -> EmptyStorageNodeResponse;
    copies.list(ListItemsRequest) -> ListItemsResponse;
    copies.locate(LocateRequest) -> LocateResponse;
    copies.obstacles(ObstaclesRequest) -> ObstaclesResponse;
    copies.place(PlaceItemsRequest) -> PlaceItemsResponse;
    copies.rebalance(RebalanceRequest) -> RebalanceResponse;
    copies.remove(RemoveItemsRequest) -> RemoveItemsResponse;
    copies.report(ReportCopiesRequest) -> ReportCopiesResponse;
    copies.status(CopiesStatusRequest) -> CopiesStatusResponse;
    copies.verify(VerifyRequest) -> VerifyResponse;
}

impl Request for v1::BackupRequest {
    type Answer = tonic::Streaming<v1::BackupChunk>;

    fn send(self, to: &Server) -> BoxFuture<'static, Result<Self::Answer, Status>> {
        let mut client = to.admin();
        Box::pin(async move { client.backup(self).await.map(Response::into_inner) })
    }
}

/// The frequent requests. A busy client sends them on one stream.
macro_rules! frequent {
    ($($method:ident($request:ident) -> $answer:ident;)*) => {$(
        impl Request for v1::$request {
            type Answer = v1::$answer;

            fn send(self, to: &Server) -> BoxFuture<'static, Result<v1::$answer, Status>> {
                to.calls().$method(self)
            }
        }
    )*};
}

frequent! {
    execute(ExecuteRequest) -> ExecuteResponse;
    get_instance(GetInstanceRequest) -> GetInstanceResponse;
    resolve(ResolveRequest) -> ResolveResponse;
}
