//! `tenure dev`: a whole secure cluster on this computer, with a service of each kind. The demo
//! kills one of its three machines under load, and shows what each client saw. Then the cluster
//! stays up to be played with.
//!
//! The demo uses what users have: the program `tenure` and the client library. A *machine* is a set
//! of processes, each of which a person can kill.

mod clients;
mod deployment;
mod error;
mod janitor;
mod line;
mod machines;
mod mariadb;
mod postgres;
mod processes;
mod programs;
mod show;
mod stand_in;
mod wait;

pub use error::Error;

use std::{net::SocketAddr, path::PathBuf};
use tokio::signal::unix::{SignalKind, signal};

/// The options of `tenure dev`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
This command starts a secure cluster of three small machines on this computer: web servers behind a
proxy, a job that runs on one machine at a time, Redis, Git with three copies, MariaDB and
PostgreSQL. Under load it kills one machine, brings it back, and shows what each client saw. The
cluster then stays up for you to experiment with. Ctrl-C stops everything and removes the data.

Nothing needs to be installed. Without redis-server, a small built-in stand-in takes its place.
Without git, the demo stores files. It leaves MariaDB and PostgreSQL out unless they are installed.

Example:
  tenure dev")]
pub struct DemoOptions {
    /// Use the built-in stand-in, even if redis-server is installed
    #[arg(long)]
    no_redis: bool,
    /// Leave MariaDB out, even if it is installed
    #[arg(long)]
    no_mariadb: bool,
    /// Leave PostgreSQL out, even if it is installed
    #[arg(long)]
    no_postgres: bool,
}

/// A process of the demo that `tenure` has no command for. [`run`] starts it as
/// `tenure dev-part ...`.
#[derive(Debug, clap::Subcommand)]
pub enum DemoProcess {
    /// Make the demo's directory; when stdin closes, end the demo's processes and remove the
    /// directory
    Janitor,
    /// Run one instance of the stand-in
    Store {
        /// Address to listen on
        address: SocketAddr,
    },
    /// Run the node of one instance of the stand-in
    Node {
        /// Name of the node
        name: String,
        /// Address of the node's instance
        store: SocketAddr,
    },
    /// Run a web server that answers with its machine's name
    Web {
        /// Address to listen on
        address: SocketAddr,
        /// Name of the machine
        machine: String,
    },
    /// Run the job, which keeps appending its epoch to a file
    Job {
        /// Address at which it answers its check
        address: SocketAddr,
        /// The file
        ticks: PathBuf,
    },
}

impl DemoProcess {
    /// Runs this process until it ends.
    ///
    /// # Errors
    /// The process cannot start, or fails.
    pub async fn run(self) -> Result<(), Error> {
        match self {
            Self::Janitor => janitor::work(),
            Self::Store { address } => stand_in::serve(address).await,
            Self::Node { name, store } => stand_in::node(&name, store).await,
            Self::Web { address, machine } => programs::web(address, &machine).await,
            Self::Job { address, ticks } => programs::job(address, &ticks).await,
        }
    }
}

/// Runs the demo until SIGINT, SIGTERM or SIGHUP. The running program must be `tenure`, which the
/// demo starts again.
///
/// # Errors
/// The deployment does not come up, or does not survive the loss of a machine. No process and no
/// file is left then either.
pub async fn run(options: DemoOptions) -> Result<(), Error> {
    let mut interrupt = handle(SignalKind::interrupt())?;
    let mut terminate = handle(SignalKind::terminate())?;
    let mut hangup = handle(SignalKind::hangup())?;
    let deployment = deployment::Deployment::prepare(&options).await?;
    let shown = tokio::select! {
        failed = show::run(&deployment) => failed.map(drop),
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        _ = hangup.recv() => Ok(()),
    };
    let stopped = deployment.processes.stop().await;
    shown.and(stopped)?;
    say("\nStopped the cluster, and removed its data.");
    Ok(())
}

/// Takes a signal that would otherwise end the process.
fn handle(kind: SignalKind) -> Result<tokio::signal::unix::Signal, Error> {
    signal(kind).map_err(Error::system("handle signals"))
}

/// Prints a text and the end of its line.
fn say(text: &str) {
    use std::io::Write as _;
    // The deployment is of use without its output, and must still be cleaned up when the terminal
    // is gone.
    let _unread = writeln!(std::io::stdout().lock(), "{text}");
}
