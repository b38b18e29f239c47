//! The spans of the server's log. `docs/reference/logs.md` describes them for operators.

use std::sync::atomic::{AtomicU64, Ordering};

use tenure_core::values::{Epoch, ServiceName};
use tracing::Span;

/// The span of the leader's work on a service. Agents use the same span, so one search finds a
/// failover in all logs.
///
/// It has the highest level. With a lower one, `--log warn` would print warnings without their
/// service. JSON logs use the key `name` for the span itself, so no field may have that name.
pub(crate) fn service(name: &ServiceName, epoch: Epoch) -> Span {
    tracing::error_span!("service", service = %name, epoch = epoch.0)
}

/// The span of one request, with a number of its own. Below the level `debug` it costs one
/// comparison.
pub(crate) fn request(path: &str) -> Span {
    static LAST: AtomicU64 = AtomicU64::new(0);
    let next = || LAST.fetch_add(1, Ordering::Relaxed) + 1;
    tracing::debug_span!(target: "tenure_server::api", "request", id = next(), path)
}
