//! HTTP requests through hyper's client, which the product also uses. The product's
//! [`tenure_proto::net::request`] never reads a body, and tests need it.

use std::fmt::Display;
use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper::{Request, Response, header};
use hyper_util::rt::TokioIo;
use tenure_proto::net::{Security, Wire};

/// Fetches a page without TLS. It has no time limit.
///
/// # Errors
/// Nobody listens at the address, the page is not UTF-8, or [`exchange`] fails.
pub async fn get(address: impl Display, path: &str) -> io::Result<Response<String>> {
    let address = address.to_string();
    let request = Request::get(path).header(header::HOST, &address);
    let request = request.body(Bytes::new()).map_err(io::Error::other)?;
    let wire = Security::Plain.open(&address).await?;
    let (head, body) = exchange(wire, request).await?.into_parts();
    let page = String::from_utf8(body.into()).map_err(io::Error::other)?;
    Ok(Response::from_parts(head, page))
}

/// Sends one request over an open connection, and reads the whole answer. It has no time limit.
///
/// # Errors
/// The connection breaks, or the answer is cut short or is not HTTP.
pub async fn exchange(over: impl Wire, request: Request<Bytes>) -> io::Result<Response<Bytes>> {
    let handshake = http1::handshake(TokioIo::new(over));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    let mut answer = std::pin::pin!(async {
        let answer = sender.send_request(request.map(Full::new)).await?;
        let (head, body) = answer.into_parts();
        let body = body.collect().await?.to_bytes();
        hyper::Result::Ok(Response::from_parts(head, body))
    });
    let answer = tokio::select! {
        answer = &mut answer => answer,
        // The answer may have arrived together with the end of the connection.
        _ = connection => answer.await,
    };
    answer.map_err(io::Error::other)
}
