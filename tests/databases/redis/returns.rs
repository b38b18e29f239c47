//! An old primary returns. Its agent compares the histories, saves diverged writes, and resyncs.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use tenure_core::records::Rejoin;
use tenure_core::values::Note;

use super::deployment::{Deployment, Plan, eventually, service};
use super::deployment::{ask, ask_all, node};

/// The writes that only the isolated primary has.
const ALONE: [(&str, &str); 3] = [("cut:1", "one"), ("cut:2", "two"), ("cut:3", "three")];

impl Deployment {
    /// Freezes the replicas, and makes the primary acknowledge writes that no replica gets.
    async fn write_alone(&self, primary: u64, replicas: &[u64]) {
        // A new primary pauses its writers for a moment. During that pause, its agent could restore
        // the setting between the commands below. This write changes nothing, and is answered once
        // the pause has ended.
        eventually("the end of the pause", async || {
            ask(self.port(primary), &["DEL", "nothing"]).await.ok()
        })
        .await;
        for replica in replicas {
            self.freeze(*replica);
        }
        let mut commands: Vec<Vec<&str>> = vec![
            vec!["CONFIG", "SET", "min-replicas-to-write", "0"],
            vec!["CLIENT", "KILL", "TYPE", "replica"],
        ];
        commands.extend(ALONE.iter().map(|(key, value)| vec!["SET", *key, *value]));
        let commands: Vec<&[&str]> = commands.iter().map(Vec::as_slice).collect();
        let answers = ask_all(self.port(primary), &commands).await.expect("asked");
        for answer in answers {
            answer.extract_error().expect("done");
        }
    }

    fn thaw_all(&self, nodes: &[u64]) {
        for node in nodes {
            self.thaw(*node);
        }
    }

    /// The one file that was saved on a node, with this ending.
    fn one_saved(&self, node: u64, end: &str) -> PathBuf {
        let saved = self.saved(node);
        let [path] = &saved[..] else {
            panic!("one file, not {saved:?}");
        };
        assert_eq!(
            path.extension().and_then(|extension| extension.to_str()),
            Some(end)
        );
        path.clone()
    }
}

/// Feeds a saved tail to a store, as `redis-cli --pipe` does.
fn replay(path: &Path, port: u16) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("connects");
    let tail = std::fs::read(path).expect("read");
    stream.write_all(&tail).expect("sent");
    stream.shutdown(std::net::Shutdown::Write).expect("ended");
    let mut said = String::new();
    stream.read_to_string(&mut said).expect("answered");
    assert!(!said.contains('-'), "{said}");
}

async fn all_there(port: u16) -> bool {
    let mut there = 0;
    for (key, value) in ALONE {
        let found = ask(port, &["GET", key]).await.expect("answers");
        there += usize::from(found == redis::Value::BulkString(value.as_bytes().to_vec()));
    }
    assert!(there == 0 || there == ALONE.len(), "{there} of them");
    there > 0
}

