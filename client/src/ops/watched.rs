//! The records that a watch has sent, from which its lines are made.

use super::NamedRecord;
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::state::{Event, Key, Record, Routing, State, Usage};
use tenure_core::values::{Endpoint, NodeId, ServiceName};

/// The records of a watch. A line repeats parts of other records, so one change can alter several.
#[derive(Debug, Default)]
pub struct Watched {
    state: State,
    /// The usage of each instance. Deriving it for each line would cost the square of the peers.
    usage: BTreeMap<ServiceName, BTreeMap<NodeId, Usage>>,
}

/// The lines that some changes may have altered.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Touched {
    /// The changed records, and those whose lines repeat a part of them.
    pub keys: BTreeSet<Key>,
    /// Those instances among them that have begun or ceased to take requests.
    pub rerouted: BTreeSet<Key>,
}

impl Watched {
    /// The records.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The line of a record. None for kinds that watchers do not get.
    #[must_use]
    pub fn named(&self, key: &Key) -> Option<NamedRecord> {
        let usage = if let Key::Instance(service, node) = key {
            self.usage.get(service).and_then(|all| all.get(node))
        } else {
            None
        };
        NamedRecord::of(&self.state, key, usage.copied().unwrap_or(Usage::Unknown))
    }

    /// Stores the changes of one or more revisions.
    pub fn apply(&mut self, events: impl IntoIterator<Item = Event>) -> Touched {
        let (mut touched, mut others) = (Touched::default(), BTreeSet::new());
        let mut services = BTreeSet::new();
        for Event { key, after } in events {
            let before = self.endpoint(&key);
            match after {
                Some(record) => self.state.put(record),
                None => self.state.delete(&key),
            }
            others.extend(self.repeating(&key, before));
            services.extend(key.service().cloned());
            if let Key::Node(node) | Key::Pin(node) = &key {
                services.extend(self.state.services_on(*node).cloned());
            }
            touched.keys.insert(key);
        }
        for service in services {
            touched.rerouted.extend(self.route(service));
        }
        others.retain(|key| self.state.get(key).is_some());
        touched
            .keys
            .extend(others.into_iter().chain(touched.rerouted.iter().cloned()));
        touched
    }

    fn endpoint(&self, key: &Key) -> Option<Endpoint> {
        let Record::Instance(instance) = self.state.get(key)? else {
            return None;
        };
        Some(instance.endpoint.clone())
    }

    /// The keys whose lines repeat a part of a changed record. `before` is its earlier endpoint.
    fn repeating(&self, key: &Key, before: Option<Endpoint>) -> Vec<Key> {
        let state = &self.state;
        if let Key::Node(node) = key {
            let services = state.services_on(*node);
            services
                .map(|service| Key::Instance(service.clone(), *node))
                .collect()
        } else if let Key::Assignment(name) = key {
            let instances = state.instances(name);
            let keys = instances.map(|instance| Key::Instance(name.clone(), instance.node));
            keys.chain([Key::Service(name.clone())]).collect()
        } else if let Some(name) = key.service().filter(|_| before != self.endpoint(key)) {
            vec![Key::Service(name.clone()), Key::Assignment(name.clone())]
        } else {
            Vec::new()
        }
    }

    /// Derives the usage of a service's instances anew. Returns those with another answer.
    fn route(&mut self, service: ServiceName) -> Vec<Key> {
        let routing = Routing::of(&self.state, &service);
        let now = BTreeMap::from_iter(routing.all().map(|(one, usage)| (one.node, usage)));
        let before = self.usage.remove(&service).unwrap_or_default();
        let has_turned = |(node, usage): &(&NodeId, &Usage)| {
            let earlier = before.get(node);
            earlier.is_some_and(|earlier| earlier.takes_requests() != usage.takes_requests())
        };
        let turned = now.iter().filter(has_turned);
        let keys = turned
            .map(|(node, _)| Key::Instance(service.clone(), *node))
            .collect();
        if !now.is_empty() {
            self.usage.insert(service, now);
        }
        keys
    }
}
