//! Damaged and foreign data directories, and directories that are in use.

use std::fs;
use std::path::{Path, PathBuf};

use tenure_storage::accept_directory;
use testkit::cluster::registers::add_node;
use testkit::cluster::{Cluster, Listed};
use testkit::watches::content::{add_nodes, patient};

use super::attempt::{Alone, attempt, copy, refused};
use super::one_server;
use crate::simulated::simulate;

/// The data directory of a killed server, and that server's id and addresses.
struct Used {
    cluster: Cluster,
    own: Listed,
}

impl Used {
    async fn new(nodes: usize, label_bytes: usize) -> Self {
        let mut cluster = one_server().await;
        let client = patient(&cluster).await.expect("a client");
        add_nodes(&client, nodes, label_bytes).await.expect("nodes");
        for at in 0..20 {
            cluster
                .execute(&add_node(&format!("single-{at}")))
                .await
                .expect("a node");
        }
        cluster.kill(0).expect("killed");
        let own = cluster.forming()[0].clone();
        Self { cluster, own }
    }

    /// A copy of the directory under a name, for a test to damage.
    fn copy(&self, name: &str) -> PathBuf {
        let directory = self.cluster.dir().join(name);
        copy(self.cluster.servers()[0].data(), &directory);
        // Otherwise the server would refuse the copy before it finds the damage.
        accept_directory(&directory).expect("the copy is accepted as the server's directory");
        directory
    }

    fn alone(&self) -> Alone {
        Alone {
            cluster: "test".to_owned(),
            own: self.own.clone(),
        }
    }

    async fn end(self) {
        self.cluster.stop().await.expect("a clean end");
    }
}

/// The segments of the log, in order.
fn segments(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory.join("log")).expect("a log");
    let mut paths: Vec<PathBuf> = entries
        .map(|entry| entry.expect("an entry").path())
        .collect();
    paths.sort();
    paths
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).expect("a file");
    change(&mut bytes);
    fs::write(path, bytes).expect("a damaged file");
}

#[test]
fn damaged_directories_are_refused_with_file_and_offset_and_left_alone() {
    simulate(async || {
        let used = Used::new(10, 100).await;
        let alone = used.alone();

        let directory = used.copy("flipped");
        let segment = segments(&directory).remove(0);
        change(&segment, |bytes| {
            let used = bytes
                .iter()
                .rposition(|byte| *byte != 0)
                .expect("a log that was written to");
            bytes[used / 2] ^= 0x10;
        });
        let name = segment.display().to_string();
        refused(
            &alone,
            &directory,
            &[
                &name,
                "is damaged at byte",
                "Nothing was changed",
                "Put back an intact copy",
            ],
        )
        .await;

        let directory = used.copy("version");
        change(&segments(&directory)[0], |bytes| bytes[8] = 99);
        refused(
            &alone,
            &directory,
            &[
                "has format version 99 (at byte 8)",
                "the version of Tenure that wrote it",
            ],
        )
        .await;

        let directory = used.copy("other-file");
        change(&segments(&directory)[0], |bytes| {
            bytes[..8].copy_from_slice(b"ELF file")
        });
        refused(
            &alone,
            &directory,
            &["was not written by Tenure", "ELF file", "TENUREWL"],
        )
        .await;

        used.end().await;
    });
}

#[test]
fn damaged_identities_are_refused_and_left_alone() {
    simulate(async || {
        let used = Used::new(1, 10).await;
        let alone = used.alone();
        let directory = used.copy("identity-garbage");
        change(&directory.join("identity"), |bytes| bytes.fill(0xa5));
        refused(
            &alone,
            &directory,
            &["identity was not written by Tenure", "TENUREID"],
        )
        .await;

        let directory = used.copy("identity-flipped");
        change(&directory.join("identity"), |bytes| {
            *bytes.last_mut().expect("a body") ^= 1
        });
        refused(
            &alone,
            &directory,
            &["identity is damaged at byte", "its checksum is"],
        )
        .await;

        let directory = used.copy("identity-version");
        change(&directory.join("identity"), |bytes| bytes[8] = 7);
        refused(&alone, &directory, &["identity has format version 7"]).await;

        let directory = used.copy("identity-short");
        change(&directory.join("identity"), |bytes| bytes.truncate(5));
        refused(
            &alone,
            &directory,
            &[
                "identity is damaged at byte 5",
                "it is truncated to 5 of the",
            ],
        )
        .await;

        used.end().await;
    });
}

