//! Converts reasons of every kind. Their serde derives produce code and values, so no kind is
//! listed here.

use crate::v1;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::fmt::Display;
use tenure_core::values::Unknown;

impl v1::Reason {
    /// The message for a reason of the core.
    pub fn of(reason: &(impl Serialize + Display)) -> Self {
        Self::worded(reason, reason.to_string())
    }

    /// The message for a reason whose sentence needs more than its own values.
    pub(super) fn worded(reason: &impl Serialize, sentence: String) -> Self {
        // A reason without a JSON form still reaches people by its sentence.
        let tagged = serde_json::to_value(reason).unwrap_or_default();
        Self {
            code: tagged["code"].as_str().unwrap_or_default().to_owned(),
            values: tagged
                .get("values")
                .map(Value::to_string)
                .unwrap_or_default(),
            sentence,
        }
    }

    /// The reason in this message. A code or value that this build does not know gives [`Unknown`].
    #[must_use]
    pub fn read<T: DeserializeOwned + From<Unknown>>(self) -> T {
        self.known().unwrap_or_else(|| self.unknown().into())
    }

    pub(super) fn known<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_str(&self.tagged()).ok()
    }

    pub(super) fn unknown(self) -> Unknown {
        Unknown {
            code: self.code.into(),
            sentence: self.sentence.into(),
        }
    }

    /// Code and values as one JSON text. A tree of `Value`s would take many times the memory of the
    /// message.
    fn tagged(&self) -> String {
        let values = if self.values.is_empty() {
            "null"
        } else {
            &self.values
        };
        format!(r#"{{"code":{},"values":{values}}}"#, json!(self.code))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::health::{Problem, Severity};
    use tenure_core::records::{PassedOver, Subject};
    use tenure_core::state::{Reject, RejectCode};

    fn message(code: &str, values: &str, sentence: &str) -> v1::Reason {
        v1::Reason {
            code: code.to_owned(),
            values: values.to_owned(),
            sentence: sentence.to_owned(),
        }
    }

    #[test]
    fn a_reason_travels_as_code_values_and_sentence() {
        let table = [
            (PassedOver::NoData, message("no_data", "", "has no data")),
            (
                PassedOver::Behind { by: 2 },
                message(
                    "behind",
                    r#"{"by":2}"#,
                    "is behind by 2 in its replication position",
                ),
            ),
        ];
        for (reason, wire) in table {
            assert_eq!(v1::Reason::of(&reason), wire);
            assert_eq!(wire.read::<PassedOver>(), reason);
        }
    }

    #[test]
    fn an_unreadable_reason_keeps_its_sentence() {
        for (code, values) in [
            ("on_the_moon", r#"{"km":384400}"#),
            (
                "instance_unhealthy",
                r#"{"node":"a","health":"sleepy","why":""}"#,
            ),
            ("too_few_peers", "{"),
            ("", ""),
        ] {
            let read: Problem = message(code, values, "is far away").read();
            let finding = read.of(Subject::Cluster, Severity::Warning);
            assert_eq!(finding.to_string(), "is far away", "{code}");
        }
    }

    #[test]
    fn a_reject_with_unreadable_values_keeps_its_code() {
        let wire = message(
            "changed",
            r#"{"subject":{"code":"moon"}}"#,
            "the moon has changed",
        );
        let reject = Reject::try_from(wire).unwrap();
        assert_eq!(reject.code, RejectCode::Changed);
        assert_eq!(reject.to_string(), "the moon has changed");
    }

    #[test]
    fn a_newer_server_may_add_values() {
        let wire = message("too_few_peers", r#"{"have":1,"need":2,"zone":"a"}"#, "");
        assert_eq!(
            wire.read::<Problem>(),
            Problem::TooFewPeers { have: 1, need: 2 }
        );
    }
}
