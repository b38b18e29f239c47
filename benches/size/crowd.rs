//! The agents of peers, and the watchers. They run in child processes, because one process may not
//! open enough files.

use std::path::Path;

use futures::{StreamExt, stream};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tenure_client::{Client, WatchEvent};
use tenure_core::copies::StorageNodeStatus;
use tenure_core::failover::agent::AgentInput;
use tenure_core::failover::store::Observed;
use tenure_core::records::{CopiesPolicy, PeersPolicy, Policy};
use tenure_core::state::{Command, Filter, RecordKind};
use tenure_core::values::{NodeId, ServiceName};
use testkit::Error;
use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::process::Process;

use crate::deployment::{Deployment, WAIT, add_instance, client, name};
use crate::member::LightMember;
use crate::{Options, say};

/// The number of agents in one child process. The same limit applies to watchers.
const PER_PROCESS: usize = 2_500;
/// The number of agents of one service. The first service holds the items.
const PER_SERVICE: usize = 100;
const STARTED_AT_ONCE: usize = 32;
const READY: &str = "ready";
const INTERRUPTED: &str = "interrupted";

pub struct Crowd {
    pub processes: Vec<Process>,
}

fn service_of(agent: usize) -> ServiceName {
    name("peers", agent / PER_SERVICE)
}

impl Crowd {
    /// Returns once each agent has a grant and each watcher has its snapshot. `own` is this
    /// program.
    pub async fn start(
        deployment: &mut Deployment,
        launcher: &Launcher,
        own: &Path,
        options: &Options,
    ) -> Result<Self, Error> {
        let (mut commands, first_node) = (Vec::new(), deployment.nodes + 1);
        for (agent, node) in deployment
            .add_nodes(options.agents)
            .await?
            .into_iter()
            .enumerate()
        {
            if agent % PER_SERVICE == 0 {
                let policy = match agent {
                    0 => Policy::Copies(CopiesPolicy::default()),
                    _ => Policy::Peers(PeersPolicy::default()),
                };
                commands.push(Command::AddService {
                    name: service_of(agent),
                    policy,
                });
            }
            commands.push(add_instance(&service_of(agent), node));
        }
        deployment.execute(commands).await?;
        let mut processes = Vec::new();
        for part in 0..options.agents.max(options.watchers).div_ceil(PER_PROCESS) {
            let mut args: Vec<_> = std::env::args().skip(1).collect();
            args.extend([
                format!("--part={part}"),
                format!("--first-node={first_node}"),
            ]);
            args.extend(deployment.apis.iter().map(|api| format!("--server={api}")));
            let mut process =
                launcher.process(&Host::LOOPBACK, &format!("crowd-{part}"), own, args);
            process.start()?;
            let ready = async || match process.check() {
                Ok(()) if !process.log().contains(READY) => Err(process.log_tail()),
                checked => Ok(checked),
            };
            WAIT.until(
                format!("the agents and watchers from {} on", part * PER_PROCESS),
                ready,
            )
            .await??;
            processes.push(process);
        }
        Ok(Self { processes })
    }

    /// How often a watcher has lost its server.
    pub fn interruptions(&self) -> usize {
        self.processes
            .iter()
            .map(|process| process.log().matches(INTERRUPTED).count())
            .sum()
    }
}

/// Runs one part of the crowd until the process is killed.
pub fn run(options: &Options, part: usize) -> Result<(), Error> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let all = Rlimit {
        current: maximum,
        maximum,
    };
    setrlimit(Resource::Nofile, all).map_err(Error::failed("raising the limit of open files"))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime
        .map_err(Error::failed("starting the runtime"))?
        .block_on(async {
            let base = tenure_client::Options::default()
                .with_keepalive(tenure_client::Options::KEEPALIVE_SLOW)
                .with_watch_silence(std::time::Duration::from_secs(options.watch_silence_s));
            let client = client(&options.server, base)?;
            let share =
                |all: usize| stream::iter((0..all).skip(part * PER_PROCESS).take(PER_PROCESS));
            share(options.agents)
                .for_each_concurrent(STARTED_AT_ONCE, |agent| {
                    attend(&client, options.first_node, agent)
                })
                .await;
            let watch = |watcher| watch(&client, name("db", watcher % options.services.max(1)));
            share(options.watchers)
                .for_each_concurrent(STARTED_AT_ONCE, watch)
                .await;
            say(READY);
            std::future::pending().await
        })
}

async fn attend(client: &Client, first_node: u64, agent: usize) {
    let (node, service) = (NodeId(first_node + agent as u64), service_of(agent));
    let mut member = LightMember::start(client, node, vec![service.clone()], Observed::Peer);
    if agent < PER_SERVICE {
        let store = StorageNodeStatus {
            directory: node.0,
            free: None,
            total: None,
            load: 0,
            orders: Vec::new(),
        };
        member.handle(vec![AgentInput::Stored {
            service,
            storage_node: store,
        }]);
    }
    member.granted().await;
    tokio::spawn(async move {
        loop {
            member.granted().await;
        }
    });
}

async fn watch(client: &Client, service: ServiceName) {
    let mut watch = client.watch(&Filter {
        kinds: [RecordKind::Assignment, RecordKind::Instance].into(),
        services: [service].into(),
    });
    while let Ok(WatchEvent::Interrupted { .. }) = watch.next().await {}
    tokio::spawn(async move {
        while let Ok(event) = watch.next().await {
            if matches!(event, WatchEvent::Interrupted { .. }) {
                say(INTERRUPTED);
            }
        }
        say(INTERRUPTED);
    });
}
