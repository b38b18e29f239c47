//! Special cases of following: replicas, policies, long saves and failing disks.

use std::time::{Duration, Instant};

use tenure_client::store::{Observed, Proof, StoreError};
use tenure_core::records::{Health, Rejoin};

use super::rejoins::{Pair, fed, quiet, replayed, saved, set};
use super::server::Server;
use super::setup::{
    BOUND, FENCE, Group, IDLE, PLAIN, driver, following, lead, permission, position, see,
    see_linked,
};

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replica_that_was_restarted_is_not_saved() {
    let Group {
        mut servers,
        mut drivers,
    } = Group::of(
        vec![
            Server::start(),
            Server::with(&["--appendonly", "yes", "--save", ""]),
        ],
        &quiet(""),
    )
    .await;
    servers[1].kill();
    servers[1].launch();
    assert_eq!(
        drivers[1].observe().await.role,
        Observed::Following { linked: false }
    );
    let outcome = drivers[1].carry_out(following(1, &servers[0]), None).await;
    assert_eq!(outcome, Ok(Proof::following(None)));
    see_linked(&mut drivers[1]).await;
    assert!(saved(&servers[1]).is_empty());
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replica_that_has_more_than_the_one_promoted_is_saved_too() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(3, &quiet("")).await;
    position(drivers[1].carry_out(IDLE, None).await);
    set(&servers[0], "only", "two have it");
    let mut client = servers[0].client();
    assert!(client.ask(&["SET", "also", "x"]).is("OK"));
    assert_eq!(client.ask(&["WAIT", "1", "20000"]).number(), 1);
    position(drivers[2].carry_out(IDLE, None).await);
    let mut client = servers[1].client();
    assert!(client.ask(&["REPLICAOF", "NO", "ONE"]).is("OK"));
    drivers[1].observe().await;
    position(drivers[1].carry_out(permission(&servers), None).await);
    let outcome = drivers[2].carry_out(following(2, &servers[1]), None).await;
    let Ok(Proof {
        rejoin: Some((Rejoin::Ahead, note)),
        ..
    }) = outcome
    else {
        panic!("{outcome:?}");
    };
    assert!(note.as_str().contains("2 changes"), "{note}");
    let files = saved(&servers[2]);
    assert_eq!(
        replayed(&files[0], "0", &["only", "also"]),
        ["two have it", "x"]
    );
}

/// Otherwise the leader would remove the replica before the primary sends anything.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replica_that_waits_for_a_full_resync_is_starting() {
    // Each attempt to follow would otherwise wait 10 s for the link.
    let settings = PLAIN.replace("link_within = '10s'", "link_within = '50ms'");
    let Group {
        servers,
        mut drivers,
    } = Group::start(1, &settings).await;
    let mut client = servers[0].client();
    let mut configure = |name: &str, value: &str| {
        assert!(client.ask(&["CONFIG", "SET", name, value]).is("OK"));
    };
    configure("repl-diskless-sync", "yes");
    configure("repl-diskless-sync-delay", "3600");
    let late = Server::start();
    position(drivers[0].carry_out(permission([&late]), None).await);
    let mut own = driver(&late, &settings);
    let until = Instant::now() + BOUND;
    loop {
        let outcome = own.carry_out(following(1, &servers[0]), None).await;
        assert!(outcome.is_ok(), "{outcome:?}");
        let seen = own.observe().await;
        assert_eq!(seen.role, Observed::Following { linked: false });
        if seen.health == Health::Starting {
            break;
        }
        assert!(Instant::now() < until, "{seen:?}");
    }
    configure("repl-diskless-sync-delay", "0");
    assert_ne!(see_linked(&mut own).await.health, Health::Starting);
}

