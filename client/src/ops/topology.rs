//! The topology file: the wanted nodes, services and instances of a cluster, as TOML.

use super::values::{self, Pair};
use crate::Error;
use serde::Deserialize;
use std::collections::BTreeMap;
use tenure_core::records::ServiceKind;
use tenure_core::state::State;
use tenure_core::state::topology::{Topology, TopologyInstance, TopologyNode, TopologyService};
use tenure_core::values::limits::WEIGHT_MAX;
use tenure_core::values::{Endpoint, NodeName, ServiceName};

/// The preference of an instance for which the file gives none.
const DEFAULT_PREFERENCE: u32 = 100;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TopologyFile {
    nodes: BTreeMap<NodeName, TopologyNode>,
    services: BTreeMap<ServiceName, ServiceSection>,
}

#[derive(Deserialize)]
struct ServiceSection {
    #[serde(default)]
    instances: BTreeMap<NodeName, InstanceEntry>,
    first_primary: Option<NodeName>,
    #[serde(flatten)]
    policy: toml::Table,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = r#"an instance must be "HOST:PORT" or { endpoint = "HOST:PORT", preference = 100 }"#
)]
enum InstanceEntry {
    Short(Endpoint),
    Long {
        endpoint: Endpoint,
        preference: Option<u32>,
    },
}

/// Parses the text of a topology file. `file` is its name in errors.
///
/// # Errors
/// [`Error::Invalid`] names the file, the place of the first mistake, and what is allowed there.
pub fn parse(file: &str, text: &str) -> Result<Topology, Error> {
    let wrong = |why: String| Error::Invalid(format!("{file}: {}", why.trim_end()));
    let TopologyFile { nodes, services } =
        toml::from_str(text).map_err(|why: toml::de::Error| {
            // The file may be another one that was named by mistake, with passwords in it.
            wrong(tenure_host::secret::mistake(
                text,
                why.span().map(|span| span.start),
                why.message(),
            ))
        })?;
    for (name, node) in &nodes {
        let weight = node.weight;
        if weight > WEIGHT_MAX {
            return Err(wrong(format!(
                "in [nodes.{name}], weight ({weight}) must be from 0 to {WEIGHT_MAX}"
            )));
        }
    }
    let mut parsed = BTreeMap::new();
    for (name, section) in services {
        let service =
            parse_service(section).map_err(|why| wrong(format!("in [services.{name}], {why}")))?;
        parsed.insert(name, service);
    }
    Ok(Topology {
        nodes,
        services: parsed,
    })
}

/// The topology of a state, as a text that [`parse`] reads. Each present primary is named as the
/// first one.
#[must_use]
pub fn print(state: &State) -> String {
    let quoted = |text: &str| toml::Value::from(text);
    let mut lines = Vec::new();
    for node in state.nodes().values().filter(|node| node.is_present()) {
        lines.push(format!("\n[nodes.{}]\nweight = {}", node.name, node.weight));
        if let Some(zone) = &node.zone {
            lines.push(format!("zone = {}", quoted(zone.as_str())));
        }
        for (key, value) in node.labels.iter() {
            lines.push(format!("labels.{} = {}", quoted_key(key), quoted(value)));
        }
    }
    for (name, service) in state.services() {
        lines.push(format!(
            "\n[services.{name}]\nkind = \"{}\"",
            service.kind()
        ));
        for (key, value) in values::pairs(&service.policy) {
            let is_bare = value.parse::<i64>().is_ok() || value.parse::<bool>().is_ok();
            if is_bare {
                lines.push(format!("{key} = {value}"));
            } else if !value.is_empty() {
                lines.push(format!("{key} = {}", quoted(&value)));
            }
        }
        if let Some(primary) = state
            .assignment(name)
            .and_then(|assignment| assignment.primary)
        {
            lines.push(format!("first_primary = \"{}\"", state.named(primary.node)));
        }
        for instance in state.instances(name) {
            let node = state.named(instance.node);
            let endpoint = quoted(instance.endpoint.as_str());
            lines.push(format!(
                "instances.{node} = {{ endpoint = {endpoint}, preference = {} }}",
                instance.preference
            ));
        }
    }
    lines.join("\n").trim_start().to_owned()
}

/// A value with both kinds of quotes is printed as a string of several lines, which no key may be.
/// JSON's strings are valid keys.
fn quoted_key(key: &str) -> serde_json::Value {
    key.into()
}

