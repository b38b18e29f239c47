//! A cluster with agents and stores as child processes. The hosts decide whether they run on
//! loopback or in network namespaces. Nodes are indexed from 0.

use std::net::SocketAddr;

use tenure_client::{Client, Consistency};
use tenure_core::records::{InstanceRole, Receipt};
use tenure_core::values::{Epoch, ServiceName};

use super::{NODES, operator};
use crate::Error;
use crate::cluster::Cluster;
use crate::failover::follower::Follower;
use crate::failover::network::Host;
use crate::process::{self, Process};
use crate::redis::{self, Redis};
use crate::store::Store;
use crate::wait::Wait;

/// The processes of one node.
#[derive(Debug)]
pub struct Node<S> {
    /// One instance of each service.
    pub stores: Vec<S>,
    /// The node's agent.
    pub agent: Process,
}

/// A cluster and its nodes. Dropping the deployment kills all their processes.
#[derive(Debug)]
pub struct Deployment<S> {
    /// The administrator's client of all servers.
    pub client: Client,
    /// One node on each host.
    pub nodes: Vec<Node<S>>,
    /// The services, in the order of each node's stores.
    pub services: Vec<ServiceName>,
    /// The servers. The nodes have their files in its directory, so it is dropped after them.
    pub cluster: Cluster,
    wait: Wait,
}

impl Deployment<Redis> {
    /// Starts three nodes on loopback with one Redis each, and makes the first one primary.
    pub async fn with_redis(cluster: Cluster, wait: Wait) -> Result<Self, Error> {
        let hosts = [Host::LOOPBACK; NODES];
        let program = redis::PROGRAM.as_ref();
        let stores =
            Redis::start_on(cluster.launcher(), program, &hosts, Redis::SERVICE, "").await?;
        Self::start(cluster, &hosts, vec![stores], wait).await
    }
}

impl<S: Store> Deployment<S> {
    /// Adds the services, starts an agent on each host, and makes the first node primary.
    ///
    /// Each entry of `stores` is one service: its running instances, in the order of `hosts`.
    pub async fn start(
        cluster: Cluster,
        hosts: &[Host],
        mut stores: Vec<Vec<S>>,
        wait: Wait,
    ) -> Result<Self, Error> {
        let client = cluster.client().clone();
        let services: Vec<_> = (0..stores.len()).map(Self::service_name).collect();
        for service in &services {
            operator::add_service(&client, service, operator::lossless_policy(), wait).await?;
        }
        let mut nodes = Vec::new();
        for (number, host) in (1..).zip(hosts) {
            let stores: Vec<S> = stores.iter_mut().map(|all| all.remove(0)).collect();
            let table = |(store, name): (&S, &ServiceName)| store.agent_config(name.as_str());
            let tables: String = stores.iter().zip(&services).map(table).collect();
            let config = cluster.agent_config(host, number)?;
            let agent = cluster.start_agent(host, &config, &tables).await?;
            nodes.push(Node { stores, agent });
        }
        for service in &services {
            operator::choose_first_primary(&client, service, wait).await?;
        }
        Ok(Self {
            client,
            nodes,
            services,
            cluster,
            wait,
        })
    }

    fn service_name(at: usize) -> ServiceName {
        let name = match at {
            0 => S::SERVICE.to_owned(),
            _ => format!("{}-{at}", S::SERVICE),
        };
        ServiceName::new(&name).expect("a valid name")
    }

    /// The first service.
    #[must_use]
    pub fn service(&self) -> ServiceName {
        self.services[0].clone()
    }

    /// A node's instance of the first service.
    pub fn store(&mut self, node: usize) -> &mut S {
        &mut self.nodes[node].stores[0]
    }

    /// The address of a node's instance of a service.
    #[must_use]
    pub fn address(&self, node: usize, service: &ServiceName) -> SocketAddr {
        let at = self.services.iter().position(|name| name == service);
        self.nodes[node].stores[at.expect("a service of this deployment")].address()
    }

    /// The primary's node and epoch, if the primary has confirmed its role and all instances are in
    /// sync.
    pub async fn in_sync(&self, service: &ServiceName) -> Result<(usize, Epoch), String> {
        let resolved = operator::resolve(&self.client, service).await?;
        let assignment = resolved.assignment.as_ref().ok_or("no assignment")?;
        let primary = resolved.primary().ok_or("no primary")?;
        let confirmed = primary.report.role == Some((InstanceRole::Primary, assignment.epoch));
        if !confirmed || assignment.in_sync.len() != NODES {
            let reports: Vec<_> = resolved
                .instances
                .iter()
                .map(|instance| &instance.report)
                .collect();
            return Err(format!("{assignment:?}; {reports:?}"));
        }
        let endpoint = primary.endpoint.as_str();
        let node = (0..NODES).find(|at| self.address(*at, service).to_string() == endpoint);
        let node = node.ok_or_else(|| format!("no node has the address {endpoint}"))?;
        Ok((node, assignment.epoch))
    }

    /// Waits until the first service is [in sync](Self::in_sync) and its stores confirm that they
    /// replicate. Returns the primary's node. Fails at once if a process exits.
    pub async fn replicating(&mut self) -> Result<usize, Error> {
        let (service, wait) = (self.service(), self.wait);
        let check = async || {
            if let Err(exited) = self.check() {
                return Ok(Err(exited));
            }
            let (primary, _) = self.in_sync(&service).await?;
            for node in &self.nodes {
                node.stores[0]
                    .replicates(self.address(primary, &service))
                    .await?;
            }
            Ok(Ok(primary))
        };
        wait.until("all instances in sync", check).await?
    }

    /// Waits for a leader, and returns its index among the servers.
    pub async fn leader(&self) -> Result<usize, Error> {
        let leader = self.wait.until("a leader", async || {
            let status = self.client.admin().status(Consistency::Linearizable).await;
            let status = status.map_err(|error| error.to_string())?;
            status.leader.ok_or_else(|| "no leader".to_owned())
        });
        Ok(usize::try_from(leader.await?.0).expect("a small id") - 1)
    }

    /// Follows the primary of the first service.
    pub async fn follow(&self) -> Result<Follower, Error> {
        let follower = Follower::of(&self.client, &self.service()).await;
        follower.map_err(Error::failed("following the primary"))
    }

    /// The receipt of the first service's latest change of primary.
    pub async fn latest_receipt(&self) -> Result<Receipt, Error> {
        let receipts = self.client.admin().receipts(Some(&self.service()), 1).await;
        let (_, receipts) = receipts.map_err(Error::failed("reading the receipts"))?;
        let latest = receipts.into_iter().next();
        latest.ok_or_else(|| Error::Refused("the servers have no receipt".to_owned()))
    }

    /// Fails if an agent or a store exited unexpectedly. [`Cluster::check`] does that for the
    /// servers.
    pub fn check(&mut self) -> Result<(), Error> {
        for node in &mut self.nodes {
            node.agent.check()?;
            if !S::RESTARTED_BY_AGENT {
                node.stores.iter_mut().try_for_each(S::check)?;
            }
        }
        Ok(())
    }

    /// Stops the agents, then kills the stores and the servers.
    pub async fn stop(mut self) -> Result<(), Error> {
        self.check()?;
        Ok(process::stop_all(self.nodes.iter_mut().map(|node| &mut node.agent)).await?)
    }
}
