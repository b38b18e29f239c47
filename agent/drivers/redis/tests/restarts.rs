//! A primary restarts unobserved, possibly empty. Its replicas must keep their data.

use std::time::{Duration, Instant};

use tenure_client::store::{Observation, Proof, Reconciler};
use tenure_core::failover::Writes;
use tenure_core::records::Health;
use tenure_core::values::Position;

use super::server::Server;
use super::setup::{
    BOUND, Group, IDLE, PLAIN, driver, endpoint, fence_fault, following, permission, position,
    promote, see, see_linked, sees,
};

/// A short timeout for links, because the links in these tests never come up.
fn hasty(more: &str) -> String {
    format!(
        "{}\n{more}",
        PLAIN.replace("link_within = '10s'", "link_within = '50ms'")
    )
}

/// A server with a configuration file of its own.
fn with_file() -> Server {
    let mut server = Server::stopped(&[]);
    let file = server.path().join("redis.conf");
    std::fs::write(&file, "save \"\"\n").unwrap();
    server.configured_by(&file);
    server.launch();
    server
}

/// Waits until Redis has tried to reconnect by itself, and was refused.
async fn refused(replica: &Server) {
    let until = Instant::now() + BOUND;
    while !replica.log().contains("Unable to AUTH to MASTER") {
        assert!(Instant::now() < until, "{}", replica.log());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A new driver of a replica. Waits until the earlier driver has saved whom it follows.
async fn restarted(replica: &Server, settings: &str) -> Reconciler {
    let read = |name| std::fs::read_to_string(replica.path().join("agent").join(name));
    let until = Instant::now() + BOUND;
    while !read("redis-server.journal").is_ok_and(|text| text.contains("\"at\":[")) {
        assert!(Instant::now() < until, "the driver has saved nothing");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    driver(replica, settings)
}

async fn follows_no_more(driver: &mut Reconciler, primary: &Server) -> String {
    let refused = driver.carry_out(following(1, primary), None).await;
    refused
        .expect_err("no agent has checked the restarted primary")
        .to_string()
}

/// A rewrite of the file removes the fence, and leaves the replicas' accounts in it.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_empty_primary_without_its_agent_empties_no_replica_after_its_file_was_rewritten() {
    let servers = (0..3).map(|_| with_file()).collect();
    let group = Group::of(servers, &hasty("on_restart = 'leave'")).await;
    group.write("a", "1");
    let Group {
        mut servers,
        mut drivers,
    } = group;
    assert!(servers[0].client().ask(&["CONFIG", "REWRITE"]).is("OK"));
    let text = std::fs::read_to_string(servers[0].path().join("redis.conf")).unwrap();
    assert!(text.contains("user tenure-replica@"), "{text}");
    let primary = drivers.remove(0);
    drop(primary);
    servers[0].kill();
    servers[0].launch();
    // One replica has no agent either. The other replica's agent still has the directive to follow.
    drop(drivers.remove(1));
    assert!(!sees(&mut drivers[0], endpoint(&servers[0])).await);
    for _ in 0..3 {
        let why = follows_no_more(&mut drivers[0], &servers[0]).await;
        assert!(why.contains("no agent has admitted this replica"), "{why}");
        drivers[0].observe().await;
    }
    for replica in &servers[1..] {
        refused(replica).await;
        assert!(replica.client().ask(&["GET", "a"]).is("1"));
    }
    // The primary's agent observes it, and promotes it with the data that it has.
    let mut primary = driver(&servers[0], PLAIN);
    primary.observe().await;
    promote(&mut primary, 1).await;
    assert!(primary.carry_out(permission(&servers), None).await.is_ok());
    let outcome = drivers[0].carry_out(following(1, &servers[0]), None).await;
    assert!(outcome.is_ok(), "{outcome:?}");
    see_linked(&mut drivers[0]).await;
}

/// With a shared login, no account shows whether the primary's agent has seen the restart.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn with_a_shared_login_a_restarted_primary_with_less_data_is_not_followed() {
    let settings = "replication_username = 'all'\nreplication_password = 'x'";
    let user = [
        "ACL",
        "SETUSER",
        "all",
        "on",
        ">x",
        "+psync",
        "+replconf",
        "+ping",
    ];
    let servers: Vec<Server> = (0..2).map(|_| Server::start()).collect();
    for server in &servers {
        assert!(server.client().ask(&user).is("OK"));
    }
    let group = Group::of(servers, &hasty(settings)).await;
    group.write("a", "1");
    let Group {
        mut servers,
        mut drivers,
    } = group;
    servers[0].kill();
    servers[0].launch();
    assert!(servers[0].client().ask(&user).is("OK"));
    refused(&servers[1]).await;
    let why = follows_no_more(&mut drivers[1], &servers[0]).await;
    assert!(why.contains("was restarted and has less"), "{why}");
    drivers[1] = restarted(&servers[1], &hasty(settings)).await;
    let why = follows_no_more(&mut drivers[1], &servers[0]).await;
    assert!(why.contains("was restarted and has less"), "{why}");
    assert!(servers[1].client().ask(&["GET", "a"]).is("1"));
    // A new epoch is a new decision of the leader, so the replica follows.
    let outcome = drivers[1].carry_out(following(2, &servers[0]), None).await;
    assert!(outcome.is_ok(), "{outcome:?}");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replica_that_left_its_history_answers_no_survey_before_it_counts_as_restarted() {
    for restarts_agent in [false, true] {
        let mut group = Group::start(2, PLAIN).await;
        let mut agent = group.drivers.remove(1);
        let replica = &group.servers[1];
        let before = agent.observe().await.run;
        if restarts_agent {
            agent = restarted(replica, PLAIN).await;
        }
        assert!(replica.client().ask(&["REPLICAOF", "NO", "ONE"]).is("OK"));
        let why = agent.carry_out(IDLE, None).await.unwrap_err().to_string();
        assert!(why.contains("may have lost writes"), "{why}");
        assert_ne!(agent.observe().await.run, before);
        assert!(agent.carry_out(IDLE, None).await.is_ok());
    }
}

/// The commands of the promotion reached Redis, but the agent ended before it saved the new role.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_promotion_that_the_agent_has_not_saved_is_no_loss() {
    let mut group = Group::start(2, PLAIN).await;
    let before = group.drivers.remove(1).observe().await.run;
    let replica = &group.servers[1];
    let mut agent = restarted(replica, PLAIN).await;
    let open = ["CONFIG", "SET", "min-replicas-to-write", "0"];
    assert!(replica.client().ask(&open).is("OK"));
    assert!(replica.client().ask(&["REPLICAOF", "NO", "ONE"]).is("OK"));
    assert_eq!(agent.observe().await.run, before);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_agent_of_a_replica_repairs_a_link_without_the_agent_of_the_primary() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    drop(drivers.remove(0));
    for round in 1..4 {
        let mut client = servers[0].client();
        let killed = client.ask(&["CLIENT", "KILL", "TYPE", "replica"]);
        assert_eq!(killed.number(), 1);
        let down = |seen: &Observation| seen.note.as_str().contains("is down");
        see(&mut drivers[0], "the broken link", down).await;
        let outcome = drivers[0].carry_out(following(1, &servers[0]), None).await;
        assert_eq!(outcome, Ok(Proof::following(None)));
        see_linked(&mut drivers[0]).await;
        let log = servers[1].log();
        let resumed = log.matches("Successful partial resynchronization").count();
        assert_eq!(resumed, round, "{log}");
    }
}

/// Waits until the driver reports that Redis would start in this state.
async fn would_start(driver: &mut Reconciler, state: &str) -> Observation {
    let is_so = |seen: &Observation| seen.attributes.get("restart") == Some(state);
    see(driver, state, is_so).await
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn redis_starts_fenced_even_after_an_operator_has_rewritten_its_file() {
    for is_rewritten in [false, true] {
        let mut server = with_file();
        let mut own = driver(&server, PLAIN);
        promote(&mut own, 1).await;
        would_start(&mut own, "fenced").await;
        assert!(server.client().ask(&["SET", "a", "1"]).is("OK"));
        drop(own);
        if is_rewritten {
            assert!(server.client().ask(&["CONFIG", "REWRITE"]).is("OK"));
        }
        server.kill();
        server.launch();
        let reply = server.client().ask(&["SET", "a", "1"]);
        assert!(reply.error().starts_with("READONLY"), "{reply:?}");
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_unwritable_configuration_file_is_reported() {
    let mut server = Server::stopped(&[]);
    let directory = server.path().join("etc");
    std::fs::create_dir(&directory).unwrap();
    let file = directory.join("redis.conf");
    std::fs::write(&file, "save \"\"\n").unwrap();
    server.configured_by(&file);
    server.launch();
    std::fs::remove_dir_all(&directory).unwrap();
    let mut own = driver(&server, PLAIN);
    promote(&mut own, 1).await;
    let seen = would_start(&mut own, "unfenced").await;
    let said = fence_fault(&server).await.unwrap();
    assert!(
        said.contains("if Redis is restarted without its agent, it may take writes at once"),
        "{said}"
    );
    assert!(said.contains("redis.conf cannot be read"), "{said}");
    assert_eq!(seen.health, Health::Healthy, "it serves as it should");
}

/// Puppet puts its template back at each run, and restarts Redis if the file was different.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_configuration_gets_one_line_once_and_its_loss_is_reported() {
    let server = with_file();
    let file = server.path().join("redis.conf");
    let read = || std::fs::read_to_string(&file).unwrap();
    let template = read();
    let mut own = driver(&server, PLAIN);
    promote(&mut own, 1).await;
    would_start(&mut own, "fenced").await;
    let line = format!("include {}.tenure", file.display());
    assert_eq!(read(), format!("{template}{line}\n"));

    std::fs::write(&file, &template).unwrap();
    would_start(&mut own, "unfenced").await;
    let said = fence_fault(&server).await.unwrap();
    assert!(said.contains(&line), "{said}");
    assert_eq!(read(), template);

    std::fs::write(&file, format!("{template}{line}\n")).unwrap();
    would_start(&mut own, "fenced").await;
    assert_eq!(fence_fault(&server).await, None);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_full_resync_changes_the_run_before_it_begins_and_a_partial_one_does_not() {
    let mut group = Group::start(
        2,
        &PLAIN.replace("link_within = '10s'", "link_within = '1s'"),
    )
    .await;
    let before = group.drivers[1].observe().await.run;
    let mut primary = group.servers[0].client();
    for setting in [
        ["repl-backlog-size", "16384"],
        ["repl-diskless-sync-delay", "600"],
    ] {
        assert!(
            primary
                .ask(&["CONFIG", "SET", setting[0], setting[1]])
                .is("OK")
        );
    }
    for (bytes, is_full) in [(1, false), (1 << 20, true)] {
        group.drivers[1].carry_out(IDLE, None).await.unwrap();
        for _ in 0..4 {
            assert!(primary.ask(&["SET", "a", &"x".repeat(bytes)]).is("OK"));
        }
        let follow = following(1, &group.servers[0]);
        group.drivers[1].carry_out(follow, None).await.unwrap();
        assert_eq!(group.drivers[1].observe().await.run != before, is_full);
    }
    let copying = group.drivers[1].observe().await.run;
    assert!(
        primary
            .ask(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"])
            .is("OK")
    );
    assert_eq!(see_linked(&mut group.drivers[1]).await.run, copying);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_restarted_primary_answers_a_survey_with_its_data_and_takes_no_writes() {
    for persistence in [
        ["--save", "3600 1"],
        ["--appendonly", "yes"],
        ["--save", ""],
    ] {
        let primary = Server::with(&[["--save", ""], persistence].concat());
        let mut group = Group::of(vec![primary, Server::start()], PLAIN).await;
        let (server, agent) = (&mut group.servers[0], &mut group.drivers[0]);
        let before = see(agent, "a test write", |seen| {
            seen.writes == Writes::Confirmed
        })
        .await;
        server.client().send(&["SHUTDOWN"]);
        assert!(server.ends_within(BOUND));
        server.launch();
        let seen = agent.observe().await;
        let answer = position(agent.carry_out(IDLE, None).await);
        assert!(seen.run != before.run && seen.continues.is_none());
        assert!(seen.health.serves(), "{seen:?}");
        assert!(
            server
                .client()
                .ask(&["SET", "a", "1"])
                .error()
                .starts_with("READONLY")
        );
        assert_eq!(seen.facts.is_volatile, persistence[1].is_empty());
        assert_eq!(seen.facts.test_write.is_none(), seen.facts.is_volatile);
        match persistence[1] {
            "" => assert_eq!(answer, Position::Empty),
            "yes" => {
                assert!(answer.history().is_some(), "{answer:?}");
                assert_eq!(answer.shared_with(&before.position), None);
            }
            _ => assert!(answer.covers(&before.position), "{answer:?}"),
        }
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_unmanaged_instance_says_how_many_replicas_it_demands() {
    let server = Server::start();
    let mut agent = driver(&server, PLAIN);
    for (count, max_lag, waits_for) in [("2", "10", 2), ("2", "0", 0), ("2147483647", "10", 0)] {
        for setting in [
            ["min-replicas-to-write", count],
            ["min-replicas-max-lag", max_lag],
        ] {
            assert!(
                server
                    .client()
                    .ask(&["CONFIG", "SET", setting[0], setting[1]])
                    .is("OK")
            );
        }
        let unmanaged = agent.observe().await.facts.unmanaged.unwrap();
        assert_eq!(unmanaged.waits_for, waits_for, "{count} {max_lag}");
    }
}
