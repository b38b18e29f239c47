//! Redis under three Sentinels, with their most aggressive sensible settings.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use redis::RedisError;
use testkit::Error;
use testkit::deployment::NODES;
use testkit::failover::follower::Follower;
use testkit::launcher::Launcher;
use testkit::process::{self, Process, ProcessError};
use testkit::redis::apps::NAME;
use testkit::redis::{Redis, link};
use testkit::store::Store as _;
use tokio::time::Instant;

use crate::context::Context;
use crate::options::Options;
use crate::sentinel_follow::{follow, primary_by};
use crate::stack::{SETTLE, Stack};

const SENTINELS: usize = 3;
const QUORUM: usize = 2;
/// A Sentinel starts its timer up to a second after its vote (`SENTINEL_MAX_DESYNC`).
const DESYNC: Duration = Duration::from_millis(1_100);

/// The settings, in one line.
pub fn describe(options: &Options, down_after: u64) -> String {
    format!(
        "{SENTINELS} Sentinels, quorum {QUORUM}, down-after-milliseconds {down_after}, failover-timeout {}, \
         parallel-syncs 2; redis-server with {}",
        options.sentinel_failover_timeout,
        redis_settings(options).replace('\n', ", ")
    )
}

fn redis_settings(options: &Options) -> String {
    match options.sentinel_min_replicas {
        0 => "min-replicas-to-write 0".to_owned(),
        some => format!("min-replicas-to-write {some}\nmin-replicas-max-lag 1"),
    }
}

pub struct Sentinel {
    sentinels: Vec<Process>,
    addresses: Vec<SocketAddr>,
    stores: Vec<Redis>,
    primary: SocketAddr,
    /// After a failover, Sentinel refuses another one for this long.
    spacing: Duration,
    /// The earliest time for the next failover.
    ready: Instant,
}

impl Sentinel {
    /// Starts all processes with empty data, and waits until they have settled.
    pub async fn start(
        context: &Context<'_>,
        launcher: &Launcher,
        down_after: u64,
    ) -> Result<Self, Error> {
        let (options, network) = (context.options, &context.network);
        let (program, settings) = (&options.redis_server, redis_settings(options));
        let stores = Redis::start_on(launcher, program, &network.hosts, NAME, &settings).await?;
        let mut stack = Self {
            sentinels: Vec::new(),
            addresses: Vec::new(),
            primary: stores[0].address(),
            stores,
            spacing: Duration::from_millis(2 * options.sentinel_failover_timeout) + DESYNC,
            ready: Instant::now(),
        };
        // A Sentinel looks for replicas only every 10 s. So attach them before the Sentinels start.
        stack.attach_replicas().await?;
        for (at, host) in context.monitors.iter().enumerate() {
            let address = host.free_address()?;
            let config = configuration(address, stack.primary, down_after, options);
            let (name, program) = (format!("sentinel-{at}.conf"), &options.redis_sentinel);
            let sentinel = launcher.start(host, &name, program, &[], &config)?;
            stack.sentinels.push(sentinel);
            stack.addresses.push(address);
        }
        stack.settled().await?;
        Ok(stack)
    }

    async fn attach_replicas(&self) -> Result<(), Error> {
        let ip = self.primary.ip().to_string();
        let port = self.primary.port().to_string();
        for store in &self.stores[1..] {
            let done = link::ask::<String>(store.address(), &["REPLICAOF", &ip, &port]).await;
            done.map_err(Error::failed("REPLICAOF"))?;
        }
        SETTLE
            .until("replication", async || self.replicating().await)
            .await
    }

