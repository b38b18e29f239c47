//! The alert rules and the dashboard, as promtool reads them.

use serde_json::{Value, json};
use tenure_core::health::RunbookCode;
use testkit::tools;

use super::scrape::piped;

pub const RULES: &str = include_str!("../../../docs/examples/alerts.yml");
pub const DASHBOARD: &str = include_str!("../../../docs/examples/dashboard.json");
pub const PAGE: &str = include_str!("../../../docs/reference/metrics.md");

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
    let targets = panels
        .filter_map(|panel| panel["targets"].as_array())
        .flatten();
    targets
        .map(|target| target["expr"].as_str().expect("a query").to_owned())
        .collect()
}

#[test]
#[ignore = "needs promtool"]
fn each_alert_is_documented_and_passes_its_test() {
    let files = ["alerts_test.yml", "slow_alerts_test.yml"];
    let files = files.map(|file| tools::in_repository("tests/cluster/monitoring").join(file));
    piped(
        tools::command("promtool")
            .args(["test", "rules"])
            .args(&files),
        "",
    );
    let tests = files
        .map(|path| std::fs::read_to_string(path).expect("a file"))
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

/// The values that the expressions in `text` compare the label `code` with.
fn codes_in(text: &str) -> Vec<&str> {
    let mut codes = Vec::new();
    for matcher in ["code=\"", "code!=\"", "code=~\"", "code!~\""] {
        for after in text.split(matcher).skip(1) {
            let (alternatives, _) = after.split_once('"').expect("a closing quote");
            codes.extend(alternatives.split('|'));
        }
    }
    codes
}

#[test]
fn each_alert_links_to_a_page_that_exists() {
    const CODE: &str = "{{ $labels.code }}";
    for rule in RULES.split("- alert: ").skip(1) {
        let alert = rule.lines().next().expect("a name");
        let runbook = rule
            .lines()
            .find_map(|line| line.trim().strip_prefix("runbook: "))
            .unwrap_or_else(|| panic!("{alert} has no annotation `runbook`"));
        let exists = tools::in_repository(runbook).is_file();
        assert!(exists, "{alert} links to {runbook}, which does not exist");
        let (_, url) = rule.split_once("}}/runbook/").expect("a `runbook_url`");
        match url.lines().next().expect("a page") {
            CODE => assert!(rule.contains(", code) ("), "{alert} has no label `code`"),
            "README" => {}
            name => {
                let code = RunbookCode::ALL.iter().find(|code| code.as_str() == name);
                let page = code.map(|code| format!("docs/runbook/{}.md", code.page()));
                assert_eq!(page.as_deref(), Some(runbook), "{alert}");
            }
        }
    }
}

#[test]
fn each_code_in_an_alert_is_a_runbook_code() {
    let codes = codes_in(RULES);
    assert!(!codes.is_empty());
    for code in codes {
        let is_known = RunbookCode::ALL.iter().any(|known| known.as_str() == code);
        assert!(is_known, "{code} is not a runbook code");
    }
}
