//! Servers that come back with an older copy of their data directory.
#![allow(missing_docs)]

use crate::support;

use std::fs;
use std::path::Path;
use std::time::Duration;

use support::{BOUND, Cluster, eventually};
use tenure_core::values::ServerId;
use tenure_server::{Server, StartError};

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("directory");
    for entry in fs::read_dir(from).expect("list") {
        let entry = entry.expect("entry");
        let to = to.join(entry.file_name());
        if entry.file_type().expect("type").is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).expect("copy");
        }
    }
}

/// Puts the copy in the place of a server's directory.
fn put_back(cluster: &Cluster, id: u64, copied: &Path) {
    fs::remove_dir_all(cluster.data_dir(id)).expect("removed");
    copy(copied, &cluster.data_dir(id));
}

fn accept(cluster: &Cluster, id: u64) {
    let me = &cluster.peers[usize::try_from(id - 1).expect("small")];
    Server::accept_directory(&cluster.config(id, me)).expect("accepted");
}

async fn start(cluster: &Cluster, id: u64) -> Result<support::Started, StartError> {
    let me = &cluster.peers[usize::try_from(id - 1).expect("small")];
    support::Started::new(cluster.config(id, me)).await
}

/// Starts three servers and copies server 3's directory. Then commits changes that only servers 2
/// and 3 have.
async fn with_old_copy() -> (Cluster, tempfile::TempDir) {
    let mut cluster = Cluster::formed(3).await;
    cluster.write("early").await;
    cluster.stop(3).await;
    let kept = tempfile::tempdir().expect("temp");
    copy(&cluster.data_dir(3), kept.path());
    cluster.start(3).await;
    // Make server 1 the leader, because a leader learns its followers' progress.
    if cluster.leader().await != 1 {
        eventually("server 1 leads", || async {
            let leader = cluster.leader().await;
            let to = Some(ServerId(1));
            cluster.consensus(leader).transfer_leader(to).await.ok()
        })
        .await;
    }
    cluster.write("both").await;
    for id in [1, 3] {
        cluster.sees(id, "both").await;
    }
    (cluster, kept)
}

#[test]
fn an_old_copy_and_a_server_that_was_away_do_not_erase_changes() {
    tenure_virtual_time::run(async || {
        let (mut cluster, kept) = with_old_copy().await;
        cluster.stop(1).await;
        cluster.write("late").await;
        cluster.stop(2).await;
        cluster.stop(3).await;
        put_back(&cluster, 3, kept.path());
        cluster.start(1).await;
        let refused = start(&cluster, 3).await.err().expect("a copy");
        assert!(refused.to_string().contains("is a copy"), "{refused}");
        cluster.start(2).await;
        cluster.leader().await;
        cluster.sees(1, "late").await;
        cluster.stop_all().await;
    });
}

/// The copy looks like the original, as after a restored machine snapshot or an operator's wrong
/// confirmation.
#[test]
fn a_server_whose_rollback_others_detect_stops_and_stays_down() {
    tenure_virtual_time::run(async || {
        let (mut cluster, kept) = with_old_copy().await;
        // Server 1 misses the later writes and restarts. It knows server 3's earlier progress from
        // its disk.
        cluster.stop(1).await;
        cluster.write("late").await;
        cluster.stop(2).await;
        cluster.stop(3).await;
        put_back(&cluster, 3, kept.path());
        accept(&cluster, 3);
        cluster.start(1).await;
        let old = start(&cluster, 3).await.expect("it looks right");
        let ended = tokio::time::timeout(BOUND, old.wait()).await;
        let why = ended.expect("stops by itself").expect_err("refused");
        assert!(
            why.contains("is an outdated copy of server 3's") && why.contains("server 1"),
            "{why}"
        );
        assert!(!cluster.consensus(1).leads(), "it had voted");
        old.shutdown().await;
        // The next start is refused even without another server.
        let refused = start(&cluster, 3).await.err().expect("marked");
        assert!(
            refused.to_string().contains("is an outdated copy"),
            "{refused}"
        );
        cluster.start(2).await;
        cluster.leader().await;
        cluster.sees(1, "late").await;
        cluster.stop_all().await;
    });
}

#[test]
fn servers_that_all_lost_power_recover_without_an_operator() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        for round in 0..3 {
            let name = format!("round-{round}");
            cluster.write(&name).await;
            // Drop the servers without a shutdown, as in a crash.
            cluster.running.clear();
            for id in 1..=3 {
                let running = eventually("the directory is unlocked", || async {
                    start(&cluster, id).await.ok()
                })
                .await;
                cluster.running.insert(id, running);
            }
            cluster.leader().await;
            for id in 1..=3 {
                cluster.sees(id, &name).await;
            }
        }
        cluster.stop_all().await;
    });
}

#[test]
fn only_one_of_two_servers_with_the_same_id_survives() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        cluster.write("a").await;
        cluster.stop(3).await;
        let kept = tempfile::tempdir().expect("temp");
        copy(&cluster.data_dir(3), kept.path());
        cluster.start(3).await;
        cluster.write("b").await;
        cluster.sees(3, "b").await;
        // The twin has server 3's id, a copy of its directory, and the same list of servers. It
        // listens on other ports.
        let twin = support::peer(3);
        let text = cluster.config_text(3, &twin, "test");
        let directory = format!("{:?}", kept.path());
        let text = text.replace(&format!("{:?}", cluster.data_dir(3)), &directory);
        let config =
            tenure_server::ServerConfig::parse(Path::new("twin.toml"), &text).expect("valid");
        let refused = support::Started::new(config.clone())
            .await
            .err()
            .expect("a copy");
        assert!(refused.to_string().contains("is a copy"), "{refused}");
        Server::accept_directory(&config).expect("accepted");
        let second = support::Started::new(config).await.expect("starts");
        let ended = tokio::time::timeout(BOUND, second.wait()).await;
        ended.expect("stops by itself").expect_err("refused");
        second.shutdown().await;
        let first = tokio::time::timeout(Duration::from_secs(2), cluster.running[&3].wait());
        first.await.expect_err("the first server keeps running");
        cluster.write("c").await;
        cluster.sees(3, "c").await;
        cluster.stop_all().await;
    });
}
