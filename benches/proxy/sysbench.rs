//! Measures MariaDB's durable proxy beside the plain one and a direct connection, with sysbench.

use std::net::SocketAddr;
use std::path::Path;

use tenure_benches::report::{Conditions, Report};
use testkit::Error;
use testkit::cluster::{self, Cluster};
use testkit::deployment::processes::Deployment;
use testkit::deployment::{NODES, SERVERS, config};
use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::mariadb::config::{Files, OPERATOR, SERVICE};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::server::{Mariadb, arguments, program};
use testkit::mariadb::template::Template;
use testkit::mariadb::{link, writer};
use testkit::store::Store as _;

use crate::{Options, WAIT};

const ROWS: u32 = 100_000;
/// Each script of sysbench, with its number of clients.
const CASES: [(&str, u32); 3] = [
    ("oltp_read_write", 16),
    ("oltp_read_write", 1),
    ("oltp_point_select", 16),
];
/// Only a proxy that is durable stays logged in with this account.
const BARRIERS: &str =
    "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = 'tenure-proxy' AND TIME_MS > 100";

async fn start_stores(launcher: &Launcher) -> Result<Vec<Mariadb>, Error> {
    let template = Template::of(Dialect::MariaDb, &launcher.dir);
    let template = template.map_err(Error::failed("making the template"))?;
    let (host, mut stores) = (&Host::LOOPBACK, Vec::new());
    for number in (1..).take(NODES) {
        let name = format!("mariadbd-{number}");
        let directory = launcher.dir.join(&name);
        let files = Files { directory };
        let process = launcher.process(host, &name, &program(), arguments(&files));
        // MariaDB's default, in place of the small value of the tests.
        let (address, roomy) = (host.free_address()?, "innodb-buffer-pool-size = 128M");
        let store = Mariadb::new(&template, files, address, number, process, roomy);
        let mut store = store.map_err(Error::failed("copying the template"))?;
        store.start()?;
        store.wait_until_up(WAIT).await?;
        stores.push(store);
    }
    Ok(stores)
}

/// Returns what sysbench has printed.
async fn sysbench(address: SocketAddr, arguments: &[&str]) -> Result<String, Error> {
    let mut command = tokio::process::Command::new("sysbench");
    command
        .arg(format!("--mysql-host={}", address.ip()))
        .arg(format!("--mysql-port={}", address.port()))
        .arg(format!("--mysql-user={}", OPERATOR.name))
        .arg(format!("--mysql-password={}", OPERATOR.password))
        .arg(format!("--table-size={ROWS}"))
        .arg("--mysql-db=app")
        .args(arguments)
        .kill_on_drop(true);
    let output = command
        .output()
        .await
        .map_err(Error::file("run", "sysbench"))?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    match output.status.success() {
        true => Ok(said),
        false => Err(Error::failed("sysbench")(said)),
    }
}

/// Reads the line `transactions: 120 (60.0 per sec.)`.
fn rate_in(said: &str) -> Option<f64> {
    let line = said.lines().find(|line| line.contains("transactions:"))?;
    line.split_once('(')?.1.split(' ').next()?.parse().ok()
}

pub async fn bench(options: &Options, launcher: &Launcher) -> Result<(), Error> {
    let (host, hosts) = (&Host::LOOPBACK, [Host::LOOPBACK; NODES]);
    let stores = start_stores(launcher).await?;
    let servers = cluster::Options::servers(SERVERS).measuring(&options.tenure, launcher);
    let cluster = Cluster::start(servers).await?;
    let mut deployment = Deployment::start(cluster, &hosts, vec![stores], WAIT).await?;
    let primary = deployment.replicating().await?;
    let direct = deployment.store(primary).address();
    let created = writer::prepare(direct, OPERATOR).await;
    created.map_err(Error::failed("creating the database"))?;
    sysbench(direct, &["oltp_read_write", "prepare"]).await?;

    let (plain, durable) = (host.free_address()?, host.free_address()?);
    let [first, second] = [plain, durable].map(|at| config::proxy(at, SERVICE, "primary"));
    let tables = format!("{first}durable = false\n{second}");
    let app = deployment.cluster.agent_config(host, NODES + 1)?;
    let _agent = deployment.cluster.start_agent(host, &app, &tables).await?;
    let is_durable = async || match link::ask::<u64>(direct, OPERATOR, BARRIERS).await {
        Ok(sessions) if !sessions.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    };
    WAIT.until("the barriers of a proxy", is_durable).await?;

    let programs: [&Path; 2] = [&options.tenure, &program()];
    let method = format!(
        "sysbench on {ROWS} rows; one primary and two semi-synchronous replicas; the routes take turns"
    );
    let mut report = Report::new(Conditions::look(&launcher.dir, &programs, vec![method])?);
    let routes = [("plain", plain), ("durable", durable), ("direct", direct)];
    let lasting = format!("--time={}", options.turn_ms.div_ceil(1_000));
    for (script, clients) in CASES {
        let threads = format!("--threads={clients}");
        for turn in 0..options.turns {
            // The first run of a case is the slowest, so the order changes with each turn.
            for (name, address) in routes.iter().cycle().skip(turn).take(routes.len()) {
                let said = sysbench(*address, &[script, &threads, &lasting, "run"]).await?;
                let rate =
                    rate_in(&said).ok_or_else(|| Error::failed("reading its rate")(&said))?;
                report.add(
                    name,
                    &format!("{script}, {clients} client(s)"),
                    "per s",
                    rate,
                );
            }
        }
    }
    report.finish(options.json.as_deref())?;
    deployment.stop().await
}
