//! A store under Tenure, with the default settings.

use std::net::SocketAddr;

use tenure_benches::postgres;
use tenure_benches::run::version_of;
use tenure_client::Consistency;
use tenure_core::records::{Policy, Receipt};
use tenure_core::state::Command;
use tenure_core::values::{Millis, Note};
use testkit::Error;
use testkit::cluster::{self, Access, Cluster};
use testkit::deployment::processes::Deployment;
use testkit::deployment::{NODES, SERVERS, operator};
use testkit::failover::follower::Follower;
use testkit::launcher::Launcher;
use testkit::process::Process;
use testkit::redis::apps::sentinel_tables;

use crate::context::Context;
use crate::options::{Options, StoreKind};
use crate::stack::{SETTLE, Stack};
use crate::stores::Measured;

/// Version and settings, in one line.
pub fn describe(options: &Options) -> Result<String, Error> {
    let version = version_of(&options.tenure)?;
    let lease_ms = match options.store {
        StoreKind::Postgres => postgres::LEASE.0,
        StoreKind::Redis | StoreKind::Mariadb | StoreKind::Mysql => 1_000,
    };
    Ok(format!(
        "{version}; {SERVERS} servers and {NODES} agents with default settings (heartbeat 100 ms, \
         lease {lease_ms} ms, control_loss pledge); mode strict, no anti-flap window"
    ))
}

pub struct Tenure<S> {
    /// The addresses that answer the Sentinel protocol. Empty without `--clients`.
    sentinels: Vec<SocketAddr>,
    deployment: Deployment<S>,
}

impl<S: Measured> Tenure<S> {
    /// Starts all processes with empty data, and waits until the deployment has settled.
    pub async fn start(
        context: &Context<'_>,
        launcher: &Launcher,
        access: Access,
    ) -> Result<Self, Error> {
        let (tenure, network) = (&context.options.tenure, &context.network);
        let stores = vec![S::start_all(context, launcher).await?];
        let sentinels = context
            .monitors
            .iter()
            .filter(|_| context.options.clients)
            .map(|host| host.free_address());
        let sentinels = sentinels.collect::<Result<Vec<_>, _>>()?;
        let tables = sentinel_tables(&sentinels, S::SERVICE);
        let options = cluster::Options {
            access,
            tables,
            ..cluster::Options::on(&context.monitors).measuring(tenure, launcher)
        };
        let cluster = Cluster::start(options).await?;
        S::add_service(&cluster).await?;
        let deployment = Deployment::start(cluster, &network.hosts, stores, SETTLE).await?;
        let mut stack = Self {
            sentinels,
            deployment,
        };
        let primary = stack.settled().await?;
        S::prepare(stack.store(primary).address()).await?;
        Ok(stack)
    }

    pub async fn set_lease(&mut self, lease_ms: u64) -> Result<(), Error> {
        let set = async || self.try_set_lease(Millis(lease_ms)).await;
        SETTLE.until("the lease", set).await?;
        // A primary may hold the cluster's longer lease until its epoch ends.
        self.switchover().await?;
        self.settled().await.map(drop)
    }

    /// Every address at which a server or an agent listens.
    pub fn ports(&self) -> Result<Vec<SocketAddr>, Error> {
        self.deployment.cluster.ports()
    }

    async fn try_set_lease(&self, lease: Millis) -> Result<(), String> {
        let (client, name) = (&self.deployment.client, self.deployment.service());
        let service = operator::resolve(client, &name).await?.service;
        let (expected, mut policy) = (service.modified, service.policy);
        if let Policy::Primary(policy) = &mut policy {
            policy.lease_ms = lease;
        }
        let update = Command::UpdateService {
            name,
            expected,
            policy,
        };
        client
            .admin()
            .execute(update)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    }

    /// The epoch of the service, and the term of the servers.
    pub async fn epoch_and_term(&self) -> Result<(u64, u64), Error> {
        let client = &self.deployment.client;
        let resolved = operator::resolve(client, &self.deployment.service())
            .await
            .map_err(Error::Refused)?;
        let status = client.admin().status(Consistency::Linearizable).await;
        let term = status.map_err(Error::failed("asking for the term"))?.term;
        Ok((
            resolved
                .assignment
                .map_or(0, |assignment| assignment.epoch.0),
            term,
        ))
    }
}

impl<S: Measured> Stack for Tenure<S> {
    type Store = S;

    fn store(&mut self, node: usize) -> &mut S {
        self.deployment.store(node)
    }

    fn sentinels(&self) -> &[SocketAddr] {
        &self.sentinels
    }

    fn agent(&self, node: usize) -> Option<&Process> {
        Some(&self.deployment.nodes[node].agent)
    }

    async fn server(&mut self) -> Result<&mut Process, Error> {
        let leader = self.deployment.leader().await?;
        Ok(self.deployment.cluster.process(leader))
    }

    async fn term(&self) -> Option<u64> {
        let status = self
            .deployment
            .client
            .admin()
            .status(tenure_client::Consistency::Linearizable)
            .await;
        Some(status.ok()?.term)
    }

    async fn follow(&self) -> Result<Follower, Error> {
        self.deployment.follow().await
    }

    async fn settled(&mut self) -> Result<usize, Error> {
        let primary = self.deployment.replicating().await;
        self.deployment.cluster.check()?;
        primary
    }

    fn readmit(&mut self, node: usize, _primary: SocketAddr) -> Result<(), Error> {
        self.store(node).restart()
    }

    async fn switchover(&self) -> Result<(), Error> {
        let reason = Note::new("bench").unwrap_or_default();
        let admin = self.deployment.client.admin();
        match admin
            .switchover(&self.deployment.service(), None, reason)
            .await
        {
            Err(error) if error.blocked().is_some() => Err(Error::Refused(error.to_string())),
            moved => moved.map(drop).map_err(Error::failed("the switchover")),
        }
    }

    async fn receipt(&self) -> Result<Option<Receipt>, Error> {
        self.deployment.latest_receipt().await.map(Some)
    }

    async fn stop(self) -> Result<(), Error> {
        self.deployment.stop().await
    }
}
