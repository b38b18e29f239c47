//! Checkpoints. `tests/membership.rs` has a server that needs a snapshot.
#![allow(missing_docs)]

use crate::support;

use support::{Cluster, add_node};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_checkpoint_on_demand_covers_what_was_applied() {
    let cluster = Cluster::formed(1).await;
    for n in 0..10 {
        let done = cluster
            .consensus(1)
            .propose(add_node(&format!("n{n}")))
            .await;
        assert!(done.is_ok(), "{done:?}");
    }
    let before = cluster.consensus(1).group().applied;
    let covered = cluster.consensus(1).checkpoint().await.expect("written");
    assert!(covered.0 >= before, "{covered} covers less than {before}");
    cluster.stop_all().await;
}
