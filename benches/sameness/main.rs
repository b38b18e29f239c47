//! Measures the comparison of MariaDB's rows: what it costs sysbench, and its speed beside
//! `pt-table-checksum`.

mod soak;

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use tenure_benches::group::Group;
use tenure_benches::mariadb::{output_of, rate, start_stores, sysbench};
use tenure_benches::report::{Conditions, Report};
use tenure_benches::run::bounded;
use testkit::Error;
use testkit::cluster::{self, Cluster};
use testkit::deployment::processes::Deployment;
use testkit::deployment::{NODES, SERVERS};
use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::mariadb::config::{OPERATOR, SERVICE};
use testkit::mariadb::server::{Mariadb, program};
use testkit::mariadb::{link, writer};
use testkit::store::Store as _;
use testkit::wait::Wait;
use tokio::process::Command;

const WAIT: Wait = Wait::seconds(600);
/// How many rows one statement adds.
const BATCH: u64 = 20_000;

/// Measure the comparison of MariaDB's rows.
#[derive(Parser)]
struct Options {
    /// The program to measure
    #[arg(long, env = "TENURE_PROGRAM", default_value = "target/release/tenure")]
    tenure: PathBuf,
    /// Rows in sysbench's table; 22 million take 5 GB
    #[arg(long, default_value_t = 2_000_000)]
    rows: u64,
    /// Turns of sysbench with the comparison, and without
    #[arg(long, default_value_t = 5)]
    turns: usize,
    /// The length of one turn in seconds
    #[arg(long, default_value_t = 15)]
    turn_s: u64,
    /// Measure nothing, but wait this many seconds for a false alarm under schema changes,
    /// switchovers and lag
    #[arg(long)]
    soak_s: Option<u64>,
    /// Write the conditions and every sample to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Time limit in seconds
    #[arg(long, default_value_t = 7_200)]
    limit_s: u64,
}

