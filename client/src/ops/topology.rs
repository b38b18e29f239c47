//! The topology file: the wanted nodes, services and instances of a cluster, as TOML.

use super::values;
use crate::Error;
use serde::Deserialize;
use std::collections::BTreeMap;
use tenure_core::{
    Endpoint, NodeName, ServiceKind, ServiceName, State, Topology, TopologyInstance, TopologyNode,
    TopologyService, limits::WEIGHT_MAX,
};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    nodes: BTreeMap<NodeName, TopologyNode>,
    services: BTreeMap<ServiceName, Service>,
}

#[derive(Deserialize)]
struct Service {
    #[serde(default)]
    instances: BTreeMap<NodeName, Instance>,
    first_primary: Option<NodeName>,
    #[serde(flatten)]
    policy: toml::Table,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = r#"an instance is "HOST:PORT" or { endpoint = "HOST:PORT", preference = 100 }"#
)]
enum Instance {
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
    let File { nodes, services } = toml::from_str(text).map_err(|why: toml::de::Error| {
        // The file may be another one that was named by mistake, with passwords in it.
        wrong(tenure_proto::secret::mistake(
            text,
            why.span().map(|it| it.start),
            why.message(),
        ))
    })?;
    if let Some((name, node)) = nodes.iter().find(|(_, it)| it.weight > WEIGHT_MAX) {
        let weight = node.weight;
        return Err(wrong(format!(
            "nodes.{name}: weight ({weight}) must be from 0 to {WEIGHT_MAX}"
        )));
    }
    let services = services.into_iter().map(|(name, it)| match service(it) {
        Ok(it) => Ok((name, it)),
        Err(why) => Err(wrong(format!(
            "services.{name}: {}",
            super::OpsError::from(why)
        ))),
    });
    Ok(Topology {
        nodes,
        services: services.collect::<Result<_, _>>()?,
    })
}

/// The topology of a state, as a text that [`parse`] reads. Each present primary is named as the first one.
#[must_use]
pub fn print(state: &State) -> String {
    let quoted = |text: &str| toml::Value::from(text);
    let mut lines = Vec::new();
    for node in state.nodes().values().filter(|it| it.is_present()) {
        lines.push(format!("\n[nodes.{}]\nweight = {}", node.name, node.weight));
        lines.extend(
            node.zone
                .iter()
                .map(|it| format!("zone = {}", quoted(it.as_str()))),
        );
        let labels = node.labels.iter();
        lines.extend(
            labels.map(|(key, value)| format!("labels.{} = {}", quoted(key), quoted(value))),
        );
    }
    for (name, service) in state.services() {
        lines.push(format!(
            "\n[services.{name}]\nkind = \"{}\"",
            service.kind()
        ));
        let policy = values::pairs(&values::of_policy(&service.policy));
        for (key, value) in policy.into_iter().filter(|it| !it.1.is_empty()) {
            let is_bare = value.parse::<i64>().is_ok() || value.parse::<bool>().is_ok();
            let value = if is_bare {
                value
            } else {
                quoted(&value).to_string()
            };
            lines.push(format!("{key} = {value}"));
        }
        let primary = state.assignment(name).and_then(|it| it.primary);
        lines.extend(primary.map(|it| format!("first_primary = \"{}\"", state.named(it.node))));
        for it in state.instances(name) {
            let (node, endpoint) = (state.named(it.node), quoted(it.endpoint.as_str()));
            lines.push(format!(
                "instances.{node} = {{ endpoint = {endpoint}, preference = {} }}",
                it.preference
            ));
        }
    }
    lines.join("\n").trim_start().to_owned()
}

fn service(service: Service) -> Result<TopologyService, Error> {
    let text = |value: toml::Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    };
    let given: Vec<_> = service
        .policy
        .into_iter()
        .map(|(key, value)| (key, text(value)))
        .collect();
    let policy = values::new_policy(&given)?;
    if let Some(node) = &service.first_primary
        && (policy.kind() != ServiceKind::Primary || !service.instances.contains_key(node))
    {
        return Err(Error::Invalid(format!(
            "first_primary = \"{node}\": it must be among the instances of a service of kind primary"
        )));
    }
    let instance = |(node, instance)| {
        let (endpoint, preference) = match instance {
            Instance::Short(endpoint) => (endpoint, None),
            Instance::Long {
                endpoint,
                preference,
            } => (endpoint, preference),
        };
        (
            node,
            TopologyInstance {
                endpoint,
                preference: preference.unwrap_or(100),
            },
        )
    };
    Ok(TopologyService {
        policy,
        instances: service.instances.into_iter().map(instance).collect(),
        first_primary: service.first_primary,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tenure_core::{Millis, Policy};
    use tenure_garble::{frugally, garbled_text};

    const EXAMPLE: &str = include_str!("../../../examples/topology.toml");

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
            matches!(service.policy, Policy::Primary(it) if (it.write_acks, it.outage_ms) == (0, Millis(1_000)))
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
                "services.s: anti_flap=60000",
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
                    .all(|it| error.contains(it)),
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
            // The TOML parser needs more memory than the wire decoders. That is safe: the input is an operator's file.
            if let Err(refused) = frugally(64 * text.len(), || parse("topology.toml", &text)) {
                prop_assert!(refused.to_string().contains("topology.toml: "), "{}", refused);
            }
        }
    }
}