/// The test kills the third instance first. So the new primary can write nothing until the old
/// primary follows it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn an_old_primary_is_identical_after_a_switchover_or_ahead_when_it_was_cut_off() {
    let mut deployment = Deployment::with_production_timing().await;
    let mut load = deployment.busy().await;
    let (first, _) = deployment.primary().await;
    let (second, third) = (first % 3 + 1, (first + 1) % 3 + 1);
    deployment.kill(third);
    deployment.in_sync(&[first, second]).await;
    load.acknowledged(100).await;
    load.rest().await;

    let admin = deployment.client.admin();
    let to = Some(node(second));
    let moved = admin.switchover(&service(), to, Note::default()).await;
    let epoch = moved.expect("moved").epoch;
    let said = deployment.returned(epoch).await;
    assert_eq!(said.rejoin, Rejoin::Identical, "{said}");
    assert_eq!(
        said.tail.as_str(),
        "the primary's history covers its position"
    );
    assert_eq!(deployment.saved(first), Vec::<PathBuf>::new());
    deployment.in_sync(&[first, second]).await;

    deployment.write_alone(second, &[first]).await;
    deployment.freeze(second);
    deployment.thaw_all(&[first]);
    let (successor, next) = deployment.serves_after(epoch).await;
    assert_eq!(successor, first);
    deployment.thaw_all(&[second]);
    let said = deployment.returned(next).await;
    println!("{said}");
    assert_eq!(said.rejoin, Rejoin::Ahead, "{said}");
    assert!(said.tail.as_str().starts_with("3 changes"), "{said}");
    deployment.in_sync(&[first, second]).await;
    assert!(
        !all_there(deployment.port(first)).await,
        "only the old primary has the writes"
    );
    let tail = deployment.one_saved(second, "resp");
    assert!(
        said.tail.as_str().contains(&tail.display().to_string()),
        "{said}"
    );
    // Redis counts a replica only a moment after the link is up.
    eventually("a write taken", || async {
        ask(deployment.port(first), &["SET", "a", "1"]).await.ok()
    })
    .await;
    replay(&tail, deployment.port(first));
    assert!(
        all_there(deployment.port(first)).await,
        "the saved writes can be restored"
    );
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn an_old_primary_is_behind_when_it_lost_its_memory_or_diverged_when_it_was_cut_off() {
    let mut deployment = Deployment::with_production_timing().await;
    let load = deployment.busy().await;
    let (first, epoch) = deployment.primary().await;
    deployment.kill(first);
    let (_, next) = deployment.serves_after(epoch).await;
    deployment.start_store(first);
    let said = deployment.returned(next).await;
    assert_eq!(said.rejoin, Rejoin::Behind, "{said}");
    assert_eq!(said.tail.as_str(), "it has no data");
    assert_eq!(deployment.saved(first), Vec::<PathBuf>::new());
    deployment.whole().await;

    let (primary, epoch) = deployment.primary().await;
    let others = [primary % 3 + 1, (primary + 1) % 3 + 1];
    deployment.write_alone(primary, &others).await;
    deployment.freeze(primary);
    deployment.thaw_all(&others);
    let (_, next) = deployment.serves_after(epoch).await;
    load.acknowledged(200).await;
    deployment.thaw_all(&[primary]);
    let said = deployment.returned(next).await;
    println!("{said}");
    assert_eq!(said.rejoin, Rejoin::Diverged, "{said}");
    assert_ne!(said.tail.as_str(), "");
    deployment.whole().await;
    let tail = deployment.one_saved(primary, "resp");
    assert!(
        said.tail.as_str().contains(&tail.display().to_string()),
        "{said}"
    );
    let copy = deployment.spare_store(None).await;
    replay(&tail, copy.port());
    assert!(
        all_there(copy.port()).await,
        "the saved writes can be restored"
    );
    load.acknowledged(200).await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

/// A killed Redis forgets its history, so the agent saves all its data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn an_old_primary_that_was_killed_and_kept_its_data_has_all_of_it_saved() {
    let mut deployment = Deployment::of(Plan::with("appendonly yes")).await;
    let load = deployment.busy().await;
    let (primary, epoch) = deployment.primary().await;
    let others = [primary % 3 + 1, (primary + 1) % 3 + 1];
    deployment.write_alone(primary, &others).await;
    deployment.kill(primary);
    deployment.thaw_all(&others);
    let (_, next) = deployment.serves_after(epoch).await;
    load.acknowledged(200).await;
    deployment.start_store(primary);
    let said = deployment.returned(next).await;
    println!("{said}");
    assert_eq!(said.rejoin, Rejoin::NotCompared, "{said}");
    assert!(said.tail.as_str().contains("so all its data"), "{said}");
    deployment.whole().await;
    let tail = deployment.one_saved(primary, "rdb");
    assert!(
        said.tail.as_str().contains(&tail.display().to_string()),
        "{said}"
    );
    let copy = deployment.spare_store(Some(&tail)).await;
    assert!(
        all_there(copy.port()).await,
        "the saved data can be restored"
    );
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}