    async fn replicating(&self) -> Result<(), String> {
        for store in &self.stores {
            store.replicates(self.primary).await?;
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), ProcessError> {
        self.stores.iter_mut().try_for_each(Redis::check)?;
        self.sentinels.iter_mut().try_for_each(Process::check)
    }

    /// The primary's node, if all Sentinels and all stores agree.
    async fn agreed(&mut self) -> Result<usize, String> {
        if let Ok(Some(primary)) = primary_by(self.addresses[0], NAME).await
            && primary != self.primary
        {
            self.primary = primary;
            self.ready = Instant::now() + self.spacing;
        }
        for sentinel in &self.addresses {
            confirms(*sentinel, self.primary).await?;
        }
        self.replicating().await?;
        let node = self
            .stores
            .iter()
            .position(|store| store.address() == self.primary);
        node.ok_or_else(|| format!("no node has the address {}", self.primary))
    }
}

/// Checks that a Sentinel names `primary`, sees all replicas and Sentinels, and runs no failover.
async fn confirms(sentinel: SocketAddr, primary: SocketAddr) -> Result<(), String> {
    type Fields = BTreeMap<String, String>;
    let failed = |error: RedisError| format!("{sentinel}: {error}");
    let named = primary_by(sentinel, NAME).await.map_err(failed)?;
    let master = link::ask::<Fields>(sentinel, &["SENTINEL", "MASTER", NAME]).await;
    let replicas = link::ask::<Vec<Fields>>(sentinel, &["SENTINEL", "REPLICAS", NAME]).await;
    let (master, replicas) = (master.map_err(failed)?, replicas.map_err(failed)?);
    let has = |fields: &Fields, name: &str, value: &str| {
        fields.get(name).is_some_and(|field| field == value)
    };
    let confirmed = named == Some(primary)
        && has(&master, "flags", "master")
        && has(&master, "port", &primary.port().to_string())
        && has(&master, "num-other-sentinels", &(SENTINELS - 1).to_string())
        && replicas.len() == NODES - 1
        && replicas
            .iter()
            .all(|replica| has(replica, "flags", "slave"));
    let reason =
        || format!("{sentinel} reports the primary {master:?} and the replicas {replicas:?}");
    confirmed.then_some(()).ok_or_else(reason)
}

impl Stack for Sentinel {
    type Store = Redis;

    fn store(&mut self, node: usize) -> &mut Redis {
        &mut self.stores[node]
    }

    fn sentinels(&self) -> &[SocketAddr] {
        &self.addresses
    }

    async fn server(&mut self) -> Result<&mut Process, Error> {
        Ok(&mut self.sentinels[1])
    }

    async fn follow(&self) -> Result<Follower, Error> {
        Ok(follow(&self.addresses, NAME, self.primary).await)
    }

    async fn settled(&mut self) -> Result<usize, Error> {
        let agreed = async || match self.check() {
            Ok(()) => self.agreed().await.map(Ok),
            Err(exited) => Ok(Err(exited)),
        };
        let primary = SETTLE.until("agreement of the Sentinels", agreed).await??;
        tokio::time::sleep_until(self.ready).await;
        Ok(primary)
    }

    fn readmit(&mut self, node: usize, primary: SocketAddr) -> Result<(), Error> {
        let store = self.store(node);
        store.reset_config(&format!("replicaof {} {}\n", primary.ip(), primary.port()))?;
        Ok(store.start()?)
    }

    async fn switchover(&self) -> Result<(), Error> {
        let begun = link::ask::<String>(self.addresses[0], &["SENTINEL", "FAILOVER", NAME]).await;
        begun.map(drop).map_err(Error::failed("SENTINEL FAILOVER"))
    }

    async fn stop(mut self) -> Result<(), Error> {
        self.check()?;
        Ok(process::stop_all(&mut self.sentinels).await?)
    }
}

fn configuration(
    own: SocketAddr,
    primary: SocketAddr,
    down_after: u64,
    options: &Options,
) -> String {
    let (ip, port) = (own.ip(), own.port());
    let timeout = options.sentinel_failover_timeout;
    format!(
        "bind {ip}\nport {port}\nprotected-mode no\n\
         sentinel announce-ip {ip}\nsentinel announce-port {port}\n\
         sentinel monitor {NAME} {} {} {QUORUM}\n\
         sentinel down-after-milliseconds {NAME} {down_after}\n\
         sentinel failover-timeout {NAME} {timeout}\n\
         sentinel parallel-syncs {NAME} 2\n",
        primary.ip(),
        primary.port()
    )
}
