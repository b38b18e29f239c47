//! Measures a large deployment: many agents, watchers, services and items at once, and a failover
//! under that load.
//!
//! The servers, the client library and the core's agent are the real ones. The stores are models
//! that obey at once. The bench always stops its processes and removes its data.

mod crowd;
mod deployment;
mod member;
mod primaries;

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use tempfile::TempDir;
use tenure_benches::group::Group;
use tenure_benches::report::{Conditions, Report};
use tenure_benches::run::bounded;
use tenure_benches::summary::spread;
use testkit::Error;
use testkit::launcher::Launcher;

use crate::crowd::Crowd;
use crate::deployment::Deployment;
use crate::primaries::Trio;

/// The allocator of the real agent.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measure memory, CPU and failovers of a large deployment on this machine.
///
/// Example: cargo xtask bench size --agents 5000 --slow-heartbeat-ms 3000
#[derive(Debug, Parser)]
#[command(name = "size")]
struct Options {
    /// Agents of peers. Each has its own connection to every server.
    #[arg(long, default_value_t = 10_000)]
    agents: usize,
    /// Watchers of one service each, each on its own connection.
    #[arg(long, default_value_t = 10_000)]
    watchers: usize,
    /// Services with a primary and two replicas, rounded up to whole nodes.
    #[arg(long, default_value_t = 2_000)]
    services: usize,
    /// The primaries on one node.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..))]
    per_node: u16,
    /// Items with three copies each, on up to 100 of the agents.
    #[arg(long, default_value_t = 1_000_000)]
    items: usize,
    /// The heartbeat interval of peers; at most a third of their lease of 10 s.
    #[arg(long, value_name = "MS", default_value_t = 1_000)]
    slow_heartbeat_ms: u64,
    /// The watchers' `watch_silence`. Each watcher gets three signs of progress in this time.
    #[arg(long, value_name = "SECONDS", default_value_t = 3)]
    watch_silence_s: u64,
    /// Failovers of one service each: alone, among all services, and in the full deployment.
    #[arg(long, default_value_t = 10)]
    rounds: usize,
    /// Measure the idle deployment for this long.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// The tenure program; by default the one beside this bench.
    #[arg(long, value_name = "PATH", env = "TENURE_PROGRAM")]
    tenure: Option<PathBuf>,
    /// Keep all data in a temporary directory below this one.
    #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
    /// Write the conditions and every sample to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// End the bench after this many seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    limit_s: u64,
    /// Run this part of the agents and watchers, for the bench that started this process.
    #[arg(long, hide = true)]
    part: Option<usize>,
    #[arg(long, hide = true, default_value_t = 0)]
    first_node: u64,
    #[arg(long, hide = true)]
    server: Vec<SocketAddr>,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let done = match options.part {
        Some(part) => crowd::run(&options, part),
        None => bounded(Duration::from_secs(options.limit_s), bench(&options)),
    };
    if let Err(error) = done {
        let _closed = writeln!(std::io::stderr(), "size: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Prints each figure at once, so that a run that fails later still shows it.
fn say(line: &str) {
    let _closed = writeln!(std::io::stdout(), "{line}");
}

/// The two nodes' loads under which a failover is measured. Each heartbeat and each grant covers
/// all instances of its node.
const FEW: &str = "failover on nodes with few instances";
const MANY: &str = "failover on nodes with many instances";

fn add_times(report: &mut Report, size: &str, metric: &str, samples: &[f64]) {
    say(&format!("{size}, {metric}: {} ms", spread(samples)));
    for sample in samples {
        report.add(size, metric, "ms", *sample);
    }
}

async fn bench(options: &Options) -> Result<(), Error> {
    let data = TempDir::with_prefix_in("size-", &options.dir);
    let data = data.map_err(Error::file("create a directory in", &options.dir))?;
    let dir = data.path();
    let group = Group::begin(dir).map_err(Error::file("watch over", dir))?;
    let own = std::env::current_exe().map_err(Error::failed("finding this program"))?;
    let tenure = options
        .tenure
        .clone()
        .unwrap_or_else(|| own.with_file_name("tenure"));
    let method = "No TLS. Stores are models, and agents save nothing. A failover lasts until a watcher knows that the \
                  new primary serves.";
    let mut report = Report::new(Conditions::look(dir, &[&tenure], vec![method.to_owned()])?);
    let launcher = Launcher::new(dir, Some(group.id()));
    let mut deployment = Deployment::start(&launcher, &tenure, options.slow_heartbeat_ms).await?;

    let (rounds, per_node) = (options.rounds, usize::from(options.per_node));
    let beyond = options.services + per_node;
    let mut few = Trio::start(&mut deployment, beyond..beyond + 3 * rounds).await?;
    let times = few.singly(&deployment, rounds).await?;
    add_times(&mut report, "alone", FEW, &times);
    deployment
        .idle("alone", options.seconds, &[], &mut report)
        .await?;
    let mut many = Trio::start(&mut deployment, 0..per_node).await?;
    let times = many.singly(&deployment, rounds).await?;
    add_times(&mut report, "alone", MANY, &times);

    let mut measure = async |size, deployment: &Deployment, crowd: &[_]| {
        deployment
            .idle(size, options.seconds, crowd, &mut report)
            .await?;
        for (metric, trio) in [(FEW, &mut few), (MANY, &mut many)] {
            let times = trio.singly(deployment, rounds).await?;
            add_times(&mut report, size, metric, &times);
        }
        Ok::<_, Error>(())
    };
    let mut others = Vec::new();
    for first in (per_node..options.services).step_by(per_node) {
        others.push(Trio::start(&mut deployment, first..first + per_node).await?);
    }
    measure("services", &deployment, &[]).await?;
    let crowd = Crowd::start(&mut deployment, &launcher, &own, options).await?;
    deployment.add_items(options.items).await?;
    measure("full", &deployment, &crowd.processes).await?;

    let (changes, peers) = deployment.census().await?;
    let needless = changes as f64 - (few.exited + many.exited) as f64;
    report.add("full", "failovers without a fault", "count", needless);
    report.add(
        "full",
        "peers that count as lost",
        "count",
        options.agents as f64 - peers as f64,
    );
    report.add(
        "full",
        "interrupted watches",
        "count",
        crowd.interruptions() as f64,
    );
    report.finish(options.json.as_deref())
}
