//! At each observation, the agent restores its settings that somebody else has changed.

use std::time::{Duration, Instant};

use tenure_client::store::{Observation, Observed, Proof, Reconciler};
use tenure_core::records::Health;

use super::client::Reply;
use super::server::Server;
use super::setup::{
    BOUND, FENCE, Group, PLAIN, driver, following, lead, permission, position, see, see_linked,
};

fn accounts(server: &Server) -> Vec<String> {
    let Reply::Many(users) = server.client().ask(&["ACL", "USERS"]) else {
        panic!("a list of users");
    };
    let users = users.iter().map(|user| user.text().to_owned());
    users.filter(|user| user != "default").collect()
}

/// `ACL LOAD` and `ACL DELUSER` take the replicas' accounts away, and end their connections.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn deleted_accounts_are_recreated() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    drivers[0]
        .carry_out(permission(&servers[1..]), None)
        .await
        .unwrap();
    let before = accounts(&servers[0]);
    assert_eq!(before.len(), 1, "{before:?}");
    for round in 1..4 {
        let deleted = servers[0].client().ask(&["ACL", "DELUSER", &before[0]]);
        assert_eq!(deleted.number(), 1);
        let said = |seen: &Observation| {
            seen.note
                .as_str()
                .contains("was missing, so the agent recreated it")
        };
        see(&mut drivers[0], "the account", said).await;
        assert_eq!(accounts(&servers[0]), before);
        let down = |seen: &Observation| seen.role == Observed::Following { linked: false };
        see(&mut drivers[1], "the broken link", down).await;
        let outcome = drivers[1].carry_out(following(1, &servers[0]), None).await;
        assert_eq!(outcome, Ok(Proof::following(None)), "round {round}");
        see_linked(&mut drivers[1]).await;
    }
}

/// No secret in Tenure's source or left on a replica opens an account.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn nobody_can_log_in_as_a_replica() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(3, PLAIN).await;
    drivers[0].observe().await;
    let accounts = accounts(&servers[0]);
    assert!(accounts.len() >= 2, "{accounts:?}");
    let left = servers[1].setting("masterauth");
    for account in &accounts {
        for word in ["tenure", "", left.as_str(), account] {
            let reply = servers[0].client().ask(&["AUTH", account, word]);
            assert!(
                reply.error().starts_with("WRONGPASS"),
                "{account} {word}: {reply:?}"
            );
        }
    }
}

/// A copy of a replica, started somewhere with the same configuration, says that it is that
/// replica.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_non_member_under_the_address_of_a_member_is_detached() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    let copy = Server::start();
    let (port, own) = (servers[0].port.to_string(), servers[1].port.to_string());
    let mut client = copy.client();
    for words in [
        &["CONFIG", "SET", "replica-announce-ip", "127.0.0.1"][..],
        &["CONFIG", "SET", "replica-announce-port", &own],
        &["REPLICAOF", "127.0.0.1", &port],
    ] {
        assert!(client.ask(words).is("OK"));
    }
    let said = |seen: &Observation| seen.note.as_str().contains("it is not a member");
    see(&mut drivers[0], "the non-member", said).await;
    see_linked(&mut drivers[1]).await;
}

