//! In maintenance the agent keeps the fence, and changes nothing else.

use tenure_client::store::{Maintenance, Observation};

use super::server::Server;
use super::setup::{Group, PLAIN, driver, see};

#[tokio::test]
#[ignore = "needs redis-server"]
async fn in_maintenance_only_the_settings_of_the_fence_are_restored() {
    let mut group = Group::start(2, PLAIN).await;
    let replica = &group.servers[1];
    let agent = &mut group.drivers[1];
    agent.set_maintenance(Maintenance::On);
    for (name, value) in [
        ("min-replicas-to-write", "0"),
        ("min-replicas-max-lag", "0"),
        ("replica-read-only", "no"),
        ("masteruser", "default"),
        ("replica-announce-port", "1"),
        ("maxclients", "10"),
    ] {
        assert!(
            replica
                .client()
                .ask(&["CONFIG", "SET", name, value])
                .is("OK")
        );
    }
    let is_short = |seen: &Observation| seen.note.as_str().contains("maxclients is 10");
    see(agent, "the few connections", is_short).await;
    agent.observe().await;
    for (name, value) in [
        ("min-replicas-to-write", "2147483647"),
        ("min-replicas-max-lag", "3"),
        ("replica-read-only", "yes"),
        ("masteruser", "tenure-closed"),
        ("replica-announce-port", "1"),
        ("maxclients", "10"),
    ] {
        assert_eq!(replica.setting(name), value, "{name}");
    }

    agent.set_maintenance(Maintenance::Off);
    agent.observe().await;
    assert_eq!(
        replica.setting("replica-announce-port"),
        replica.port.to_string()
    );
    assert_ne!(replica.setting("maxclients"), "10");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_stopped_instance_is_started_only_after_the_maintenance() {
    let server = Server::stopped(&[]);
    let starts = server.path().join("starts");
    let start = format!(
        "start = ['sh', '-c', 'echo >> {}; echo it has run >&2; exit 3']",
        starts.display()
    );
    let mut agent = driver(&server, &start);
    agent.set_maintenance(Maintenance::On);
    // A start would be followed by its failure in the report, long before the second one is due.
    for _ in 0..200 {
        let seen = agent.observe().await;
        assert!(
            seen.note
                .as_str()
                .starts_with("starting Redis is postponed"),
            "{seen:?}"
        );
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
    assert!(!starts.exists());
    agent.set_maintenance(Maintenance::Off);
    see(&mut agent, "the start", |seen| {
        seen.note.as_str().contains("it has run")
    })
    .await;
    assert!(starts.exists());
}
