//! Reads and writes the copies of other nodes over HTTP. Received data are compared with their checksum.

use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::HeaderValue;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tenure_client::Endpoint;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::files::{DATA_BYTES_MAX, Sum};

/// Time limit for a connection to a node.
const CONNECT_WITHIN: Duration = Duration::from_millis(500);
/// Time limit for sending one copy.
pub const DONE_WITHIN: Duration = Duration::from_secs(10);

/// Time limit for reading or writing an item through a node, with all retries of that node.
const ITEM_WITHIN: Duration = Duration::from_secs(20);

/// The header with the version of the data.
pub const VERSION: &str = "x-item-version";
/// The header with the checksum of the data.
pub const CHECKSUM: &str = "x-item-checksum";

/// Characters of a name that a path contains unchanged.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/');

/// Why a request to another node failed. A retry is safe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    /// The node did not answer in time.
    #[error("{at} cannot be reached: {why}")]
    Silent {
        /// The node's endpoint.
        at: Endpoint,
        /// Why the request got no answer.
        why: String,
    },
    /// The node does not have this version.
    #[error("{at} has no such version: {why}")]
    Absent {
        /// The node's endpoint.
        at: Endpoint,
        /// The node's answer.
        why: String,
    },
    /// The node has other data under this version.
    #[error("{at} has other data under this version; its latest version is {latest}")]
    Taken {
        /// The node's endpoint.
        at: Endpoint,
        /// The node's latest version.
        latest: u64,
    },
    /// The node sent other data than expected.
    #[error("{at} sent data with checksum {found}, expected {expected}")]
    Differs {
        /// The node's endpoint.
        at: Endpoint,
        /// The checksum of the received data.
        found: Sum,
        /// The expected checksum.
        expected: Sum,
    },
    /// The node refused the request, or failed.
    #[error("{at} answered {status}: {why}")]
    Refused {
        /// The node's endpoint.
        at: Endpoint,
        /// The HTTP status.
        status: u16,
        /// The node's answer.
        why: String,
    },
}

/// The path of an item below a root such as `/items/`.
#[must_use]
pub fn path(root: &str, item: &str) -> String {
    format!("{root}{}", utf8_percent_encode(item, PLAIN))
}

/// Reads a copy, and compares it with its checksum if that is known. Fails after `within`.
///
/// # Errors
/// [`RemoteError`] when the node is unreachable, lacks the version, refuses, or sends damaged data.
pub async fn fetch(
    at: &Endpoint,
    item: &str,
    version: u64,
    expected: Option<Sum>,
    within: Duration,
) -> Result<Bytes, RemoteError> {
    let target = target(item, version);
    let data = send(at, Method::GET, &target, None, within).await?;
    let found = Sum::of(&data);
    match expected.filter(|expected| *expected != found) {
        None => Ok(data),
        Some(expected) => Err(RemoteError::Differs {
            at: at.clone(),
            found,
            expected,
        }),
    }
}

/// Writes a copy. The copy is durable when this returns `Ok`.
///
/// # Errors
/// [`RemoteError`] when the node is unreachable, refuses, or has other data under this version.
pub async fn store(
    at: &Endpoint,
    item: &str,
    version: u64,
    sum: Sum,
    data: Bytes,
) -> Result<(), RemoteError> {
    let (target, body) = (target(item, version), Some((data, sum)));
    let sent = send(at, Method::PUT, &target, body, DONE_WITHIN).await;
    sent.map(drop)
}

/// Tells a node which version an item has now, so that the node deletes earlier ones.
///
/// # Errors
/// [`RemoteError`]. The node's next sweep deletes the earlier versions anyway.
pub async fn settle(at: &Endpoint, item: &str, version: u64) -> Result<(), RemoteError> {
    let target = target(item, version);
    let sent = send(at, Method::POST, &target, None, DONE_WITHIN).await;
    sent.map(drop)
}

/// Reads an item through any node. Returns the item's version and data.
///
/// # Errors
/// [`RemoteError`]; [`RemoteError::Absent`] when there is no such item.
pub async fn get_item(at: &Endpoint, item: &str) -> Result<(u64, Bytes), RemoteError> {
    let target = path("/items/", item);
    let got = request(at, Method::GET, &target, None, ITEM_WITHIN).await?;
    Ok((got.version.unwrap_or(0), got.body))
}

