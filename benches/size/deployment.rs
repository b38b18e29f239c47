//! The three servers: what they store, and what they cost.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use tenure_benches::report::Report;
use tenure_benches::usage::Usage;
use tenure_client::copies::PlaceItem;
use tenure_client::{Client, Consistency, Options};
use tenure_core::copies::{ItemName, Reported};
use tenure_core::records::{InstanceRole, NodeRef};
use tenure_core::state::{Command, Filter, Record};
use tenure_core::values::{Attributes, Endpoint, Incarnation, Millis, NodeId, ServiceName, Zone};
use testkit::Error;
use testkit::cluster::{self, Cluster, Server};
use testkit::deployment::config::node_name;
use testkit::launcher::Launcher;
use testkit::process::Process;
use testkit::wait::Wait;

use crate::say;

pub const WAIT: Wait = Wait::seconds(60).every_ms(100);
/// The number of commands or items in one call.
const PER_CALL: usize = 1_000;

pub struct Deployment {
    pub client: Client,
    pub apis: Vec<SocketAddr>,
    cluster: Cluster,
    /// The id of the latest node.
    pub nodes: u64,
}

pub fn name(kind: &str, number: usize) -> ServiceName {
    ServiceName::new(&format!("{kind}-{number}")).expect("a valid name")
}

pub fn add_instance(service: &ServiceName, node: NodeId) -> Command {
    Command::AddInstance {
        service: service.clone(),
        node: NodeRef::Id(node),
        endpoint: Endpoint::new(&format!("{service}.n{}.invalid:1", node.0))
            .expect("a valid endpoint"),
        preference: 100,
    }
}

/// A client with long timeouts, because thousands of callers share the cores with it.
pub fn client(apis: &[SocketAddr], base: Options) -> Result<Client, Error> {
    let options = base
        .with_deadline(Duration::from_secs(60))
        .with_attempt(Duration::from_secs(10))
        .with_connect(Duration::from_secs(10));
    Client::new(apis.iter().map(ToString::to_string), options)
        .map_err(Error::failed("making a client"))
}

impl Deployment {
    pub async fn start(
        launcher: &Launcher,
        tenure: &Path,
        slow_heartbeat_ms: u64,
    ) -> Result<Self, Error> {
        // Open, because the crowd has no credentials files.
        let options = cluster::Options::default().open();
        let cluster = Cluster::start(options.measuring(tenure, launcher)).await?;
        let slow_heartbeat = Millis(slow_heartbeat_ms);
        cluster
            .admin()
            .change_automation(|settings| settings.slow_heartbeat = slow_heartbeat)
            .await?;
        let apis = cluster.apis();
        let client = client(&apis, Options::default())?;
        Ok(Self {
            client,
            apis,
            cluster,
            nodes: 0,
        })
    }

    pub async fn execute(&self, commands: Vec<Command>) -> Result<(), Error> {
        for part in commands.chunks(PER_CALL) {
            let done = self
                .client
                .admin()
                .execute(Command::Batch(part.to_vec()))
                .await;
            done.map_err(Error::failed("building the deployment"))?;
        }
        Ok(())
    }

    pub async fn list(&self, filter: &Filter) -> Result<Vec<Record>, Error> {
        let listed = self
            .client
            .discovery()
            .list(filter, Consistency::Linearizable)
            .await;
        Ok(listed.map_err(Error::failed("listing"))?.records)
    }

    /// Adds nodes in ten zones, and joins each once.
    pub async fn add_nodes(&mut self, count: usize) -> Result<Vec<NodeId>, Error> {
        let nodes: Vec<_> = (self.nodes + 1..).take(count).map(NodeId).collect();
        self.nodes += count as u64;
        let commands = nodes.iter().flat_map(|node| {
            let add = Command::AddNode {
                name: node_name(node.0),
                zone: Zone::new(&format!("z{}", node.0 % 10)).ok(),
                labels: Attributes::default(),
                weight: 100,
            };
            [
                add,
                Command::JoinNode {
                    node: NodeRef::Id(*node),
                    last: Incarnation(0),
                },
            ]
        });
        self.execute(commands.collect()).await?;
        Ok(nodes)
    }