#[test]
fn directories_that_lack_a_part_are_refused_and_left_alone() {
    simulate(async || {
        let used = Used::new(1, 10).await;
        let alone = used.alone();
        let directory = used.copy("no-log");
        fs::remove_dir_all(directory.join("log")).expect("the log is removed");
        refused(
            &alone,
            &directory,
            &["log is missing", "remove this server from the cluster"],
        )
        .await;

        let directory = used.copy("no-segment");
        fs::remove_file(&segments(&directory)[0]).expect("the only segment is removed");
        refused(&alone, &directory, &["log", "missing"]).await;

        let directory = used.copy("no-identity");
        fs::remove_file(directory.join("identity")).expect("the identity is removed");
        refused(
            &alone,
            &directory,
            &["is neither empty nor a Tenure data directory"],
        )
        .await;
        used.end().await;
    });
}

#[test]
#[ignore = "slow"]
fn a_log_without_one_of_its_segments_is_refused() {
    simulate(async || {
        let used = Used::new(5_000, 8_000).await;
        let alone = used.alone();
        for (name, at) in [("first", 0), ("middle", 1)] {
            let directory = used.copy(name);
            let segments = segments(&directory);
            assert!(
                segments.len() >= 3,
                "there are {} segments only",
                segments.len()
            );
            fs::remove_file(&segments[at]).expect("a segment is removed");
            refused(&alone, &directory, &["log", "Nothing was changed"]).await;
            fs::remove_dir_all(&directory).expect("the copy is removed");
        }
        used.end().await;
    });
}

#[test]
fn foreign_directories_are_refused_and_left_alone() {
    simulate(async || {
        let used = Used::new(1, 10).await;
        let directory = used.copy("foreign");

        let other = Alone {
            cluster: "another".to_owned(),
            ..used.alone()
        };
        refused(
            &other,
            &directory,
            &[
                "belongs to cluster \"test\"",
                "configured for cluster \"another\"",
            ],
        )
        .await;
        let other = Alone {
            own: Listed {
                id: 2,
                ..used.own.clone()
            },
            ..used.alone()
        };
        refused(
            &other,
            &directory,
            &["belongs to server 1", "configured as server 2"],
        )
        .await;

        let photos = used.cluster.dir().join("photos");
        fs::create_dir(&photos).expect("a directory");
        fs::write(photos.join("holiday.jpg"), b"not ours").expect("a file");
        let texts = [
            "is neither empty nor a Tenure data directory",
            "holiday.jpg",
            "an empty or a new directory",
        ];
        refused(&used.alone(), &photos, &texts).await;

        let file = used.cluster.dir().join("plain-file");
        fs::write(&file, b"precious").expect("a file");
        attempt(&used.alone().config(&file))
            .await
            .check(&["plain-file"]);
        assert_eq!(fs::read(&file).expect("the file"), b"precious");
        used.end().await;
    });
}

#[test]
fn a_second_server_on_the_same_directory_is_locked_out() {
    simulate(async || {
        let mut cluster = one_server().await;
        let directory = cluster.servers()[0].data().to_owned();
        let config = cluster.dir().join("second.toml");
        fs::write(&config, Alone::new(1).text(&directory)).expect("a configuration");
        attempt(&config).await.check(&[
            "is in use by another server",
            "Stop that server, or give this server its own directory",
        ]);
        cluster
            .execute(&add_node("undisturbed"))
            .await
            .expect("the first server keeps serving");

        cluster.kill(0).expect("killed");
        cluster.launch(0).expect("started again");
        cluster
            .wait_for_leader()
            .await
            .expect("the directory is its own");
        let first = cluster
            .execute(&add_node("undisturbed"))
            .await
            .expect_err("it has the node");
        assert!(first.to_string().contains("undisturbed"), "{first}");
        cluster.stop().await.expect("a clean end");
    });
}
