//! What Redis keeps when its files cannot be written or have lost their end, and what the driver
//! concludes from that.

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use tenure_client::store::{Reconciler, StoreError};

use super::client::{Client, Reply};
use super::rejoins::{Pair, quiet, saved};
use super::server::Server;
use super::setup::{BOUND, Group, following, lead, resuming, see, strict_promotion};

const PROBE_KEY: &str = "tenure:probe:redis-server";

fn appending(appendfsync: &str) -> Server {
    Server::with_small_disk(&[
        "--save",
        "",
        "--appendonly",
        "yes",
        "--appendfsync",
        appendfsync,
    ])
}

/// A primary and its replica, after the only test write. So no later write differs in its test
/// write.
async fn group_of(primary: Server, replica: Server) -> Group {
    let mut group = Group::of(vec![primary, replica], &quiet("")).await;
    let is_probed = |_: &_| {
        group.servers[1]
            .client()
            .ask(&["EXISTS", PROBE_KEY])
            .number()
            == 1
    };
    see(&mut group.drivers[0], "the test write", is_probed).await;
    for driver in &mut group.drivers {
        driver.observe().await;
    }
    group
}

fn appended_file(server: &Server) -> PathBuf {
    server
        .path()
        .join("appendonlydir/appendonly.aof.1.incr.aof")
}

fn appended_bytes(server: &Server) -> u64 {
    fs::metadata(appended_file(server)).unwrap().len()
}

fn has_key(server: &Server, key: &str) -> bool {
    server.client().ask(&["EXISTS", key]).number() == 1
}

/// Starts the primary's ended process again. Returns whether its driver claims that it has lost
/// nothing.
async fn is_proven_after_start(group: &mut Group) -> bool {
    group.drivers[0].observe().await;
    group.servers[0].launch();
    group.drivers[0].observe().await.continues.is_some()
}

