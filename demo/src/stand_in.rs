//! The stand-in for Redis: a primary, and replicas that pull from it. It keeps a few keys in memory. Its failovers are
//! real, because an agent drives it like any other store.
//!
//! Clients use `PING`, `SET KEY VALUE`, `GET KEY` and `WAIT REPLICAS MILLISECONDS`, in the protocol of Redis. Replicas
//! use `PULL`. All other commands are for the agent.

mod driver;
mod serve;
mod state;

pub use serve::run as serve;

use crate::Error;
use std::{net::SocketAddr, path::Path};
use tenure_agent::{Config, Launch};
use tenure_client::core::ServiceName;

/// The name of the service that runs the stand-in.
pub fn service() -> ServiceName {
    ServiceName::new("stand-in").expect("a valid name")
}

/// Runs the agent of a node whose instance listens at `store`, until a signal ends the process.
pub async fn agent(config: &Path, store: SocketAddr) -> Result<(), Error> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let driver = Box::new(driver::StandIn::new(store.to_string()));
    let launch = Launch::new(Config::load(config)?).with_driver(service(), driver);
    Ok(launch.start().await?.ended().await?)
}
