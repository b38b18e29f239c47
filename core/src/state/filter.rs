//! Views: filters that select records, and pages of records in key order.

use crate::records::{Instance, Scope};
use crate::state::{Key, Record, State};
use crate::values::{NodeId, ServiceName};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

/// The kinds of record that clients see, in key order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordKind {
    /// The cluster's settings.
    Settings,
    /// Servers.
    Server,
    /// Nodes.
    Node,
    /// Services.
    Service,
    /// Assignments.
    Assignment,
    /// Instances.
    Instance,
    /// Pins.
    Pin,
    /// The automation settings.
    Automation,
    /// Pauses.
    Pause,
}

impl RecordKind {
    /// Every kind of record, in key order.
    pub const ALL: [Self; 9] = [
        Self::Settings,
        Self::Server,
        Self::Node,
        Self::Service,
        Self::Assignment,
        Self::Instance,
        Self::Pin,
        Self::Automation,
        Self::Pause,
    ];

    /// The kind of the record under a key; None for what clients do not see.
    #[must_use]
    pub fn of(key: &Key) -> Option<Self> {
        match key {
            Key::Settings => Some(Self::Settings),
            Key::Server(_) => Some(Self::Server),
            Key::Node(_) => Some(Self::Node),
            Key::Service(_) => Some(Self::Service),
            Key::Assignment(_) => Some(Self::Assignment),
            Key::Instance(..) => Some(Self::Instance),
            Key::Pin(_) => Some(Self::Pin),
            Key::Automation => Some(Self::Automation),
            Key::Pause(_) => Some(Self::Pause),
            Key::History(_)
            | Key::Client(_)
            | Key::Receipt(..)
            | Key::Delivery(_)
            | Key::StorageNode(..)
            | Key::Access(_)
            | Key::Rebalance(_)
            | Key::Floor(_)
            | Key::Item(..) => None,
        }
    }
}

/// Selects records. The default selects all that clients see.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Filter {
    /// Only these kinds; all when empty.
    pub kinds: BTreeSet<RecordKind>,
    /// Selects only the services, assignments and instances of these services; all when empty.
    pub services: BTreeSet<ServiceName>,
}

impl Filter {
    /// Whether the filter selects the record under a key.
    #[must_use]
    pub fn wants(&self, key: &Key) -> bool {
        RecordKind::of(key).is_some_and(|kind| self.wants_kind(kind))
            && key.service().is_none_or(|name| self.wants_service(name))
    }

    fn wants_kind(&self, kind: RecordKind) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&kind)
    }

    fn wants_service(&self, name: &ServiceName) -> bool {
        self.services.is_empty() || self.services.contains(name)
    }

    /// Up to `max` selected records whose keys come after `after`, in key order.
    ///
    /// The cost depends on the page and not on the state. Only a filter on services also iterates
    /// over the services that it skips.
    #[must_use]
    pub fn page(&self, state: &State, after: Option<&Key>, max: usize) -> Vec<Record> {
        let mut page = Vec::new();
        for kind in RecordKind::ALL
            .into_iter()
            .filter(|kind| self.wants_kind(*kind))
        {
            let left = max.saturating_sub(page.len());
            match after.and_then(RecordKind::of) {
                Some(seen) if seen > kind => {}
                Some(seen) if seen == kind => page.extend(self.of_kind(state, kind, after, left)),
                Some(_) | None => page.extend(self.of_kind(state, kind, None, left)),
            }
        }
        page
    }

    fn of_kind(
        &self,
        state: &State,
        kind: RecordKind,

        after: Option<&Key>,
        max: usize,
    ) -> Vec<Record> {
        let wants = |name: &ServiceName| self.wants_service(name);
        match kind {
            RecordKind::Settings if after.is_none() && max > 0 => {
                vec![Record::Settings(state.settings.clone())]
            }
            RecordKind::Settings => vec![],
            RecordKind::Server => rows(
                &state.servers,
                after.and_then(server),
                max,
                |_| true,
                Record::Server,
            ),
            RecordKind::Node => rows(
                &state.nodes,
                after.and_then(node),
                max,
                |_| true,
                Record::Node,
            ),
            RecordKind::Pin => rows(
                &state.pins,
                after.and_then(node),
                max,
                |_| true,
                Record::Pin,
            ),
            RecordKind::Service => rows(
                &state.services,
                after.and_then(Key::service),
                max,
                wants,
                Record::Service,
            ),
            RecordKind::Assignment => rows(
                &state.assignments,
                after.and_then(Key::service),
                max,
                wants,
                Record::Assignment,
            ),
            RecordKind::Instance => self.instance_page(state, after, max),
            RecordKind::Automation if after.is_none() && max > 0 => {
                let set = state.set_automation();
                set.into_iter().map(Record::Automation).collect()
            }
            RecordKind::Automation => vec![],
            RecordKind::Pause => {
                let wanted = |scope: &Scope| match scope {
                    Scope::Service(name) => self.wants_service(name),
                    Scope::Cluster | Scope::Node(_) => true,
                };
                let after = after.and_then(scope);
                rows(&state.pauses, after, max, wanted, Record::Pause)
            }
        }
    }

    fn instance_page(&self, state: &State, after: Option<&Key>, max: usize) -> Vec<Record> {
        let (from, within) = match after {
            Some(Key::Instance(service, node)) => (Some(service), Some(*node)),
            Some(_) | None => (None, None),
        };
        let rest = from
            .and_then(|service| state.instances.get(service))
            .zip(within);
        let first = rest
            .into_iter()
            .flat_map(|(of, node)| of.range((Excluded(node), Unbounded)));
        let first = first.map(|(_, instance)| instance);
        let later = from.map_or(Unbounded, Excluded);
        let others = state
            .instances
            .range::<ServiceName, _>((later, Unbounded))
            .filter(|(name, _)| self.wants_service(name))
            .flat_map(|(_, of)| BTreeMap::<NodeId, Arc<Instance>>::values(of));
        first
            .chain(others)
            .take(max)
            .cloned()
            .map(Record::Instance)
            .collect()
    }
}

