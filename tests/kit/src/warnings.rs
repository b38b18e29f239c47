//! Fails a test in which an agent keeps logging a warning that no finding shows. An operator reads
//! `tenure status`, so a cause that stays in the log is as good as unknown.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tenure_client::{Client, Consistency};
use tenure_core::health::Problem;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// A warning must show once it has been repeated for this long.
const SHOWN_WITHIN: Duration = Duration::from_secs(6);
/// A longer gap ends a series of repeats.
const GAP: Duration = Duration::from_secs(2);
/// How many letters of a cause a finding must quote. A long cause may be cut off.
const QUOTED: usize = 30;

/// By the first letters of their cause.
static SERIES: Mutex<BTreeMap<String, Series>> = Mutex::new(BTreeMap::new());

struct Series {
    line: String,
    /// When it began, or was last shown.
    since: Instant,
    latest: Instant,
}

/// Notes the warnings of the agents in this process.
#[derive(Debug)]
pub struct Warnings;

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let about = event.metadata();
        if *about.level() > Level::WARN || !about.target().starts_with("tenure_") {
            return;
        }
        let mut fields = BTreeMap::new();
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
            fields.insert(field.name(), format!("{value:?}"));
        });
        let cause = ["why", "error", "message"]
            .iter()
            .find_map(|name| fields.get(name));
        let key: String = letters(cause.map_or("", String::as_str))
            .take(QUOTED)
            .collect();
        let (mut all, latest) = (SERIES.lock().expect("no logger panics"), Instant::now());
        let since = all
            .get(&key)
            .filter(|series| series.latest.elapsed() < GAP)
            .map_or(latest, |series| series.since);
        let line = format!("{fields:?}");
        all.insert(
            key,
            Series {
                line,
                since,
                latest,
            },
        );
    }
}

/// Leaves out the numbers, which change between repeats.
fn letters(text: &str) -> impl Iterator<Item = char> {
    text.chars().filter(char::is_ascii_alphabetic)
}

/// Returns the first warning that is repeated without a finding. Runs for ever if there is none.
pub async fn first_unshown(client: Client) -> String {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let is_repeated =
            |series: &Series| series.latest.elapsed() < GAP && series.latest > series.since;
        if !SERIES
            .lock()
            .expect("no logger panics")
            .values()
            .any(is_repeated)
        {
            continue;
        }
        let status = client.admin().status(Consistency::Linearizable).await.ok();
        // No cause can travel from a node that is cut off, or without a leader.
        let findings = status.map(|status| status.findings).filter(|all| {
            !all.iter()
                .any(|finding| matches!(finding.what, Problem::Unheard(_)))
        });
        let shown = findings.map(|all| tenure_core::values::grammar::join(&all, "\n"));
        if let Some(line) = unshown(
            &mut SERIES.lock().expect("no logger panics"),
            shown.as_deref(),
        ) {
            return format!(
                "this warning is repeated: {line}\nbut the findings are:\n{}",
                shown.unwrap_or_default()
            );
        }
    }
}

fn unshown(all: &mut BTreeMap<String, Series>, findings: Option<&str>) -> Option<String> {
    let shown: Option<String> = findings.map(|findings| letters(findings).collect());
    for (cause, series) in all {
        if shown.as_ref().is_none_or(|shown| shown.contains(cause)) {
            series.since = series.latest;
        } else if series.latest - series.since >= SHOWN_WITHIN {
            return Some(series.line.clone());
        }
    }
    None
}

#[test]
fn a_repeated_warning_needs_a_finding_that_quotes_it() {
    let since = Instant::now();
    let series = Series {
        line: "the line".to_owned(),
        since,
        latest: since + SHOWN_WITHIN,
    };
    let mut all = BTreeMap::from([("wrongpassword".to_owned(), series)]);
    assert!(unshown(&mut all, Some("too few replicas")).is_some());
    assert!(unshown(&mut all, Some("db-2 has a wrong password")).is_none());
}
