//! A disk that has no room left: a small file system for one server's data.

use tenure_client::Error;
use tenure_core::health::Problem;
use tenure_core::state::{Command, Key};
use tenure_core::values::Attributes;
use testkit::cluster::registers::Register;
use testkit::cluster::{Cluster, Options, SETTLE_BOUND, until};
use testkit::small_disk::SmallDisk;
use testkit::wait::eventually;
use testkit::watches::content::{add_nodes, list, patient};
use testkit::watches::picture::Picture;
use testkit::watches::writers::Writers;

/// The exit code of a server that cannot go on.
const CRITICAL: i32 = 2;

const SIZE_MIB: u32 = 64;
const REGISTERS: usize = 4;
const WRITES: u64 = 50;
/// Nodes whose addition takes 1.6 MB of log.
const LARGE_NODES: usize = 200;
const LARGE_BYTES: usize = 8_000;
/// The operating system's error message.
const NO_ROOM: &str = "No space left on device";

/// Which server's disk is small.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Whose {
    Leader,
    Follower,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root for mounts"]
async fn writes_go_on_when_the_disk_of_a_follower_is_full() {
    full(Whose::Follower).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root for mounts"]
async fn others_take_over_when_the_disk_of_the_leader_is_full() {
    full(Whose::Leader).await;
}

async fn full(whose: Whose) {
    let mut cluster = Cluster::prepare(Options::default()).expect("three servers");
    let small = 1;
    let disk = SmallDisk::mount(cluster.servers()[small].data(), SIZE_MIB);
    cluster.expect_log(NO_ROOM);
    cluster.form().await.expect("a cluster");
    let registers = cluster
        .make_registers("r", REGISTERS)
        .await
        .expect("registers");
    lead(&mut cluster, small, whose).await;
    let client = patient(&cluster).await.expect("a client");
    let writers = Writers::start(&client, &registers);
    writers
        .progress(WRITES)
        .await
        .expect("writes with room left");
    disk.fill(32 << 10);
    // Write more than the log has preallocated.
    let large = add_nodes(&client, LARGE_NODES, LARGE_BYTES).await;
    large.expect("writes go on through the others");
    let said = end_of(&mut cluster, small).await;
    assert!(said.contains(NO_ROOM), "{said}");
    assert!(
        said.contains("Free some space on this file system and start the server again"),
        "{said}"
    );
    assert!(!said.contains("panicked"), "{said}");
    writers
        .progress(WRITES)
        .await
        .expect("writes go on without it");

    disk.enlarge(2 * SIZE_MIB);
    cluster.launch(small).expect("started again");
    writers
        .progress(WRITES)
        .await
        .expect("writes go on with it");
    let acknowledged = writers.finish().await;
    cluster
        .wait_for_equal_digests()
        .await
        .expect("it has caught up");
    check(&client, &registers, &acknowledged).await;
    cluster.stop().await.expect("a clean end");
    drop(disk);
}

/// Makes the server with the small disk lead, or not.
async fn lead(cluster: &mut Cluster, small: usize, whose: Whose) {
    let wanted = match whose {
        Whose::Leader => small,
        Whose::Follower => (small + 1) % 3,
    };
    let to = cluster.servers()[wanted].listed.id;
    let cluster = &*cluster;
    let look = async || match cluster.leader().await? {
        leader if leader == wanted => Ok(()),
        leader => {
            let answer = cluster.calls(leader).transfer_leader(to).await;
            Err(format!("server {} leads; transfer: {answer:?}", leader + 1))
        }
    };
    until(format!("server {to} to lead"), SETTLE_BOUND, look)
        .await
        .expect("leadership goes where it is sent");
}

/// Waits until the full server has exited, and returns its log.
async fn end_of(cluster: &mut Cluster, small: usize) -> String {
    let code = cluster.wait_for_end(small).await;
    let code = code.expect("a server with a full disk exits");
    let log = cluster.servers()[small].log();
    assert_eq!(code, Some(CRITICAL), "{log}");
    log
}

async fn check(
    client: &tenure_client::Client,
    registers: &[Register],
    acknowledged: &testkit::watches::writers::Acknowledged,
) {
    let (revision, records) = list(client).await.expect("a list");
    let nodes = records.keys().filter(|key| matches!(key, Key::Node(_)));
    assert_eq!(nodes.count(), registers.len() + LARGE_NODES);
    assert!(acknowledged.count() >= 3 * WRITES);
    acknowledged
        .check(&Picture::of(records, revision))
        .expect("every acknowledged write is there");
}

/// The Raft core would keep 70,000 entries, whatever their size.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root for mounts"]
async fn large_entries_fill_no_disk_and_the_reserve_is_kept() {
    let options = Options::servers(1);
    let mut cluster = Cluster::prepare(options).expect("a server");
    let disk = SmallDisk::mount(cluster.servers()[0].data(), 128);
    cluster.form().await.expect("a cluster");
    let client = patient(&cluster).await.expect("a client");
    flood_log(&client).await;

    let add = large_node();
    let filler = disk.fill(8 << 20);
    let is_full = async || {
        let status = client.ops().status().await.ok()?;
        status
            .findings
            .iter()
            .any(|finding| matches!(finding.what.reason, Problem::DiskFull { .. }))
            .then_some(())
    };
    eventually("the finding", is_full).await;
    let refused = cluster
        .calls(0)
        .execute(&add, None)
        .await
        .expect_err("refused");
    assert!(refused.to_string().contains("is full, with"), "{refused}");
    std::fs::remove_file(filler).expect("removed");
    client
        .admin()
        .execute(add)
        .await
        .expect("there is room again");
    cluster.stop().await.expect("a clean end");
}

fn large_node() -> Command {
    let labels = (0..8)
        .map(|key| (format!("k{key}"), "x".repeat(1_000)))
        .collect();
    Command::AddNode {
        name: "a".parse().expect("a name"),
        zone: None,
        labels: Attributes::new(labels).expect("small"),
        weight: 1,
    }
}

/// Adds 150 MiB to the log, and nothing to the state.
async fn flood_log(client: &tenure_client::Client) {
    for _ in 0..160 {
        let twice = client
            .admin()
            .execute(Command::Batch(vec![large_node(); 120]))
            .await;
        assert!(matches!(twice, Err(Error::Rejected(_))), "{twice:?}");
    }
}

/// A follower cannot refuse entries, and a leader cannot refuse the reports of agents.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root for mounts"]
async fn the_log_does_not_grow_into_the_reserve_of_a_full_disk() {
    let mut cluster = Cluster::prepare(Options::default()).expect("three servers");
    let disk = SmallDisk::mount(cluster.servers()[1].data(), 1_024);
    cluster.form().await.expect("a cluster");
    lead(&mut cluster, 1, Whose::Follower).await;
    disk.fill(90 << 20);
    flood_log(&patient(&cluster).await.expect("a client")).await;
    cluster
        .wait_for_equal_digests()
        .await
        .expect("all servers run");
    cluster.stop().await.expect("a clean end");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root for mounts"]
async fn a_leader_with_room_keeps_the_reserve_of_the_followers_that_it_needs() {
    let mut cluster = Cluster::prepare(Options::default()).expect("three servers");
    let disks = [1, 2].map(|server| SmallDisk::mount(cluster.servers()[server].data(), SIZE_MIB));
    cluster.form().await.expect("a cluster");
    lead(&mut cluster, 0, Whose::Leader).await;
    let answers = async |cluster: &Cluster, words: &str| {
        let check = async || {
            let answer = format!("{:?}", cluster.calls(0).execute(&large_node(), None).await);
            answer.contains(words).then_some(()).ok_or(answer)
        };
        until(words.to_owned(), SETTLE_BOUND, check)
            .await
            .expect("the answer");
    };
    let fillers = disks.each_ref().map(|disk| disk.fill(4 << 20));
    answers(&cluster, "is full, with").await;
    std::fs::remove_file(&fillers[1]).expect("removed");
    // The rejection shows that the command has gone through the log.
    answers(&cluster, "already exists").await;
    cluster.kill(2).expect("it ran");
    answers(&cluster, "The disk of server 2 is full").await;
    cluster.stop().await.expect("a clean end");
}
