//! One example of every reason, in the text files of this directory: its JSON, its message and its
//! stored bytes. The files are also where the messages of the core can be read as a whole.
//!
//! To add an example, add a paragraph with its JSON, and run the test with `UPDATE_EXPECT=1`.
//! A message may change freely. Other JSON breaks clients, and other bytes break servers of another
//! version.

mod runbook;

use serde::{Serialize, de::DeserializeOwned};
use std::fmt::{Debug, Display};
use tenure_core::access::{AccessProblem, Denied};
use tenure_core::copies::CopiesRefusal;
use tenure_core::failover::decision::{Activity, Blocker, Fact, NodeProblem, ProofGap};
use tenure_core::health::{Problem, RunbookCode, Severity};
use tenure_core::records::{Evidence, HistoryEvent, PassedOver, PolicyError, Subject};
use tenure_core::state::topology::{Obstacle, PlanBlocker, PlanStep};
use tenure_core::state::{Detail, Reject};
use tenure_core::values::{NodeName, ServerId, ServiceName};

fn sentence<T: Display>(reason: &T) -> String {
    format!("{reason}\n")
}

/// The sentence and the bytes of a reason that is replicated state.
fn stored<T>(reason: &T) -> String
where
    T: Display + minicbor::Encode<()> + for<'a> minicbor::Decode<'a, ()> + PartialEq + Debug,
{
    let bytes = minicbor::to_vec(reason).expect("encoded");
    assert_eq!(&minicbor::decode::<T>(&bytes).expect("decoded"), reason);
    let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{reason}\n{}\n", hex.concat())
}

/// A problem as `tenure status` shows it, with a subject that can have this problem.
fn finding(problem: &Problem) -> String {
    let code = problem.runbook();
    let is_about = |words: &[&str]| words.iter().any(|word| code.as_str().starts_with(word));
    let subject = if is_about(&[
        "node-",
        "agent-error",
        "duplicate-agent",
        "unknown-service",
        "claim-",
        "two-clusters",
    ]) || matches!(problem, Problem::RemembersMore(_))
    {
        Subject::from(&NodeName::new("db-1").expect("a name"))
    } else if is_about(&[
        "server-", "disk-", "data-dir", "backup-", "calls-", "clock-", "cluster-",
    ]) {
        Subject::Server(ServerId(2))
    } else if is_about(&["credentials-"]) {
        Subject::User("ann".parse().expect("a name"))
    } else if is_about(&["items-", "too-few-storage"]) {
        Subject::from(&ServiceName::new("git").expect("a name"))
    } else if is_about(&["too-few-peers"]) {
        Subject::from(&ServiceName::new("web").expect("a name"))
    } else {
        // An example that names its service must be about that one.
        let values = serde_json::json!(problem);
        let named = ["/values/service", "/values/values/service"]
            .iter()
            .find_map(|pointer| values.pointer(pointer)?.as_str());
        Subject::from(&ServiceName::new(named.unwrap_or("cache")).expect("a name"))
    };
    format!(
        "[{code}] {}\n",
        problem.clone().of(subject, Severity::Warning)
    )
}

fn blocker(blocker: &Blocker) -> String {
    match blocker.runbook() {
        Some(code) => format!("[{code}] {blocker}\n"),
        None => sentence(blocker),
    }
}

fn path(name: &str) -> String {
    format!("{}/reasons/{name}.txt", env!("CARGO_MANIFEST_DIR"))
}

fn check<T: Serialize + DeserializeOwned + Debug>(name: &str, describe: impl Fn(&T) -> String) {
    let path = path(name);
    let kept = std::fs::read_to_string(&path).expect("the examples");
    let example = |json: &str| {
        let reason: T = serde_json::from_str(json).expect(json);
        let json = serde_json::to_string(&reason).expect(json);
        format!("{json}\n{}", describe(&reason))
    };
    let examples = kept.lines().filter(|line| line.starts_with('{'));
    let now = examples.map(example).collect::<Vec<_>>().join("\n");
    expect_test::expect_file![&path].assert_eq(&now);
    // The error for an unknown code lists all known codes between backticks.
    let error = serde_json::from_str::<T>(r#"{"code":"?"}"#)
        .expect_err("no such code")
        .to_string();
    let codes: Vec<&str> = error.split('`').skip(3).step_by(2).collect();
    assert!(!codes.is_empty(), "{error}");
    for code in codes {
        let start = format!(r#"{{"code":"{code}""#);
        assert!(
            now.lines().any(|line| line.starts_with(&start)),
            "{path} has no example of {code}"
        );
    }
}

#[test]
fn every_reason_keeps_its_json_and_its_bytes() {
    check::<Subject>("subject", stored);
    check::<Reject>("reject", stored);
    check::<Denied>("denied", stored);
    check::<Detail>("detail", stored);
    check::<PolicyError>("policy-error", stored);
    check::<HistoryEvent>("history-event", stored);
    check::<Evidence>("evidence", stored);
    check::<PassedOver>("passed-over", stored);
    check::<Blocker>("blocker", blocker);
    check::<PlanStep>("plan-step", sentence);
    check::<PlanBlocker>("plan-blocker", sentence);
    check::<Obstacle>("obstacle", sentence);
    check::<ProofGap>("gap", sentence);
    check::<Activity>("activity", sentence);
    check::<Fact>("fact", sentence);
    check::<CopiesRefusal>("copies-refusal", sentence);
    check::<Problem>("problem", finding);
    check::<AccessProblem>("access-problem", |problem| {
        finding(&Problem::Access(problem.clone()))
    });
    check::<NodeProblem>("node-problem", |problem| {
        finding(&Problem::Unheard(problem.clone()))
    });
}

/// Whether the message of some example has this code.
fn has_example(code: RunbookCode) -> bool {
    let files = ["problem", "blocker", "access-problem", "node-problem"];
    let examples = files.map(|name| std::fs::read_to_string(path(name)).expect("the examples"));
    let mut lines = examples.iter().flat_map(|text| text.lines());
    lines.any(|line| line.starts_with(&format!("[{code}] ")))
}
