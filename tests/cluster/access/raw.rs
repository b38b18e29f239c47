//! Calls any gRPC method with any bytes, as an attacker would.

use bytes::{Buf, BufMut, Bytes};
use futures::stream;
use tenure_client::Credentials;
use tenure_core::values::NodeId;
use tenure_proto::net::Channel;
use tenure_proto::net::Security;
use tenure_proto::v1;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Endpoint;
use tonic::{Request, Status};

pub fn channel(to: impl std::fmt::Display, security: &Security) -> Channel {
    security.connect_lazy(&Endpoint::from_shared(format!("http://{to}")).expect("an address"))
}

pub fn security(credentials: &Credentials) -> Security {
    testkit::cluster::admin::security_of(credentials).expect("a credentials file")
}

/// Sends messages, and returns the first answer.
pub async fn call(
    channel: Channel,
    method: &str,
    messages: Vec<Vec<u8>>,
) -> Result<Option<Bytes>, Status> {
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready()
        .await
        .map_err(|error| Status::from_error(error.into()))?;
    let path = format!("/{method}").parse().expect("a path");
    let answers = grpc
        .streaming(Request::new(stream::iter(messages)), path, Raw)
        .await?;
    answers.into_inner().message().await
}

/// Announces a message of nearly 4 MiB, and waits for the refusal without sending it.
pub async fn unfinished(mut channel: Channel, method: &str) -> Status {
    use futures::StreamExt;
    use tonic::codegen::{Service, http};
    let header = hyper::body::Frame::data(Bytes::from_static(&[0, 0, 0x3f, 0, 0]));
    let frames = stream::iter([Ok::<_, Status>(header)]).chain(stream::pending());
    let body = tonic::body::Body::new(http_body_util::StreamBody::new(frames));
    let request = http::Request::post(format!("/{method}"))
        .body(body)
        .expect("a request");
    std::future::poll_fn(|context| channel.poll_ready(context))
        .await
        .expect("a channel");
    let answer = channel.call(request).await.expect("an answer");
    Status::from_header_map(answer.headers()).expect("a refusal")
}

/// The first message of a session that is newer than any other.
pub fn hello(node: NodeId) -> v1::MemberMessage {
    let member = Some(v1::Member {
        node: node.0,
        incarnation: 1,
    });
    let hello = v1::Hello {
        member,
        session: u64::MAX,
        ..v1::Hello::default()
    };
    v1::MemberMessage {
        kind: Some(v1::member_message::Kind::Hello(hello)),
    }
}

struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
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

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}