    /// Places items, and reports one write of each.
    pub async fn add_items(&self, count: usize) -> Result<(), Error> {
        let (copies, began) = (
            self.client.copies(&name("peers", 0)).expect("a valid name"),
            Instant::now(),
        );
        let item = |number| {
            PlaceItem::new(ItemName::new(&format!("repo/{number:016x}")).expect("a valid name"))
        };
        for first in (0..count).step_by(PER_CALL) {
            let items: Vec<_> = (first..count).take(PER_CALL).map(item).collect();
            let placed = copies
                .place(&items)
                .await
                .map_err(Error::failed("placing"))?;
            let mut reports = Vec::new();
            for (item, located) in items.into_iter().zip(placed.items) {
                let storage_nodes = located.map_err(Error::failed("placing"))?.writable;
                reports.push(Reported {
                    item: item.name,
                    replaces: 0,
                    version: 1,
                    checksum: tenure_client::copies::Checksum::new(&[1; 8]).ok(),
                    size: 1 << 20,
                    storage_nodes,
                    directories: Vec::new(),
                });
            }
            for answer in copies
                .report(&reports)
                .await
                .map_err(Error::failed("reporting"))?
            {
                answer.map_err(Error::failed("reporting"))?;
            }
        }
        say(&format!(
            "placed and wrote {count} items in {:.1?}",
            began.elapsed()
        ));
        Ok(())
    }

    /// The number of failovers so far, and of healthy peers.
    pub async fn census(&self) -> Result<(u64, usize), Error> {
        let (mut failovers, mut peers) = (0, 0);
        for record in self.list(&Filter::default()).await? {
            if let Record::Assignment(assignment) = record {
                failovers += assignment.epoch.0.saturating_sub(1);
            } else if let Record::Instance(instance) = record {
                peers += usize::from(matches!(
                    instance.report.role,
                    Some((InstanceRole::Peer, _))
                ));
            }
        }
        Ok((failovers, peers))
    }

    /// Samples once a second what each server costs, and what the bench itself takes from the same
    /// cores.
    pub async fn idle(
        &self,
        size: &str,
        seconds: u64,
        crowd: &[Process],
        report: &mut Report,
    ) -> Result<(), Error> {
        let servers = self.cluster.servers();
        let processes = servers.iter().map(Server::process).chain(crowd);
        let pids: Vec<_> = processes
            .filter_map(Process::pid)
            .chain([std::process::id()])
            .collect();
        let look = || {
            let all: Option<Vec<_>> = pids.iter().map(|pid| Usage::of(*pid)).collect();
            all.ok_or_else(|| Error::Refused("a process of the bench has ended".to_owned()))
        };
        let status = self.client.admin().status(Consistency::Linearizable).await;
        let leader = status
            .map_err(Error::failed("asking for the leader"))?
            .leader;
        for _ in 0..seconds {
            let (before, began) = (look()?, Instant::now());
            tokio::time::sleep(Duration::from_secs(1)).await;
            let (after, took) = (look()?, began.elapsed().as_secs_f64());
            let cores = |at: usize| (after[at].cpu_s - before[at].cpu_s) / took;
            for (at, usage) in after.iter().enumerate().take(servers.len()) {
                let leads = leader.is_some_and(|id| id.0 == at as u64 + 1);
                let role = if leads { "leader" } else { "follower" };
                report.add(
                    size,
                    &format!("memory of the {role}"),
                    "MB",
                    usage.resident_mb,
                );
                report.add(size, &format!("CPU of the {role}"), "cores", cores(at));
                report.add(
                    size,
                    &format!("open files of the {role}"),
                    "files",
                    usage.files as f64,
                );
            }
            report.add(
                size,
                "CPU of all processes",
                "cores",
                (0..pids.len()).map(cores).sum(),
            );
        }
        Ok(())
    }
}
