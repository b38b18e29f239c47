//! A damaged image is rebuilt from a complete log, and refused otherwise.

use std::fs;
use std::path::Path;

use testkit::cluster::registers::add_node;
use testkit::cluster::{Cluster, Keeping, Options};
use testkit::watches::content::{execute, list, patient};

use super::attempt::{attempt, copy};
use crate::simulated::simulate;

/// Enough changes for a checkpoint on every server, with one due every 100 entries.
const CHANGES: usize = 250;

async fn with_image(keeping: Option<Keeping>) -> Cluster {
    let options = Options {
        keeping,
        ..Options::servers(1)
    };
    let cluster = Cluster::start(options)
        .await
        .expect("a cluster of one server");
    let client = patient(&cluster).await.expect("a client");
    for at in 0..CHANGES {
        execute(&client, add_node(&format!("n-{at}")))
            .await
            .expect("a node");
    }
    cluster
}

/// Stops the server gracefully, so that it writes its image.
async fn end(cluster: &mut Cluster) {
    cluster.terminate(0).expect("asked to stop");
    cluster.wait_for_end(0).await.expect("it stops");
}

fn ruin(data: &Path) {
    let path = data.join("image").join("db");
    let length = fs::metadata(&path).expect("the image").len();
    let garbage = tenure_dice::Dice::new(1).bytes(usize::try_from(length).expect("a small image"));
    fs::write(&path, garbage).expect("garbage in its place");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_image_is_set_aside_and_rebuilt_from_a_complete_log() {
    let mut cluster = with_image(None).await;
    let before = list(&patient(&cluster).await.expect("a client"))
        .await
        .expect("a list");
    end(&mut cluster).await;
    let data = cluster.servers()[0].data().to_owned();
    ruin(&data);
    cluster.launch(0).expect("started again");
    cluster.wait_for_leader().await.expect("it serves");
    let after = list(&patient(&cluster).await.expect("a client"))
        .await
        .expect("a list");
    assert_eq!(after, before, "everything is there");
    let log = cluster.servers()[0].log();
    assert!(log.contains("is being rebuilt from the Raft log"), "{log}");
    assert!(
        data.join("image.damaged-1").is_dir(),
        "the old image is kept for inspection"
    );
    cluster.stop().await.expect("a clean end");
}

#[test]
fn a_corrupt_image_is_refused_if_the_log_was_purged() {
    simulate(async || {
        let keeping = Keeping {
            checkpoint_entries: 100,
            log_keep_entries: 0,
            events_max: 1_000,
        };
        let mut cluster = with_image(Some(keeping)).await;
        let client = patient(&cluster).await.expect("a client");
        let before = list(&client).await.expect("a list");
        end(&mut cluster).await;
        let data = cluster.servers()[0].data().to_owned();
        let spare = cluster.dir().join("spare");
        copy(&data.join("image"), &spare);
        ruin(&data);
        let texts = [
            "cannot be rebuilt here",
            "the log starts after",
            "The log is unchanged",
            "add it again with an empty",
        ];
        attempt(&cluster.dir().join("server-1.toml"))
            .await
            .check(&texts);

        // The failed start lost nothing: with the intact image, all data are back.
        fs::remove_dir_all(data.join("image")).expect("the corrupt image is removed");
        copy(&spare, &data.join("image"));
        cluster.launch(0).expect("started again");
        cluster.wait_for_leader().await.expect("it serves");
        let client = patient(&cluster).await.expect("a client");
        assert_eq!(list(&client).await.expect("a list"), before);
        cluster.stop().await.expect("a clean end");
    });
}
