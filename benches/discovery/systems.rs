//! One server of Tenure and one of Consul, with the same services.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::json;
use tenure_core::records::{Health, Lifecycle, NodeRef, PeersPolicy, Policy, Report};
use tenure_core::values::{Endpoint, Member, Note};
use tenure_proto::net::Security;
use testkit::Error;
use testkit::cluster::{self, Cluster};
use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::process::Process;
use testkit::wait::Wait;

use crate::http::Connection;

/// Each service has an instance on each of this many nodes.
pub const NODES: usize = 3;

pub fn service(number: usize) -> String {
    format!("service-{number}")
}

fn free() -> Result<SocketAddr, Error> {
    Host::LOOPBACK
        .free_address()
        .map_err(Error::failed("finding a port"))
}

/// What the bench needs of a system.
pub trait System {
    const NAME: &str;
    /// The address of Consul's API.
    fn address(&self) -> String;
    fn pid(&self) -> Option<u32>;
    /// Sets the health of an instance, and returns once that is committed.
    async fn report(&mut self, service: usize, node: usize, is_healthy: bool) -> Result<(), Error>;
}

pub struct Tenure {
    pub cluster: Cluster,
    port: SocketAddr,
    members: Vec<Member>,
}

impl Tenure {
    pub async fn start(
        program: &Path,
        launcher: &Launcher,
        services: usize,
    ) -> Result<Self, Error> {
        let port = free()?;
        let options = cluster::Options {
            tables: vec![format!("[consul]\nlisten = \"{port}\"\npublic = true\n")],
            ..cluster::Options::servers(1).measuring(program, launcher)
        };
        let cluster = Cluster::start(options).await?;
        let mut tenure = Self {
            cluster,
            port,
            members: Vec::new(),
        };
        tenure
            .fill(services)
            .await
            .map_err(Error::failed("adding the services"))?;
        for (service, node) in
            (0..services).flat_map(|service| (0..NODES).map(move |node| (service, node)))
        {
            tenure.report(service, node, true).await?;
        }
        Ok(tenure)
    }

    async fn fill(
        &mut self,
        services: usize,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let (admin, ops) = (self.cluster.client().admin(), self.cluster.client().ops());
        for node in 0..NODES {
            let id = NodeRef::Id(admin.add_node(&format!("node-{node}"), None).await?);
            let record = ops.node(&id).await?.node.node;
            admin
                .set_lifecycle(id, record.modified, Lifecycle::Active, Note::default())
                .await?;
            self.members.push(record.member());
        }
        for number in 0..services {
            let name = service(number);
            admin
                .add_service(&name, Policy::Peers(PeersPolicy::default()))
                .await?;
            for (node, member) in self.members.iter().enumerate() {
                let endpoint = Endpoint::new(&format!("10.0.0.{}:{}", node + 1, 1_024 + number))?;
                admin
                    .add_instance(&name, NodeRef::Id(member.node), endpoint)
                    .await?;
            }
        }
        Ok(())
    }
}

impl System for Tenure {
    const NAME: &str = "tenure";

    fn address(&self) -> String {
        self.port.to_string()
    }

    fn pid(&self) -> Option<u32> {
        self.cluster.servers().first()?.pid()
    }

    async fn report(&mut self, number: usize, node: usize, is_healthy: bool) -> Result<(), Error> {
        let report = Report {
            health: if is_healthy {
                Health::Healthy
            } else {
                Health::Failing
            },
            ..Report::default()
        };
        let admin = self.cluster.client().admin();
        let reported = admin
            .report(&service(number), self.members[node], report)
            .await;
        reported
            .map(drop)
            .map_err(Error::failed("reporting to Tenure"))
    }
}

pub struct Consul {
    process: Process,
    port: SocketAddr,
    writer: Connection,
}

impl Consul {
    pub async fn start(
        program: &Path,
        launcher: &Launcher,
        services: usize,
    ) -> Result<Self, Error> {
        let port = free()?;
        let config = json!({
            "server": true,
            "bootstrap_expect": 1,
            "data_dir": launcher.dir.join("consul"),
            "bind_addr": "127.0.0.1",
            "disable_update_check": true,
            "log_level": "warn",
            "performance": { "raft_multiplier": 1 },
            "limits": { "http_max_conns_per_client": 0 },
            "ports": { "http": port.port(), "server": free()?.port(), "serf_lan": free()?.port(), "serf_wan": -1, "dns": -1 },
        });
        let file = launcher.dir.join("consul.json");
        std::fs::write(&file, config.to_string()).map_err(Error::file("write", &file))?;
        let words = vec![
            "agent".to_owned(),
            format!("-config-file={}", file.display()),
        ];
        let mut process = launcher.process(&Host::LOOPBACK, "consul", program, words);
        process.start()?;
        let connect = async || {
            let mut writer = Connection::open(&Security::Plain, &port.to_string()).await?;
            writer.ask("GET", "/v1/catalog/services", "").await?;
            Ok::<_, std::io::Error>(writer)
        };
        let leads = async || connect().await.map_err(|why| why.to_string());
        let writer = Wait::seconds(60).until("Consul's leader", leads).await?;
        let mut consul = Self {
            process,
            port,
            writer,
        };
        for (service, node) in
            (0..services).flat_map(|service| (0..NODES).map(move |node| (service, node)))
        {
            consul.report(service, node, true).await?;
        }
        Ok(consul)
    }
}

impl System for Consul {
    const NAME: &str = "consul";

    fn address(&self) -> String {
        self.port.to_string()
    }

    fn pid(&self) -> Option<u32> {
        self.process.pid()
    }

    async fn report(&mut self, number: usize, node: usize, is_healthy: bool) -> Result<(), Error> {
        let (name, status) = (
            service(number),
            if is_healthy { "passing" } else { "critical" },
        );
        let entry = json!({
            "Node": format!("node-{node}"),
            "Address": format!("10.0.0.{}", node + 1),
            "SkipNodeUpdate": true,
            "Service": { "Service": name, "Port": 1_024 + number },
            "Check": { "CheckID": name, "Name": name, "ServiceID": name, "Status": status },
        });
        let registered = self
            .writer
            .ask("PUT", "/v1/catalog/register", &entry.to_string())
            .await;
        registered
            .map(drop)
            .map_err(Error::failed("reporting to Consul"))
    }
}
