//! MariaDB and sysbench.

use std::net::SocketAddr;

use testkit::Error;
use testkit::deployment::NODES;
use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::mariadb::config::{Files, OPERATOR};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::server::{Mariadb, arguments, program};
use testkit::mariadb::template::Template;
use testkit::store::Store as _;
use testkit::wait::Wait;
use tokio::process::Command;

/// MariaDB's defaults, in place of the small values of the tests.
const ROOMY: &str = "innodb-buffer-pool-size = 128M\ninnodb-log-file-size = 96M";

/// Starts one empty server for each node, on loopback.
///
/// # Errors
/// A server does not start.
pub async fn start_stores(launcher: &Launcher, wait: Wait) -> Result<Vec<Mariadb>, Error> {
    let template = Template::of(Dialect::MariaDb, &launcher.dir);
    let template = template.map_err(Error::failed("making the template"))?;
    let (host, mut stores) = (&Host::LOOPBACK, Vec::new());
    for number in (1..).take(NODES) {
        let name = format!("mariadbd-{number}");
        let directory = launcher.dir.join(&name);
        let files = Files { directory };
        let process = launcher.process(host, &name, &program(), arguments(&files));
        let store = Mariadb::new(
            &template,
            files,
            host.free_address()?,
            number,
            process,
            ROOMY,
        );
        let mut store = store.map_err(Error::failed("copying the template"))?;
        store.start()?;
        store.wait_until_up(wait).await?;
        stores.push(store);
    }
    Ok(stores)
}

/// Runs a program, and returns what it has printed.
///
/// # Errors
/// It is missing, or has failed.
pub async fn output_of(name: &'static str, command: &mut Command) -> Result<String, Error> {
    let output = command.kill_on_drop(true).output().await;
    let output = output.map_err(Error::file("run", name))?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    match output.status.success() {
        true => Ok(said),
        false => Err(Error::failed(name)(said)),
    }
}

/// Runs sysbench on a table of so many rows in the schema `app`.
///
/// # Errors
/// As for [`output_of`].
pub async fn sysbench(address: SocketAddr, rows: u64, arguments: &[&str]) -> Result<String, Error> {
    let mut command = Command::new("sysbench");
    command
        .arg(format!("--mysql-host={}", address.ip()))
        .arg(format!("--mysql-port={}", address.port()))
        .arg(format!("--mysql-user={}", OPERATOR.name))
        .arg(format!("--mysql-password={}", OPERATOR.password))
        .arg(format!("--table-size={rows}"))
        .arg("--mysql-db=app")
        .args(arguments);
    output_of("sysbench", &mut command).await
}

/// As [`sysbench`], but returns the transactions per second.
///
/// # Errors
/// As for [`output_of`].
pub async fn rate(address: SocketAddr, rows: u64, arguments: &[&str]) -> Result<f64, Error> {
    let said = sysbench(address, rows, arguments).await?;
    rate_in(&said).ok_or_else(|| Error::failed("reading its rate")(&said))
}

/// Reads the line `transactions: 120 (60.0 per sec.)`.
fn rate_in(said: &str) -> Option<f64> {
    let line = said.lines().find(|line| line.contains("transactions:"))?;
    line.split_once('(')?.1.split(' ').next()?.parse().ok()
}
