//! The fields of a value by name, as serde sees them. Flags, topology files and output use these, so none of
//! them lists the fields of a policy again.

use serde::Serialize;
use serde_json::{Map, Value};
use tenure_core::{Kind, LossPolicy, Policy};

/// The fields of a struct. A field without a value is null.
pub fn of(value: &impl Serialize) -> Map<String, Value> {
    let Ok(Value::Object(fields)) = serde_json::to_value(value) else {
        unreachable!("a struct serializes as an object");
    };
    fields
}

/// The two keys that stand for the one field `loss` in flags, files and output.
pub const LOSS_KEYS: [&str; 2] = ["loss", "loss_bound"];

/// The fields of a policy, with [`LOSS_KEYS`].
pub fn of_policy(policy: &Policy) -> Map<String, Value> {
    let mut fields = of(policy);
    if let Policy::Primary(primary) = policy {
        fields.insert("loss_bound".to_owned(), Value::Null);
        if let LossPolicy::Bounded(bound) = primary.loss {
            fields["loss"] = "bounded".into();
            fields["loss_bound"] = bound.into();
        }
    }
    fields
}

/// The keys of the policy of this kind.
pub fn policy_keys(kind: Kind) -> Vec<String> {
    let keys = of_policy(&Policy::default_for(kind))
        .into_iter()
        .map(|(key, _)| key);
    keys.filter(|key| key != "kind").collect()
}

/// Finds another kind of service whose policy has this key. None if the policy of `own` has the key.
pub fn other_kind_with(key: &str, own: Kind) -> Option<Kind> {
    let mut kinds = [own, Kind::Primary, Kind::Peers, Kind::Copies].into_iter();
    let owner = kinds.find(|kind| policy_keys(*kind).iter().any(|known| known == key));
    owner.filter(|owner| *owner != own)
}
