//! People know nodes by their names, so no reject and no entry of the history may have the id in
//! place of the name.

use std::fmt::{Debug, Display};
use tenure_core::state::{Applied, Detail, Outcome, State};
use tenure_core::values::NodeId;

/// Checks the reject or the history entry that a log entry has just caused.
pub fn check(state: &State, applied: &Applied, label: &str) {
    if let Outcome::Rejected(reject) = &applied.outcome {
        let mut reject = reject.clone();
        // This detail gives the id on purpose, beside the name in the subject.
        let detail = &mut reject.values.detail;
        detail.take_if(|detail| matches!(detail, Detail::NameOf(_)));
        has_no_known_id(state, &reject, label);
    } else if !applied.events.is_empty()
        && let Some(entry) = state.history().get(&state.revision())
    {
        has_no_known_id(state, entry, label);
    }
}

/// A sentence prints an id as a bare number, so this searches the values from which the sentence is
/// made.
fn has_no_known_id(state: &State, reason: &(impl Debug + Display), label: &str) {
    for rest in format!("{reason:?}").split("NodeId(").skip(1) {
        let (digits, _) = rest.split_once(')').expect("a whole id");
        let id = NodeId(digits.parse().expect("a number"));
        assert!(
            !state.nodes().contains_key(&id),
            "{label}: node {id} has a name, but the message is \"{reason}\""
        );
    }
}
