//! The parts of the bench that differ between stores.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tenure_benches::postgres;
use tenure_benches::run::version_of;
use testkit::Error;
use testkit::cluster::Cluster;
use testkit::failover::writer::Protocol;
use testkit::launcher::Launcher;
use testkit::mariadb::config::{Files, OPERATOR};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::server::{Mariadb, arguments, program};
use testkit::mariadb::template::Template;
use testkit::mariadb::writer::{Insert, prepare};
use testkit::postgres::server::Postgres;
use testkit::postgres::writer as postgres_writer;
use testkit::redis::Redis;
use testkit::redis::writer::Set;
use testkit::store::Store;
use testkit::wait::Wait;

use crate::aims::{self, Aim};
use crate::context::Context;
use crate::options::{Options, StoreKind};

/// A store that the bench can measure.
pub trait Measured: Store + Sized {
    type Write: Protocol;
    const AIMS: &[Aim];

    fn program(options: &Options) -> PathBuf;

    /// Version and settings, in one line.
    fn describe(options: &Options) -> Result<String, Error>;

    /// Starts an empty instance on each node, and waits until all answer.
    async fn start_all(context: &Context<'_>, launcher: &Launcher) -> Result<Vec<Self>, Error>;

    /// Adds the service, if `tenure adopt` gives this store a policy of its own.
    async fn add_service(_cluster: &Cluster) -> Result<(), Error> {
        Ok(())
    }

    /// How often the instance has started. Zero for a store whose fence is no restart.
    fn starts(&self) -> usize {
        0
    }

    /// Prepares the first primary for the writers.
    async fn prepare(_primary: SocketAddr) -> Result<(), Error> {
        Ok(())
    }

    /// Restarts a killed instance.
    fn restart(&mut self) -> Result<(), Error> {
        Ok(self.start()?)
    }

    /// The write of the writers that follow the primary. It waits for a replica.
    fn write(options: &Options) -> Self::Write;

    /// The writes that go to the old primary: one that waits for a replica, and one that does not,
    /// if possible.
    fn stale_writes(options: &Options) -> (Self::Write, Option<Self::Write>) {
        (Self::write(options), None)
    }
}

impl Measured for Redis {
    type Write = Set;
    const AIMS: &[Aim] = aims::REDIS;

    fn program(options: &Options) -> PathBuf {
        options.redis_server.clone()
    }

    fn describe(options: &Options) -> Result<String, Error> {
        let (version, wait) = (version_of(&options.redis_server)?, options.wait_ms);
        Ok(format!(
            "{version}; a write is SET and WAIT 1 {wait}, a plain write is SET alone"
        ))
    }

    async fn start_all(context: &Context<'_>, launcher: &Launcher) -> Result<Vec<Self>, Error> {
        let (program, hosts) = (&context.options.redis_server, &context.network.hosts);
        Self::start_on(launcher, program, hosts, Self::SERVICE, "").await
    }

    fn restart(&mut self) -> Result<(), Error> {
        self.reset_config("")?;
        Ok(self.start()?)
    }

    fn write(options: &Options) -> Set {
        Set::replicated(options.wait_ms)
    }

    fn stale_writes(options: &Options) -> (Set, Option<Set>) {
        // A stopped server answers when it wakes. The writer must still be waiting then.
        let timeout = Duration::from_secs(120);
        let set = |wait_ms| Set { wait_ms, timeout };
        (set(Some(options.wait_ms)), Some(set(None)))
    }
}

fn dialect(options: &Options) -> Dialect {
    if options.store == StoreKind::Mysql {
        Dialect::MySql
    } else {
        Dialect::MariaDb
    }
}

impl Measured for Mariadb {
    type Write = Insert;
    const AIMS: &[Aim] = aims::MARIADB;

    fn program(options: &Options) -> PathBuf {
        match dialect(options) {
            Dialect::MariaDb => program(),
            Dialect::MySql => Dialect::MySql.tool("mysqld"),
        }
    }

    fn describe(options: &Options) -> Result<String, Error> {
        let version = version_of(&Self::program(options))?;
        Ok(format!(
            "{version}; sync-binlog 1, innodb-flush-log-at-trx-commit 1, semi-synchronous; a write is one transaction"
        ))
    }

    async fn start_all(context: &Context<'_>, launcher: &Launcher) -> Result<Vec<Self>, Error> {
        let template = Template::of(dialect(context.options), context.dir)
            .map_err(Error::failed("making the template"))?;
        let mut all = Vec::new();
        for (number, host) in (1..).zip(&context.network.hosts) {
            let name = format!("mariadbd-{number}");
            let directory = launcher.dir.join(&name);
            let files = Files { directory };
            let process = launcher.process(
                host,
                &name,
                &Self::program(context.options),
                arguments(&files),
            );
            let store = Self::new(&template, files, host.free_address()?, number, process, "");
            let store = store.map_err(Error::failed("copying the template"))?;
            store.start()?;
            all.push(store);
        }
        for store in &mut all {
            store.wait_until_up(Wait::seconds(30)).await?;
        }
        Ok(all)
    }

    async fn prepare(primary: SocketAddr) -> Result<(), Error> {
        let created = prepare(primary, OPERATOR).await;
        created.map_err(Error::failed("creating the writers' table"))
    }

    fn write(_options: &Options) -> Insert {
        Insert
    }
}

impl Measured for Postgres {
    type Write = postgres_writer::Insert;
    const AIMS: &[Aim] = aims::POSTGRES;

    fn program(_options: &Options) -> PathBuf {
        postgres::VERSION.tool("postgres")
    }

    fn describe(options: &Options) -> Result<String, Error> {
        let version = version_of(&Self::program(options))?;
        Ok(format!(
            "{version}; WAL segments of {} MiB, a commit waits for any one standby; a write is one transaction",
            postgres::SEGMENT_MIB
        ))
    }

    async fn start_all(context: &Context<'_>, launcher: &Launcher) -> Result<Vec<Self>, Error> {
        let mut all = postgres::servers(context.dir, launcher, &context.network.hosts, "")?;
        postgres::start(&mut all).await?;
        Ok(all)
    }

    async fn add_service(cluster: &Cluster) -> Result<(), Error> {
        postgres::add_service(cluster, Wait::DEFAULT).await
    }

    fn starts(&self) -> usize {
        self.log().matches("starting PostgreSQL").count()
    }

    async fn prepare(primary: SocketAddr) -> Result<(), Error> {
        postgres_writer::prepare(primary).await
    }

    fn write(_options: &Options) -> Self::Write {
        postgres_writer::Insert
    }
}
