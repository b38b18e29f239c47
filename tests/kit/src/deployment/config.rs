//! The configuration files of agents.

use std::fmt::Display;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use tenure_core::values::NodeName;

/// The stores that the agents of tests can manage.
pub const STORES: [tenure_agent::driver::DriverKind; 3] = [
    tenure_mysql::KIND,
    tenure_postgres::KIND,
    tenure_redis::KIND,
];

/// The name of the cluster.
pub const CLUSTER: &str = "test";

/// A line for a [`service`] table: a stopping agent does not hand the primary role over.
pub const LEAVE_ON_STOP: &str = "on_stop = \"leave\"\n";

/// The name of a node. Numbers start at 1.
pub fn node_name(number: impl Display) -> NodeName {
    NodeName::new(&format!("db-{number}")).expect("a valid name")
}

/// An agent's configuration, without its services.
#[derive(Clone, Debug)]
pub struct AgentFile {
    /// The name of the cluster.
    pub cluster: String,
    /// The servers' API addresses.
    pub servers: Vec<String>,
    /// The agent's node.
    pub node: NodeName,
    /// The node's failure domain.
    pub zone: Option<String>,
    /// The directory for the agent's state.
    pub state_dir: PathBuf,
    /// The address for health checks of load balancers.
    pub checks: Option<SocketAddr>,
    /// The address for pledge requests.
    pub pledges: SocketAddr,
}

impl AgentFile {
    /// The agent of the node with this number. It listens on any loopback ports and keeps its state
    /// below `dir`.
    pub fn new(number: impl Display, servers: &[SocketAddr], dir: &Path) -> Self {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Self {
            cluster: CLUSTER.to_owned(),
            servers: servers.iter().map(ToString::to_string).collect(),
            state_dir: dir.join(format!("agent-{number}")),
            node: node_name(number),
            zone: None,
            // The checks need a real socket.
            checks: (!tenure_proto::net::is_simulated()).then_some(any),
            pledges: any,
        }
    }

    /// The file's text, followed by the tables in `services`.
    #[must_use]
    pub fn text(&self, services: &str) -> String {
        let checks = self.checks.map(|at| format!("listen = \"{at}\"\n"));
        let zone = self.zone.as_ref().map(|zone| format!("zone = {zone:?}\n"));
        format!(
            "cluster = {:?}\nservers = {:?}\nnode = \"{}\"\nstate_dir = {:?}\n{}{}\n[pledge]\nlisten = \"{}\"\n{services}",
            self.cluster,
            self.servers,
            self.node,
            self.state_dir,
            zone.unwrap_or_default(),
            checks.unwrap_or_default(),
            self.pledges
        )
    }

    /// Parses [`text`](Self::text), for an agent in this process. Panics if the text is invalid.
    #[must_use]
    pub fn parse(&self, services: &str) -> tenure_agent::AgentConfig {
        let text = self.text(services);
        let config = tenure_agent::AgentConfig::parse(Path::new("agent.toml"), &text)
            .and_then(|config| config.with_stores(&STORES));
        config.unwrap_or_else(|error| panic!("{error}\n{text}"))
    }
}

/// The start of a `[[services]]` table in an agent's file.
pub fn service(name: &str, driver: &str, endpoint: impl Display) -> String {
    format!("\n[[services]]\nname = {name:?}\ndriver = {driver:?}\nendpoint = \"{endpoint}\"\n")
}

/// A `[[proxies]]` table in an agent's file.
pub fn proxy(listen: impl Display, service: &str, role: &str) -> String {
    format!("\n[[proxies]]\nlisten = \"{listen}\"\nservice = {service:?}\nrole = {role:?}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_accepts_its_configuration() {
        let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let services =
            service("one", "redis", at(4)) + LEAVE_ON_STOP + &service("other", "redis", at(5));
        let _valid = AgentFile::new(1, &[at(1)], Path::new("/state")).parse(&services);
    }
}
