//! What `up` does on a machine that has a new address.

use super::Up;
use crate::commands::{address, join, replace};
use crate::exit::CommandError;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tenure_client::{Client, Credentials, ops::OpsErrorKind};
use tenure_core::values::Endpoint;
use tenure_server::ServerConfig;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

const ASK_EVERY: Duration = Duration::from_millis(300);
/// After this long, the cluster no longer hears a machine whose processes have stopped.
const FALLS_SILENT_WITHIN: Duration = Duration::from_secs(8);
const CONNECTS_WITHIN: Duration = Duration::from_secs(2);

impl Up<'_> {
    /// Changes the stated address, unless another machine with these files is still at work.
    pub(super) async fn follow_address(&mut self) -> Result<(), CommandError> {
        let own = self.machines.address.ip;
        let Some(former) = self.stated_address()?.filter(|ip| *ip != own) else {
            return Ok(());
        };
        join::check_free(&[SocketAddr::new(own, 0)])?;
        self.stop_units(former)?;
        if let Some(sign) = self.sign_of_life(former).await? {
            let name = self.name()?;
            return Err(CommandError::new(
                OpsErrorKind::Refused,
                format!(
                    "this machine at {own} has the identity of {name}, but that is in use at {former}: {sign}. Stop Tenure \
                     there first. If this machine is a copy of that one, rebuild it without Tenure's files"
                ),
            ));
        }
        self.setup.state_address(former)?;
        self.setup.write_address(own)?;
        let what = format!("Changed this machine's address from {former} to {own}.");
        self.setup.report.changed(what);
        Ok(())
    }

    /// The IP address at which this machine's files make it listen.
    fn stated_address(&self) -> Result<Option<IpAddr>, CommandError> {
        let of_agent = self.setup.node_files()?.1;
        let of_agent = of_agent.and_then(|config| config.pledge_address());
        let of_server = self.server()?.and_then(|config| listen(&config, "api"));
        let all = of_agent.into_iter().chain(of_server);
        Ok(all.map(|at| at.ip()).find(|ip| !ip.is_unspecified()))
    }

    /// Stops the processes that listen at an address which the machine has lost.
    fn stop_units(&self, former: IpAddr) -> Result<(), CommandError> {
        let Some(units) = self.setup.units else {
            return Ok(());
        };
        let all = ["tenure-agent", "tenure-proxy", "tenure-server"];
        // A playbook with a changed list would stop all healthy machines at once.
        if address::is_own(&former.to_string()) && all.iter().any(|unit| units.is_active(unit)) {
            return Err(CommandError::invalid(format!(
                "Tenure is at work here at {former}, which the machine still has, but --machines lists it at {}. To move \
                 it, ask `tenure cluster may-stop`, stop tenure-agent, tenure-proxy and tenure-server here, and run this \
                 command again, on one machine at a time",
                self.machines.own_host
            )));
        }
        // A unit that fails again and again is not active, and would start with the old address.
        units.systemctl(&[&["stop"], &all[..]].concat())
    }

    /// What shows that this machine's identity is still at work at its former address.
    async fn sign_of_life(&self, former: IpAddr) -> Result<Option<String>, CommandError> {
        let server = self.server()?;
        let credentials = server
            .as_ref()
            .map(|own| Credentials::load(own.credentials_file()));
        if credentials
            .transpose()?
            .is_some_and(|own| own.servers().len() == 1)
        {
            // The only server has nobody to ask.
            let answers = accepts(&SocketAddr::new(former, self.args.port).to_string()).await;
            return Ok(answers.then(|| "a server answers there".to_owned()));
        }
        let ops = self.reach_leader().await.map_err(|why| {
            why.and(
                "If most servers have new addresses, they cannot find each other. Then do not recover, but follow \"Change \
                 a server's address\" in docs/operations/servers.md.",
            )
        })?.ops();
        let (id, name) = (server.map(|own| own.server().0), self.name()?);
        let node = self.setup.home.agent().exists().then_some(&name);
        let until = Instant::now() + FALLS_SILENT_WITHIN;
        loop {
            let servers = ops.status().await?.servers;
            let server = servers.iter().find(|server| Some(server.id) == id);
            let sign = replace::sign_of_life(&ops, node, server).await?;
            if sign.is_none() || Instant::now() >= until {
                return Ok(sign);
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Tells the cluster where this machine's server is, if it looks for it elsewhere in vain.
    pub(super) async fn announce_address(
        &mut self,
        client: &Client,
        server: &ServerConfig,
    ) -> Result<(), CommandError> {
        let endpoint = |key| Endpoint::new(&listen(server, key)?.to_string()).ok();
        let own = &self.machines.all[self.machines.own];
        let Some((raft, api)) = endpoint("raft").zip(endpoint("api").filter(|api| api == own))
        else {
            return Ok(());
        };
        let (id, servers) = (server.server(), client.ops().status().await?.servers);
        let mut recorded = servers.iter().filter(|recorded| recorded.id == id.0);
        if let Some(other) = recorded.find(|recorded| recorded.api != api.as_str())
            && !accepts(&other.api).await
        {
            client.admin().move_server(id, raft, api).await?;
            self.setup
                .report
                .changed(format!("Server {id} now has the address {own}."));
        }
        Ok(())
    }
}

fn listen(server: &ServerConfig, table: &str) -> Option<SocketAddr> {
    let mut all = server.listens().into_iter();
    all.find(|(key, _)| key.starts_with(table))
        .map(|(_, at)| at)
}

async fn accepts(address: &str) -> bool {
    let connected = timeout(CONNECTS_WITHIN, TcpStream::connect(address)).await;
    connected.is_ok_and(|connected| connected.is_ok())
}
