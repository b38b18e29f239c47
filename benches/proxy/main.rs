//! Measures the local proxy beside a direct connection and HAProxy.

mod load;
mod memory;
mod pgbench;
mod speed;
mod sysbench;

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use tenure_benches::group::Group;
use tenure_benches::report::{Conditions, Report};
use tenure_benches::run::bounded;

use testkit::cluster::{self, Cluster};
use testkit::deployment::processes::Deployment;
use testkit::deployment::{NODES, SERVERS, config};
use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::process::Process;
use testkit::redis::{PROGRAM, Redis, link};
use testkit::store::Store as _;
use testkit::wait::Wait;
use testkit::{Error, tools};

use load::Confirmation;
use speed::Route;

const WAIT: Wait = Wait::seconds(60);

/// Measure the local proxy with Redis, with PostgreSQL and pgbench, or with MariaDB and sysbench.
#[derive(Parser)]
struct Options {
    /// The store behind the proxy
    #[arg(long, value_enum, default_value_t = StoreKind::Redis)]
    store: StoreKind,
    /// The program to measure
    #[arg(long, env = "TENURE_PROGRAM", default_value = "target/release/tenure")]
    tenure: PathBuf,
    /// Turns of each route in each case
    #[arg(long, default_value_t = 5)]
    turns: usize,
    /// The length of one turn in milliseconds; pgbench and sysbench round it up to seconds
    #[arg(long, default_value_t = 1_000)]
    turn_ms: u64,
    /// Open connections for the measure of memory; the proxy needs two open files for each
    #[arg(long, default_value_t = 10_000)]
    connections: usize,
    /// Write the conditions and every sample to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Time limit in seconds
    #[arg(long, default_value_t = 1_800)]
    limit_s: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum StoreKind {
    Redis,
    Postgres,
    Mariadb,
}

fn main() -> ExitCode {
    let options = Options::parse();
    match bounded(Duration::from_secs(options.limit_s), bench(&options)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _closed = writeln!(std::io::stderr(), "proxy: {error}");
            ExitCode::FAILURE
        }
    }
}

/// A cluster with three instances of Redis, and a fourth node with two proxies to their primary.
struct Site {
    deployment: Deployment<Redis>,
    _agent: Process,
    /// The proxy process.
    pid: u32,
    direct: SocketAddr,
    plain: SocketAddr,
    durable: SocketAddr,
}

impl Site {
    async fn start(options: cluster::Options, launcher: &Launcher) -> Result<Self, Error> {
        let (host, hosts) = (&Host::LOOPBACK, [Host::LOOPBACK; NODES]);
        let (redis, roomy) = (PROGRAM.as_ref(), "maxclients 12000");
        let stores = Redis::start_on(launcher, redis, &hosts, Redis::SERVICE, roomy).await?;
        let cluster = Cluster::start(options).await?;
        let mut deployment = Deployment::start(cluster, &hosts, vec![stores], WAIT).await?;
        let primary = deployment.replicating().await?;
        let (plain, durable) = (host.free_address()?, host.free_address()?);
        let [first, second] =
            [durable, plain].map(|address| config::proxy(address, Redis::SERVICE, "primary"));
        let table = format!(
            "{first}connections_max = 11000\n{second}durable = false\nconnections_max = 1000\n"
        );
        let app = deployment.cluster.agent_config(host, NODES + 1)?;
        let agent = deployment.cluster.start_agent(host, &app, &table).await?;
        let child =
            async || child_of(agent.pid()).ok_or_else(|| "the agent has no child".to_owned());
        Ok(Self {
            pid: WAIT.until("the proxy process", child).await?,
            direct: deployment.store(primary).address(),
            plain,
            durable,
            deployment,
            _agent: agent,
        })
    }
}

async fn bench(options: &Options) -> Result<(), Error> {
    let data = tempfile::tempdir().map_err(Error::failed("making a directory"))?;
    let group = Group::begin(data.path()).map_err(Error::file("watch over", data.path()))?;
    let launcher = Launcher::new(data.path(), Some(group.id()));
    match options.store {
        StoreKind::Postgres => return pgbench::bench(options, &launcher).await,
        StoreKind::Mariadb => return sysbench::bench(options, &launcher).await,
        StoreKind::Redis => {}
    }
    let (tenure, host) = (&options.tenure, &Host::LOOPBACK);
    let servers = cluster::Options::servers(SERVERS).measuring(tenure, &launcher);
    let site = Site::start(servers, &launcher).await?;

    let (other, single, direct) = (host.free_address()?, host.free_address()?, site.direct);
    let program = tools::find("haproxy").unwrap_or_else(|| "haproxy".into());
    let haproxy = |name, global, address| {
        let text = format!(
            "global\n maxconn 400\n {global}\nlisten redis\n mode tcp\n timeout connect 1s\n timeout client 1h\n \
             timeout server 1h\n bind {address}\n server primary {direct}\n"
        );
        launcher.start(host, name, &program, &["-f"], &text)
    };
    let usual = haproxy("haproxy.cfg", "", other)?;
    let tuned = haproxy("haproxy-1.cfg", "nbthread 1", single)?;
    let route = |name, address, pid| Route {
        name,
        address,
        pid,
        confirmation: Confirmation::None,
    };
    let routes = vec![
        route("haproxy", other, usual.pid()),
        route("haproxy-1-thread", single, tuned.pid()),
        Route {
            confirmation: Confirmation::Wait,
            ..route("haproxy-wait", other, usual.pid())
        },
        route("direct", direct, None),
        route("plain", site.plain, Some(site.pid)),
        route("durable", site.durable, Some(site.pid)),
    ];
    for route in &routes {
        let ping = async || {
            link::ask::<String>(route.address, &["PING"])
                .await
                .map_err(|why| why.to_string())
        };
        WAIT.until(route.name, ping).await?;
    }
    let programs = [tenure, Path::new(PROGRAM), &program];
    let mut report = Report::new(Conditions::look(data.path(), &programs, Vec::new())?);
    let lasting = Duration::from_millis(options.turn_ms);
    speed::measure(&routes, options.turns, lasting, &mut report).await?;
    report.note(memory::measure(
        site.durable,
        site.pid,
        options.connections,
    )?);
    report.finish(options.json.as_deref())?;
    site.deployment.stop().await
}

fn child_of(parent: Option<u32>) -> Option<u32> {
    let all = procfs::process::all_processes().ok()?;
    let mut all = all.filter_map(|process| process.ok()?.stat().ok());
    let child = all.find(|stat| Some(stat.ppid.cast_unsigned()) == parent)?;
    Some(child.pid.cast_unsigned())
}
