//! PostgreSQL as the benches run it, and pgbench.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use tenure_core::records::Policy;
use tenure_core::values::{Millis, ServiceName};
use testkit::Error;
use testkit::cluster::Cluster;
use testkit::deployment::operator;
use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::postgres::config::{Files, OPERATOR, Version, create_owners_directory};
use testkit::postgres::server::{Postgres, command_line};
use testkit::postgres::template::Template;
use testkit::store::Store as _;
use testkit::wait::Wait;

/// The version that is measured.
pub const VERSION: Version = Version::V15;
/// The lease that `tenure adopt` gives PostgreSQL.
pub const LEASE: Millis = Millis(1_500);
/// The time for a switchover that `tenure adopt` gives it.
pub const SWITCHOVER: Millis = Millis(10_000);
/// PostgreSQL's default. With the small segments of the tests, a promotion is several times as
/// fast.
pub const SEGMENT_MIB: u32 = 16;
/// PostgreSQL's defaults, in place of the small values of the tests.
const DEFAULTS: &str = "shared_buffers = 128MB\nmax_connections = 100\nmin_wal_size = 80MB\n";

/// Writes the files of one server for each host, and starts none. `templates` is the launcher's
/// directory or its parent, and `more` are further lines for `postgresql.conf`.
///
/// # Errors
/// The files cannot be written. A retry is safe in an empty directory.
pub fn servers(
    templates: &Path,
    launcher: &Launcher,
    hosts: &[Host],
    more: &str,
) -> Result<Vec<Postgres>, Error> {
    let template = Template::with_segments(VERSION, templates, SEGMENT_MIB)?;
    // This lets the servers' user through `templates`.
    let owned = templates.join("owned");
    create_owners_directory(&owned).map_err(Error::file("create", &owned))?;
    let server = |(number, host): (u32, &Host)| {
        let name = format!("postgres-{number}");
        let directory = launcher.dir.join(&name);
        let files = Files { directory };
        let words = command_line(VERSION, &files);
        let process = launcher.process(host, &name, Path::new("env"), words);
        let (address, more) = (host.free_address()?, format!("{DEFAULTS}{more}"));
        Postgres::new(&template, files, address, process, &more)
    };
    (1..).zip(hosts).map(server).collect()
}

/// Starts the servers, and waits until all answer.
///
/// # Errors
/// One has exited, or does not answer within a minute.
pub async fn start(servers: &mut [Postgres]) -> Result<(), Error> {
    servers.iter_mut().try_for_each(Postgres::start)?;
    for server in servers {
        server.wait_until_up(Wait::seconds(60)).await?;
    }
    Ok(())
}

/// Adds the service with the times that `tenure adopt` sets. A deployment keeps a service that
/// exists.
///
/// # Errors
/// The servers do not answer. A retry is safe.
pub async fn add_service(cluster: &Cluster, wait: Wait) -> Result<(), Error> {
    let mut policy = operator::lossless_policy();
    if let Policy::Primary(policy) = &mut policy {
        (policy.lease_ms, policy.switchover_ms) = (LEASE, SWITCHOVER);
    }
    let name = ServiceName::new(Postgres::SERVICE).map_err(Error::failed("naming the service"))?;
    operator::add_service(cluster.client(), &name, policy, wait).await
}

/// One run of pgbench.
#[derive(Clone, Copy, Debug)]
pub struct Pgbench {
    /// One of its built-in scripts, such as `tpcb-like`.
    pub script: &'static str,
    /// How many connections it uses.
    pub clients: u32,
    /// It counts in whole seconds.
    pub lasting: Duration,
    /// The transactions per second of all clients together. None for as many as possible.
    pub rate: Option<u32>,
    /// Whether its sessions load the commit guard.
    pub is_guarded: bool,
}

/// What one run of pgbench has achieved.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Achieved {
    /// The transactions that have committed.
    pub committed: u64,
    /// The transactions that have failed, and what has ended a client or the whole run.
    pub failed: u64,
    /// Committed transactions per second.
    pub rate: f64,
    /// What pgbench has said about the failures.
    pub errors: String,
}

async fn pgbench(
    address: SocketAddr,
    arguments: &[String],
    options: &str,
) -> Result<Output, Error> {
    let (program, ip, port) = (VERSION.tool("pgbench"), address.ip(), address.port());
    let mut command = tokio::process::Command::new(&program);
    command
        .args(arguments)
        .arg(format!(
            "host={ip} port={port} user={} dbname=postgres",
            OPERATOR.name
        ))
        .env("LC_ALL", "C")
        .env("PGOPTIONS", options)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command.output().await.map_err(Error::file("run", program))
}

impl Pgbench {
    /// Creates the tables, with one branch for each client. With fewer, the clients would wait for
    /// each other's locks.
    ///
    /// # Errors
    /// pgbench has failed. A retry is safe.
    pub async fn prepare(primary: SocketAddr, clients: u32) -> Result<(), Error> {
        let arguments = ["--initialize".to_owned(), format!("--scale={clients}")];
        let output = pgbench(primary, &arguments, "").await?;
        let said = String::from_utf8_lossy(&output.stderr);
        match output.status.success() {
            true => Ok(()),
            false => Err(Error::failed("creating the tables of pgbench")(said)),
        }
    }

    /// Runs pgbench to its end.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn run(self, address: SocketAddr) -> Result<Achieved, Error> {
        let mut arguments = vec![
            "--no-vacuum".to_owned(),
            format!("--builtin={}", self.script),
            format!("--client={}", self.clients),
            format!("--time={}", self.lasting.as_secs()),
        ];
        arguments.extend(self.rate.map(|rate| format!("--rate={rate}")));
        let options = match self.is_guarded {
            true => "",
            false => "-c session_preload_libraries=",
        };
        let output = pgbench(address, &arguments, options).await?;
        let [report, errors] =
            [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        let mut achieved = Achieved::read(&report, &errors);
        achieved.failed = achieved.failed.max(u64::from(!output.status.success()));
        Ok(achieved)
    }
}

impl Achieved {
    fn read(report: &str, errors: &str) -> Self {
        fn after<T: std::str::FromStr>(report: &str, label: &str) -> Option<T> {
            let (_, rest) = report.split_once(label)?;
            rest.split_whitespace().next()?.parse().ok()
        }
        // pgbench counts only conflicts as failed transactions. Any other error ends the client.
        let is_end = |line: &&str| line.contains("client ") && line.contains(" aborted");
        let ended = errors.lines().filter(is_end).count() as u64;
        Self {
            committed: after(report, "actually processed:").unwrap_or(0),
            failed: after(report, "failed transactions:").unwrap_or(0) + ended,
            rate: after(report, "tps =").unwrap_or(0.0),
            errors: errors.trim().to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_has_lost_its_connection_counts_as_a_failure() {
        let report = "number of transactions actually processed: 812\n\
                      number of failed transactions: 1 (0.123%)\n\
                      tps = 81.5 (without initial connection time)\n";
        let errors = "pgbench: error: client 2 aborted in command 4 (SQL) of script 0\n\
                      pgbench: error: Run was aborted; the above results are incomplete.";
        let expected = Achieved {
            committed: 812,
            failed: 2,
            rate: 81.5,
            errors: errors.to_owned(),
        };
        assert_eq!(Achieved::read(report, errors), expected);
    }
}
