//! Connects to another server and checks its identity.

use std::time::Duration;

use tenure_core::values::ServerId;
use tenure_proto::net::{Channel, Security};
use tenure_proto::raft as pb;
use tenure_proto::raft::raft_client::RaftClient;
use tenure_proto::v1::{self, admin_client::AdminClient};
use tokio::time::timeout;
use tonic::transport::Endpoint;

use super::MESSAGE_MAX;
use super::error::LinkError;
use super::peers::{Hello, Peers};

/// Time limit for the TCP connection and its TLS handshake: servers are close together.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// Time limit for a server's hello. The server answers without touching its disk.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);
/// After this long without data the connection sends a keepalive ping.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit for the answer to the ping.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Bytes that may be in flight on one stream.
const STREAM_WINDOW: u32 = 8 << 20;
/// Bytes that may be in flight on all streams of a connection.
const CONNECTION_WINDOW: u32 = 32 << 20;

/// Accepts only server `target` at the other end.
fn security(peers: &Peers, target: u64) -> Security {
    let access = peers.access.as_ref();
    access
        .map(|access| access.to_server(ServerId(target)))
        .unwrap_or_default()
}

/// The settings of a connection to another server.
fn endpoint(address: &str) -> Result<Endpoint, LinkError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| {
            LinkError::Unreachable(format!("{address} is not a valid address ({error})"))
        })?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    Ok(endpoint)
}

/// A channel that connects on first use, and again after a failure.
pub(super) fn lazily(peers: &Peers, target: u64, address: &str) -> Result<Channel, LinkError> {
    Ok(security(peers, target).connect_lazy(&endpoint(address)?))
}

/// Opens a connection.
async fn connect(peers: &Peers, target: u64, address: &str) -> Result<Channel, LinkError> {
    // The endpoint's own limit does not cover the HTTP/2 handshake.
    timeout(
        HELLO_TIMEOUT,
        security(peers, target).connect(&endpoint(address)?),
    )
    .await
    .map_err(|_| LinkError::Unreachable(format!("{address} does not answer")))?
    .map_err(|error| LinkError::Unreachable(format!("{address}: {}", deepest(&error))))
}

/// The innermost error: "connection refused" says more than "transport error".
fn deepest(error: &(dyn std::error::Error + 'static)) -> String {
    let mut deepest = error;
    while let Some(source) = deepest.source() {
        deepest = source;
    }
    deepest.to_string()
}

/// Connects, and asks the server to identify itself.
pub(super) async fn hello(
    peers: &Peers,
    target: u64,
    address: &str,
) -> Result<(RaftClient<Channel>, Hello), LinkError> {
    let mut client = RaftClient::new(connect(peers, target, address).await?)
        .max_decoding_message_size(MESSAGE_MAX)
        .max_encoding_message_size(MESSAGE_MAX);
    let request = pb::HelloRequest {
        identity: Some(peers.identity(target)),
    };
    let answer = timeout(HELLO_TIMEOUT, client.hello(request))
        .await
        .map_err(|_| {
            LinkError::Unreachable(format!(
                "{address} accepts connections, but does not answer the \
         handshake"
            ))
        })?
        .map_err(|status| refused(address, &status))?
        .into_inner();
    let hello = peers
        .check_answerer(target, &answer)
        .map_err(|refusal| LinkError::Refused(format!("at {address}, {refusal}")))?;
    Ok((client, hello))
}

/// Connects, and asks which keys of CAs the server has.
pub(super) async fn keys(
    peers: &Peers,
    target: u64,
    address: &str,
    request: pb::KeysRequest,
) -> Result<pb::KeysResponse, LinkError> {
    let mut client = RaftClient::new(connect(peers, target, address).await?);
    let answer = timeout(HELLO_TIMEOUT, client.keys(request))
        .await
        .map_err(|_| LinkError::Unreachable(format!("{address} does not answer")))?;
    Ok(answer
        .map_err(|status| refused(address, &status))?
        .into_inner())
}

/// Connects to an API, checks which server it belongs to, and returns what that server says of
/// itself.
pub(super) async fn api(
    peers: &Peers,
    target: u64,
    address: &str,
) -> Result<v1::RaftStatusResponse, LinkError> {
    let client = AdminClient::new(connect(peers, target, address).await?);
    let mut client = client.max_decoding_message_size(MESSAGE_MAX);
    let answer = timeout(HELLO_TIMEOUT, client.raft_status(v1::RaftStatusRequest {}))
        .await
        .map_err(|_| LinkError::Unreachable(format!("{address} does not report its status")))?
        .map_err(|status| {
            LinkError::Refused(format!(
                "{address} did not report its status ({})",
                status.message()
            ))
        })?
        .into_inner();
    peers
        .check_found(target, &answer.cluster, answer.server)
        .map_err(|refusal| LinkError::Refused(format!("at {address}, {refusal}")))?;
    Ok(answer)
}

/// Distinguishes a refusal from a temporary failure.
pub(super) fn refused(address: &str, status: &tonic::Status) -> LinkError {
    let why = format!("{address}: {}", status.message());
    if status.code() == tonic::Code::PermissionDenied {
        LinkError::Refused(why)
    } else {
        LinkError::Unreachable(why)
    }
}
