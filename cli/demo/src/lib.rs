//! `tenure dev`: a small deployment on this machine. The demo kills the deployment's primary under
//! load, and shows what happened. Then the deployment stays up to be played with.
//!
//! The demo uses what users have: the client library, and the program `tenure`. Every server,
//! agent and store is a process of its own, so that a person can kill it.

mod deployment;
mod error;
mod janitor;
mod line;
mod processes;
mod show;
mod stand_in;
mod writer;

pub use error::Error;

use std::net::SocketAddr;
use tokio::signal::unix::{SignalKind, signal};

/// The options of `tenure dev`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
This command starts three Tenure servers, a database on three nodes, and a client that keeps
writing. It kills the primary, and shows how Tenure fails over and how long the client had to wait.
The cluster then stays up for you to experiment with. Ctrl-C stops everything and removes the data.

The database is redis-server if that is on PATH, and otherwise a small built-in stand-in for it.

Example:
  tenure dev")]
pub struct DemoOptions {
    /// Use ports from 8000 upward, even if the usual ones from 7400 are free
    #[arg(long)]
    free_ports: bool,
    /// Use the built-in stand-in, even if redis-server is installed
    #[arg(long)]
    no_redis: bool,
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
        /// Addresses of the servers
        servers: Vec<String>,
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
            Self::Node {
                name,
                store,
                servers,
            } => stand_in::node(&name, store, servers).await,
        }
    }
}

/// Runs the demo until SIGINT, SIGTERM or SIGHUP. The running program must be `tenure`, which the
/// demo starts again.
///
/// # Errors
/// The deployment does not come up, or its first failover fails. No process and no file is left
/// then either.
pub async fn run(options: DemoOptions) -> Result<(), Error> {
    let mut interrupt = handle(SignalKind::interrupt())?;
    let mut terminate = handle(SignalKind::terminate())?;
    let mut hangup = handle(SignalKind::hangup())?;
    let mut deployment = deployment::Deployment::prepare(&options).await?;
    let shown = tokio::select! {
        failed = show::run(&mut deployment) => failed.map(drop),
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
