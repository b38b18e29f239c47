//! One example of every reason, in the text files of this directory: its JSON, its sentence and its stored bytes.
//!
//! To add an example, add a paragraph with its JSON, and run the test with `TENURE_WRITE_GOLDEN=1`. A sentence may
//! change freely. Other JSON breaks clients, and other bytes break servers of another version.

use serde::{Serialize, de::DeserializeOwned};
use std::fmt::{Debug, Display};
use tenure_core::access::{AccessProblem, Denied};
use tenure_core::decision::{
    Activity, Blocker, Evidence, Fact, NodeProblem, Obstacle, PassedOver, PlanBlocker, PlanStep,
    ProofGap,
};
use tenure_core::{
    Detail, HistoryEvent, PolicyError, Problem, Reject, Subject, copies::CopiesRefusal,
};

/// The line with the bytes of a reason that is replicated state.
fn stored<T>(reason: &T) -> String
where
    T: minicbor::Encode<()> + for<'a> minicbor::Decode<'a, ()> + PartialEq + Debug,
{
    let bytes = minicbor::to_vec(reason).expect("encoded");
    assert_eq!(&minicbor::decode::<T>(&bytes).expect("decoded"), reason);
    let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    hex.concat() + "\n"
}

fn check<T: Serialize + DeserializeOwned + Display + Debug>(name: &str, bytes: fn(&T) -> String) {
    let path = format!("{}/tests/reasons/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    let kept = std::fs::read_to_string(&path).expect("the examples");
    let example = |json: &str| {
        let reason: T = serde_json::from_str(json).expect(json);
        let json = serde_json::to_string(&reason).expect(json);
        format!("{json}\n{reason}\n{}", bytes(&reason))
    };
    let examples = kept.lines().filter(|line| line.starts_with('{'));
    let now = examples.map(example).collect::<Vec<_>>().join("\n");
    if std::env::var_os("TENURE_WRITE_GOLDEN").is_some() {
        std::fs::write(&path, &now).expect("written");
    } else {
        assert_eq!(now, kept, "{path}");
    }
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
    check::<AccessProblem>("concern", |_| String::new());
    check::<Detail>("detail", stored);
    check::<PolicyError>("policy-error", stored);
    check::<HistoryEvent>("history-event", stored);
    check::<Evidence>("evidence", stored);
    check::<PassedOver>("passed-over", stored);
    check::<Blocker>("blocker", |_| String::new());
    check::<NodeProblem>("node-problem", |_| String::new());
    check::<PlanStep>("plan-step", |_| String::new());
    check::<PlanBlocker>("plan-blocker", |_| String::new());
    check::<Obstacle>("obstacle", |_| String::new());
    check::<ProofGap>("gap", |_| String::new());
    check::<Activity>("activity", |_| String::new());
    check::<Fact>("fact", |_| String::new());
    check::<Problem>("problem", |_| String::new());
    check::<CopiesRefusal>("copies-refusal", |_| String::new());
}
