//! Reads and sets the fields of a policy, a node or the settings as `KEY=VALUE`.
//!
//! The keys are those of serde, so no other list of them exists. A field `NAME_ms` has the key `NAME`, and takes a time
//! such as `350ms`. A field that is a table, such as `labels`, has the keys `labels.NAME`. An empty value removes an
//! optional field or a label.

use crate::Error;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use tenure_core::{LossPolicy, Period, Policy, ServiceKind};

/// A key and its value, as people write them.
pub type Pair = (String, String);

/// Fields that no operator sets.
const FIXED: [&str; 3] = ["kind", "modified", "feature_level"];

fn fields(value: &impl Serialize) -> Map<String, Value> {
    let Ok(Value::Object(fields)) = serde_json::to_value(value) else {
        unreachable!("a struct serializes as an object");
    };
    fields
}

/// The fields of a policy. The one field `loss` becomes `loss` and `loss_bound`.
#[must_use]
pub fn of_policy(policy: &Policy) -> Map<String, Value> {
    let mut fields = fields(policy);
    if let Policy::Primary(primary) = policy {
        fields.insert("loss_bound".to_owned(), Value::Null);
        if let LossPolicy::Bounded(bound) = primary.loss {
            fields["loss"] = "bounded".into();
            fields["loss_bound"] = bound.into();
        }
    }
    fields
}

/// Each key that can be set, with its value in the form that [`assign`] takes. `value` is a struct or a map.
pub fn pairs(value: &impl Serialize) -> Vec<Pair> {
    let pair = |(key, value): (String, Value)| match (key.strip_suffix("_ms"), value.as_u64()) {
        (Some(key), Some(ms)) => (key.to_owned(), Period::from_millis(ms).to_string()),
        _ if value.is_null() => (key, String::new()),
        _ => (
            key,
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned),
        ),
    };
    let settable = fields(value)
        .into_iter()
        .filter(|(key, _)| !FIXED.contains(&key.as_str()));
    settable.map(pair).collect()
}

/// Refuses the first key of `given` that is not among `known`, or that is given twice.
///
/// # Errors
/// [`Error::Invalid`] names the key, and lists the known ones.
pub fn check_keys(given: &[Pair], known: &[Pair], of: &str) -> Result<(), Error> {
    let known: Vec<&str> = known.iter().map(|(key, _)| key.as_str()).collect();
    let mut seen = std::collections::BTreeSet::new();
    if let Some((key, _)) = given.iter().find(|(key, _)| !seen.insert(key)) {
        return Err(Error::Invalid(format!("the key {key} is given twice")));
    }
    let is_known = |key: &str| key.split('.').next().is_some_and(|it| known.contains(&it));
    match given.iter().find(|(key, _)| !is_known(key)) {
        Some((key, _)) => Err(Error::Invalid(format!(
            "{of} has no key {key}; its keys are {}",
            known.join(", ")
        ))),
        None => Ok(()),
    }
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
        let mut all = fields(&base);
        let changed = set(&mut all, key, text)
            .and_then(|()| serde_json::from_value(all.into()).map_err(|why| why.to_string()));
        base = changed.map_err(|why| Error::Invalid(format!("{key}={text}: {why}")))?;
    }
    Ok(base)
}

fn set(fields: &mut Map<String, Value>, key: &str, text: &str) -> Result<(), String> {
    if let Some(field) = fields.get_mut(&format!("{key}_ms")) {
        *field = text
            .parse::<Period>()
            .map_err(|why| why.to_string())?
            .0
            .0
            .into();
        return Ok(());
    }
    let (key, inner) = key
        .split_once('.')
        .map_or((key, None), |(key, inner)| (key, Some(inner)));
    match (fields.get_mut(key).ok_or("there is no such key")?, inner) {
        (Value::Object(table), Some(inner)) if text.is_empty() => drop(table.remove(inner)),
        (Value::Object(table), Some(inner)) => drop(table.insert(inner.to_owned(), text.into())),
        (Value::Object(_), None) => return Err(format!("write {key}.NAME=VALUE")),
        (_, Some(_)) => return Err(format!("write {key}=VALUE")),
        (Value::Number(field), None) => *field = text.parse::<u32>().or(Err(NUMBER))?.into(),
        (Value::Bool(field), None) => *field = text.parse().or(Err("it must be true or false"))?,
        (field, None) => *field = Some(text).filter(|it| !it.is_empty()).into(),
    }
    Ok(())
}

const NUMBER: &str = "a whole number from 0 to 4294967295 is needed";

fn get<'a>(given: &'a [Pair], key: &str) -> Option<&'a str> {
    given.iter().rfind(|it| it.0 == key).map(|it| it.1.as_str())
}

fn without(given: &[Pair], keys: &[&str]) -> Vec<Pair> {
    given
        .iter()
        .filter(|it| !keys.contains(&it.0.as_str()))
        .cloned()
        .collect()
}