fn rows<K: Ord, T>(
    map: &BTreeMap<K, Arc<T>>,
    after: Option<&K>,
    max: usize,
    wanted: impl Fn(&K) -> bool,
    record: impl Fn(Arc<T>) -> Record,
) -> Vec<Record> {
    map.range((after.map_or(Unbounded, Excluded), Unbounded))
        .filter(|(key, _)| wanted(key))
        .take(max)
        .map(|(_, value)| record(value.clone()))
        .collect()
}

fn server(key: &Key) -> Option<&crate::values::ServerId> {
    if let Key::Server(id) = key {
        Some(id)
    } else {
        None
    }
}

fn scope(key: &Key) -> Option<&Scope> {
    if let Key::Pause(scope) = key {
        Some(scope)
    } else {
        None
    }
}

fn node(key: &Key) -> Option<&NodeId> {
    if let Key::Node(id) | Key::Pin(id) = key {
        Some(id)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{NodeRef, PeersPolicy, Policy};
    use crate::state::{Command, Envelope};
    use crate::values::{Attributes, Endpoint, LogIndex, NodeName, Note, Timestamp};

    fn state() -> State {
        let name = |text: &str| ServiceName::new(text).unwrap();
        let mut commands: Vec<Command> = ["a", "b", "c"]
            .iter()
            .map(|text| Command::AddNode {
                name: NodeName::new(text).unwrap(),
                zone: None,
                labels: Attributes::default(),
                weight: 100,
            })
            .collect();
        for service in ["x", "y"] {
            let policy = Policy::Peers(PeersPolicy::default());
            commands.push(Command::AddService {
                name: name(service),
                policy,
            });
            for node in 1..=3 {
                commands.push(Command::AddInstance {
                    service: name(service),
                    node: NodeRef::Id(NodeId(node)),
                    endpoint: Endpoint::new("h:1").unwrap(),
                    preference: 100,
                });
            }
        }
        let mut state = State::default();
        for (index, command) in (1..).zip(commands) {
            let (request, actor, stamp) = (None, Note::default(), Timestamp(0));
            let applied = state.apply(
                LogIndex(index),
                &Envelope {
                    by: None,
                    request,
                    actor,
                    stamp,
                    command,
                },
            );
            assert!(applied.outcome.into_result().is_ok());
        }
        state
    }

    fn walk(state: &State, filter: &Filter, max: usize) -> Vec<Key> {
        let mut keys: Vec<Key> = Vec::new();
        loop {
            let page = filter.page(state, keys.last(), max);
            if page.is_empty() {
                return keys;
            }
            keys.extend(page.iter().map(Record::key));
        }
    }

    #[test]
    fn pages_of_any_size_give_every_wanted_record_once_in_key_order() {
        let state = state();
        let services = [ServiceName::new("y").unwrap()].into();
        let kinds = [RecordKind::Instance, RecordKind::Node].into();
        let filters = [
            Filter::default(),
            Filter {
                services,
                ..Filter::default()
            },
            Filter {
                kinds,
                ..Filter::default()
            },
        ];
        for filter in &filters {
            let all = state.records().map(|record| record.key());
            let wanted: Vec<Key> = all.filter(|key| filter.wants(key)).collect();
            assert!(!wanted.is_empty());
            for max in 1..=12 {
                assert_eq!(
                    walk(&state, filter, max),
                    wanted,
                    "pages of {max}, {filter:?}"
                );
            }
        }
    }
}
