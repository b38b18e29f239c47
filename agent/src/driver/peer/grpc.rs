//! Asks a peer through `grpc.health.v1.Health`, the standard health service of gRPC.

use hyper::Uri;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tenure_core::values::Endpoint;
use tenure_proto::net::Wire;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// Why a check over gRPC has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum GrpcError {
    #[error("the address cannot be used for gRPC ({0})")]
    Address(#[from] hyper::http::uri::InvalidUri),
    #[error("HTTP/2 failed ({0})")]
    Transport(#[from] hyper::Error),
    #[error("the gRPC health check failed with {:?} ({})", .0.code(), .0.message())]
    Call(#[from] tonic::Status),
    #[error("the gRPC health check returned {}", .0.as_str_name())]
    NotServing(ServingStatus),
}

pub(super) async fn check(
    wire: Box<dyn Wire>,
    endpoint: &Endpoint,
    service: &str,
    is_secure: bool,
) -> Result<(), GrpcError> {
    let scheme = if is_secure { "https" } else { "http" };
    let origin: Uri = format!("{scheme}://{endpoint}").parse()?;
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(wire)).await?;
    // It ends once `sender` is dropped.
    tokio::spawn(connection);
    let send = tower::service_fn(move |request| sender.clone().send_request(request));
    let request = HealthCheckRequest {
        service: service.to_owned(),
    };
    let answer = HealthClient::with_origin(send, origin)
        .check(request)
        .await?;
    match answer.get_ref().status() {
        ServingStatus::Serving => Ok(()),
        other @ (ServingStatus::Unknown
        | ServingStatus::NotServing
        | ServingStatus::ServiceUnknown) => Err(GrpcError::NotServing(other)),
    }
}
