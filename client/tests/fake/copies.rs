//! The service `Copies`. It refuses every report, as it would after another writer had come.

use super::Server;
use tenure_proto::v1::{self, copies_server::Copies, report_copies_response};
use tonic::{Request, Response, Status};

type Answer<T> = Result<Response<T>, Status>;

macro_rules! service {
    ($($call:ident($request:ident) -> $response:ident,)*) => {
        #[tonic::async_trait]
        impl Copies for Server {
            async fn report(&self, _: Request<v1::ReportCopiesRequest>) -> Answer<v1::ReportCopiesResponse> {
                if self.shared.lock().mishaps.pop_front().is_some() {
                    return Err(Status::unavailable("the connection broke"));
                }
                let refusal = v1::Reason { code: "changed".to_owned(), ..Default::default() };
                let result = report_copies_response::Result { refusal: Some(refusal), ..Default::default() };
                Ok(Response::new(v1::ReportCopiesResponse { header: None, items: vec![result] }))
            }

            $(async fn $call(&self, _: Request<v1::$request>) -> Answer<v1::$response> {
                Err(Status::unimplemented("no test calls this"))
            })*
        }
    };
}

service! {
    place(PlaceItemsRequest) -> PlaceItemsResponse,
    remove(RemoveItemsRequest) -> RemoveItemsResponse,
    locate(LocateRequest) -> LocateResponse,
    list(ListItemsRequest) -> ListItemsResponse,
    status(CopiesStatusRequest) -> CopiesStatusResponse,
    obstacles(ObstaclesRequest) -> ObstaclesResponse,
    verify(VerifyRequest) -> VerifyResponse,
    rebalance(RebalanceRequest) -> RebalanceResponse,
    empty_storage_node(EmptyStorageNodeRequest) -> EmptyStorageNodeResponse,
    accept(AcceptCopiesRequest) -> ReportCopiesResponse,
    admit(AdmitRequest) -> AdmitResponse,
}
