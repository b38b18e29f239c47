//! The old and the new values in the steps of a plan.

use super::values::{self, Pair};
use serde::Serialize;
use std::collections::BTreeMap;
use tenure_core::state::{Command, State};
use tenure_core::values::{Attributes, Endpoint, Zone};

/// One value that a step changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ValueChange {
    /// The key, as the topology file writes it.
    pub key: String,
    /// The present value; empty if there is none.
    pub old: String,
    /// The value after the step; empty if there is none.
    pub new: String,
}

pub(super) fn value_changes(state: &State, command: &Command) -> Vec<ValueChange> {
    let (before, after) = before_and_after(state, command).unwrap_or_default();
    let mut all = BTreeMap::<String, [String; 2]>::new();
    for (side, pairs) in [before, after].into_iter().enumerate() {
        for (key, value) in pairs {
            all.entry(key).or_default()[side] = value;
        }
    }
    all.into_iter()
        .map(|(key, [old, new])| ValueChange { key, old, new })
        .filter(|change| change.old != change.new)
        .collect()
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a plan changes values only with these commands"
)]
fn before_and_after(state: &State, command: &Command) -> Option<(Vec<Pair>, Vec<Pair>)> {
    Some(match command {
        Command::UpdateNode {
            node,
            zone,
            labels,
            weight,
            ..
        } => {
            let old = state.find_node(node)?;
            (
                of_node(old.zone.as_ref(), &old.labels, old.weight),
                of_node(zone.as_ref(), labels, *weight),
            )
        }
        Command::UpdateService { name, policy, .. } => {
            let pairs = values::pairs;
            (pairs(&state.services().get(name)?.policy), pairs(policy))
        }
        Command::UpdateInstance {
            service,
            node,
            endpoint,
            preference,
            ..
        } => {
            let old = state.instance(service, state.find_node(node)?.id)?;
            (
                of_instance(&old.endpoint, old.preference),
                of_instance(endpoint, *preference),
            )
        }
        _ => return None,
    })
}

fn of_node(zone: Option<&Zone>, labels: &Attributes, weight: u32) -> Vec<Pair> {
    let mut pairs = vec![("weight".to_owned(), weight.to_string())];
    pairs.extend(zone.map(|zone| ("zone".to_owned(), zone.to_string())));
    for (key, value) in labels.iter() {
        pairs.push((format!("labels.{key}"), value.to_string()));
    }
    pairs
}

fn of_instance(endpoint: &Endpoint, preference: u32) -> Vec<Pair> {
    vec![
        ("endpoint".to_owned(), endpoint.to_string()),
        ("preference".to_owned(), preference.to_string()),
    ]
}
