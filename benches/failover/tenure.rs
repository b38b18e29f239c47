//! A store under Tenure, with the default settings.

use std::net::SocketAddr;

use tenure_benches::run::version_of;
use tenure_core::{Note, Receipt};
use testkit::Error;
use testkit::failover::follower::Follower;
use testkit::process::{self, Process};
use testkit::redis::apps::sentinel_tables;
use testkit::site::launcher::Launcher;
use testkit::site::processes::Site;
use testkit::site::{NODES, SERVERS};

use crate::context::Context;
use crate::options::Options;
use crate::stack::{SETTLE, Stack};
use crate::stores::Measured;

/// Version and settings, in one line.
pub fn describe(options: &Options) -> Result<String, Error> {
    let version = version_of(&options.tenure)?;
    Ok(format!(
        "{version}; {SERVERS} servers and {NODES} agents with default settings (heartbeat 100 ms, lease 1 s, \
         control_loss pledge); loss never, write_acks 1, no anti-flap window"
    ))
}

pub struct Tenure<S> {
    servers: Vec<Process>,
    /// Empty without `--clients`.
    sentinels: Vec<SocketAddr>,
    site: Site<S>,
}

impl<S: Measured> Tenure<S> {
    /// Starts all processes with empty data, and waits until the site has settled.
    pub async fn start(context: &Context<'_>, launcher: &Launcher) -> Result<Self, Error> {
        let (tenure, network) = (&context.options.tenure, &context.network);
        let stores = vec![S::start_all(context, launcher).await?];
        let hubs = vec![network.hub.clone(); SERVERS];
        let sentinels = hubs
            .iter()
            .filter(|_| context.options.clients)
            .map(|hub| hub.free_address());
        let sentinels = sentinels.collect::<Result<Vec<_>, _>>()?;
        let tables = sentinel_tables(&sentinels, S::SERVICE);
        let (servers, apis) = launcher.servers_with(tenure, &hubs, &tables)?;
        let site = Site::start(launcher, tenure, &apis, &network.hosts, stores, SETTLE).await?;
        let mut stack = Self {
            servers,
            sentinels,
            site,
        };
        let primary = stack.settled().await?;
        S::prepare(stack.store(primary).address()).await?;
        Ok(stack)
    }
}

impl<S: Measured> Stack for Tenure<S> {
    type Store = S;

    fn store(&mut self, node: usize) -> &mut S {
        self.site.store(node)
    }

    fn sentinels(&self) -> &[SocketAddr] {
        &self.sentinels
    }

    fn agent(&self, node: usize) -> Option<&Process> {
        Some(&self.site.nodes[node].agent)
    }

    async fn server(&mut self) -> Result<&mut Process, Error> {
        Ok(&mut self.servers[self.site.leader().await?])
    }

    async fn term(&self) -> Option<u64> {
        let status = self
            .site
            .client
            .admin()
            .status(tenure_client::Consistency::Linearizable)
            .await;
        Some(status.ok()?.term)
    }

    async fn follow(&self) -> Result<Follower, Error> {
        self.site.follow().await
    }

    async fn settled(&mut self) -> Result<usize, Error> {
        let primary = self.site.replicating().await;
        self.servers.iter_mut().try_for_each(Process::check)?;
        primary
    }

    fn readmit(&mut self, node: usize, _primary: SocketAddr) -> Result<(), Error> {
        self.store(node).restart()
    }

    async fn switchover(&self) -> Result<(), Error> {
        let reason = Note::new("bench").unwrap_or_default();
        let admin = self.site.client.admin();
        match admin.switchover(&self.site.service(), None, reason).await {
            Err(error) if error.held().is_some() => Err(Error::Refused(error.to_string())),
            moved => moved.map(drop).map_err(Error::failed("the switchover")),
        }
    }

    async fn receipt(&self) -> Result<Option<Receipt>, Error> {
        self.site.latest_receipt().await.map(Some)
    }

    async fn stop(mut self) -> Result<(), Error> {
        self.site.stop().await?;
        Ok(process::stop_all(&mut self.servers).await?)
    }
}
