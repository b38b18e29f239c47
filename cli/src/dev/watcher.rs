//! Background tasks that observe the demo cluster: its state, the status of each server, and the receipts.

use super::seen::{Said, Seen};
use crate::cluster::Cluster;
use crate::lock;
use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tenure_client::WatchEvent;
use tenure_core::{Endpoint, Epoch, Filter, ServiceName, State};

/// Poll interval of each server's status.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// How long after a change of primary its receipt may still change.
const COMPLETED_WITHIN: Duration = Duration::from_secs(5);

/// How many receipts to fetch. More changes of primary cannot happen within [`COMPLETED_WITHIN`].
const RECEIPTS: u32 = 16;

/// Keeps the state up to date until the task is dropped.
pub async fn watch(cluster: Cluster, seen: Arc<Mutex<Seen>>) {
    let mut watch = cluster.client().watch(&Filter::default());
    while let Ok(event) = watch.next().await {
        let mut seen = lock(&seen);
        match event {
            WatchEvent::Snapshot { records, .. } => {
                let mut state = State::default();
                records.into_iter().for_each(|record| state.put(record));
                seen.state = state;
            }
            WatchEvent::Changes { events, .. } => {
                for event in events {
                    match event.after {
                        Some(record) => seen.state.put(record),
                        None => seen.state.delete(&event.key),
                    }
                }
            }
            WatchEvent::Progress { .. }
            | WatchEvent::Compacted { .. }
            | WatchEvent::Interrupted { .. } => {}
        }
    }
}

/// Polls the status of one server until the task is dropped.
pub async fn look(cluster: Cluster, server: u64, api: Endpoint, seen: Arc<Mutex<Seen>>) {
    let mut tick = tokio::time::interval(LOOK_EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let look = cluster.look(std::slice::from_ref(&api)).await.pop();
        let said = look.and_then(|look| look.said.ok()).map(|said| Said {
            role: said.role.to_string(),
            leads: said.role == tenure_client::RaftRole::Leader,
            term: said.term,
            applied: said.applied.0,
        });
        let mut seen = lock(&seen);
        seen.said.insert(server, said);
    }
}

/// Fetches receipts while some are new or incomplete. Runs until the task is dropped.
pub async fn receipts(cluster: Cluster, seen: Arc<Mutex<Seen>>) {
    let mut known: Vec<(ServiceName, Epoch)> = Vec::new();
    let mut until = Instant::now();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let epochs = epochs(&lock(&seen).state);
        if epochs != known {
            known = epochs;
            until = Instant::now() + COMPLETED_WITHIN;
        }
        if Instant::now() >= until {
            continue;
        }
        // After an error, the next round asks again.
        if let Ok((_, receipts)) = cluster.admin().receipts(None, RECEIPTS).await {
            lock(&seen).receipts = receipts;
        }
    }
}

fn epochs(state: &State) -> Vec<(ServiceName, Epoch)> {
    let services = state.services().keys();
    let assigned = services.filter_map(|name| state.assignment(name));
    assigned
        .map(|now| (now.service.clone(), now.epoch))
        .collect()
}
