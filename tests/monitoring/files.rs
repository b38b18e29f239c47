//! The alert rules and the dashboard, as promtool reads them.

use serde_json::{Value, json};
use testkit::tools;

use super::scrape::piped;

pub const RULES: &str = include_str!("../../examples/alerts.yml");
pub const DASHBOARD: &str = include_str!("../../examples/dashboard.json");
pub const PAGE: &str = include_str!("../../docs/reference/metrics.md");

pub fn alerts() -> impl Iterator<Item = &'static str> {
    RULES
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
}

/// The dashboard's queries, with the values that Grafana gives its variables at first.
pub fn queries() -> Vec<String> {
    let text = DASHBOARD
        .replace("$cluster", ".*")
        .replace("$service", ".*");
    let dashboard: Value =
        serde_json::from_str(&text.replace("$__rate_interval", "1m")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let targets = panels.filter_map(|it| it["targets"].as_array()).flatten();
    targets
        .map(|it| it["expr"].as_str().expect("a query").to_owned())
        .collect()
}

#[test]
#[ignore = "needs promtool"]
fn each_alert_is_documented_and_passes_its_test() {
    let files = ["alerts_test.yml", "slow_alerts_test.yml"];
    let files = files.map(|it| tools::in_repository("tests/monitoring").join(it));
    piped(
        tools::command("promtool")
            .args(["test", "rules"])
            .args(&files),
        "",
    );
    let tests = files
        .map(|it| std::fs::read_to_string(it).expect("a file"))
        .concat();
    for alert in alerts() {
        assert!(tests.contains(alert) && PAGE.contains(alert), "{alert}");
    }
}

#[test]
#[ignore = "needs promtool"]
fn the_queries_of_the_dashboard_are_valid() {
    let rule = |(at, query)| json!({ "record": format!("panel_{at}"), "expr": query });
    let rules: Vec<Value> = queries().into_iter().enumerate().map(rule).collect();
    assert!(rules.len() > 20);
    let file = json!({ "groups": [{ "name": "dashboard", "rules": rules }] });
    piped(
        tools::command("promtool").args(["check", "rules", "/dev/stdin"]),
        &file.to_string(),
    );
}
