//! Watches on real servers. A watch has no silent gap, and never goes backwards across servers.
//! Messages and memory are bounded, even for a watcher that never reads. A thousand watchers work
//! at once.

mod crowd;
mod faults;
mod idle;
mod resume;
mod size;

use testkit::cluster::{Cluster, Keeping, Options};
use testkit::watches::content::list;
use testkit::watches::picture::difference;
use testkit::watches::raw::RawWatch;

/// A single server that keeps `events_max` events for watchers.
async fn one_server(events_max: u64) -> Cluster {
    let keeping = Keeping {
        checkpoint_entries: 50_000,
        log_keep_entries: 20_000,
        events_max,
    };
    let options = Options {
        keeping: Some(keeping),
        ..Options::servers(1)
    };
    Cluster::start(options)
        .await
        .expect("a cluster of one server")
}

/// Lists all records, reads the watch up to that revision, and compares the two. Nothing may be
/// written meanwhile.
async fn settle(watch: &mut RawWatch, client: &tenure_client::Client) {
    let (revision, expected) = list(client).await.expect("a list");
    watch.reach(revision).await.expect("the watch goes on");
    assert_eq!(
        watch.picture.revision, revision,
        "nothing was written after the list"
    );
    assert_eq!(difference(&watch.picture.records, &expected), None);
}