async fn follow(driver: &mut Reconciler, epoch: u64, primary: &Server) {
    let until = Instant::now() + BOUND;
    while let Err(error) = driver.carry_out(following(epoch, primary), None).await {
        let is_saving = matches!(error, StoreError::UnderWay { .. });
        assert!(is_saving && Instant::now() < until, "{error}");
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_redis_that_syncs_each_second_can_lose_writes_in_an_orderly_restart() {
    let mut group = group_of(appending("everysec"), Server::start()).await;
    group.servers[0].limit_files(appended_bytes(&group.servers[0]));
    group.write("last", "1");
    group.servers[0].client().send(&["SHUTDOWN"]);
    assert_eq!(group.servers[0].exit_code(), Some(0));
    let is_proven = is_proven_after_start(&mut group).await;
    assert!(!has_key(&group.servers[0], "last"));
    assert!(!is_proven);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_redis_that_syncs_each_write_passes_on_none_that_its_file_lacks() {
    let mut group = group_of(appending("always"), Server::start()).await;
    group.write("kept", "1");
    group.servers[0].limit_files(appended_bytes(&group.servers[0]) + 5);
    let reply = group.servers[0].client().ask(&["SET", "last", "1"]);
    assert_eq!(reply, Reply::Ended);
    assert_eq!(group.servers[0].exit_code(), Some(1));
    assert!(is_proven_after_start(&mut group).await);
    for server in &group.servers {
        assert!(has_key(server, "kept") && !has_key(server, "last"));
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_primary_that_returns_with_an_older_file_continues_no_run() {
    let mut group = group_of(appending("always"), Server::start()).await;
    group.servers[0].kill();
    fs::write(appended_file(&group.servers[0]), "").unwrap();
    assert!(!is_proven_after_start(&mut group).await);
}

/// The rewrite after the replica's full resync does not end during this test.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replica_acknowledges_writes_that_its_file_lacks_and_so_never_continues_a_run() {
    let (primary, replica) = (Server::start(), appending("always"));
    assert!(primary.client().ask(&["SET", "first", "1"]).is("OK"));
    let slow = ["CONFIG", "SET", "rdb-key-save-delay", "10000000"];
    assert!(replica.client().ask(&slow).is("OK"));
    let mut group = group_of(primary, replica).await;
    group.write("acknowledged", "1");
    group.servers[1].kill_with_children();
    group.servers[1].launch();
    assert!(!has_key(&group.servers[1], "acknowledged"));
    assert_eq!(group.drivers[1].observe().await.continues, None);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_append_only_file_has_its_epoch_before_the_first_write_of_a_client() {
    let mut group = group_of(Server::start(), appending("everysec")).await;
    let promotion = strict_promotion(2, 1);
    group.drivers[1].carry_out(promotion, None).await.unwrap();
    let mut client = group.servers[1].client();
    assert!(client.ask(&["GET", PROBE_KEY]).text().starts_with("2:"));
    client.send(&["SET", "early", "1"]);
    group.drivers[1].carry_out(resuming(), None).await.unwrap();
    assert!(client.answer().error().starts_with("NOREPLICAS"));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_former_primary_whose_save_has_failed_is_attached_only_after_one_that_works() {
    let mut pair = Pair::start(&quiet(""), &["--save", "3600 1000000"]).await;
    pair.part().await;
    pair.promote_by_hand().await;
    let mut old = pair.old.client();
    let await_save = |old: &mut Client, outcome: &str| {
        let until = Instant::now() + BOUND;
        let wanted = format!("rdb_last_bgsave_status:{outcome}");
        while !old.ask(&["INFO", "persistence"]).text().contains(&wanted) {
            assert!(Instant::now() < until, "no save has ended with {outcome}");
        }
    };
    // A save cannot replace a directory.
    let file = pair.old.path().join("dump.rdb");
    let _may_be_missing = fs::remove_file(&file);
    fs::create_dir(&file).unwrap();
    old.ask(&["BGSAVE"]);
    await_save(&mut old, "err");
    let error = pair.follow().await.unwrap_err();
    assert!(error.to_string().contains("run BGSAVE"), "{error}");

    fs::remove_dir(&file).unwrap();
    let mut old = pair.old.client();
    old.ask(&["BGSAVE"]);
    await_save(&mut old, "ok");
    pair.follows().await;
}

/// The disk has lost a write that it had synced, so the primary's proof is wrong.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replica_is_saved_although_the_restarted_primary_has_its_test_write() {
    let mut group = group_of(appending("always"), Server::start()).await;
    let file = appended_file(&group.servers[0]);
    let earlier = fs::read(&file).unwrap();
    group.write("last", "1");
    group.servers[0].kill();
    fs::write(&file, earlier).unwrap();
    is_proven_after_start(&mut group).await;
    group.drivers[1].observe().await;
    lead(&mut group.drivers[0], 2, &group.servers).await;
    follow(&mut group.drivers[1], 2, &group.servers[0]).await;
    assert_eq!(saved(&group.servers[1]).len(), 1);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_restarted_replica_is_saved_if_its_primary_has_left_their_history() {
    let mut group = group_of(Server::start(), appending("always")).await;
    let is_rewritten = |_: &_| {
        let mut client = group.servers[1].client();
        client.info("aof_rewrite_in_progress") == "0" && client.info("aof_rewrite_scheduled") == "0"
    };
    see(&mut group.drivers[0], "the replica's file", is_rewritten).await;
    group.servers[1].kill();

    let (mut client, empty) = (group.servers[0].client(), Server::start());
    let port = empty.port.to_string();
    assert!(client.ask(&["REPLICAOF", "127.0.0.1", &port]).is("OK"));
    let is_emptied = |_: &_| group.servers[0].client().info("master_link_status") == "up";
    see(&mut group.drivers[1], "the empty primary", is_emptied).await;
    assert!(client.ask(&["REPLICAOF", "NO", "ONE"]).is("OK"));
    assert!(client.ask(&["SET", PROBE_KEY, "1:1"]).is("OK"));

    group.servers[1].launch();
    group.drivers[1].observe().await;
    follow(&mut group.drivers[1], 1, &group.servers[0]).await;
    assert_eq!(saved(&group.servers[1]).len(), 1);
}