/// The last `SELECT` is too far back in the stream, and the agent has written nothing since.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_tail_for_an_unknown_database_is_not_replayed_into_another() {
    let large = ["--save", "", "--repl-backlog-size", "32mb"];
    let mut pair = Pair::start(&quiet(""), &large).await;
    let probe = ["EXISTS", "tenure:probe:redis-server"];
    see(&mut pair.driver, "the only write of the probe", |_| {
        pair.old.client().ask(&probe).number() == 1
    })
    .await;
    let mut client = pair.old.client();
    assert!(client.ask(&["SELECT", "3"]).is("OK"));
    let long = "v".repeat(9 << 20);
    assert!(client.ask(&["SET", "long", &long]).is("OK"));
    assert_eq!(client.ask(&["WAIT", "1", "20000"]).number(), 1);
    pair.part().await;
    assert!(client.ask(&["SET", "only", "here"]).is("OK"));
    pair.promote_by_hand().await;
    // The save reads 9 MB, and may outlast one action. The agent then repeats the action, and so
    // does this test.
    let (began, mut outcome) = (Instant::now(), pair.follow().await);
    while matches!(outcome, Err(StoreError::UnderWay { .. })) && began.elapsed() < BOUND {
        outcome = pair.follow().await;
    }
    let Ok(Proof {
        rejoin: Some((Rejoin::Ahead, note)),
        ..
    }) = outcome
    else {
        panic!("{outcome:?}");
    };
    assert!(note.as_str().ends_with(".unknown-database.resp"), "{note}");
    let files = saved(&pair.old);
    let (server, said) = fed(&files[0]);
    assert!(said.starts_with("-ERR"), "{said}");
    assert_eq!(server.client().info("db0"), "");
    // Set the database in the file with `sed`, as the documentation tells operators to do.
    let sed = std::process::Command::new("sed")
        .arg("1s/unknown/3/;2d")
        .arg(&files[0])
        .output()
        .unwrap();
    let known = pair.old.path().join("known");
    std::fs::write(&known, sed.stdout).unwrap();
    assert_eq!(replayed(&known, "3", &["only", "long"]), ["here", "nil"]);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn under_the_hold_setting_a_diverged_instance_stays_fenced_and_says_what_to_do() {
    let mut pair = Pair::start(&quiet("on_diverged = 'block'"), &["--save", ""]).await;
    pair.part().await;
    set(&pair.old, "only", "here");
    pair.promote_by_hand().await;
    for _ in 0..2 {
        let held = pair.follow().await.unwrap_err();
        assert!(!held.retry_helps());
        let said = held.to_string();
        assert!(said.contains("has 1 change ("), "{said}");
        assert!(said.contains("--only REPLICA"), "{said}");
        assert_eq!(pair.driver.observe().await.role, Observed::Fenced);
    }
    assert!(pair.old.client().ask(&["GET", "only"]).is("here"));
    assert!(saved(&pair.old).is_empty());
    let port = pair.new.port.to_string();
    assert!(
        pair.old
            .client()
            .ask(&["REPLICAOF", "127.0.0.1", &port])
            .is("OK")
    );
    see_linked(&mut pair.driver).await;
    assert!(pair.follow().await.is_ok());
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_fence_can_interrupt_the_wait_for_a_long_save() {
    let small = ["--save", "", "--repl-backlog-size", "16kb"];
    let mut pair = Pair::start(&quiet(""), &small).await;
    pair.part().await;
    for count in 0..40 {
        set(&pair.old, &format!("k{count}"), &"v".repeat(1_000));
    }
    // Slow the save down: each of the 40 keys takes 50 ms.
    let mut client = pair.old.client();
    assert!(
        client
            .ask(&["CONFIG", "SET", "rdb-key-save-delay", "50000"])
            .is("OK")
    );
    pair.promote_by_hand().await;
    let waits = pair.follow().await.unwrap_err();
    assert!(
        waits.retry_helps() && matches!(waits, StoreError::UnderWay { .. }),
        "{waits}"
    );
    position(pair.driver.carry_out(FENCE, None).await);
    let until = Instant::now() + BOUND;
    let outcome = loop {
        match pair.follow().await {
            Ok(outcome) => break outcome,
            Err(error) => assert!(matches!(error, StoreError::UnderWay { .. }), "{error}"),
        }
        assert!(Instant::now() < until);
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert!(
        matches!(
            outcome,
            Proof {
                rejoin: Some((Rejoin::Ahead, _)),
                ..
            }
        ),
        "{outcome:?}"
    );
    assert_eq!(saved(&pair.old).len(), 1);
    // The fence drops all replica connections, including the one for the save. So the save
    // restarts.
    let saves = pair.old.log().matches("Starting BGSAVE for SYNC").count();
    assert_eq!(saves, 3, "the first link, and two saves");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_tail_is_not_discarded_if_saving_it_fails() {
    let mut pair = Pair::start(&quiet("save_dir = '/proc/nowhere'"), &["--save", ""]).await;
    pair.part().await;
    set(&pair.old, "only", "here");
    pair.promote_by_hand().await;
    let failed = pair.follow().await.unwrap_err();
    assert!(
        failed.retry_helps() && failed.to_string().contains("/proc/nowhere"),
        "{failed}"
    );
    assert!(pair.old.client().ask(&["GET", "only"]).is("here"));
    assert_eq!(pair.driver.observe().await.role, Observed::Fenced);
}

/// Redis serves nobody while it serializes a value, and the agent would have all of it in its
/// memory.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_large_value_is_not_read_for_a_comparison() {
    for is_on_primary in [true, false] {
        let (old, new) = (Server::start(), Server::start());
        lead(&mut driver(&new, &quiet("")), 1, std::slice::from_ref(&old)).await;
        for server in [&old, &new] {
            assert!(
                server
                    .client()
                    .ask(&["CONFIG", "SET", "min-replicas-to-write", "0"])
                    .is("OK")
            );
            set(server, "tenure:probe:redis-server", "1");
            set(server, "value", "small");
        }
        let large = if is_on_primary { &new } else { &old };
        assert_eq!(
            large
                .client()
                .ask(&["SETRANGE", "value", "20000000", "x"])
                .error(),
            ""
        );
        let mut own = driver(&old, &quiet(""));
        let until = Instant::now() + BOUND;
        let refusal = loop {
            match own.carry_out(following(1, &new), None).await {
                Err(StoreError::UnderWay { .. }) if Instant::now() < until => {}
                outcome => break outcome.unwrap_err().to_string(),
            }
        };
        let commands = |server: &Server| {
            server
                .client()
                .ask(&["INFO", "commandstats"])
                .text()
                .to_owned()
        };
        assert!(
            commands(&old).contains("cmdstat_scan"),
            "the comparison began"
        );
        assert!(!commands(large).contains("cmdstat_dump"));
        assert!(refusal.contains("keeps its data"), "{refusal}");
    }
}

/// The incomplete file would take the room that the next try needs.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_save_removes_what_an_interrupted_one_has_left() {
    let mut pair = Pair::start(&quiet(""), &["--save", ""]).await;
    pair.part().await;
    set(&pair.old, "only", "here");
    pair.promote_by_hand().await;
    let directory = pair.old.path().join("agent").join("tails");
    std::fs::create_dir_all(&directory).unwrap();
    let left = directory.join(format!("redis-server.127.0.0.1-{}.part", pair.old.port));
    std::fs::write(&left, "half").unwrap();
    pair.follows().await;
    assert!(!left.exists());
    assert_eq!(saved(&pair.old).len(), 1);
}
