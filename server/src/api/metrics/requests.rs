//! Counts and logs the requests on the API port.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use tonic::Code;
use tracing::{Instrument, Span};

use crate::meters::{Meters, OTHER};
use crate::spans;

/// The names of gRPC's codes, by number.
#[rustfmt::skip]
const CODES: [&str; 17] = [
    "ok", "cancelled", "unknown", "invalid_argument", "deadline_exceeded", "not_found", "already_exists",
    "permission_denied", "resource_exhausted", "failed_precondition", "aborted", "out_of_range", "unimplemented",
    "internal", "unavailable", "data_loss", "unauthenticated",
];

/// Counts a request when its response starts. A method gets its own series once an answer shows
/// that it exists.
pub(in crate::api) async fn count(
    State(meters): State<Arc<Meters>>,
    request: Request,
    next: Next,
) -> Response {
    let (uri, began) = (request.uri().clone(), Instant::now());
    let span = spans::request(uri.path());
    let response = next.run(request).instrument(span.clone()).await;
    let (path, status, headers) = (uri.path(), response.status(), response.headers());
    let is_grpc = headers
        .get("content-type")
        .is_some_and(|content_type| content_type == "application/grpc");
    let (surface, method, code, exists) = if is_grpc {
        // A refusal has its code in the headers. Any other answer has it in the trailers.
        let code = headers.get("grpc-status");
        let code = code.map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()));
        let surface = if path.starts_with("/envoy.") {
            "envoy"
        } else {
            "grpc"
        };
        (
            surface,
            method(path),
            CODES[code as usize],
            code != Code::Unimplemented,
        )
    } else {
        ("http", route(path), status.as_str(), status.is_success())
    };
    log_answer(&span, code, began);
    let exists = exists || meters.knows(surface, method);
    meters.request(
        surface,
        if exists { method } else { OTHER },
        code,
        began.elapsed(),
    );
    response
}

/// Counts a call that came on a stream.
pub(in crate::api) fn count_call(
    meters: &Meters,
    span: &Span,
    path: &str,
    code: Code,
    began: Instant,
) {
    log_answer(span, CODES[code as usize], began);
    meters.request("grpc", method(path), CODES[code as usize], began.elapsed());
}

fn log_answer(span: &Span, code: &str, began: Instant) {
    span.in_scope(|| {
        tracing::debug!(
            code,
            took_us = u64::try_from(began.elapsed().as_micros()).ok(),
            "answered"
        )
    });
}

/// A gRPC path without the package.
fn method(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

/// A path without the names of services, nodes and items.
fn route(path: &str) -> &str {
    let segments = if path.starts_with("/v1/") { 2 } else { 1 };
    let end = path.match_indices('/').nth(segments);
    end.map_or(path, |(at, _)| &path[..at])
}
