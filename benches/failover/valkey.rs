//! A Valkey cluster. One shard has the three nodes and all keys of the bench.
//!
//! Only primaries vote on a failover. So two more shards run on the monitors' hosts, each with one
//! process and one slot.

use std::net::SocketAddr;
use std::time::Duration;

use tenure_benches::run::version_of;
use testkit::Error;
use testkit::deployment::NODES;
use testkit::failover::follower::{Follower, Named, tell};
use testkit::launcher::Launcher;
use testkit::process::Process;
use testkit::redis::{Redis, link};
use testkit::store::Store as _;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::context::Context;
use crate::options::Options;
use crate::stack::{SETTLE, Stack};

/// The slots of the measured shard, as `CLUSTER NODES` shows them.
const SLOTS: &str = "2-16383";
/// How often the writers ask for the primary. Real clients ask only after an error, which is
/// slower.
const POLL: Duration = Duration::from_millis(5);

fn settings(node_timeout: u64) -> String {
    format!(
        "cluster-enabled yes\ncluster-node-timeout {node_timeout}\ncluster-replica-validity-factor 0\n\
         cluster-require-full-coverage no\ncluster-allow-replica-migration no"
    )
}

/// Version and settings, in one line.
pub fn describe(options: &Options, node_timeout: u64) -> Result<String, Error> {
    let version = version_of(&options.valkey_server)?;
    let settings = settings(node_timeout).replace('\n', ", ");
    Ok(format!(
        "{version}; three shards, of which two only vote; {settings}; writers ask for the primary every {POLL:?}"
    ))
}

pub struct Valkey {
    /// The nodes of the measured shard, then the two voters.
    stores: Vec<Redis>,
    primary: usize,
    /// After an election, a replica starts no other one for this long.
    spacing: Duration,
    /// The earliest time for the next fault.
    ready: Instant,
}

async fn cluster(store: &Redis, command: &str) -> Result<String, String> {
    let words: Vec<_> = ["CLUSTER"].into_iter().chain(command.split(' ')).collect();
    let answer = link::ask(store.address(), &words).await;
    answer.map_err(|error| format!("CLUSTER {command} at {}: {error}", store.address()))
}

/// The primary of the measured shard in an answer to `CLUSTER NODES`.
fn primary_in(nodes: &str) -> Option<SocketAddr> {
    let line = nodes.lines().find(|line| line.ends_with(SLOTS))?;
    line.split([' ', '@']).nth(1)?.parse().ok()
}

impl Valkey {
    /// Starts all processes with empty data, and waits until they have settled.
    pub async fn start(
        context: &Context<'_>,
        launcher: &Launcher,
        node_timeout: u64,
    ) -> Result<Self, Error> {
        let (program, network) = (&context.options.valkey_server, &context.network);
        let (mut stores, mut commands) = (Vec::new(), Vec::new());
        for (at, host) in network
            .hosts
            .iter()
            .chain(&context.monitors[..2])
            .enumerate()
        {
            let bus = host.free_address()?.port();
            let settings = format!(
                "{}\ncluster-port {bus}\ncluster-announce-ip {}",
                settings(node_timeout),
                host.ip
            );
            let (name, hosts) = (format!("valkey-{at}"), std::slice::from_ref(host));
            stores.extend(Redis::start_on(launcher, program, hosts, &name, &settings).await?);
            let meet = format!("MEET {} {} {bus}", host.ip, stores[at].port());
            commands.extend((0..at).map(|earlier| (earlier, meet.clone())));
        }
        let id = cluster(&stores[0], "MYID").await.map_err(Error::Refused)?;
        commands.push((0, format!("ADDSLOTSRANGE {}", SLOTS.replace('-', " "))));
        commands.extend((0..2).map(|slot| (NODES + slot, format!("ADDSLOTS {slot}"))));
        commands.extend((1..NODES).map(|at| (at, format!("REPLICATE {id}"))));
        for (at, command) in commands {
            SETTLE
                .until("forming the cluster", async || {
                    cluster(&stores[at], &command).await
                })
                .await?;
        }
        let mut stack = Self {
            stores,
            primary: 0,
            spacing: Duration::from_millis(4 * node_timeout.max(1_000)),
            ready: Instant::now(),
        };
        stack.settled().await?;
        Ok(stack)
    }

    /// The primary's node, if all processes agree and suspect none.
    async fn agreed(&self) -> Result<usize, String> {
        let named = primary_in(&cluster(&self.stores[NODES], "NODES").await?);
        for store in &self.stores {
            let (nodes, info) = (
                cluster(store, "NODES").await?,
                cluster(store, "INFO").await?,
            );
            let is_whole = !nodes.contains("fail") && nodes.matches("slave").count() == NODES - 1;
            let serves = info.contains("cluster_state:ok") && info.contains("cluster_size:3");
            if primary_in(&nodes) != named || !is_whole || !serves {
                return Err(format!("{} sees {nodes}", store.address()));
            }
        }
        let primary = named.ok_or("no primary")?;
        for store in &self.stores[..NODES] {
            store.replicates(primary).await?;
        }
        let node = self
            .stores
            .iter()
            .position(|store| store.address() == primary);
        node.ok_or_else(|| format!("no node has the address {primary}"))
    }
}

impl Stack for Valkey {
    type Store = Redis;
    const KEY_PREFIX: &str = "{bench}";

    fn store(&mut self, node: usize) -> &mut Redis {
        &mut self.stores[node]
    }

    fn sentinels(&self) -> &[SocketAddr] {
        &[]
    }

    async fn server(&mut self) -> Result<&mut Process, Error> {
        Ok(&mut self.stores[NODES + 1].process)
    }

    async fn follow(&self) -> Result<Follower, Error> {
        let voter = link::patient(self.stores[NODES].address()).await;
        let mut voter = voter.map_err(Error::failed("connecting to a voter"))?;
        let (teller, named) = watch::channel(Named::default());
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut ask = redis::cmd("CLUSTER");
            ask.arg("NODES");
            while let Ok(nodes) = ask.query_async::<String>(&mut voter).await {
                tell(&teller, primary_in(&nodes));
                sleep(POLL).await;
            }
        });
        Ok(Follower::new(named, Default::default(), tasks))
    }

    async fn settled(&mut self) -> Result<usize, Error> {
        sleep_until(self.ready).await;
        let primary = SETTLE
            .until("agreement of the cluster", async || self.agreed().await)
            .await?;
        if std::mem::replace(&mut self.primary, primary) != primary {
            self.ready = Instant::now() + self.spacing;
        }
        Ok(primary)
    }

    fn readmit(&mut self, node: usize, _primary: SocketAddr) -> Result<(), Error> {
        Ok(self.store(node).start()?)
    }

    async fn switchover(&self) -> Result<(), Error> {
        let replica = &self.stores[(self.primary + 1) % NODES];
        cluster(replica, "FAILOVER")
            .await
            .map(drop)
            .map_err(Error::Refused)
    }

    async fn stop(mut self) -> Result<(), Error> {
        Ok(self.stores.iter_mut().try_for_each(Redis::check)?)
    }
}
