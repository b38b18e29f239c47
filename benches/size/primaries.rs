//! Services with a primary, and their failovers.

use std::ops::Range;
use std::time::{Duration, Instant};

use tenure_core::failover::store::Observed;
use tenure_core::records::NodeRef;
use tenure_core::state::{Command, Filter, Record, RecordKind};
use tenure_core::values::{Epoch, NodeId, Note, ServiceName};
use testkit::Error;
use testkit::deployment::operator::lossless_policy;
use tokio::sync::mpsc;

use crate::deployment::{Deployment, WAIT, add_instance, name};
use crate::member::LightMember;

const FAILOVER_BOUND: Duration = Duration::from_secs(30);
/// The pause before a fault. Otherwise the aftermath of the previous fault would count too.
const REST: Duration = Duration::from_millis(230);

/// Three nodes that share some services. The first node has all primaries.
pub struct Trio {
    services: Vec<ServiceName>,
    first: NodeId,
    /// How many of the primaries have exited.
    pub exited: usize,
    faults: Vec<mpsc::UnboundedSender<ServiceName>>,
}

impl Trio {
    /// Adds the nodes and the services with these numbers, and waits until all instances are in
    /// sync.
    pub async fn start(deployment: &mut Deployment, numbers: Range<usize>) -> Result<Self, Error> {
        let services: Vec<_> = numbers.map(|number| name("db", number)).collect();
        let nodes = deployment.add_nodes(3).await?;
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
        deployment.execute(added).await?;
        let mut faults = Vec::new();
        for node in &nodes {
            let (fault, suffered) = mpsc::unbounded_channel();
            let member = LightMember::start(
                &deployment.client,
                *node,
                services.clone(),
                Observed::Fenced,
            );
            tokio::spawn(member.run(suffered));
            faults.push(fault);
        }
        deployment.execute(chosen).await?;
        let assignments = Filter {
            kinds: [RecordKind::Assignment].into(),
            services: services.iter().cloned().collect(),
        };
        let in_sync = async || {
            let all = deployment
                .list(&assignments)
                .await
                .map_err(|error| error.to_string())?;
            let late = all.iter().find(
                |record| matches!(record, Record::Assignment(record) if record.in_sync.len() < 3),
            );
            late.map_or(Ok(()), |late| Err(format!("{late:?}")))
        };
        WAIT.until("all instances in sync", in_sync).await?;
        Ok(Self {
            services,
            first: nodes[0],
            exited: 0,
            faults,
        })
    }

    /// Lets some primaries exit, one after the other. Returns the milliseconds of each failover.
    pub async fn singly(
        &mut self,
        deployment: &Deployment,
        rounds: usize,
    ) -> Result<Vec<f64>, Error> {
        let mut times = Vec::new();
        for service in self.services.iter().skip(self.exited).take(rounds) {
            times.push(self.fail_over(deployment, service).await?);
        }
        self.exited += times.len();
        Ok(times)
    }

    /// Lets one primary exit. Returns the milliseconds until a client knows that the new one
    /// serves.
    async fn fail_over(
        &self,
        deployment: &Deployment,
        service: &ServiceName,
    ) -> Result<f64, Error> {
        let follow = deployment.client.follow(service).await;
        let mut follow = follow.map_err(Error::failed("following"))?;
        tokio::time::sleep(REST).await;
        if follow
            .current()
            .is_none_or(|primary| primary.member.node != self.first)
        {
            return Err(Error::Refused(
                "a primary has stopped without a fault: the deployment is overloaded".to_owned(),
            ));
        }
        let began = Instant::now();
        self.faults[0]
            .send(service.clone())
            .map_err(Error::failed("the fault"))?;
        while follow
            .current()
            .is_none_or(|primary| primary.member.node == self.first)
        {
            let changed =
                tokio::time::timeout_at((began + FAILOVER_BOUND).into(), follow.changed());
            let changed = changed
                .await
                .map_err(Error::failed("waiting for the failover"))?;
            changed.map_err(Error::failed("following"))?;
        }
        Ok(began.elapsed().as_secs_f64() * 1e3)
    }
}
