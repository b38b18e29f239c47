//! Plain HTTP for files, as `curl` speaks it.

use super::{SILENCE_MAX, json};
use crate::{Condition, Error, ErrorKind, Gateway, ItemKind, peer::id_of, stream};
use axum::body::Body;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, header};

/// Answers one request. `path` is decoded, and has no leading slash.
pub(super) async fn serve_http(
    gateway: &Gateway,
    path: &str,
    request: Request<Body>,
) -> Result<Response<Body>, Error> {
    let (head, body) = request.into_parts();
    let name = ItemKind::Files.name(path)?;
    let mut body = stream::with_idle_timeout(body, SILENCE_MAX).into_data_stream();
    match head.method {
        Method::GET | Method::HEAD => {
            let response = gateway.read(&name).await?;
            let version = id_of(&response)?.version;
            Ok(with_etag(response, version))
        }
        Method::PUT => {
            let written = gateway
                .write(&name, &mut body, None, condition(&head.headers)?)
                .await?;
            Ok(with_etag(json(&written)?, written.version))
        }
        Method::DELETE => {
            gateway.remove(&name, condition(&head.headers)?).await?;
            let mut response = Response::default();
            *response.status_mut() = StatusCode::NO_CONTENT;
            Ok(response)
        }
        other => Err(ErrorKind::Invalid.error(format!(
            "the method {other} is not supported. Use GET, HEAD, PUT or DELETE"
        ))),
    }
}

fn with_etag(mut response: Response<Body>, version: u64) -> Response<Body> {
    if let Ok(etag) = format!("\"{version}\"").parse() {
        response.headers_mut().insert(header::ETAG, etag);
    }
    response
}

/// A header that is ignored would let a write replace what its caller meant to keep.
fn condition(headers: &HeaderMap) -> Result<Condition, Error> {
    let unsupported = || {
        ErrorKind::Invalid.error(
        "the request has a range or a condition that is not supported. A file is always written as a whole, with \
         either `If-Match: \"VERSION\"`, `If-None-Match: *` or no condition",
    )
    };
    if headers.contains_key(header::CONTENT_RANGE)
        || headers.contains_key(header::IF_UNMODIFIED_SINCE)
    {
        return Err(unsupported());
    }
    let unquoted = |name| {
        let value = headers.get(name)?;
        Some(value.to_str().unwrap_or_default().trim_matches('"'))
    };
    match (unquoted(header::IF_MATCH), unquoted(header::IF_NONE_MATCH)) {
        (None, None) => Ok(Condition::Any),
        (None, Some("*")) => Ok(Condition::Absent),
        (Some(version), None) => version
            .parse()
            .map(Condition::Version)
            .map_err(|_| unsupported()),
        _ => Err(unsupported()),
    }
}
