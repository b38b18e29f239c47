//! HTTP answers with JSON.

use crate::{
    exit::{Failure, Why},
    output::ErrorShape,
};
use axum::{
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};

/// A successful answer.
pub(super) fn json(text: String) -> Response {
    ([(CONTENT_TYPE, "application/json")], text + "\n").into_response()
}

/// The error that `--json` prints, with the HTTP status of its kind.
pub(super) fn failure(failure: &Failure) -> Response {
    let status = match failure.why {
        Why::Invalid => StatusCode::BAD_REQUEST,
        Why::Denied => StatusCode::FORBIDDEN,
        Why::NotFound => StatusCode::NOT_FOUND,
        Why::Rejected | Why::Refused | Why::Held => StatusCode::CONFLICT,
        Why::Unreachable | Why::Deadline => StatusCode::SERVICE_UNAVAILABLE,
        Why::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        Why::Server | Why::Agent | Why::Local => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let text = serde_json::to_string(&ErrorShape::from(failure)).unwrap_or_default();
    (status, json(text)).into_response()
}

/// The answer to a request that the HTTP layer refuses before any command runs.
pub(super) fn refusal(status: StatusCode, why: String) -> Response {
    (status, failure(&Failure::new(Why::Refused, why))).into_response()
}

pub(super) fn busy() -> Failure {
    Failure::new(Why::Deadline, "too many HTTP requests are waiting")
}
