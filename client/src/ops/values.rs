//! Reads and sets the fields of a policy, a node or the settings as `KEY=VALUE`.
//!
//! The keys are those of serde, so no other list of them exists. A field `NAME_ms` has the key
//! `NAME`, and takes a time such as `350ms`. A field that is a table, such as `labels`, has the
//! keys `labels.NAME`. An empty value removes an optional field or a label.

use crate::Error;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use tenure_core::records::{Policy, PrimaryPolicy, ServiceKind};
use tenure_core::values::{Period, PeriodError};

/// A key and its value, as people write them.
pub type Pair = (String, String);

/// Fields that no operator sets.
const FIXED: [&str; 3] = ["kind", "modified", "feature_level"];

/// Why a value does not fit its key. The message follows `KEY=VALUE`.
#[derive(Debug, thiserror::Error)]
enum FieldError {
    #[error("there is no such key")]
    NoSuchKey,
    #[error("write {0}.NAME=VALUE")]
    NeedsName(String),
    #[error("write {0}=VALUE")]
    TakesNoName(String),
    #[error("the value must be a whole number from 0 to 4294967295")]
    NotNumber,
    #[error("the value must be true or false")]
    NotBoolean,
    #[error("{0}")]
    NotPeriod(PeriodError),
    #[error(transparent)]
    Other(#[from] serde_json::Error),
}

fn fields(value: &impl Serialize) -> Map<String, Value> {
    let Ok(Value::Object(fields)) = serde_json::to_value(value) else {
        unreachable!("a struct serializes as an object");
    };
    fields
}

/// The fields of a policy.
#[must_use]
pub fn of_policy(policy: &Policy) -> Map<String, Value> {
    fields(policy)
}

/// Each key that can be set, with its value in the form that [`assign`] takes. `value` is a struct
/// or a map.
pub fn pairs(value: &impl Serialize) -> Vec<Pair> {
    let mut pairs = Vec::new();
    for (key, value) in fields(value) {
        if FIXED.contains(&key.as_str()) {
            continue;
        }
        if let Some(key) = key.strip_suffix("_ms")
            && let Some(ms) = value.as_u64()
        {
            pairs.push((key.to_owned(), Period::from_millis(ms).to_string()));
        } else if value.is_null() {
            pairs.push((key, String::new()));
        } else if let Some(text) = value.as_str() {
            pairs.push((key, text.to_owned()));
        } else {
            pairs.push((key, value.to_string()));
        }
    }
    pairs
}

/// Refuses the first key of `given` that is not among `known`, or that is given twice.
///
/// # Errors
/// [`Error::Invalid`] names the key, and lists the known ones.
pub fn check_keys(given: &[Pair], known: &[Pair], of: &str) -> Result<(), Error> {
    let known: Vec<&str> = known.iter().map(|(key, _)| key.as_str()).collect();
    let mut seen = BTreeSet::new();
    for (key, _) in given {
        if !seen.insert(key) {
            return Err(Error::Invalid(format!("the key {key} is given twice")));
        }
    }
    for (key, _) in given {
        let field = key.split_once('.').map_or(key.as_str(), |(field, _)| field);
        if !known.contains(&field) {
            return Err(Error::Invalid(format!(
                "{of} has no key {key}. Its keys are {}",
                known.join(", ")
            )));
        }
    }
    Ok(())
}

/// `base` with these values. `of` names it in errors.
///
/// # Errors
/// [`Error::Invalid`] names the key, the value, and what the key takes.
pub fn assign<T: Serialize + DeserializeOwned>(
    mut base: T,
    given: &[Pair],
    of: &str,
) -> Result<T, Error> {
    check_keys(given, &pairs(&base), of)?;
    for (key, text) in given {
        base = with_value(&base, key, text)
            .map_err(|why| Error::Invalid(format!("{key}={text} is invalid: {why}")))?;
    }
    Ok(base)
}

fn with_value<T: Serialize + DeserializeOwned>(
    base: &T,
    key: &str,
    text: &str,
) -> Result<T, FieldError> {
    let mut fields = fields(base);
    set(&mut fields, key, text)?;
    Ok(serde_json::from_value(fields.into())?)
}

fn set(fields: &mut Map<String, Value>, key: &str, text: &str) -> Result<(), FieldError> {
    if let Some(field) = fields.get_mut(&format!("{key}_ms")) {
        let Period(length) = text.parse().map_err(FieldError::NotPeriod)?;
        *field = length.0.into();
        return Ok(());
    }
    if let Some((key, name)) = key.split_once('.') {
        let field = fields.get_mut(key).ok_or(FieldError::NoSuchKey)?;
        let Value::Object(table) = field else {
            return Err(FieldError::TakesNoName(key.to_owned()));
        };
        if text.is_empty() {
            table.remove(name);
        } else {
            table.insert(name.to_owned(), text.into());
        }
        return Ok(());
    }
    let field = fields.get_mut(key).ok_or(FieldError::NoSuchKey)?;
    *field = match field {
        Value::Object(_) => return Err(FieldError::NeedsName(key.to_owned())),
        Value::Number(_) => text.parse::<u32>().or(Err(FieldError::NotNumber))?.into(),
        Value::Bool(_) => text.parse::<bool>().or(Err(FieldError::NotBoolean))?.into(),
        Value::Null | Value::String(_) | Value::Array(_) if text.is_empty() => Value::Null,
        Value::Null | Value::String(_) | Value::Array(_) => text.into(),
    };
    Ok(())
}

fn get<'a>(given: &'a [Pair], wanted: &str) -> Option<&'a str> {
    let (_, value) = given.iter().rfind(|(key, _)| key == wanted)?;
    Some(value)
}

