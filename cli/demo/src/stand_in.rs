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
use tenure_client::{Client, Options, ServiceName};

/// The name of the service that runs the stand-in.
pub fn service() -> ServiceName {
    ServiceName::new("stand-in").expect("a valid name")
}

/// Runs the node whose instance listens at `store`, until a signal ends the process.
pub async fn node(name: &str, store: SocketAddr, servers: Vec<String>) -> Result<(), Error> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let (client, store) = (Client::new(servers, Options::default())?, store.to_string());
    // The demo starts all processes at once, and adds the service when the servers answer.
    while client
        .discovery()
        .resolve(&service(), Default::default())
        .await
        .is_err()
    {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    let node = client.node(name).store(
        service().as_str(),
        &store,
        store::StandIn::new(store.clone()),
    );
    Err(node.join().await?.ended().await.into())
}
