//! Writes one change to the servers every 50 ms. This shows the effect of the loss of a leader.

use super::seen::{Seen, written::Written};
use crate::lock;
use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tenure_client::{Client, Consistency, Error};
use tenure_core::{
    Attributes, Health, Instance, NodeName, NodeRef, Note, Position, Report, ServiceName,
};

/// The service and node of the instance that the writer reports.
pub const SERVICE: &str = "job-server";
const NODE: &str = "front-1";

/// The history of the writer's positions.
const HISTORY: &str = "dev-writer";

const EVERY: Duration = Duration::from_millis(50);

/// Writes until the task is dropped.
pub async fn run(client: Client, seen: Arc<Mutex<Seen>>, origin: Instant) {
    let (Ok(service), Ok(node)) = (ServiceName::new(SERVICE), NodeName::new(NODE)) else {
        return;
    };
    let writer = Writer {
        client,
        seen,
        origin,
        service,
        node: NodeRef::Name(node),
    };
    let mut tick = tokio::time::interval(EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        match writer.read().await {
            Ok(instance) => {
                let why = writer.write(&instance, &mut tick).await;
                writer.note(|written| written.trouble = Some(why.to_string()));
            }
            Err(why) => writer.note(|written| written.trouble = Some(why.to_string())),
        }
        tokio::time::sleep(EVERY * 10).await;
    }
}

struct Writer {
    client: Client,
    seen: Arc<Mutex<Seen>>,
    origin: Instant,
    service: ServiceName,
    node: NodeRef,
}

impl Writer {
    fn note<T>(&self, change: impl FnOnce(&mut Written) -> T) -> T {
        let mut seen = lock(&self.seen);
        change(&mut seen.written)
    }

    async fn read(&self) -> Result<Instance, Error> {
        let read = self.client.discovery();
        let read = read
            .instance(&self.service, &self.node, Consistency::Linearizable)
            .await;
        read.map(|(_, instance)| instance)
    }

    /// Writes for the last reported incarnation of the instance, until the cluster rejects it.
    async fn write(&self, now: &Instance, tick: &mut tokio::time::Interval) -> Error {
        let member = tenure_core::Member {
            node: now.node,
            incarnation: now.reported_in,
        };
        let mut offset = now
            .report
            .position
            .as_ref()
            .map_or(0, |position| position.offset);
        loop {
            tick.tick().await;
            offset += 1;
            let began = Instant::now();
            let write = self.client.admin();
            let write = write
                .report(self.service.clone(), member, report(offset))
                .await;
            if let Err(why) = write {
                return why;
            }
            let ended_gap =
                self.note(|written| written.acknowledge(self.origin.elapsed(), began.elapsed()));
            if ended_gap {
                self.check(offset).await;
            }
        }
    }

    /// Checks the last acknowledged write. Each write contains the count of all writes before it, so this
    /// check covers them all.
    async fn check(&self, offset: u64) {
        let Ok(now) = self.read().await else {
            return;
        };
        let found = now.report.position.map_or(0, |position| position.offset);
        self.note(|written| {
            if found < offset {
                written.lost = Some(format!(
                    "write {offset} was acknowledged, but the last stored write is {found}"
                ));
            } else if let Some(gap) = written.gaps.last_mut() {
                gap.found = Some(written.acknowledged);
            }
        });
    }
}

fn report(offset: u64) -> Report {
    Report {
        health: Health::Healthy,
        role: None,
        position: Some(Position {
            history: Note::new(HISTORY).unwrap_or_default(),
            offset,
        }),
        note: Note::new("written by tenure dev").unwrap_or_default(),
        attributes: Attributes::default(),
    }
}
