//! Measures failover under Tenure: the primary is killed, stopped with or without its agent, cut
//! off or switched over, or a server is lost. For Redis, the same run measures Redis Sentinel and a
//! Valkey cluster. For PostgreSQL, it measures Patroni and the steps by hand.
//!
//! The bench always stops its processes and removes its data, even when it is killed.

mod aims;
mod by_hand;
mod clients;
mod context;
mod faults;
mod metric;
mod options;
mod patroni;
mod report;
mod sentinel;
mod sentinel_follow;
mod soak;
mod stack;
mod stores;
mod suite;
mod tenure;
mod valkey;

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser as _;
use tempfile::TempDir;
use tenure_benches::group::Group;
use tenure_benches::run::bounded;
use testkit::Error;
use testkit::deployment::{NODES, SERVERS};
use testkit::failover::network::{self, Network};
use testkit::mariadb::server::Mariadb;
use testkit::postgres::server::Postgres;
use testkit::redis::Redis;

use crate::context::Context;
use crate::options::{Fault, Namespaces, Options, StoreKind};

fn main() -> ExitCode {
    let options = Options::parse().effective();
    let needs_namespace =
        (options.faults().contains(&Fault::Cut) || options.round_trip_ms > 0) && !options.inside;
    let no_cut = needs_namespace.then(|| match options.namespaces {
        Namespaces::Auto => enter_namespace(),
        Namespaces::Never => "--namespaces never".to_owned(),
    });
    match bounded(options.limit(), bench(&options, no_cut)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _closed = writeln!(std::io::stderr(), "failover: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the bench and prints the report. `no_cut` is the reason why the bench cannot cut the
/// network.
async fn bench(options: &Options, no_cut: Option<String>) -> Result<(), Error> {
    let data = TempDir::with_prefix_in("failover-", &options.dir)
        .map_err(Error::file("create a directory in", &options.dir))?;
    let dir = data.path();
    let group = Group::begin(dir).map_err(Error::file("watch over", dir))?;
    let mut network = if options.inside {
        let one_way = Duration::from_millis(options.round_trip_ms) / 2;
        let made = Network::delayed(NODES + SERVERS, one_way, Some(group.id()), dir);
        made.map_err(Error::failed("making the network (try --namespaces never)"))?
    } else if options.round_trip_ms > 0 {
        return Err(Error::failed("making a network with a delay")(
            no_cut.unwrap_or_default(),
        ));
    } else {
        Network::loopback(NODES + SERVERS)
    };
    let context = Context {
        options,
        monitors: network.hosts.split_off(NODES),
        network,
        group: group.id(),
        dir,
    };
    if options.clients {
        let text = clients::run(&context).await?;
        return write!(std::io::stdout(), "{text}").map_err(Error::failed("printing the report"));
    }
    let mut report = match (options.store, options.soak_minutes) {
        (StoreKind::Redis, Some(minutes)) => return soak::run::<Redis>(&context, minutes).await,
        (StoreKind::Mariadb | StoreKind::Mysql, Some(minutes)) => {
            return soak::run::<Mariadb>(&context, minutes).await;
        }
        (StoreKind::Postgres, Some(minutes)) => {
            return soak::run::<Postgres>(&context, minutes).await;
        }
        (StoreKind::Postgres, None) => suite::run::<Postgres>(&context).await?,
        (StoreKind::Redis, None) => suite::run::<Redis>(&context).await?,
        (StoreKind::Mariadb | StoreKind::Mysql, None) => suite::run::<Mariadb>(&context).await?,
    };
    if let Some(why) = no_cut {
        report.note(format!("no node was cut off: {why}"));
    }
    // A closed standard output must not prevent the JSON file.
    let _closed = write!(std::io::stdout(), "{}", report.text());
    options
        .json
        .as_ref()
        .map_or(Ok(()), |path| report.to_shared().write(path))
}

/// Replaces this process by the same command in a new network namespace. Returns only on failure,
/// with the reason.
fn enter_namespace() -> String {
    let flags = match network::permitted() {
        Ok(flags) => flags,
        Err(why) => return why,
    };
    let own = match std::env::current_exe() {
        Ok(own) => own,
        Err(error) => return format!("the path of this program: {error}"),
    };
    let error = std::process::Command::new("unshare")
        .args(flags)
        .arg("--")
        .arg(own)
        .args(std::env::args_os().skip(1))
        .arg("--inside")
        .exec();
    format!("unshare: {error}")
}