/// An operator set up these replicas. Each moves to its own account and keeps its data.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn replicas_that_were_attached_by_hand_stay_attached() {
    let servers: Vec<Server> = (0..3).map(|_| Server::start()).collect();
    let port = servers[0].port.to_string();
    assert!(servers[0].client().ask(&["SET", "a", "1"]).is("OK"));
    for replica in &servers[1..] {
        assert!(
            replica
                .client()
                .ask(&["REPLICAOF", "127.0.0.1", &port])
                .is("OK")
        );
    }
    let up = || {
        servers[1..]
            .iter()
            .all(|server| server.client().info("master_link_status") == "up")
    };
    let until = Instant::now() + BOUND;
    while !up() {
        assert!(Instant::now() < until);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let mut drivers: Vec<Reconciler> = servers.iter().map(|server| driver(server, PLAIN)).collect();
    for driver in &mut drivers {
        driver.observe().await;
    }
    lead(&mut drivers[0], 1, &servers).await;
    for driver in &mut drivers[1..] {
        let outcome = driver.carry_out(following(1, &servers[0]), None).await;
        assert!(outcome.is_ok(), "{outcome:?}");
        see_linked(driver).await;
    }
    let lost = || servers[0].log().matches("Connection with replica").count();
    // Run long enough for the driver to check the accounts of all connections.
    let (before, began) = (lost(), Instant::now());
    while began.elapsed() < Duration::from_millis(1_500) {
        drivers[0].observe().await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(lost(), before, "{}", servers[0].log());
    for replica in &servers[1..] {
        let log = replica.log();
        assert_eq!(log.matches("Full resync from master").count(), 1, "{log}");
        assert!(replica.client().ask(&["GET", "a"]).is("1"));
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_second_agent_leaves_a_managed_instance_alone() {
    let (server, other) = (Server::start(), Server::start());
    let mut owner = driver(&server, PLAIN);
    lead(&mut owner, 1, &[]).await;
    owner.observe().await;
    let mut non_member = driver(
        &other,
        &format!("{PLAIN}\nendpoint = '{}'", server.endpoint()),
    );
    let seen = non_member.observe().await;
    assert!(seen.note.as_str().contains("another agent"), "{seen:?}");
    assert!(
        non_member
            .carry_out(following(1, &other), None)
            .await
            .is_err()
    );
    assert_eq!(owner.observe().await.role, Observed::Writable);
}

/// The agent's open connections go on working. A failover needs new ones.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_password_that_the_agent_lacks_is_named() {
    let server = Server::start();
    let mut agent = driver(&server, PLAIN);
    lead(&mut agent, 1, &[]).await;
    agent.observe().await;
    assert!(
        server
            .client()
            .ask(&["ACL", "SETUSER", "default", "resetpass", ">new"])
            .is("OK")
    );
    see(&mut agent, "the password", |seen| {
        seen.facts.unfit == Some(tenure_core::records::Unfit::Rights)
    })
    .await;
}

/// Otherwise the missing command would show only during a failover.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_command_that_was_renamed_is_named() {
    let mut server = Server::stopped(&["--save", ""]);
    let file = server.path().join("redis.conf");
    std::fs::write(&file, "rename-command REPLICAOF \"\"\n").unwrap();
    server.configured_by(&file);
    server.launch();
    let seen = driver(&server, PLAIN).observe().await;
    let said = "the agent needs the command REPLICAOF, which this Redis does not have";
    assert!(seen.note.as_str().contains(said), "{seen:?}");
    assert_eq!(seen.health, Health::Degraded);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replica_priority_of_zero_reaches_the_leader() {
    let server = Server::start();
    let mut agent = driver(&server, PLAIN);
    assert!(!agent.observe().await.facts.never_primary);
    assert!(
        server
            .client()
            .ask(&["CONFIG", "SET", "replica-priority", "0"])
            .is("OK")
    );
    let is_barred = |seen: &Observation| seen.facts.never_primary;
    see(&mut agent, "the priority", is_barred).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replica_that_is_paused_when_its_primary_dies_keeps_its_position() {
    let mut group = Group::start(2, PLAIN).await;
    group.write("a", "1");
    let before = see_linked(&mut group.drivers[1]).await;
    assert!(
        group.servers[1]
            .client()
            .ask(&["CLIENT", "PAUSE", "60000", "WRITE"])
            .is("OK")
    );
    assert!(group.servers[0].client().ask(&["SET", "b", "1"]).is("OK"));
    let is_blocked = |_: &Observation| {
        group.servers[1]
            .client()
            .ask(&["INFO", "clients"])
            .text()
            .contains("blocked_clients:1")
    };
    see(&mut group.drivers[1], "the blocked stream", is_blocked).await;
    group.servers[0].kill();
    let is_down =
        |observation: &Observation| observation.role == Observed::Following { linked: false };
    let after = see(&mut group.drivers[1], "the end of the link", is_down).await;
    assert!(after.position.covers(&before.position), "{after:?}");
    assert_eq!(after.run, before.run);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_test_write_is_read_at_a_replica_that_serves_no_stale_data() {
    let strict = Server::with(&["--appendonly", "yes", "--replica-serve-stale-data", "no"]);
    let mut group = Group::of(vec![Server::start(), strict], PLAIN).await;
    see(&mut group.drivers[0], "a test write", |observation| {
        observation.writes == tenure_core::failover::Writes::Confirmed
    })
    .await;
    group.write("a", "1");
    group.servers[0].kill();
    let is_read = |observation: &Observation| {
        observation.role == Observed::Following { linked: false }
            && observation.facts.test_write.is_some()
    };
    see(
        &mut group.drivers[1],
        "the test write without a link",
        is_read,
    )
    .await;
    assert_eq!(group.servers[1].setting("replica-serve-stale-data"), "no");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replica_that_rejects_a_write_is_never_promoted() {
    let few = [
        "--save",
        "",
        "--databases",
        "2",
        "--replica-ignore-maxmemory",
        "no",
    ];
    let mut few = Server::stopped(&few);
    few.launch();
    let Group {
        servers,
        mut drivers,
    } = Group::of(vec![Server::start(), few], PLAIN).await;
    let mut client = servers[0].client();
    assert!(client.ask(&["SELECT", "8"]).is("OK") && client.ask(&["SET", "k", "1"]).is("OK"));
    let is_barred = |seen: &Observation| seen.facts.never_primary;
    see(&mut drivers[1], "the rejection", is_barred).await;
    assert_eq!(servers[1].setting("replica-ignore-maxmemory"), "yes");
    assert!(servers[1].client().ask(&["CONFIG", "RESETSTAT"]).is("OK"));
    assert!(is_barred(&drivers[1].observe().await));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_restart_without_the_agent_does_not_hide_a_rejected_write() {
    let lacking = Server::with(&["--rename-command", "FLUSHDB", ""]);
    let mut group = Group::of(vec![Server::start(), lacking, Server::start()], PLAIN).await;
    let journal = group.servers[1].path().join("agent/redis-server.journal");
    let is_noted = |_: &Observation| {
        let bytes = std::fs::read(&journal).unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains(r#""may_reject":true"#)
    };
    let seen = see(&mut group.drivers[1], "the comparison", is_noted).await;
    assert!(!seen.facts.never_primary);
    group.drivers.truncate(1);

    assert!(group.servers[0].client().ask(&["FLUSHDB"]).is("OK"));
    group.write("a", "1");
    for (at, is_barred) in [(1, true), (2, false)] {
        let server = &mut group.servers[at];
        assert!(server.client().ask(&["SAVE"]).is("OK"));
        server.kill();
        server.launch();
        let seen = driver(server, PLAIN).observe().await;
        assert_eq!(seen.facts.never_primary, is_barred, "{seen:?}");
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_failover_command_that_waits_is_aborted() {
    let mut group = Group::of(vec![Server::start(), Server::start()], PLAIN).await;
    group.servers[1].freeze();
    let mut client = group.servers[0].client();
    assert!(client.ask(&["SET", "k", "1"]).is("OK") && client.ask(&["FAILOVER"]).is("OK"));
    let is_reported = |seen: &Observation| seen.note.as_str().contains("aborted a FAILOVER");
    see(&mut group.drivers[0], "the abort", is_reported).await;
    assert!(client.ask(&["SET", "k", "2"]).is("OK"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_replica_without_its_agent_reconnects_and_forgets_the_login_again() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    drivers.truncate(1);
    let mut client = servers[0].client();
    assert_eq!(
        client.ask(&["CLIENT", "KILL", "TYPE", "replica"]).number(),
        1
    );
    assert!(client.ask(&["SET", "later", "1"]).is("OK"));
    let is_back = |_: &_| {
        servers[1].client().ask(&["GET", "later"]).is("1")
            && servers[1].setting("masteruser") == "tenure-closed"
    };
    see(&mut drivers[0], "the replica's return", is_back).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn commands_work_under_the_names_that_the_settings_give() {
    let names = [
        "--rename-command",
        "CONFIG",
        "c0nf",
        "--rename-command",
        "REPLICAOF",
        "f0llow",
    ];
    let servers = vec![Server::with(&names), Server::with(&names)];
    let settings = format!("{PLAIN}\nrenamed = {{ CONFIG = 'c0nf', replicaof = 'f0llow' }}");
    let mut group = Group::of(servers, &settings).await;
    position(group.drivers[0].carry_out(FENCE, None).await);
    let seen = group.drivers[1].observe().await;
    assert!(!seen.note.as_str().contains("agent needs"), "{seen:?}");
    let refused = group.servers[0].client().ask(&["SET", "a", "1"]);
    assert!(refused.error().starts_with("READONLY"), "{refused:?}");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_restored_setting_is_named_and_no_reason_for_a_warning() {
    let mut group = Group::start(1, PLAIN).await;
    let lift = ["CONFIG", "SET", "min-replicas-max-lag", "0"];
    assert!(group.servers[0].client().ask(&lift).is("OK"));
    let seen = group.drivers[0].observe().await;
    assert_eq!(seen.health, Health::Healthy, "{seen:?}");
    let said = "min-replicas-max-lag was 0, so the agent set it back to 3";
    assert!(seen.note.as_str().contains(said), "{seen:?}");
}
