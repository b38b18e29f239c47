//! Servers with all their ports, whose services the test changes by hand.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use tenure_client::Resolved;
use tenure_core::records::{Health, Lifecycle, NodeRef, Policy, Report};
use tenure_core::state::Command;
use tenure_core::values::{Endpoint, NodeId, Note, ServiceName};
use testkit::cluster::{Cluster, Options};
use testkit::failover::network::Host;

use testkit::deployment::config::node_name;
use testkit::redis::apps::sentinel_tables;

use testkit::deployment::operator;
use testkit::tools;
use testkit::wait::Wait;

pub const SERVICE: &str = "redis-server";
pub const WAIT: Wait = Wait::seconds(60).every_ms(20);
pub const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

/// A cluster whose servers also answer the Sentinel protocol and DNS.
pub struct Rig {
    pub cluster: Cluster,
    pub sentinels: Vec<SocketAddr>,
    pub dns: Vec<SocketAddr>,
    nodes: u64,
}

pub fn free() -> SocketAddr {
    Host::LOOPBACK.free_address().expect("a port")
}

fn name(service: &str) -> ServiceName {
    ServiceName::new(service).expect("a name")
}

impl Rig {
    /// `more` has extra lines for each server's `[sentinel]` table.
    pub async fn start(options: Options, more: &str) -> Self {
        let count = options.hosts.len();
        let (sentinels, dns): (Vec<_>, Vec<_>) = (0..count).map(|_| (free(), free())).unzip();
        let tables = sentinel_tables(&sentinels, SERVICE).into_iter().zip(&dns);
        let tables: Vec<_> = tables
            .map(|(table, dns)| format!("{table}{more}\n[dns]\nlisten = \"{dns}\"\n"))
            .collect();
        let cluster = Cluster::start(Options { tables, ..options }).await;
        let cluster = cluster.expect("a cluster");
        for (at, server) in sentinels.iter().zip(cluster.servers()) {
            let open = WAIT.until("an open port", async || {
                TcpStream::connect(at).map_err(|_| server.log())
            });
            open.await.expect("a server");
        }
        Self {
            cluster,
            sentinels,
            dns,
            nodes: 0,
        }
    }

    async fn resolve(&self, service: &str) -> Resolved {
        operator::resolve(self.cluster.client(), &name(service))
            .await
            .expect("the service")
    }

    /// Adds a service with a healthy instance at each endpoint. Each gets a new node.
    pub async fn add(&mut self, service: &str, policy: Policy, endpoints: &[&str]) {
        let admin = self.cluster.client().admin();
        operator::add_service(self.cluster.client(), &name(service), policy, WAIT)
            .await
            .expect("added");
        for endpoint in endpoints {
            self.nodes += 1;
            let node = admin
                .add_node(&node_name(self.nodes), None)
                .await
                .expect("a node");
            let endpoint = Endpoint::new(endpoint).expect("an endpoint");
            admin
                .add_instance(service, NodeRef::Id(node), endpoint)
                .await
                .expect("added");
        }
        for node in self.resolve(service).await.nodes {
            let active = admin.set_lifecycle(
                NodeRef::Id(node.id),
                node.modified,
                Lifecycle::Active,
                Note::default(),
            );
            active.await.expect("active");
            let report = Report {
                health: Health::Healthy,
                ..Report::default()
            };
            admin
                .report(service, node.member(), report)
                .await
                .expect("reported");
        }
    }

    /// Adds [`SERVICE`], with the first instance as its primary and all in sync.
    pub async fn add_redis(&mut self, endpoints: &[&str]) {
        self.add(SERVICE, operator::lossless_policy(), endpoints)
            .await;
        self.promote(1).await;
        let assignment = self.resolve(SERVICE).await.assignment.expect("a primary");
        let command = Command::SetInSync {
            service: name(SERVICE),
            expected: assignment.modified,
            epoch: assignment.epoch,
            in_sync: (1..=self.nodes).map(NodeId).collect(),
        };
        self.cluster
            .client()
            .admin()
            .execute(command)
            .await
            .expect("in sync");
    }

    pub async fn promote(&self, node: u64) {
        let epoch = self
            .resolve(SERVICE)
            .await
            .assignment
            .expect("an assignment")
            .epoch;
        let (admin, to) = (self.cluster.client().admin(), NodeRef::Id(NodeId(node)));
        admin
            .set_primary(SERVICE, to, epoch, false, Note::default())
            .await
            .expect("promoted");
    }

    pub async fn report(&self, service: &str, node: u64, health: Health) {
        let nodes = self.resolve(service).await.nodes;
        let member = nodes
            .iter()
            .find(|record| record.id.0 == node)
            .expect("a node")
            .member();
        let report = Report {
            health,
            ..Report::default()
        };
        self.cluster
            .client()
            .admin()
            .report(service, member, report)
            .await
            .expect("reported");
    }
}

/// A connection that shows the bytes of RESP, with a space for each line break.
pub struct Raw(pub BufReader<TcpStream>);

impl Raw {
    pub fn open(to: SocketAddr) -> Self {
        let stream = TcpStream::connect(to).expect("a connection");
        stream.set_read_timeout(Some(WAIT.bound)).expect("a limit");
        stream.set_write_timeout(Some(WAIT.bound)).expect("a limit");
        Self(BufReader::with_capacity(512, stream))
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).expect("sent");
    }

    pub fn ask(&mut self, command: &str) -> String {
        let words: Vec<&str> = command.split(' ').collect();
        self.send(&redis::Cmd::new().arg(words).get_packed_command());
        self.reply()
    }

    /// The next reply. Empty when the server has closed the connection.
    pub fn reply(&mut self) -> String {
        let mut reply = String::new();
        self.0.read_line(&mut reply).expect("a reply");
        match (
            reply.chars().next(),
            reply
                .get(1..)
                .and_then(|rest| rest.trim_end().parse::<u64>().ok()),
        ) {
            (Some('$'), Some(size)) => {
                self.0
                    .by_ref()
                    .take(size + 2)
                    .read_to_string(&mut reply)
                    .expect("a string");
            }
            (Some('*' | '>'), Some(count)) => reply.extend((0..count).map(|_| self.reply())),
            (Some('%'), Some(count)) => reply.extend((0..2 * count).map(|_| self.reply())),
            _ => {}
        }
        reply.replace("\r\n", " ")
    }
}

/// A reply without the lengths of its arrays and strings.
pub fn plain(reply: &str) -> String {
    let words = reply
        .split_whitespace()
        .filter(|word| !word.starts_with(['$', '*', '>']));
    words.collect::<Vec<_>>().join(" ")
}

/// The output of `dig`, with single spaces.
pub fn dig(server: SocketAddr, arguments: &str) -> String {
    let arguments = format!("@{} -p {} {arguments}", server.ip(), server.port());
    let output = tools::command("dig")
        .args(arguments.split(' '))
        .output()
        .expect("dig");
    String::from_utf8_lossy(&output.stdout)
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

/// Waits until the text of `look` contains `wanted`.
pub async fn shows(wanted: &str, mut look: impl FnMut() -> String) {
    let check = async || match look() {
        seen if seen.contains(wanted) => Ok(()),
        seen => Err(seen),
    };
    WAIT.until(wanted, check).await.expect("the text");
}