fn main() -> ExitCode {
    let options = Options::parse();
    match bounded(Duration::from_secs(options.limit_s), bench(&options)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _closed = writeln!(std::io::stderr(), "sameness: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn tell(address: SocketAddr, statement: &str) -> Result<(), Error> {
    let told = link::tell(address, OPERATOR, &["USE app", statement]).await;
    told.map_err(Error::failed(statement))
}

/// Fills sysbench's table many times as fast as sysbench does.
async fn fill(primary: SocketAddr, rows: u64) -> Result<(), Error> {
    let created = writer::prepare(primary, OPERATOR).await;
    created.map_err(Error::failed("creating the database"))?;
    sysbench(primary, 0, &["oltp_read_write", "prepare"]).await?;
    for first in (0..rows.div_ceil(BATCH)).map(|batch| batch * BATCH + 1) {
        let last = rows.min(first + BATCH - 1);
        let insert = format!(
            "INSERT INTO sbtest1 SELECT seq, seq, LEFT(SHA2(seq, 512), 119), LEFT(SHA2(seq, 256), 59) \
             FROM seq_{first}_to_{last}"
        );
        tell(primary, &insert).await?;
    }
    Ok(())
}

/// Returns once both replicas have applied all that the primary has committed.
async fn catch_up(deployment: &Deployment<Mariadb>, primary: SocketAddr) -> Result<(), Error> {
    let logged = link::ask::<String>(primary, OPERATOR, "SELECT @@gtid_binlog_pos").await;
    let logged = logged
        .map_err(Error::failed("reading the position"))?
        .concat();
    let waiting = format!("SELECT MASTER_GTID_WAIT('{logged}', 1)");
    for replica in deployment.nodes.iter().map(|node| node.stores[0].address()) {
        let has_all = async || match link::ask::<i64>(replica, OPERATOR, &waiting).await {
            Ok(said) if said == [0] || replica == primary => Ok(()),
            other => Err(format!("{other:?}")),
        };
        WAIT.until("the replicas' catching up", has_all).await?;
    }
    Ok(())
}

/// Starts the agents of the replicas anew. With the comparison, they begin at the first row.
async fn set_comparison(deployment: &mut Deployment<Mariadb>, is_on: bool) -> Result<(), Error> {
    let settings = if is_on {
        ""
    } else {
        "not_compared = ['app']\n"
    };
    for (number, node) in (1..).zip(&mut deployment.nodes).skip(1) {
        node.agent.kill()?;
        let tables = node.stores[0].agent_config(SERVICE) + settings;
        let config = deployment.cluster.agent_config(&Host::LOOPBACK, number)?;
        node.agent = deployment
            .cluster
            .start_agent(&Host::LOOPBACK, &config, &tables)
            .await?;
    }
    deployment.replicating().await?;
    // An agent begins a second after it has seen its replica follow.
    tokio::time::sleep(Duration::from_secs(3)).await;
    Ok(())
}

/// The most that any agent has had resident.
fn peak_mb(deployment: &Deployment<Mariadb>) -> Option<f64> {
    let peaks = deployment.nodes.iter().map(|node| {
        let pid = i32::try_from(node.agent.pid()?).ok()?;
        procfs::process::Process::new(pid)
            .ok()?
            .status()
            .ok()?
            .vmhwm
    });
    Some(f64::from(u32::try_from(peaks.max()??).ok()?) / 1_000.0)
}

async fn verify(deployment: &Deployment<Mariadb>) -> Result<(), Error> {
    let done = deployment
        .client
        .ops()
        .verify(SERVICE, WAIT.bound, |_, _| ())
        .await;
    match done.map_err(Error::failed("verifying"))? {
        done if done.is_equal() => Ok(()),
        done => Err(Error::failed("verifying")(format!("{done:?}"))),
    }
}

async fn pt_table_checksum(primary: SocketAddr) -> Result<(), Error> {
    let (ip, port) = (primary.ip(), primary.port());
    let mut command = Command::new("pt-table-checksum");
    command
        .arg(format!(
            "h={ip},P={port},u={},p={}",
            OPERATOR.name, OPERATOR.password
        ))
        .args(["--databases=app", "--recursion-method=hosts"])
        .args(["--no-check-binlog-format", "--no-version-check"]);
    output_of("pt-table-checksum", &mut command).await.map(drop)
}

async fn bench(options: &Options) -> Result<(), Error> {
    let data = tempfile::tempdir().map_err(Error::failed("making a directory"))?;
    let group = Group::begin(data.path()).map_err(Error::file("watch over", data.path()))?;
    let launcher = Launcher::new(data.path(), Some(group.id()));
    let stores = start_stores(&launcher, WAIT).await?;
    let servers = cluster::Options::servers(SERVERS).measuring(&options.tenure, &launcher);
    let (cluster, hosts) = (Cluster::start(servers).await?, [Host::LOOPBACK; NODES]);
    let mut deployment = Deployment::start(cluster, &hosts, vec![stores], WAIT).await?;
    let primary = deployment.replicating().await?;
    let primary = deployment.store(primary).address();
    fill(primary, options.rows).await?;
    catch_up(&deployment, primary).await?;
    match options.soak_s {
        Some(seconds) => {
            soak::run(&mut deployment, options.rows, Duration::from_secs(seconds)).await?
        }
        None => measure(options, &mut deployment, primary, &launcher).await?,
    }
    deployment.stop().await
}

async fn measure(
    options: &Options,
    deployment: &mut Deployment<Mariadb>,
    primary: SocketAddr,
    launcher: &Launcher,
) -> Result<(), Error> {
    let programs: [&Path; 2] = [&options.tenure, &program()];
    let method = format!(
        "{} rows; one primary and two replicas; the systems take turns",
        options.rows
    );
    let mut report = Report::new(Conditions::look(&launcher.dir, &programs, vec![method])?);
    for _ in 0..2 {
        let began = Instant::now();
        verify(deployment).await?;
        report.add(
            "Tenure",
            "All rows compared",
            "s",
            began.elapsed().as_secs_f64(),
        );
        let began = Instant::now();
        pt_table_checksum(primary).await?;
        report.add(
            "pt-table-checksum",
            "All rows compared",
            "s",
            began.elapsed().as_secs_f64(),
        );
    }
    let peak = peak_mb(deployment).ok_or_else(|| Error::Refused("an agent has ended".into()))?;
    report.add("Tenure", "An agent's memory", "MB", peak);
    let lasting = format!("--time={}", options.turn_s);
    let load = [
        "oltp_read_write",
        "--threads=8",
        "--rand-type=uniform",
        &lasting,
        "run",
    ];
    let systems = [("Tenure", true), ("no comparison", false)];
    for turn in 0..options.turns {
        for (name, is_on) in systems.iter().cycle().skip(turn).take(systems.len()) {
            catch_up(deployment, primary).await?;
            set_comparison(deployment, *is_on).await?;
            let rate = rate(primary, options.rows, &load).await?;
            report.add(name, "oltp_read_write, 8 clients", "per s", rate);
        }
    }
    report.finish(options.json.as_deref())
}
