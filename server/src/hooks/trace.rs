//! A receipt as one trace, in the JSON encoding of OTLP. The receipt has all times, so tracing
//! measures nothing.

use aws_lc_rs::digest::{SHA256, digest};
use serde_json::{Value, json};
use tenure_core::records::{Phase, Receipt};
use tenure_core::state::State;
use tenure_core::values::{Millis, NodeId};

/// OTLP's numbers for a span within one system, and for the status of a span that failed.
const INTERNAL: u8 = 1;
const ERROR: u8 = 2;

/// The trace id of a change of primary. Every server computes the same id, and so can a person with
/// `sha256sum`.
pub(super) fn id(cluster: &str, receipt: &Receipt) -> String {
    hex(
        &format!("{cluster}/{}/{}", receipt.service, receipt.epoch),
        16,
    )
}

fn hex(text: &str, bytes: usize) -> String {
    let sum = digest(&SHA256, text.as_bytes());
    let start = sum.as_ref().iter().take(bytes);
    start.map(|byte| format!("{byte:02x}")).collect()
}

/// The body of an `ExportTraceServiceRequest`.
pub(super) fn export(state: &State, cluster: &str, receipt: &Receipt) -> Value {
    let (trace, timeline) = (id(cluster, receipt), &receipt.account.timeline);
    // The leader stamps the receipt when it proposes the change: after the last step before the
    // commit.
    let proposed = timeline.range(..Phase::Committed).map(|(_, at)| at.0).max();
    let origin = Millis(receipt.stamp.0.saturating_sub(proposed.unwrap_or(0)));
    let nanos = |at: Millis| origin.plus(at).0.saturating_mul(1_000_000).to_string();
    let span = |name: &str, start: Millis, end: Millis, attributes: Vec<Value>| {
        json!({
            "traceId": trace,
            "spanId": hex(&format!("{trace}/{name}"), 8),
            "name": name,
            "kind": INTERNAL,
            "startTimeUnixNano": nanos(start),
            "endTimeUnixNano": nanos(end),
            "attributes": attributes,
        })
    };
    let end = timeline.values().max().copied().unwrap_or_default();
    let mut root = span("change of primary", Millis(0), end, summary(state, receipt));
    if !receipt.account.completeness.is_lossless() {
        root["status"] = json!({ "code": ERROR, "message": "acknowledged writes may be lost" });
    }
    let mut spans = vec![root];
    for (phase, start, end) in Phase::spans(timeline) {
        let mut step = span(phase.step(), start, end, details(state, receipt, phase));
        step["parentSpanId"] = spans[0]["spanId"].clone();
        spans.push(step);
    }
    let resource = [
        text("service.name", &"tenure"),
        text("service.namespace", &cluster),
    ];
    let scope = json!({ "name": "tenure", "version": env!("CARGO_PKG_VERSION") });
    json!({ "resourceSpans": [{
        "resource": { "attributes": resource },
        "scopeSpans": [{ "scope": scope, "spans": spans }],
    }] })
}

fn summary(state: &State, receipt: &Receipt) -> Vec<Value> {
    let account = &receipt.account;
    let flag = |key: &str, value: bool| json!({ "key": key, "value": { "boolValue": value } });
    let mut all = vec![
        text("tenure.service", &receipt.service),
        json!({ "key": "tenure.epoch", "value": { "intValue": receipt.epoch.to_string() } }),
        text("tenure.cause", &account.cause.code()),
        text("tenure.to", &name(state, receipt.to.node)),
        flag("tenure.lossless", account.completeness.is_lossless()),
        flag(
            "tenure.confirmed",
            account.timeline.contains_key(&Phase::Confirmed),
        ),
    ];
    all.extend(
        receipt
            .from
            .map(|member| text("tenure.from", &name(state, member.node))),
    );
    all
}

/// The findings of one step.
fn details(state: &State, receipt: &Receipt, phase: Phase) -> Vec<Value> {
    use tenure_core::values::grammar::join;
    let account = &receipt.account;
    let passed_over = account.considered.iter().filter_map(|candidate| {
        let why = candidate.passed_over.as_ref()?;
        Some(format!("{}: {why}", name(state, candidate.node)))
    });
    match phase {
        Phase::Detected => vec![text("tenure.evidence", &join(&account.evidence, "; "))],
        Phase::Fenced => vec![text("tenure.fence", &account.fence)],
        Phase::Surveyed => vec![
            text("tenure.completeness", &account.completeness),
            text(
                "tenure.passed_over",
                &Vec::from_iter(passed_over).join("; "),
            ),
        ],
        Phase::Unblocked | Phase::Committed | Phase::Confirmed => Vec::new(),
    }
}

fn name(state: &State, node: NodeId) -> &str {
    state
        .nodes()
        .get(&node)
        .map_or("", |node| node.name.as_str())
}

fn text(key: &str, value: &dyn std::fmt::Display) -> Value {
    json!({ "key": key, "value": { "stringValue": value.to_string() } })
}
