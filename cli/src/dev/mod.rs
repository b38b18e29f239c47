//! `dev`: a small demo cluster on this machine. Servers, agents and the instances of one service are separate
//! processes, so that you can kill each of them.

mod child;
mod event;
mod folder;
mod frame;
mod items;
mod kind;
mod ports;
mod primaries;
mod ready;
mod revive;
mod run;
mod secure;
mod seen;
mod setup;
mod store;
mod supervisor;
mod try_next;
mod view;
mod watcher;
mod writer;

use crate::{
    context::Context,
    exit::{Exit, Failure},
};
use clap::{Args, Subcommand};
use std::path::PathBuf;
use store::Wanted;

/// The options of the demo cluster.
#[derive(Debug, Args)]
#[command(after_help = "\
This loads an example with eleven nodes in four tiers. One of its services, redis-server, is real: a primary
and two replicas, each with an agent. A writer waits until each of its writes is replicated, and checks after
a failover that none is lost. If redis-server is not installed, a small in-memory service replaces it.

With --mysql, the service mysql-server is real instead: three MariaDB servers, and a writer that counts its
commits. Ctrl-C stops everything. It also removes the data, unless you give --data-dir.

Example:
  tenure dev")]
pub struct DevArgs {
    /// Keep the data in this folder; a later run with the same folder continues with it
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// Number of servers [default: 3, or the number in the data folder]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=9))]
    servers: Option<u64>,

    /// Use any free ports instead of the default ports of the other commands
    #[arg(long)]
    free_ports: bool,

    /// Path of the redis-server to run [default: the one on PATH, if any]
    #[arg(long, value_name = "PATH", conflicts_with = "no_redis")]
    redis: Option<PathBuf>,

    /// Use the built-in service even if redis-server is installed
    #[arg(long)]
    no_redis: bool,

    /// Run MariaDB instead of redis-server: the example's mysql-server is real then
    #[arg(
        long,
        value_name = "PATH",
        num_args = 0..=1,
        require_equals = true,
        conflicts_with_all = ["redis", "no_redis"]
    )]
    mysql: Option<Option<PathBuf>>,

    /// Use TLS and identities, as a real cluster does
    #[arg(long)]
    secure: bool,
    /// Print one line per event instead of the live view; this is the default without a terminal
    #[arg(long)]
    no_view: bool,
}

impl DevArgs {
    fn wanted(&self) -> Wanted {
        if let Some(named) = &self.mysql {
            return Wanted::Mysql(named.clone());
        }
        match (&self.redis, self.no_redis) {
            (Some(path), _) => Wanted::Redis(path.clone()),
            (None, true) => Wanted::BuiltIn,
            (None, false) => Wanted::Whatever,
        }
    }
}

/// The processes that `dev` and its agents start.
#[derive(Debug, Subcommand)]
pub enum DevPart {
    /// Become a child process of dev, and run the given program
    Exec(store::ExecArgs),
    /// Run an instance of the built-in service
    Store(store::builtin::StoreArgs),
    /// Run the agent of a node with an instance of the built-in service
    Agent(store::builtin::NodeArgs),
}

/// Runs one process of the cluster until it is stopped.
///
/// # Errors
/// When the process cannot start or fails.
pub async fn part(part: DevPart) -> Result<Exit, Failure> {
    match part {
        DevPart::Exec(args) => store::exec(&args),
        DevPart::Store(args) => store::builtin::serve(args).await,
        DevPart::Agent(args) => store::builtin::agent(args).await,
    }
}

/// Runs the cluster until Ctrl-C.
///
/// # Errors
/// When a server does not start; the error contains the end of its log. Nothing runs afterwards.
pub async fn run(args: DevArgs, context: &Context) -> Result<Exit, Failure> {
    run::run(args, context).await
}