/// Writes an item through any node. Returns the item's new version.
///
/// # Errors
/// [`RemoteError`]. Unless this is [`RemoteError::Absent`], the item may have been written. Writing the same data again
/// is harmless.
pub async fn put_item(at: &Endpoint, item: &str, data: Bytes) -> Result<u64, RemoteError> {
    let (target, sum) = (path("/items/", item), Sum::of(&data));
    let put = request(at, Method::PUT, &target, Some((data, sum)), ITEM_WITHIN).await?;
    Ok(put.version.unwrap_or(0))
}

/// Deletes an item through any node.
///
/// # Errors
/// [`RemoteError`]; [`RemoteError::Absent`] when there is no such item.
pub async fn delete_item(at: &Endpoint, item: &str) -> Result<(), RemoteError> {
    let target = path("/items/", item);
    let deleted = request(at, Method::DELETE, &target, None, ITEM_WITHIN).await;
    deleted.map(drop)
}

fn target(item: &str, version: u64) -> String {
    format!("{}?version={version}", path("/copies/", item))
}

/// A node's answer.
struct Answer {
    status: StatusCode,
    /// The version of the data, or the node's latest version.
    version: Option<u64>,
    body: Bytes,
}

async fn send(
    at: &Endpoint,
    method: Method,
    target: &str,
    body: Option<(Bytes, Sum)>,
    within: Duration,
) -> Result<Bytes, RemoteError> {
    let answer = request(at, method, target, body, within).await;
    answer.map(|answer| answer.body)
}

/// Sends one request over a new connection.
async fn request(
    at: &Endpoint,
    method: Method,
    target: &str,
    body: Option<(Bytes, Sum)>,
    within: Duration,
) -> Result<Answer, RemoteError> {
    let silent = |why: String| RemoteError::Silent {
        at: at.clone(),
        why,
    };
    let answer = match timeout(within, exchange(at, method, target, body)).await {
        Ok(answered) => answered.map_err(silent)?,
        Err(_) => return Err(silent(format!("no answer within {within:?}"))),
    };
    let why = || {
        let text = String::from_utf8_lossy(&answer.body);
        text.chars().take(300).collect::<String>().trim().to_owned()
    };
    let at = at.clone();
    match answer.status {
        StatusCode::OK | StatusCode::CREATED | StatusCode::NO_CONTENT => Ok(answer),
        StatusCode::NOT_FOUND => Err(RemoteError::Absent { at, why: why() }),
        StatusCode::CONFLICT => Err(RemoteError::Taken {
            at,
            latest: answer.version.unwrap_or(0),
        }),
        other => Err(RemoteError::Refused {
            at,
            status: other.as_u16(),
            why: why(),
        }),
    }
}

async fn exchange(
    at: &Endpoint,
    method: Method,
    target: &str,
    body: Option<(Bytes, Sum)>,
) -> Result<Answer, String> {
    let connected = timeout(CONNECT_WITHIN, TcpStream::connect(at.as_str())).await;
    let stream = connected.map_err(|_| format!("no connection within {CONNECT_WITHIN:?}"))?;
    let stream = stream.map_err(|why| why.to_string())?;
    stream.set_nodelay(true).map_err(|why| why.to_string())?;
    let opened = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = opened.map_err(|why| why.to_string())?;
    let mut request = Request::builder()
        .method(method)
        .uri(target)
        .header(hyper::header::HOST, at.as_str())
        .header(hyper::header::CONNECTION, "close");
    let mut data = Bytes::new();
    if let Some((body, sum)) = body {
        request = request.header(CHECKSUM, sum.to_string());
        data = body;
    }
    let request = request
        .body(Full::new(data))
        .map_err(|why| why.to_string())?;
    let answered = async {
        let answer = sender.send_request(request).await;
        let answer = answer.map_err(|why| why.to_string())?;
        let (head, body) = answer.into_parts();
        let body = Limited::new(body, DATA_BYTES_MAX).collect().await;
        let body = body.map_err(|why| why.to_string())?.to_bytes();
        Ok(Answer {
            status: head.status,
            version: head.headers.get(VERSION).and_then(number),
            body,
        })
    };
    tokio::pin!(answered, connection);
    // The connection makes progress only while it is polled.
    tokio::select! {
        answer = &mut answered => answer,
        ended = &mut connection => match ended {
            Ok(()) => answered.await,
            Err(why) => Err(why.to_string()),
        },
    }
}

fn number(value: &HeaderValue) -> Option<u64> {
    value.to_str().ok()?.parse().ok()
}
