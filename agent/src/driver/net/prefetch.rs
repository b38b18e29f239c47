//! Resolves the host names of the other instances before a failover needs them.
//!
//! A replica connects only to its primary. Without this, it could follow no new primary while the
//! name server is down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_client::{Client, WatchEvent};
use tenure_core::state::{Event, Filter, Key, Record, RecordKind};
use tenure_core::values::ServiceName;
use tenure_proto::net::names;
use tokio::time::{Instant, sleep};

use super::host_and_port;

/// How often the agent resolves each name again, because its address may change.
const REFRESH_EVERY: Duration = Duration::from_secs(30);
/// The pause after the watch has failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Keeps the addresses of all instances of these services known. Runs until its future is dropped.
pub(crate) async fn prefetch_addresses(client: Client, services: BTreeSet<ServiceName>) {
    let kinds = [RecordKind::Instance].into();
    let filter = Filter { kinds, services };
    let mut hosts = Hosts::default();
    loop {
        let mut watch = client.watch(&filter);
        // A quiet watch reports its progress each second, so this loop also refreshes the
        // addresses.
        while let Ok(event) = watch.next().await {
            for host in hosts.due_after(event, Instant::now()) {
                names::refresh(host);
            }
        }
        sleep(RETRY_AFTER).await;
    }
}

#[derive(Default)]
struct Hosts {
    by_instance: BTreeMap<Key, String>,
    refreshed: Option<Instant>,
}

impl Hosts {
    /// Applies an event, and returns the hosts to resolve now.
    fn due_after(&mut self, event: WatchEvent, now: Instant) -> BTreeSet<String> {
        let mut due = BTreeSet::new();
        if let WatchEvent::Snapshot { records, .. } = event {
            self.by_instance.clear();
            due.extend(
                records
                    .into_iter()
                    .filter_map(|record| self.set(record.key(), Some(record))),
            );
        } else if let WatchEvent::Changes { events, .. } = event {
            let changed = |Event { key, after }| self.set(key, after);
            due.extend(events.into_iter().filter_map(changed));
        }
        if self.refreshed.is_none_or(|at| now >= at + REFRESH_EVERY) {
            self.refreshed = Some(now);
            due.extend(self.by_instance.values().cloned());
        }
        due
    }

    /// Returns the instance's host if it has changed.
    fn set(&mut self, key: Key, record: Option<Record>) -> Option<String> {
        let before = self.by_instance.remove(&key);
        let Some(Record::Instance(instance)) = record else {
            return None;
        };
        let (host, _) = host_and_port(&instance.endpoint);
        self.by_instance.insert(key, host.clone());
        (before.as_ref() != Some(&host)).then_some(host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tenure_core::records::{Instance, Report};
    use tenure_core::values::{Endpoint, Incarnation, NodeId, Revision};

    fn moved(node: u64, endpoint: &str) -> WatchEvent {
        let revision = Revision(1);
        let record = Record::Instance(Arc::new(Instance {
            service: ServiceName::new("redis").unwrap(),
            node: NodeId(node),
            endpoint: Endpoint::new(endpoint).unwrap(),
            preference: 100,
            report: Report::default(),
            reported_in: Incarnation(1),
            created: revision,
            modified: revision,
        }));
        let (key, after) = (record.key(), Some(record));
        let events = vec![Event { key, after }];
        WatchEvent::Changes { revision, events }
    }

    #[test]
    fn a_host_is_resolved_when_it_appears_and_then_regularly() {
        let (mut hosts, start) = (Hosts::default(), Instant::now());
        let mut due = |event, now| Vec::from_iter(hosts.due_after(event, now)).join(" ");
        assert_eq!(due(moved(1, "a:1"), start), "a");
        assert_eq!(due(moved(2, "b:1"), start), "b");
        assert_eq!(due(moved(2, "b:2"), start), "");
        assert_eq!(due(moved(2, "c:2"), start), "c");
        assert_eq!(due(moved(2, "c:2"), start + REFRESH_EVERY), "a c");
    }
}
