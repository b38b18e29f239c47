//! The eleven nodes of `examples/topology.toml`, for tests of the command line and of the page.
//!
//! Only `redis-server` can be real. The other instances and the items are records: nothing runs, and no node has data.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Output;

use tenure_client::{Client, Consistency, copies::PlaceItem};
use tenure_core::copies::{ItemName, Reported};
use tenure_core::{
    Command, Filter, Health, Incarnation, NodeName, NodeRef, Report, ServiceName, State,
};

use super::{NODES, launcher::Launcher, operator, processes::Site};
use crate::failover::network::Host;
use crate::process::Process;
use crate::redis::{self, Redis};
use crate::store::Store;
use crate::wait::Wait;
use crate::{Error, cluster::binary, tools};

/// The service, the start of its items' names, and their number.
const ITEMS: [(&str, &str, u64); 3] = [
    ("git-server", "repository", 240),
    ("pages-server", "site", 36),
    ("storage-server", "upload", 120),
];

/// What of the example is real.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The number of servers.
    pub servers: usize,
    /// Whether db-1 to db-3 run an agent and a Redis.
    pub redis: bool,
    /// Whether the cluster uses TLS and identities.
    pub secure: bool,
}

/// The running example. Dropping it kills its processes and removes its folder.
#[derive(Debug)]
pub struct Example {
    /// The servers, from server 1 on.
    pub servers: Vec<Process>,
    /// Their API addresses.
    pub apis: Vec<SocketAddr>,
    /// The nodes with a Redis, if they are real.
    pub site: Option<Site<Redis>>,
    /// The login of an admin. None in an open cluster.
    pub login: Option<PathBuf>,
    /// Holds `server-N.toml` of each server, and the applied `topology.toml`.
    pub dir: tempfile::TempDir,
    tenure: PathBuf,
}

impl Example {
    /// Starts the processes, and makes every instance healthy.
    pub async fn start(options: Options) -> Result<Self, Error> {
        let (tenure, wait) = (binary::tenure()?, Wait::seconds(90));
        let dir = tempfile::tempdir().map_err(Error::failed("making a folder"))?;
        let launcher = Launcher {
            secure: options.secure,
            ..Launcher::new(dir.path(), None)
        };
        let (servers, apis) = launcher.servers(&tenure, &vec![Host::LOOPBACK; options.servers])?;
        let client = operator::connect_as(&apis, launcher.admin().await?, wait).await?;
        let file = tools::in_repository("examples/topology.toml");
        let mut text = std::fs::read_to_string(&file).map_err(Error::file("read", &file))?;
        let mut site = None;
        if options.redis {
            let (hosts, program) = ([Host::LOOPBACK; NODES], Path::new(redis::PROGRAM));
            let stores = Redis::start_on(&launcher, program, &hosts, Redis::SERVICE, "").await?;
            for (number, store) in (1..).zip(&stores) {
                let address = store.address().to_string();
                text = text.replace(&format!("10.0.2.{number}:6379"), &address);
            }
            let started = Site::start(&launcher, &tenure, &apis, &hosts, vec![stores], wait);
            site.insert(started.await?).replicating().await?;
        }
        let login = tenure_server::Config::login_file_in(&dir.path().join("server-1"));
        let example = Self {
            servers,
            apis,
            site,
            login: options.secure.then_some(login),
            dir,
            tenure,
        };
        wait.until("the example's nodes", async || join(&client, &text).await)
            .await?;
        example.apply(&text)?;
        let real = options.redis.then_some(Redis::SERVICE);
        wait.until("the example's reports", async || {
            report(&client, real).await
        })
        .await?;
        let write = async || write_items(&client).await.map_err(|why| why.to_string());
        wait.until("the example's items", write).await?;
        Ok(example)
    }

    /// Runs a command of `tenure` as an admin of this cluster.
    #[must_use]
    pub fn ask(&self, words: &[&str]) -> Output {
        let servers: Vec<String> = self.apis.iter().map(ToString::to_string).collect();
        std::process::Command::new(&self.tenure)
            .args(["--server", &servers.join(",")])
            .args(words)
            .env_clear()
            .env("TENURE_DIR", "/nonexistent")
            .envs(self.login.iter().map(|login| ("TENURE_LOGIN", login)))
            .output()
            .expect("the program that runs the servers can be started")
    }

    fn apply(&self, text: &str) -> Result<(), Error> {
        let file = self.dir.path().join("topology.toml");
        std::fs::write(&file, text).map_err(Error::file("write", &file))?;
        let applied = self.ask(&["cluster", "apply", &file.to_string_lossy(), "--yes"]);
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
                labels: tenure_core::Attributes::default(),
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
        commands.extend(state.instances(service).map(|it| Command::ReportInstance {
            service: service.clone(),
            member: state.nodes()[&it.node].member(),
            expected: None,
            report: Report {
                health: Health::Healthy,
                ..Report::default()
            },
        }));
        commands.extend(state.assignment(service).map(|now| Command::SetInSync {
            service: service.clone(),
            epoch: now.epoch,
            expected: now.modified,
            in_sync: state.instances(service).map(|it| it.node).collect(),
        }));
    }
    execute(client, commands).await
}

/// Places the items, and reports their first write. A repetition is harmless.
async fn write_items(client: &Client) -> Result<(), tenure_client::Error> {
    for (service, start, count) in ITEMS {
        let copies = client.copies(ServiceName::new(service).expect("a valid name"));
        let name = |n| ItemName::new(&format!("{start}-{n}")).expect("a valid name");
        let items: Vec<PlaceItem> = (1..=count).map(name).map(PlaceItem::new).collect();
        let placed = copies.place(&items).await?.items;
        let written = items.into_iter().zip(placed).map(|(item, at)| Reported {
            item: item.name,
            replaces: 0,
            version: 1,
            checksum: tenure_client::copies::Checksum::new(&[1; 8]).ok(),
            size: 1 << 20,
            holders: at.expect("three healthy nodes have room").writable,
            folders: Vec::new(),
        });
        copies.report(&written.collect::<Vec<_>>()).await?;
    }
    Ok(())
}