fn without(given: &[Pair], keys: &[&str]) -> Vec<Pair> {
    let mut kept = given.to_vec();
    kept.retain(|(key, _)| !keys.contains(&key.as_str()));
    kept
}

/// The policy of a new service. `given` must have the key `kind`. Other keys have defaults.
///
/// # Errors
/// As for [`changed_policy`].
pub fn new_policy(given: &[Pair]) -> Result<Policy, Error> {
    let text = get(given, "kind").unwrap_or_default();
    let Ok(kind) = serde_json::from_value::<ServiceKind>(text.into()) else {
        return Err(Error::Invalid(format!(
            "kind={text} is invalid. A service needs the kind primary, peers or copies"
        )));
    };
    let mut base = Policy::default_for(kind);
    if let Policy::Primary(primary) = &mut base
        && get(given, "stateless") == Some("true")
    {
        *primary = PrimaryPolicy::stateless();
    }
    changed_policy(base, &without(given, &["kind"]))
}

/// `policy` with these values. Its kind cannot change.
///
/// # Errors
/// [`Error::Invalid`] for a key of another kind, for a wrong value, and for values that contradict
/// each other.
pub fn changed_policy(policy: Policy, given: &[Pair]) -> Result<Policy, Error> {
    let of = format!("a service of kind {}", policy.kind());
    let policy = assign(policy, given, &of)?;
    policy
        .validate()
        .map_err(|why| Error::Invalid(why.to_string()))?;
    Ok(policy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::records::{Automation, ControlLoss, Mode, PrimaryPolicy};
    use tenure_core::state::topology::TopologyNode;
    use tenure_core::values::Millis;

    fn given(line: &str) -> Vec<Pair> {
        let pairs = line
            .split_whitespace()
            .filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    }

    #[test]
    fn what_is_shown_can_be_set() {
        let other = Automation {
            fast_lease: Millis(1_500),
            slow_lease: Millis(120_000),
            control_loss: ControlLoss::Fence,
            storm_budget: 7,
            ..Automation::default()
        };
        assert!(pairs(&other).contains(&given("slow_lease=2m")[0]));
        assert_eq!(assign(Automation::default(), &pairs(&other), ""), Ok(other));
        let policy = Policy::Primary(PrimaryPolicy {
            mode: Mode::Asynchronous { max_loss: Some(9) },
            outage_ms: Millis(350),
            ..PrimaryPolicy::default()
        });
        assert_eq!(
            new_policy(&given("kind=primary mode=asynchronous:9 outage=350ms")),
            Ok(policy)
        );
        let default = Policy::default_for(ServiceKind::Primary);
        assert_eq!(changed_policy(policy, &pairs(&default)), Ok(default));
        assert_eq!(changed_policy(policy, &[]), Ok(policy));
    }

    #[test]
    fn an_empty_value_removes_a_zone_or_a_label() {
        let node = assign(
            TopologyNode::default(),
            &given("zone=1 labels.a=1 labels.b=2"),
            "",
        )
        .unwrap();
        assert_eq!(node.zone, "1".parse().ok());
        let node = assign(node, &given("zone= labels.a= labels.b=3"), "").unwrap();
        assert_eq!(
            (node.zone, node.labels.iter().collect()),
            (None, vec![("b", "3")])
        );
    }

    #[test]
    fn an_error_names_the_key_and_what_it_takes() {
        let table = [
            ("replicas=2", "needs the kind"),
            (
                "kind=peers replicas=2",
                "kind peers has no key replicas. Its keys are healthy_min",
            ),
            (
                "kind=primary replicas=2 replicas=1",
                "replicas is given twice",
            ),
            ("kind=primary outage_ms=350", "has no key outage_ms"),
            (
                "kind=primary outage=350",
                "outage=350 is invalid: \"350\" is not a length of time",
            ),
            (
                "kind=primary outage.x=1s",
                "outage.x=1s is invalid: there is no such key",
            ),
            (
                "kind=primary replicas=few",
                "replicas=few is invalid: the value must be a whole number",
            ),
            (
                "kind=primary mode=some",
                "mode=some is invalid: mode must be strict, synchronous or asynchronous",
            ),
            (
                "kind=primary mode=strict:4",
                "the number in mode is 4, but cannot be more than replicas, which is 1",
            ),
            (
                "kind=copies spread_zones=yes",
                "spread_zones=yes is invalid: the value must be true or false",
            ),
        ];
        for (line, sentence) in table {
            let error = new_policy(&given(line)).unwrap_err().to_string();
            assert!(error.contains(sentence), "{line}: {error}");
        }
    }
}
