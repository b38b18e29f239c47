//! With `--json`, each command still prints every field that a release printed, with its type.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Deserializer, Value, json};
use testkit::tools::in_repository;

use super::super::identities::tenure;
use super::super::pages::own_loopback;
use super::{entries, read, releases};

/// Adds the path of each field below `path`, once alone and once with its type. A null has no type,
/// because it only stands for a missing value. All elements of an array have the same path.
fn add_fields(path: &str, value: &Value, fields: &mut BTreeSet<String>) {
    fields.insert(path.to_owned());
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "fraction",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(elements) => {
            for element in elements {
                add_fields(&format!("{path}[]"), element, fields);
            }
            "array"
        }
        Value::Object(members) => {
            // Which reasons a situation has may change. Their values have samples of their own.
            let is_of_reason = |name: &str| name == "values" && members.contains_key("code");
            for (name, member) in members.iter().filter(|(name, _)| !is_of_reason(name)) {
                add_fields(&format!("{path}.{name}"), member, fields);
            }
            "object"
        }
    };
    fields.insert(format!("{path}: {kind}"));
}

/// The fields of the output `old` that `new` lacks. An output can have several JSON values.
fn lost_fields(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [old, new].map(|output| {
        let mut fields = BTreeSet::new();
        for value in Deserializer::from_str(output).into_iter::<Value>() {
            add_fields("", &value.expect(output), &mut fields);
        }
        fields
    });
    Vec::from_iter(old.difference(&new).cloned())
}

#[test]
fn a_field_is_lost_if_it_is_gone_or_has_another_type() {
    let old = json!({ "epoch": 1, "note": null, "nodes": [{ "name": "a" }, { "zone": "z" }] });
    let lost_in = |new: Value| lost_fields(&old.to_string(), &new.to_string());
    let nodes = json!([{ "name": "b", "zone": "y", "added": true }]);

    assert!(lost_in(json!({ "epoch": 2, "note": "text", "nodes": nodes })).is_empty());
    assert_eq!(lost_in(json!({ "epoch": 2, "nodes": nodes })), [".note"]);
    for epoch in [json!("2"), json!(2.5), json!(null)] {
        let new = json!({ "epoch": epoch, "note": null, "nodes": nodes });
        assert_eq!(lost_in(new), [".epoch: integer"]);
    }
    assert_eq!(
        lost_in(json!({ "epoch": 2, "note": null, "nodes": [{ "name": "b" }] })),
        [".nodes[].zone", ".nodes[].zone: string"]
    );
}

#[test]
#[ignore = "needs redis-server, git, pgrep"]
fn every_released_field_is_still_printed_with_its_type() {
    let today = tempfile::tempdir().expect("a directory");
    let status = Command::new(in_repository("tests/released/print-json"))
        .args([&tenure(), today.path()])
        .arg(own_loopback())
        .status();
    assert!(status.expect("the script starts").success());

    let mut lost = Vec::new();
    for release in releases() {
        for sample in entries(&release.join("json")) {
            let printed = read(&today.path().join(sample.file_name().expect("a name")));
            let fields = lost_fields(&read(&sample), &printed).into_iter();
            lost.extend(fields.map(|field| format!("{}: {field}", sample.display())));
        }
    }
    assert!(lost.is_empty(), "no longer printed:\n{}", lost.join("\n"));
}
