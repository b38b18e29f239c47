//! The policy of a service in a topology file. Its keys depend on the kind of the service.

use super::place::{Place, TopologyError};
use crate::fields;
use tenure_core::{Kind, LossPolicy, Policy};
use toml::Table;

/// Keys that a service of any kind has.
const COMMON_KEYS: &[&str] = &["kind", "instances", "first_primary"];

pub(super) fn policy(place: &Place<'_>, table: &Table) -> Result<Policy, TopologyError> {
    let kind = kind(place, table)?;
    keys_of(place, table, kind)?;
    let mut base = Policy::default_for(kind);
    if let Policy::Primary(primary) = &mut base {
        primary.loss = loss(place, table)?.unwrap_or(primary.loss);
        primary.write_acks = primary.write_acks.min(replicas(table));
    }
    let mut given = table.clone();
    given.retain(|key, _| !COMMON_KEYS.contains(&key) && !fields::LOSS_KEYS.contains(&key));
    let policy = place.over(base, &given)?;
    match policy.validate() {
        Ok(()) => Ok(policy),
        Err(why) => Err(contradiction(place, table, &why.to_string())),
    }
}

/// The default of `write_acks` would be an error in a service with fewer replicas. So it is limited to their
/// number.
fn replicas(table: &Table) -> u32 {
    let given = table.get("replicas").and_then(toml::Value::as_integer);
    given.map_or(u32::MAX, |n| u32::try_from(n).unwrap_or(u32::MAX))
}

/// The error for a contradiction. The sentence from the core begins with the key.
fn contradiction(place: &Place<'_>, table: &Table, sentence: &str) -> TopologyError {
    let key = sentence.split(' ').next().unwrap_or_default();
    match table.get(key) {
        Some(value) => place.at(key).wrong(value, sentence),
        None => place.wrong_key(key, sentence),
    }
}

fn kind(place: &Place<'_>, table: &Table) -> Result<Kind, TopologyError> {
    let needed = r#""primary", "peers" or "copies""#;
    match place.text(table, "kind")? {
        Some("primary") => Ok(Kind::Primary),
        Some("peers") => Ok(Kind::Peers),
        Some("copies") => Ok(Kind::Copies),
        Some(_) => Err(place
            .at("kind")
            .wrong(&table["kind"], &format!("must be {needed}"))),
        None => Err(place.at("kind").missing(needed)),
    }
}

fn keys_of(place: &Place<'_>, table: &Table, kind: Kind) -> Result<(), TopologyError> {
    let mine = fields::policy_keys(kind);
    for key in table.keys() {
        if let Some(other) = fields::other_kind_with(key, kind) {
            let right = format!(
                "only services of kind {other} have this key; this one is of kind {kind}, with the keys {}",
                mine.join(", ")
            );
            return Err(place.wrong_key(key, &right));
        }
    }
    let known: Vec<&str> = COMMON_KEYS
        .iter()
        .copied()
        .chain(mine.iter().map(String::as_str))
        .collect();
    place.only(table, &known)
}

fn loss(place: &Place<'_>, table: &Table) -> Result<Option<LossPolicy>, TopologyError> {
    let bound = place.number(table, "loss_bound", i64::MAX.unsigned_abs())?;
    let text = place.text(table, "loss")?;
    let loss = match (text, bound) {
        (Some("bounded"), Some(bound)) => Some(LossPolicy::Bounded(bound)),
        (Some("bounded"), None) => {
            return Err(place.at("loss_bound").missing(
                r#"a whole number with loss = "bounded": how far the new primary's position may be behind"#,
            ));
        }
        (_, Some(_)) => {
            let right = r#"only goes with loss = "bounded""#;
            return Err(place.at("loss_bound").wrong(&table["loss_bound"], right));
        }
        (Some("never"), None) => Some(LossPolicy::Never),
        (Some("available"), None) => Some(LossPolicy::Available),
        (Some(_), None) => {
            let right = r#"must be "never", "bounded" or "available""#;
            return Err(place.at("loss").wrong(&table["loss"], right));
        }
        (None, None) => None,
    };
    Ok(loss)
}
