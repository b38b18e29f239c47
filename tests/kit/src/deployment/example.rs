//! The eleven nodes of `docs/examples/topology.toml`, for tests of the command line and of the
//! page.
//!
//! Only `redis-server` can be real. The other instances and the items are records: nothing runs,
//! and no node has data.

use std::process::Output;

use tenure_client::{Client, Consistency, Credentials, copies::PlaceItem};
use tenure_core::copies::{ItemName, Reported};
use tenure_core::records::{Health, NodeRef, Report};
use tenure_core::state::{Command, Filter, State};
use tenure_core::values::{Incarnation, NodeName};

use super::processes::Deployment;
use crate::cluster::{Cluster, Options};
use crate::redis::Redis;
use crate::store::Store;
use crate::wait::Wait;
use crate::{Error, tools};

/// The service, the start of its items' names, and their number.
const ITEMS: [(&str, &str, u64); 3] = [
    ("git-server", "repository", 240),
    ("pages-server", "deployment", 36),
    ("storage-server", "upload", 120),
];

/// What stands behind the instances of `redis-server`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stores {
    /// Nothing: they are records, like all other instances.
    Records,
    /// db-1 to db-3 run an agent and a Redis.
    Redis,
}

/// The running example. Its cluster's directory has the applied `topology.toml`.
#[derive(Debug)]
pub struct Example {
    /// The cluster, and the nodes that are real.
    pub deployment: Deployment<Redis>,
    /// The credentials file with which [`ask`](Self::ask) runs commands. At first it is the
    /// administrator's.
    pub credentials: Option<Credentials>,
}

impl Example {
    /// Starts the processes, and makes every instance healthy.
    pub async fn start(options: Options, stores: Stores) -> Result<Self, Error> {
        let wait = Wait::seconds(90);
        let cluster = Cluster::start(options).await?;
        let (client, credentials) = (cluster.client().clone(), cluster.admin().credentials());
        let file = tools::in_repository("docs/examples/topology.toml");
        let mut text = std::fs::read_to_string(&file).map_err(Error::file("read", &file))?;
        let deployment = match stores {
            Stores::Records => Deployment::start(cluster, &[], Vec::new(), wait).await?,
            Stores::Redis => {
                let mut deployment = Deployment::with_redis(cluster, wait).await?;
                deployment.replicating().await?;
                deployment
            }
        };
        for (number, node) in (1..).zip(&deployment.nodes) {
            let address = node.stores[0].address().to_string();
            text = text.replace(&format!("10.0.2.{number}:6379"), &address);
        }
        let example = Self {
            deployment,
            credentials,
        };
        wait.until("the example's nodes", async || join(&client, &text).await)
            .await?;
        example.apply(&text).await?;
        let real = (stores == Stores::Redis).then_some(Redis::SERVICE);
        wait.until("the example's reports", async || {
            report(&client, real).await
        })
        .await?;
        let write = async || write_items(&client).await.map_err(|why| why.to_string());
        wait.until("the example's items", write).await?;
        Ok(example)
    }

    /// Runs a command of `tenure`.
    pub async fn ask(&self, words: &[&str]) -> Output {
        let mut command = self.deployment.cluster.command(self.credentials.as_ref());
        command.args(words);
        crate::process::output(command).await
    }

    async fn apply(&self, text: &str) -> Result<(), Error> {
        let file = self.deployment.cluster.dir().join("topology.toml");
        std::fs::write(&file, text).map_err(Error::file("write", &file))?;
        let applied = self
            .ask(&["cluster", "apply", &file.to_string_lossy(), "--yes"])
            .await;
        match applied.status.success() {
            true => Ok(()),
            false => Err(Error::Refused(format!("the example: {applied:?}"))),
        }
    }
}

async fn state(client: &Client) -> Result<State, String> {
    let (read, all) = (client.discovery(), Filter::default());
    let listed = read.list(&all, Consistency::Linearizable).await;
    let mut state = State::default();
    for record in listed.map_err(|why| why.to_string())?.records {
        state.put(record);
    }
    Ok(state)
}

async fn execute(client: &Client, commands: Vec<Command>) -> Result<(), String> {
    let done = client.admin().execute(Command::Batch(commands)).await;
    done.map(drop).map_err(|why| why.to_string())
}

/// Joins the nodes that have no agent. Only a joined node can be a first primary.
async fn join(client: &Client, topology: &str) -> Result<(), String> {
    let topology: toml::Table = topology.parse().expect("the example is TOML");
    let (state, mut commands) = (state(client).await?, Vec::new());
    for name in topology["nodes"].as_table().expect("a table").keys() {
        let name = NodeName::new(name).expect("a valid name");
        let node = NodeRef::Name(name.clone());
        if state.find_node(&node).is_none() {
            commands.push(Command::AddNode {
                name,
                zone: None,
                labels: tenure_core::values::Attributes::default(),
                weight: 100,
            });
            let last = Incarnation(0);
            commands.push(Command::JoinNode { node, last });
        }
    }
    execute(client, commands).await
}

/// Reports every instance as healthy and in sync, except those of the service `real`.
async fn report(client: &Client, real: Option<&str>) -> Result<(), String> {
    let (state, mut commands) = (state(client).await?, Vec::new());
    let services = state.services().keys();
    for service in services.filter(|name| Some(name.as_str()) != real) {
        commands.extend(
            state
                .instances(service)
                .map(|instance| Command::ReportInstance {
                    service: service.clone(),
                    member: state.nodes()[&instance.node].member(),
                    expected: None,
                    report: Report {
                        health: Health::Healthy,
                        ..Report::default()
                    },
                }),
        );
        commands.extend(state.assignment(service).map(|now| {
            Command::SetInSync {
                service: service.clone(),
                epoch: now.epoch,
                expected: now.modified,
                in_sync: state
                    .instances(service)
                    .map(|instance| instance.node)
                    .collect(),
            }
        }));
    }
    execute(client, commands).await
}

/// Places the items, and reports their first write. A repetition is harmless.
async fn write_items(client: &Client) -> Result<(), tenure_client::Error> {
    for (service, start, count) in ITEMS {
        let copies = client.copies(service).expect("a valid name");
        let name = |n| ItemName::new(&format!("{start}-{n}")).expect("a valid name");
        let items: Vec<PlaceItem> = (1..=count).map(name).map(PlaceItem::new).collect();
        let placed = copies.place(&items).await?.items;
        let written = items.into_iter().zip(placed).map(|(item, at)| Reported {
            item: item.name,
            replaces: 0,
            version: 1,
            checksum: tenure_client::copies::Checksum::new(&[1; 8]).ok(),
            size: 1 << 20,
            storage_nodes: at.expect("three healthy nodes have room").writable,
            directories: Vec::new(),
        });
        copies.report(&written.collect::<Vec<_>>()).await?;
    }
    Ok(())
}