/// The policy of a new service. `given` must have the key `kind`. Other keys have defaults.
///
/// # Errors
/// As for [`changed_policy`].
pub fn new_policy(given: &[Pair]) -> Result<Policy, Error> {
    let text = get(given, "kind").unwrap_or_default();
    let wrong = |_| {
        Error::Invalid(format!(
            "kind={text}: a service needs the kind primary, peers or copies"
        ))
    };
    let mut base =
        Policy::default_for(serde_json::from_value::<ServiceKind>(text.into()).map_err(wrong)?);
    if let (Policy::Primary(primary), Some("true")) = (&mut base, get(given, "stateless")) {
        *primary = tenure_core::PrimaryPolicy::stateless();
    }
    // The default of `write_acks` would be an error in a service without replicas.
    if let (Policy::Primary(primary), Some("0")) = (&mut base, get(given, "replicas")) {
        primary.write_acks = 0;
    }
    changed_policy(base, &without(given, &["kind"]))
}

/// `policy` with these values. Its kind cannot change.
///
/// # Errors
/// [`Error::Invalid`] for a key of another kind, for a wrong value, and for values that contradict each other.
pub fn changed_policy(mut policy: Policy, given: &[Pair]) -> Result<Policy, Error> {
    let of = format!("a service of kind {}", policy.kind());
    check_keys(given, &pairs(&of_policy(&policy)), &of)?;
    if let Policy::Primary(primary) = &mut policy {
        primary.loss = loss(primary.loss, given).map_err(Error::Invalid)?;
    }
    let policy = assign(policy, &without(given, &["loss", "loss_bound"]), &of)?;
    policy
        .validate()
        .map_err(|why| Error::Invalid(why.to_string()))?;
    Ok(policy)
}

fn loss(now: LossPolicy, given: &[Pair]) -> Result<LossPolicy, String> {
    let bound = get(given, "loss_bound").filter(|it| !it.is_empty());
    let bound = bound.map(|it| {
        it.parse()
            .map_err(|_| format!("loss_bound={it}: a whole number is needed"))
    });
    match (get(given, "loss"), bound.transpose()?, now) {
        (None, None, _) | (Some("bounded"), None, LossPolicy::Bounded(_)) => Ok(now),
        (Some("never"), None, _) => Ok(LossPolicy::Never),
        (Some("available"), None, _) => Ok(LossPolicy::Available),
        (Some("bounded"), Some(bound), _) | (None, Some(bound), LossPolicy::Bounded(_)) => {
            Ok(LossPolicy::Bounded(bound))
        }
        (Some("bounded"), None, _) => Err(
            "loss=bounded needs loss_bound: how far the new primary's position may be behind"
                .to_owned(),
        ),
        (None | Some("never" | "available"), Some(_), _) => {
            Err("loss_bound only goes with loss=bounded".to_owned())
        }
        (Some(other), _, _) => Err(format!(
            "loss={other}: it must be never, bounded or available"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{Automation, ControlLoss, Millis, PrimaryPolicy, TopologyNode};

    fn given(line: &str) -> Vec<Pair> {
        let pairs = line.split_whitespace().filter_map(|it| it.split_once('='));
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
            loss: LossPolicy::Bounded(9),
            outage_ms: Millis(350),
            ..PrimaryPolicy::default()
        });
        assert_eq!(
            new_policy(&given(
                "kind=primary loss=bounded loss_bound=9 outage=350ms"
            )),
            Ok(policy)
        );
        let default = Policy::default_for(ServiceKind::Primary);
        assert_eq!(
            changed_policy(policy, &pairs(&of_policy(&default))),
            Ok(default)
        );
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
                "kind peers has no key replicas; its keys are healthy_min",
            ),
            (
                "kind=primary replicas=2 replicas=1",
                "replicas is given twice",
            ),
            ("kind=primary outage_ms=350", "has no key outage_ms"),
            ("kind=primary outage=350", "outage=350: \"350\" is no time"),
            (
                "kind=primary outage.x=1s",
                "outage.x=1s: there is no such key",
            ),
            ("kind=primary replicas=few", "replicas=few: a whole number"),
            (
                "kind=primary loss=some",
                "loss=some: it must be never, bounded or available",
            ),
            ("kind=primary loss=bounded", "loss=bounded needs loss_bound"),
            ("kind=primary loss_bound=3", "only goes with loss=bounded"),
            (
                "kind=primary write_acks=4",
                "write_acks is 4, but cannot be more than replicas, which is 1",
            ),
            (
                "kind=copies spread_zones=yes",
                "spread_zones=yes: it must be true or false",
            ),
        ];
        for (line, sentence) in table {
            let error = new_policy(&given(line)).unwrap_err().to_string();
            assert!(error.contains(sentence), "{line}: {error}");
        }
    }
}
