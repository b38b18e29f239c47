//! Watches that resume where an earlier watch ended.

use tenure_core::values::Revision;
use testkit::cluster::calls::local;
use testkit::cluster::registers::add_node;
use testkit::cluster::{Cluster, Options, SETTLE_BOUND, until};
use testkit::watches::content::{add_nodes, execute, join, list, patient};
use testkit::watches::picture::{Picture, difference};
use testkit::watches::raw::{RawWatch, Seen};

use super::{one_server, settle};
use crate::simulated::simulate;

#[test]
fn a_watch_waits_for_a_server_that_is_behind() {
    simulate(async || {
        let mut cluster = Cluster::start(Options::default()).await.expect("a cluster");
        let registers = cluster.make_registers("r", 1).await.expect("a register");
        cluster
            .wait_for_equal_digests()
            .await
            .expect("equal servers");
        let client = patient(&cluster).await.expect("a client");
        let leader = cluster.wait_for_leader().await.expect("a leader");
        let behind = (leader + 1) % 3;
        cluster.kill(behind).expect("a follower is killed");
        for value in 1..=100 {
            execute(&client, registers[0].command(None, value))
                .await
                .expect("a write without it");
        }
        let (revision, records) = list(&client).await.expect("a list");
        for at in cluster.running() {
            cluster.kill(at).expect("the others are killed");
        }

        // Alone it has no quorum, and cannot learn what it missed.
        cluster.launch(behind).expect("started again");
        let read = async || {
            let any_age = local(std::time::Duration::MAX);
            let answer = registers[0].read(cluster.calls(behind), any_age).await;
            answer.map_err(|error| error.to_string())
        };
        let old = until("an answer of the server that is behind", SETTLE_BOUND, read);
        let (_, old, header) = old.await.expect("a local read");
        assert!(
            old < 100 && header.revision < revision.0,
            "it is behind: {old} at {header:?}"
        );
        let api = cluster.endpoints()[behind].clone();
        let picture = Picture::of(records, revision);
        let mut watch = RawWatch::open(&api, &cluster.admin().security(), Some(picture))
            .await
            .expect("a watch");
        for _quiet in 0..2 {
            assert_eq!(
                watch.next().await,
                Ok(Seen::Progress),
                "the lagging server sends no changes"
            );
            assert_eq!(
                watch.picture.revision, revision,
                "the revision does not fall"
            );
        }

        for at in (0..3).filter(|at| *at != behind) {
            cluster.launch(at).expect("started again");
        }
        let written = execute(&client, add_node("news"))
            .await
            .expect("a write after all");
        watch
            .reach(written)
            .await
            .expect("the watch goes on once the server has caught up");
        settle(&mut watch, &client).await;
        assert_eq!(
            watch.picture.received.snapshots, 0,
            "the watch resumed without a snapshot"
        );
        cluster.stop().await.expect("a clean end");
    });
}

#[test]
fn a_watch_that_was_away_too_long_is_received_and_starts_over() {
    simulate(async || {
        let cluster = one_server(1_000).await;
        let client = patient(&cluster).await.expect("a client");
        let api = cluster.endpoints()[0].clone();
        add_nodes(&client, 200, 10).await.expect("nodes");
        let (revision, records) = list(&client).await.expect("a list");
        let away = Picture::of(records, revision);
        for last in 0..5 {
            execute(&client, join(0..200, last))
                .await
                .expect("200 events");
        }
        let mut watch = RawWatch::open(&api, &cluster.admin().security(), Some(away.clone()))
            .await
            .expect("a watch");
        watch
            .until(&[Seen::Changes])
            .await
            .expect("1,000 events are still kept");
        settle(&mut watch, &client).await;
        assert_eq!(watch.picture.received.compacted, 0);

        execute(&client, join(0..200, 5))
            .await
            .expect("200 events more than are kept");
        let mut watch = RawWatch::open(&api, &cluster.admin().security(), Some(away))
            .await
            .expect("a watch");
        assert_eq!(watch.next().await, Ok(Seen::Compacted));
        assert_eq!(
            watch
                .until(&[Seen::Snapshot, Seen::Changes, Seen::Progress])
                .await,
            Ok(Seen::Snapshot)
        );
        settle(&mut watch, &client).await;

        let ahead = Picture::of(watch.picture.records.clone(), Revision(u64::MAX));
        let mut future = RawWatch::open(&api, &cluster.admin().security(), Some(ahead))
            .await
            .expect("a watch of the far future");
        assert_eq!(
            future.next().await,
            Ok(Seen::Progress),
            "it waits like any other"
        );
        drop(future);
        settle(&mut watch, &client).await;
        assert_eq!(
            difference(
                &watch.picture.records,
                &list(&client).await.expect("a list").1
            ),
            None
        );
        cluster.stop().await.expect("a clean end");
    });
}
