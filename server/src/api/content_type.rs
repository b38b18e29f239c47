//! Tells gRPC and event streams from other HTTP.

use axum::http::{HeaderMap, header};

pub(super) fn has_type(headers: &HeaderMap, wanted: &str) -> bool {
    let given = headers.get(header::CONTENT_TYPE);
    given.is_some_and(|given| given.as_bytes().starts_with(wanted.as_bytes()))
}
