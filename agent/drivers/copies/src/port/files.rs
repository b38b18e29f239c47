//! Plain HTTP for files, as `curl` speaks it.

use super::{Caller, SILENCE_MAX, json};
use crate::{
    Condition, Error, ErrorKind, Gateway, ItemKind,
    gateway::SESSION_HEADER,
    local_store::ByteRange,
    peer::{ItemRequest, id_of},
    stream,
};
use axum::body::Body;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, header, http::request::Parts};
use tenure_core::access::ItemRight;
use tenure_core::copies::ItemName;

/// Answers one request. `path` is decoded, and has no leading slash.
pub(super) async fn serve_http(
    gateway: &Gateway,
    caller: &Caller<'_>,
    path: &str,
    request: Request<Body>,
) -> Result<Response<Body>, Error> {
    let (head, body) = request.into_parts();
    let name = ItemKind::Files.name(path)?;
    match head.method {
        Method::GET | Method::HEAD => get(gateway, &name, &head).await,
        Method::PUT => {
            caller.require(ItemRight::Write).await?;
            let silence_max = if head.headers.contains_key(SESSION_HEADER) {
                stream::IDLE_MAX
            } else {
                SILENCE_MAX
            };
            let mut body = stream::with_idle_timeout(body, silence_max).into_data_stream();
            let written = gateway
                .write(&name, &mut body, None, condition(&head.headers)?)
                .await?;
            Ok(with_etag(json(&written)?, written.version))
        }
        Method::DELETE => delete(gateway, caller, &name, &head.headers).await,
        other => Err(ErrorKind::Invalid.error(format!(
            "the method {other} is not supported. Use GET, HEAD, PUT or DELETE"
        ))),
    }
}

pub(super) async fn delete(
    gateway: &Gateway,
    caller: &Caller<'_>,
    name: &ItemName,
    headers: &HeaderMap,
) -> Result<Response<Body>, Error> {
    caller.require(ItemRight::Write).await?;
    gateway
        .remove_from_catalog(name, condition(headers)?)
        .await?;
    tracing::info!(item = %name, by = caller.name(""), "an item was removed");
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NO_CONTENT;
    Ok(response)
}

/// Answers with the file or a range of it, unless a condition says otherwise (RFC 9110, 13.2.2).
async fn get(gateway: &Gateway, name: &ItemName, head: &Parts) -> Result<Response<Body>, Error> {
    let text = |name| {
        head.headers
            .get(name)
            .map(|header| header.to_str().unwrap_or_default())
    };
    // No file has the version 0, so a date or a weak tag in `If-Range` gets the whole file.
    let only_of = text(header::IF_RANGE).map(|tag| tag.trim_matches('"').parse().unwrap_or(0));
    let mut response = match text(header::RANGE)
        .and_then(ByteRange::parse)
        .filter(|_| head.method == Method::GET)
    {
        Some(range) => {
            gateway
                .ask_fresh(
                    name,
                    |at, _| ItemRequest::ReadRange { at, range, only_of },
                    Body::empty,
                )
                .await?
        }
        None => gateway.read(name).await?,
    };
    let version = id_of(&response)?.version;
    let tags = |name| {
        head.headers
            .get_all(name)
            .iter()
            .flat_map(|header| header.to_str().unwrap_or_default().split(','))
            .map(str::trim)
    };
    let is_current = |tag: &str| tag == "*" || tag.trim_matches('"').parse() == Ok(version);
    if head.headers.contains_key(header::IF_MATCH) && !tags(header::IF_MATCH).any(is_current) {
        return Err(ErrorKind::Unexpected.error(format!(
            "{name} is at version {version}, which `If-Match` does not name"
        )));
    }
    if tags(header::IF_NONE_MATCH).any(|tag| is_current(tag.trim_start_matches("W/"))) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        *response.body_mut() = Body::empty();
        response.headers_mut().remove(header::CONTENT_LENGTH);
        response.headers_mut().remove(header::CONTENT_RANGE);
    } else if let Some(range) = response.headers().get(header::CONTENT_RANGE) {
        let is_outside = range.as_bytes().starts_with(b"bytes */");
        *response.status_mut() = if is_outside {
            StatusCode::RANGE_NOT_SATISFIABLE
        } else {
            StatusCode::PARTIAL_CONTENT
        };
    }
    response.headers_mut().insert(
        header::ACCEPT_RANGES,
        header::HeaderValue::from_static("bytes"),
    );
    Ok(with_etag(response, version))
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
    if let Some(name) = ["content-md5", "content-digest", "repr-digest", "digest"]
        .into_iter()
        .find(|name| headers.contains_key(*name))
    {
        return Err(ErrorKind::Invalid.error(format!(
            "the header {name} is not checked, so nothing was changed. Leave it out, and compare the BLAKE3 checksum in the response"
        )));
    }
    let unquoted = |name| {
        let value = headers.get(name)?;
        Some(value.to_str().unwrap_or_default().trim_matches('"'))
    };
    match (unquoted(header::IF_MATCH), unquoted(header::IF_NONE_MATCH)) {
        (None, None) => Ok(Condition::Any),
        (None, Some("*")) => Ok(Condition::Absent),
        (Some("*"), None) => Ok(Condition::Present),
        (Some(version), None) => version
            .parse()
            .map(Condition::Version)
            .map_err(|_| unsupported()),
        _ => Err(unsupported()),
    }
}
