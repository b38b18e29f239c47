//! Publishes the difference between what subscribers were told and what the listings says.
//!
//! Queries read the same listings. So a client that asks after an event never gets an older answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::records::endpoint;
use super::{Event, Port, queries};
use crate::api::listings::{Listing, host_and_port};

/// The polling interval. The listings signals neither a new server nor that this server has caught
/// up.
const LOOK_EVERY: Duration = Duration::from_millis(250);

pub(super) async fn publish(port: Arc<Port>) {
    let mut listings = port.listings.listings();
    let mut announced = BTreeMap::from_iter(port.listed(&listings.borrow()));
    let mut announced_servers = queries::other_servers(&port);
    loop {
        let _quiet = timeout(LOOK_EVERY, listings.changed()).await;
        // A restarted server replays old failovers, and some clients would follow each one. So
        // publish nothing yet.
        if !port.listings.has_caught_up() {
            continue;
        }
        let listed = port.listed(&port.listings.listings().borrow());
        let (servers, quorum) = (queries::other_servers(&port), queries::counts(&port).quorum);
        let mut before = std::mem::take(&mut announced);
        for (name, listing) in listed {
            let before = before.remove(&name).unwrap_or_else(|| listing.clone());
            // Any event makes node-redis look for the primary, and sleep for a second if it finds
            // none. So hold the events back while the primary changes.
            let now = if listing.is_changing() {
                before.clone()
            } else {
                listing
            };
            let mut events = difference(&name, &before, &now, quorum);
            for (id, at) in servers
                .iter()
                .filter(|server| !announced_servers.contains(server))
            {
                let (at, primary) = (spaced(at), spaced(endpoint(&now)));
                events.push((
                    "+sentinel",
                    format!("sentinel {id} {at} @ {name} {primary}"),
                ));
            }
            if !events.is_empty() {
                let _no_subscriber = port.events.send(events.into());
            }
            announced.insert(name, now);
        }
        announced_servers = servers;
    }
}

fn spaced(endpoint: &str) -> String {
    let (host, port) = host_and_port(endpoint);
    format!("{host} {port}")
}

fn difference(name: &str, before: &Arc<Listing>, now: &Arc<Listing>, quorum: usize) -> Vec<Event> {
    let mut events = Vec::new();
    if before == now {
        return events;
    }
    let (old, new) = (spaced(endpoint(before)), spaced(endpoint(now)));
    let moved = old != new;
    if moved {
        events.push(("+switch-master", format!("{name} {old} {new}")));
    }
    let primary = format!("master {name} {new}");
    // After a switch, clients assume that every instance is new and healthy.
    match (before.is_down() && !moved, now.is_down()) {
        (false, true) => {
            let agreed = format!("{primary} #quorum {quorum}/{quorum}");
            events.extend([("+sdown", primary), ("+odown", agreed)]);
        }
        (true, false) => events.extend([("-sdown", primary.clone()), ("-odown", primary)]),
        (false, false) | (true, true) => {}
    }
    let mut health = Vec::new();
    for entry in &now.others {
        let at = entry.endpoint.as_str();
        let replica = format!("slave {at} {} @ {name} {new}", spaced(at));
        let known = before
            .others
            .iter()
            .find(|other| !moved && other.endpoint == entry.endpoint);
        if known.is_none() {
            events.push(("+slave", replica.clone()));
        }
        if known.is_none_or(|known| known.is_usable()) != entry.is_usable() {
            health.push((
                if entry.is_usable() {
                    "-sdown"
                } else {
                    "+sdown"
                },
                replica,
            ));
        }
    }
    events.extend(health);
    events
}
