//! Measures the durable proxy and the commit guard beside the plain proxy and a direct connection,
//! with pgbench.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use tempfile::NamedTempFile;
use tenure_benches::postgres::{self, Pgbench, VERSION};
use tenure_benches::report::{Conditions, Report};
use testkit::Error;
use testkit::cluster::{self, Cluster};
use testkit::deployment::processes::Deployment;
use testkit::deployment::{NODES, SERVERS, config};
use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::postgres::config::{PROXY, SERVICE};
use testkit::postgres::link;

use crate::{Options, WAIT};

const MOST_CLIENTS: u32 = 16;
/// Each script of pgbench, with its number of clients.
const CASES: [(&str, u32); 4] = [
    ("tpcb-like", MOST_CLIENTS),
    ("tpcb-like", 1),
    ("select-only", MOST_CLIENTS),
    ("select-only", 1),
];
/// The route through the plain proxy whose sessions do not load the guard.
const UNGUARDED: &str = "unguarded";
/// Only a proxy that is durable logs in with this account.
const BARRIERS: &str = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'tenure_proxy'";

pub async fn bench(options: &Options, launcher: &Launcher) -> Result<(), Error> {
    let dir = &launcher.dir;
    let (host, hosts) = (&Host::LOOPBACK, [Host::LOOPBACK; NODES]);
    let mut stores = postgres::servers(dir, launcher, &hosts, "")?;
    for store in &mut stores {
        store.service_keys += "durable_proxies = true\n";
    }
    postgres::start(&mut stores).await?;
    let servers = cluster::Options::servers(SERVERS).measuring(&options.tenure, launcher);
    let cluster = Cluster::start(servers).await?;
    postgres::add_service(&cluster, WAIT).await?;
    let mut deployment = Deployment::start(cluster, &hosts, vec![stores], WAIT).await?;
    let primary = deployment.replicating().await?;
    let direct = deployment.store(primary).address;
    Pgbench::prepare(direct, MOST_CLIENTS).await?;
    // Otherwise the first turns would share the disk with the writing of the new tables.
    link::ask(direct, "CHECKPOINT").await?;

    let (plain, durable) = (host.free_address()?, host.free_address()?);
    let [first, second] = [plain, durable].map(|at| config::proxy(at, SERVICE, "primary"));
    // A temporary file is private, as the agent demands.
    let secret = NamedTempFile::new_in(dir).map_err(Error::file("create a file in", dir))?;
    let file = secret.path();
    std::fs::write(file, PROXY.password).map_err(Error::file("write", file))?;
    let tables =
        format!("{first}durable = false\n{second}[proxies.settings]\npassword_file = {file:?}\n");
    let app = deployment.cluster.agent_config(host, NODES + 1)?;
    let agent = deployment.cluster.start_agent(host, &app, &tables).await?;
    let routes = [
        ("plain", plain),
        (UNGUARDED, plain),
        ("durable", durable),
        ("direct", direct),
    ];
    for (name, address) in routes {
        let answers = async || {
            link::ask(address, "SELECT 1")
                .await
                .map_err(|why| format!("{why}; the agent has logged: {}", agent.log_tail()))
        };
        WAIT.until(name, answers).await?;
    }
    if link::ask(durable, BARRIERS).await? == ["0"] {
        return Err(Error::Refused(
            "the durable proxy uses no barrier".to_owned(),
        ));
    }

    let programs: [&Path; 2] = [&options.tenure, &VERSION.tool("postgres")];
    let method = format!(
        "pgbench at scale {MOST_CLIENTS}; one primary and two standbys with quorum commit; the routes take turns"
    );
    let mut report = Report::new(Conditions::look(dir, &programs, vec![method])?);
    measure(options, &routes, &mut report).await?;
    report.finish(options.json.as_deref())?;
    deployment.stop().await
}

async fn measure(
    options: &Options,
    routes: &[(&str, SocketAddr)],
    report: &mut Report,
) -> Result<(), Error> {
    for (script, clients) in CASES {
        let pgbench = Pgbench {
            script,
            clients,
            lasting: Duration::from_secs(options.turn_ms.div_ceil(1_000)),
            rate: None,
            is_guarded: true,
        };
        for turn in 0..options.turns {
            // The first run of a case is the slowest, so the order changes with each turn.
            for (name, address) in routes.iter().cycle().skip(turn).take(routes.len()) {
                let is_guarded = *name != UNGUARDED;
                let achieved = Pgbench {
                    is_guarded,
                    ..pgbench
                }
                .run(*address)
                .await?;
                // Its time includes that for connecting, so a short turn may end before a commit.
                if achieved.committed == 0 && achieved.failed == 0 {
                    let why = format!(
                        "pgbench has committed nothing on the route {name}. Raise --turn-ms"
                    );
                    return Err(Error::Refused(why));
                }
                if achieved.failed > 0 {
                    return Err(Error::failed(format!("pgbench on the route {name}"))(
                        achieved.errors,
                    ));
                }
                let metric = format!("{script}, {clients} client(s)");
                report.add(name, &metric, "per s", achieved.rate);
            }
        }
    }
    Ok(())
}
