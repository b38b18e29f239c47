//! The steps of a failover of PostgreSQL with nothing around them. The bench knows of the fault at
//! once, waits for no lease, and fences nothing. So no failover service can be faster.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tenure_benches::postgres::{self, VERSION};
use testkit::Error;
use testkit::deployment::NODES;
use testkit::failover::follower::{Follower, Named, tell};
use testkit::launcher::Launcher;
use testkit::postgres::config::{OPERATOR, owners_command};
use testkit::postgres::server::Postgres;
use testkit::postgres::template::run;
use testkit::postgres::{link, writer};
use testkit::process::Process;
use testkit::store::Store as _;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::context::Context;
use crate::stack::{SETTLE, Stack};

/// The settings, in one line.
pub const DESCRIPTION: &str = "no detection, lease or fence: both standbys detach, the furthest is promoted, and the \
                               other follows it; a switchover begins with a fast shutdown";
/// With the default interval, a standby that has asked too early would wait for five seconds.
const SETTINGS: &str =
    "synchronous_standby_names = 'ANY 1 (*)'\nwal_retrieve_retry_interval = 10ms\n";
/// The pauses of [`SETTLE`] grow, which would raise the floor.
const POLL: Duration = Duration::from_millis(1);

pub struct ByHand {
    stores: Vec<Postgres>,
    /// The primary that the writers know.
    teller: watch::Sender<Named>,
    /// The primary that all other servers have been attached to.
    attached_to: usize,
}

impl ByHand {
    /// Starts the servers with empty data, and waits until they replicate.
    pub async fn start(context: &Context<'_>, launcher: &Launcher) -> Result<Self, Error> {
        let mut stores =
            postgres::servers(context.dir, launcher, &context.network.hosts, SETTINGS)?;
        postgres::start(&mut stores).await?;
        let mut stack = Self {
            stores,
            teller: watch::Sender::default(),
            attached_to: 0,
        };
        let addresses = Vec::from_iter(stack.stores.iter().map(Postgres::address));
        stack.replace_by_one_of(&addresses).await?;
        let primary = stack.settled().await?;
        writer::prepare(addresses[primary]).await?;
        Ok(stack)
    }

    fn primary(&self) -> usize {
        let named = self.teller.borrow().address;
        let is_named = |store: &Postgres| Some(store.address) == named;
        self.stores.iter().position(is_named).unwrap_or(0)
    }

    /// Promotes the standby that has the most WAL, and attaches the others to it.
    async fn replace_by_one_of(&self, standbys: &[SocketAddr]) -> Result<(), Error> {
        let detach = async |address: &SocketAddr| {
            let client = link::connect(*address, OPERATOR).await?;
            let ask = async |statement: &str| link::query(&client, statement).await;
            ask("ALTER SYSTEM SET primary_conninfo = ''").await?;
            ask("SELECT pg_reload_conf()").await?;
            until_true(ask, "SELECT count(*) = 0 FROM pg_stat_wal_receiver").await?;
            let position =
                "SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0'";
            let position = ask(position).await?.concat().parse::<u64>();
            Ok::<_, Error>((
                position.map_err(Error::failed("reading a position"))?,
                *address,
                client,
            ))
        };
        let mut detached = try_join_all(standbys.iter().map(detach)).await?;
        detached.sort_by_key(|(position, address, _)| (*position, std::cmp::Reverse(*address)));
        let best = detached.pop();
        let (_, primary, client) = best.ok_or_else(|| Error::Refused("no standby".to_owned()))?;
        let ask = async |statement: &str| link::query(&client, statement).await;
        ask("SELECT pg_promote(wait => false)").await?;
        until_true(ask, "SELECT NOT pg_is_in_recovery()").await?;
        tell(&self.teller, Some(primary));
        for (_, _, client) in detached {
            let follow = format!(
                "ALTER SYSTEM SET primary_conninfo = '{}'",
                conninfo(primary)
            );
            link::query(&client, &follow).await?;
            link::query(&client, "SELECT pg_reload_conf()").await?;
        }
        Ok(())
    }

    /// Makes an old primary a standby again, by a copy of all data. That is not measured.
    fn copy_anew(&mut self, node: usize, primary: SocketAddr) -> Result<(), Error> {
        let store = self.store(node);
        store.kill()?;
        let data = store.files.data();
        let file = data.join("postgresql.conf");
        let own = std::fs::read(&file).map_err(Error::file("read", &file))?;
        std::fs::remove_dir_all(&data).map_err(Error::file("remove", &data))?;
        let mut copy = owners_command(&VERSION.tool("pg_basebackup"));
        copy.args(["--checkpoint=fast", "--write-recovery-conf", "--dbname"]);
        run(copy.arg(conninfo(primary)).arg("--pgdata").arg(&data))?;
        std::fs::write(&file, own).map_err(Error::file("write", &file))?;
        Ok(store.start()?)
    }
}

fn conninfo(primary: SocketAddr) -> String {
    let (ip, port) = (primary.ip(), primary.port());
    format!("host={ip} port={port} user={}", OPERATOR.name)
}

async fn until_true(
    ask: impl AsyncFn(&str) -> Result<Vec<String>, Error>,
    query: &str,
) -> Result<(), Error> {
    let began = Instant::now();
    while ask(query).await? != ["t"] {
        if began.elapsed() > SETTLE.bound {
            return Err(Error::Refused(format!("`{query}` stays false")));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

impl Stack for ByHand {
    type Store = Postgres;

    fn store(&mut self, node: usize) -> &mut Postgres {
        &mut self.stores[node]
    }

    async fn server(&mut self) -> Result<&mut Process, Error> {
        Err(Error::Refused("there is no server to lose".to_owned()))
    }

    async fn follow(&self) -> Result<Follower, Error> {
        let named = self.teller.subscribe();
        Ok(Follower::new(named, Arc::default(), JoinSet::new()))
    }

    async fn settled(&mut self) -> Result<usize, Error> {
        let primary = self.primary();
        let (old, address) = (self.attached_to, self.stores[primary].address);
        if old != primary {
            self.copy_anew(old, address)?;
            self.attached_to = primary;
        }
        for store in &self.stores {
            let replicates = async || store.replicates(address).await;
            SETTLE.until("replication", replicates).await?;
        }
        Ok(primary)
    }

    fn readmit(&mut self, _node: usize, _primary: SocketAddr) -> Result<(), Error> {
        Ok(())
    }

    async fn react(&self, old: usize) -> Result<(), Error> {
        let others = (0..NODES).filter(|node| *node != old);
        let standbys = Vec::from_iter(others.map(|node| self.stores[node].address));
        self.replace_by_one_of(&standbys).await
    }

    async fn switchover(&self) -> Result<(), Error> {
        let old = self.primary();
        // The shutdown then has little to write, while the writers wait.
        link::ask(self.stores[old].address, "CHECKPOINT").await?;
        // Writers that connect again and again would slow the shutdown down.
        tell(&self.teller, None);
        self.stores[old].terminate();
        // The postmaster removes this file last.
        let pid_file = self.stores[old].files.data().join("postmaster.pid");
        while pid_file.exists() {
            tokio::time::sleep(POLL).await;
        }
        self.react(old).await
    }

    async fn stop(self) -> Result<(), Error> {
        Ok(())
    }
}
