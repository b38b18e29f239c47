//! The stand-in for Redis: a primary, and replicas that pull from it. It keeps a few keys in
//! memory. Its failovers are real, because each instance has a node that is built on
//! `tenure_client::Store`.
//!
//! Clients use `PING`, `SET KEY VALUE`, `GET KEY` and `WAIT REPLICAS MILLISECONDS`, in the protocol
//! of Redis. Replicas use `PULL`. All other commands are for the node.

mod serve;
mod state;
mod store;

pub use serve::run as serve;

use crate::Error;
use std::net::SocketAddr;
use tenure_client::Client;

/// The name of the service that runs the stand-in.
pub const SERVICE: &str = "stand-in";

/// Runs the node whose instance listens at `store`, until a signal ends the process. It has the
/// credentials of `TENURE_CREDENTIALS`.
pub async fn node(name: &str, store: SocketAddr) -> Result<(), Error> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let (client, store) = (Client::from_env().await?, store.to_string());
    let node = client
        .node(name)
        .store(SERVICE, &store, store::StandIn::new(store.clone()));
    Err(node.join().await?.ended().await.into())
}
