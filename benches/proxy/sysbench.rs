//! Measures MariaDB's durable proxy beside the plain one and a direct connection, with sysbench.

use std::path::Path;

use tenure_benches::mariadb::{rate, start_stores, sysbench};
use tenure_benches::report::{Conditions, Report};
use testkit::Error;
use testkit::cluster::{self, Cluster};
use testkit::deployment::processes::Deployment;
use testkit::deployment::{NODES, SERVERS, config};
use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::mariadb::config::{OPERATOR, SERVICE};
use testkit::mariadb::server::program;
use testkit::mariadb::{link, writer};
use testkit::store::Store as _;

use crate::{Options, WAIT};

const ROWS: u64 = 100_000;
/// Each script of sysbench, with its number of clients.
const CASES: [(&str, u32); 3] = [
    ("oltp_read_write", 16),
    ("oltp_read_write", 1),
    ("oltp_point_select", 16),
];
/// Only a proxy that is durable stays logged in with this account.
const BARRIERS: &str =
    "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = 'tenure-proxy' AND TIME_MS > 100";

pub async fn bench(options: &Options, launcher: &Launcher) -> Result<(), Error> {
    let (host, hosts) = (&Host::LOOPBACK, [Host::LOOPBACK; NODES]);
    let stores = start_stores(launcher, WAIT).await?;
    let servers = cluster::Options::servers(SERVERS).measuring(&options.tenure, launcher);
    let cluster = Cluster::start(servers).await?;
    let mut deployment = Deployment::start(cluster, &hosts, vec![stores], WAIT).await?;
    let primary = deployment.replicating().await?;
    let direct = deployment.store(primary).address();
    let created = writer::prepare(direct, OPERATOR).await;
    created.map_err(Error::failed("creating the database"))?;
    sysbench(direct, ROWS, &["oltp_read_write", "prepare"]).await?;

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
                let rate = rate(*address, ROWS, &[script, &threads, &lasting, "run"]).await?;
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
