//! The built-in service: a primary and replicas that pull from it, with all data in memory. It replaces
//! `redis-server` if that is not installed. Its failovers are real. Do not store real data in it.
//!
//! Commands are lines of words, and answers have the Redis format. Clients use `SET KEY VALUE`, `GET KEY` and
//! `WAIT REPLICAS MILLISECONDS`. Replicas use `PULL`. All other commands are for the agent.

mod driver;
mod serve;
mod state;

use crate::{
    agent, args,
    exit::{Exit, Failure},
};
use clap::Args;
use driver::BuiltIn;
use std::{net::SocketAddr, path::PathBuf};
use tenure_core::Endpoint;

/// The options of an instance.
#[derive(Debug, Args)]
pub struct StoreArgs {
    /// Address to listen on
    #[arg(long)]
    listen: SocketAddr,
}

/// The options of the agent of a node.
#[derive(Debug, Args)]
pub struct NodeArgs {
    #[command(flatten)]
    agent: agent::AgentArgs,
    /// Address of the instance
    #[arg(long, value_parser = args::endpoint)]
    store: Endpoint,
    /// Folder of the node
    #[arg(long)]
    folder: PathBuf,
}

/// Runs an instance until its process ends.
///
/// # Errors
/// When it cannot listen.
pub async fn serve(args: StoreArgs) -> Result<Exit, Failure> {
    serve::run(args.listen).await
}

/// Runs the agent of a node until it is stopped.
///
/// # Errors
/// The same as `tenure agent`.
pub async fn agent(args: NodeArgs) -> Result<Exit, Failure> {
    let driver = BuiltIn::new(args.store, args.folder);
    let brought = |launch: tenure_agent::Launch| {
        launch.with_driver(super::Kind::BuiltIn.service(), Box::new(driver))
    };
    agent::run_with(args.agent, brought).await
}