fn parse_service(section: ServiceSection) -> Result<TopologyService, Error> {
    let mut given: Vec<Pair> = Vec::new();
    for (key, value) in section.policy {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        given.push((key, text));
    }
    let policy = values::new_policy(&given)?;
    if let Some(node) = &section.first_primary
        && (policy.kind() != ServiceKind::Primary || !section.instances.contains_key(node))
    {
        return Err(Error::Invalid(format!(
            "first_primary (\"{node}\") must be among the instances, and the service must be of kind primary"
        )));
    }
    let mut instances = BTreeMap::new();
    for (node, entry) in section.instances {
        let instance = match entry {
            InstanceEntry::Short(endpoint) => TopologyInstance {
                endpoint,
                preference: DEFAULT_PREFERENCE,
            },
            InstanceEntry::Long {
                endpoint,
                preference,
            } => TopologyInstance {
                endpoint,
                preference: preference.unwrap_or(DEFAULT_PREFERENCE),
            },
        };
        instances.insert(node, instance);
    }
    Ok(TopologyService {
        policy,
        instances,
        first_primary: section.first_primary,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tenure_core::records::Policy;
    use tenure_core::values::Millis;
    use tenure_garble::{frugally, garbled_text};

    const EXAMPLE: &str = include_str!("../../../docs/examples/topology.toml");

    #[test]
    fn the_example_is_valid_and_omitted_keys_have_defaults() {
        assert!(!parse("example", EXAMPLE).unwrap().services.is_empty());
        let text = "[nodes.a]\n[services.s]\nkind = 'primary'\nreplicas = 0\noutage = '1s'\ninstances.a = 'h:1'";
        let topology = parse("t.toml", text).unwrap();
        let node = topology.nodes.values().next().unwrap();
        assert_eq!((node.weight, &node.zone), (100, &None));
        let service = topology.services.values().next().unwrap();
        assert_eq!(service.instances.values().next().unwrap().preference, 100);
        assert!(
            matches!(service.policy, Policy::Primary(primary) if (primary.mode, primary.outage_ms) == (tenure_core::records::Mode::STRICT, Millis(1_000)))
        );
    }

    #[test]
    fn an_error_names_the_file_the_place_and_what_is_allowed() {
        let table = [
            (
                "servers = 1",
                "line 1, key servers",
                "expected `nodes` or `services`",
            ),
            ("[nodes.a]\nzone = \n", "line 2", "quoted"),
            ("[nodes.Db]", "line 1", "use a-z, 0-9 and '-'"),
            (
                "[nodes.a]\nzon = 'a'",
                "line 2, key zon",
                "`zone`, `labels`, `weight`",
            ),
            ("[nodes.a]\nweight = 100001", "nodes.a", "from 0 to 100000"),
            ("[services.s]", "services.s", "primary, peers or copies"),
            (
                "[services.s]\nkind = 'primary'\nanti_flap = 60000",
                "[services.s], anti_flap=60000",
                "350ms",
            ),
            (
                "[services.s]\nkind = 'peers'\ninstances.a = 'h'",
                "line 3, key instances.a",
                "HOST:PORT",
            ),
            (
                "[services.s]\nkind = 'primary'\nfirst_primary = 'b'",
                "first_primary",
                "among the instances",
            ),
        ];
        for (text, place, allowed) in table {
            let error = parse("t.toml", text).expect_err(text).to_string();
            assert!(
                ["t.toml", place, allowed]
                    .iter()
                    .all(|part| error.contains(part)),
                "{error}"
            );
        }
    }

    /// Each `{}` lowered the parser's count of the depth, so this text overflowed the stack.
    #[test]
    fn deeply_nested_broken_tables_are_refused() {
        let text = format!("x = {}", "{{}a".repeat(20_000));
        assert!(parse("topology.toml", &text).is_err());
    }

    proptest! {
        #[test]
        fn garbage_is_accepted_or_refused_with_the_file_name(text in garbled_text(Just(EXAMPLE.to_owned()).boxed())) {
            // The TOML parser needs more memory than the wire decoders. That is safe: the input is
            // an operator's file.
            if let Err(refused) = frugally(64 * text.len(), || parse("topology.toml", &text)) {
                prop_assert!(refused.to_string().contains("topology.toml: "), "{}", refused);
            }
        }
    }
}
