//! How the driver reports instances that run but take no writes.

use tenure_client::store::Observed;
use tenure_core::failover::Presence;
use tenure_core::records::Health;
use tenure_core::values::Millis;

use super::server::Server;
use super::setup::{FENCE, Group, PLAIN, POSITION, driver, position, promote, see};

const STALL: Millis = Millis(100);

/// Settings with a short timeout for answers.
const HASTY: &str = "probe_every = '20ms'\nanswer_within = '50ms'";

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_frozen_process_counts_as_running_and_stalled_until_it_thaws() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(1, HASTY).await;
    see(&mut drivers[0], "writable", |seen| {
        seen.role == Observed::Writable
    })
    .await;
    let before = position(drivers[0].carry_out(POSITION, None).await);
    servers[0].freeze();
    let seen = see(&mut drivers[0], "a stall", |seen| seen.stalled >= STALL).await;
    assert_eq!(
        seen.presence,
        Presence::Running,
        "its connection is still open: {seen:?}"
    );
    assert_eq!(
        (seen.role, seen.health),
        (Observed::Nothing, Health::Failing)
    );
    assert!(
        seen.note.as_str().contains("no response within 50 ms"),
        "{seen:?}"
    );
    assert!(seen.position.covers(&before), "its last position");
    servers[0].thaw();
    let seen = see(&mut drivers[0], "progress", |seen| {
        seen.role == Observed::Writable && seen.stalled == Millis(0)
    });
    assert_eq!(seen.await.health, Health::Healthy);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_disk_that_fails_stops_writes_and_is_seen() {
    let protected = ["--enable-protected-configs", "yes"];
    let server = Server::with(&[&["--save", "3600 1000000"][..], &protected].concat());
    let mut driver = driver(&server, PLAIN);
    promote(&mut driver, 1).await;
    driver.observe().await;
    let mut client = server.client();
    assert!(client.ask(&["SET", "a", "1"]).is("OK"));
    // A save into a directory that is gone fails as one onto a full disk does.
    let gone = server.path().join("gone");
    std::fs::create_dir(&gone).unwrap();
    assert!(
        client
            .ask(&["CONFIG", "SET", "dir", &gone.display().to_string()])
            .is("OK")
    );
    std::fs::remove_dir(&gone).unwrap();
    client.ask(&["BGSAVE"]);
    let seen = see(&mut driver, "a stall", |seen| seen.stalled >= STALL).await;
    assert!(
        client
            .ask(&["SET", "a", "2"])
            .error()
            .starts_with("MISCONF")
    );
    assert_eq!(
        (seen.role, seen.health),
        (Observed::Writable, Health::Degraded)
    );
    assert!(
        seen.note.as_str().contains("after a disk error"),
        "{seen:?}"
    );
    assert_eq!(seen.facts.load, Some(100));
    let home = server.path().display().to_string();
    assert!(client.ask(&["CONFIG", "SET", "dir", &home]).is("OK"));
    client.ask(&["BGSAVE"]);
    let seen = see(&mut driver, "progress", |seen| {
        seen.health == Health::Healthy
    })
    .await;
    assert_eq!(seen.stalled, Millis(0));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_long_script_is_named_and_no_stall_and_a_fence_ends_it() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(1, PLAIN).await;
    let mut client = servers[0].client();
    assert!(
        client
            .ask(&["CONFIG", "SET", "busy-reply-threshold", "1"])
            .is("OK")
    );
    drivers[0].observe().await;
    client.send(&["EVAL", "while true do end", "0"]);
    let busy = see(&mut drivers[0], "a long script", |seen| {
        seen.note.as_str().contains("BUSY")
            && seen.note.as_str().contains("has not responded for 1 s")
    });
    let busy = busy.await;
    assert_eq!(
        (busy.presence, busy.role, busy.stalled),
        (Presence::Unknown, Observed::Writable, Millis(0))
    );
    position(drivers[0].carry_out(FENCE, None).await);
    let ended = client.answer();
    assert!(ended.error().contains("Script killed"), "{ended:?}");
    assert!(
        client
            .ask(&["SET", "a", "1"])
            .error()
            .starts_with("READONLY")
    );
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_memory_limit_is_no_reason_for_a_failover() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(1, PLAIN).await;
    let mut client = servers[0].client();
    assert!(client.ask(&["CONFIG", "SET", "maxmemory", "1"]).is("OK"));
    let seen = see(&mut drivers[0], "error", |seen| {
        seen.health == Health::Degraded
    })
    .await;
    assert!(seen.note.as_str().contains("OOM"), "{seen:?}");
    assert_eq!(seen.stalled, Millis(0));
}

/// Otherwise the leader could promote this replica instead of a replica that can take writes.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replica_that_would_refuse_writes_reports_a_high_load() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    for (limit, load, health) in [
        ("1", Some(100), Health::Degraded),
        ("0", None, Health::Healthy),
    ] {
        let set = ["CONFIG", "SET", "maxmemory", limit];
        assert!(servers[1].client().ask(&set).is("OK"));
        let seen = drivers[1].observe().await;
        assert_eq!(seen.facts.load, load, "{seen:?}");
        assert_eq!(seen.health, health, "{seen:?}");
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_instance_that_loads_its_data_is_starting() {
    let mut server = Server::with(&["--appendonly", "yes"]);
    let mut client = server.client();
    for key in 0..2_000 {
        client.send(&["SET", &format!("k{key}"), "v"]);
    }
    for _ in 0..2_000 {
        assert!(client.answer().is("OK"));
    }
    assert!(
        client
            .ask(&["BGREWRITEAOF"])
            .text()
            .starts_with("Background")
    );
    while client.info("aof_rewrite_in_progress") != "0"
        || client.info("aof_rewrite_scheduled") != "0"
    {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    server.kill();
    let slow = [
        "--key-load-delay",
        "1000",
        "--loading-process-events-interval-bytes",
        "1024",
    ];
    server.add(&slow);
    server.spawn();
    let mut driver = driver(&server, PLAIN);
    let seen = see(&mut driver, "loading", |seen| {
        seen.presence == Presence::Running
    })
    .await;
    assert_eq!(seen.health, Health::Starting, "{seen:?}");
    let seen = see(&mut driver, "loaded", |seen| {
        seen.health != Health::Starting
    })
    .await;
    assert_eq!(seen.health, Health::Healthy);
}
