//! Calls with bytes in place of messages.

use bytes::{Buf as _, BufMut as _, Bytes};
use tenure_proto::net::Channel;
use testkit::cluster::Cluster;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Status};

/// A codec that passes bytes through.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plain;

impl Codec for Plain {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Plain {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Plain {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Calls a method with these bytes as the request.
///
/// # Errors
/// The status that came back.
pub async fn call(
    channel: &Channel,
    method: &'static str,
    request: Bytes,
) -> Result<Bytes, Status> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    client
        .ready()
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let path = tonic::codegen::http::uri::PathAndQuery::from_static(method);
    client
        .unary(Request::new(request), path, Plain)
        .await
        .map(tonic::Response::into_inner)
}

/// A connection to a port of the cluster, as its administrator.
pub async fn connect(cluster: &Cluster, address: &str) -> Channel {
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}"));
    let connecting = cluster
        .admin()
        .security()
        .connect(&endpoint.expect("host:port"));
    connecting.await.expect("a connection")
}
