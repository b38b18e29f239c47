//! A gRPC channel that survives any answer.
//!
//! tonic 0.14 panics if the details of a status are not Base64, and a panic ends a release build.
//! Without this wrapper, whoever answers a call could end the caller, such as a replica's agent
//! that the primary's agent asks for a pledge.

use std::pin::Pin;
use std::task::{Context, Poll};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use http_body_util::BodyExt;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::{Status, transport};

/// A connection for gRPC clients. Clones share it. A status whose details are malformed arrives
/// without them.
#[derive(Debug, Clone)]
pub struct Channel {
    inner: transport::Channel,
    /// The value of [`RELAY_HEADER`] in each request.
    relay_to: Option<HeaderValue>,
}

/// The header with the API address of the server that is to answer a call. Another server of the
/// group that receives the call passes it on.
pub const RELAY_HEADER: &str = "tenure-relay-to";

impl Channel {
    /// The same connection, whose calls are for the server with this API address.
    #[must_use]
    pub fn relayed_to(&self, api: &tenure_core::values::Endpoint) -> Self {
        let (inner, relay_to) = (self.inner.clone(), api.as_str().try_into().ok());
        Self { inner, relay_to }
    }
}

impl From<transport::Channel> for Channel {
    fn from(inner: transport::Channel) -> Self {
        Self {
            inner,
            relay_to: None,
        }
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = transport::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(api) = &self.relay_to {
            request.headers_mut().insert(RELAY_HEADER, api.clone());
        }
        let response = self.inner.call(request);
        Box::pin(async move {
            let (mut head, body) = response.await?.into_parts();
            remove_malformed_details(&mut head.headers);
            let body = body.map_frame(|mut frame| {
                if let Some(trailers) = frame.trailers_mut() {
                    remove_malformed_details(trailers);
                }
                frame
            });
            Ok(Response::from_parts(head, Body::new(body)))
        })
    }
}

fn remove_malformed_details(headers: &mut HeaderMap) {
    if let Some(details) = headers.get(Status::GRPC_STATUS_DETAILS)
        && BASE64_STANDARD_NO_PAD.decode(details).is_err()
        && BASE64_STANDARD.decode(details).is_err()
    {
        headers.remove(Status::GRPC_STATUS_DETAILS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{RaftStatusRequest, admin_client::AdminClient};
    use hyper::body::Frame;
    use hyper_util::rt::{TokioExecutor, TokioIo};

    fn in_head(status: HeaderMap) -> Response<Body> {
        let mut response = Response::new(Body::empty());
        *response.headers_mut() = status;
        response
    }

    fn in_trailers(status: HeaderMap) -> Response<Body> {
        let frames = tokio_stream::iter([Ok::<_, Status>(Frame::trailers(status))]);
        Response::new(Body::new(http_body_util::StreamBody::new(frames)))
    }

    /// A channel to a server that refuses each call with these details.
    async fn refusing(details: &str, place: fn(HeaderMap) -> Response<Body>) -> Channel {
        let status = HeaderMap::from_iter([
            (Status::GRPC_STATUS, 5.into()),
            (Status::GRPC_STATUS_DETAILS, details.parse().unwrap()),
        ]);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let connection = TokioIo::new(listener.accept().await.unwrap().0);
            let answer = |_| std::future::ready(Ok::<_, Status>(place(status.clone())));
            hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                .serve_connection(connection, hyper::service::service_fn(answer))
                .await
        });
        crate::net::connect_lazy(&url.parse().unwrap())
    }

    #[tokio::test]
    async fn a_status_arrives_whatever_its_details_are() {
        for place in [in_head, in_trailers] {
            for (sent, received) in [("YQ", "a"), ("YQ==", "a"), ("!", ""), ("Y", ""), ("YR", "")] {
                let mut client = AdminClient::new(refusing(sent, place).await);
                let status = client.raft_status(RaftStatusRequest {}).await.unwrap_err();
                assert_eq!(
                    (status.code(), status.details()),
                    (tonic::Code::NotFound, received.as_bytes())
                );
            }
        }
    }

    /// Once this fails, the wrapper can go.
    #[tokio::test]
    #[should_panic(expected = "expected base64")]
    async fn tonic_still_needs_the_wrapper() {
        let bare = refusing("!", in_head).await.inner;
        let _status = AdminClient::new(bare)
            .raft_status(RaftStatusRequest {})
            .await;
    }
}
