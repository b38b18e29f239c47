//! Services with a primary, and their failovers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use tenure_client::WatchEvent;
use tenure_core::agent::Observed;
use tenure_core::{
    Command, Epoch, Filter, NodeId, NodeRef, Note, Record, RecordKind, Role, ServiceName,
};
use testkit::Error;
use testkit::site::operator::lossless_policy;
use tokio::sync::mpsc;

use crate::member::{Fault, LightMember};
use crate::site::{Site, WAIT, add_instance, name};

const FAILOVER_BOUND: Duration = Duration::from_secs(30);
/// The pause before a fault. Otherwise the aftermath of the previous fault would count too.
const REST: Duration = Duration::from_millis(230);

/// Three nodes that share some services. The first node has all primaries.
pub struct Trio {
    pub services: Vec<ServiceName>,
    first: NodeId,
    faults: Vec<mpsc::UnboundedSender<Fault>>,
}

fn filter(kind: RecordKind, services: &[ServiceName]) -> Filter {
    Filter {
        kinds: [kind].into(),
        services: services.iter().cloned().collect(),
    }
}

impl Trio {
    /// Adds the nodes and the services with these numbers, and waits until all instances are in sync.
    pub async fn start(site: &mut Site, numbers: Range<usize>) -> Result<Self, Error> {
        let services: Vec<_> = numbers.map(|number| name("db", number)).collect();
        let nodes = site.add_nodes(3).await?;
        let (mut added, mut chosen) = (Vec::new(), Vec::new());
        for service in &services {
            added.push(Command::AddService {
                name: service.clone(),
                policy: lossless_policy(),
            });
            added.extend(nodes.iter().map(|node| add_instance(service, *node)));
            chosen.push(Command::SetPrimary {
                service: service.clone(),
                to: NodeRef::Id(nodes[0]),
                succeeds: Epoch(0),
                accept_loss: false,
                reason: Note::truncated("bench"),
            });
        }
        site.execute(added).await?;
        let mut faults = Vec::new();
        for node in &nodes {
            let (fault, suffered) = mpsc::unbounded_channel();
            let member =
                LightMember::start(&site.client, *node, services.clone(), Observed::Fenced);
            tokio::spawn(member.run(suffered));
            faults.push(fault);
        }
        site.execute(chosen).await?;
        let assignments = filter(RecordKind::Assignment, &services);
        let in_sync = async || {
            let all = site
                .list(&assignments)
                .await
                .map_err(|error| error.to_string())?;
            let late = all
                .iter()
                .find(|it| matches!(it, Record::Assignment(it) if it.in_sync.len() < 3));
            late.map_or(Ok(()), |late| Err(format!("{late:?}")))
        };
        WAIT.until("all instances in sync", in_sync).await?;
        Ok(Self {
            services,
            first: nodes[0],
            faults,
        })
    }

    /// Lets some primaries exit, one after the other. Returns the milliseconds of each failover.
    pub async fn singly(&self, site: &Site, rounds: usize) -> Result<Vec<f64>, Error> {
        let mut times = Vec::new();
        for service in self.services.iter().take(rounds) {
            times.push(
                self.suffer(site, Fault::Exit(vec![service.clone()]))
                    .await?,
            );
        }
        Ok(times)
    }

    /// Inflicts a fault on the first node. Returns the milliseconds until the last new primary serves.
    pub async fn suffer(&self, site: &Site, fault: Fault) -> Result<f64, Error> {
        let services = match &fault {
            Fault::Exit(services) => services,
            Fault::Silence => &self.services,
        };
        let mut watch = site.client.watch(&filter(RecordKind::Instance, services));
        let mut serving = BTreeMap::new();
        while serving.is_empty() {
            note(
                &mut serving,
                watch.next().await.map_err(Error::failed("watching"))?,
            );
        }
        if serving.values().filter(|node| **node == self.first).count() < services.len() {
            return Err(Error::Refused(
                "a primary has stopped without a fault: the site is overloaded".to_owned(),
            ));
        }
        tokio::time::sleep(REST).await;
        let began = Instant::now();
        self.faults[0]
            .send(fault)
            .map_err(Error::failed("the fault"))?;
        while serving.values().any(|node| *node == self.first) {
            let event =
                tokio::time::timeout_at((began + FAILOVER_BOUND).into(), watch.next()).await;
            let event = event.map_err(Error::failed("waiting for the failover"))?;
            note(&mut serving, event.map_err(Error::failed("watching"))?);
        }
        Ok(began.elapsed().as_secs_f64() * 1e3)
    }
}

/// Notes the node that has last confirmed the role of primary, for each service.
fn note(serving: &mut BTreeMap<ServiceName, NodeId>, event: WatchEvent) {
    let records: Vec<Record> = match event {
        WatchEvent::Snapshot { records, .. } => records,
        WatchEvent::Changes { events, .. } => {
            events.into_iter().filter_map(|it| it.after).collect()
        }
        WatchEvent::Progress { .. }
        | WatchEvent::Compacted { .. }
        | WatchEvent::Interrupted { .. } => return,
    };
    for record in records {
        if let Record::Instance(instance) = record
            && let Some((Role::Primary, _)) = instance.report.role
        {
            serving.insert(instance.service.clone(), instance.node);
        }
    }
}
