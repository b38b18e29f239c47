//! Bad input from people, disks and anonymous clients. Each case must give a clear error, with no
//! loss, change or panic.

mod anonymous_clients;
mod attempt;
mod configuration;
mod directories;
mod full_disk;
mod garbage;
mod image;
mod peers;
mod requests;
mod secrets;
mod wire;

use testkit::cluster::{Cluster, Options};

/// A single server.
async fn one_server() -> Cluster {
    let cluster = Cluster::start(Options::servers(1)).await;
    cluster.expect("a cluster of one server")
}
