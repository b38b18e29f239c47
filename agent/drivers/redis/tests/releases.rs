//! Giving instances back to the operator.

use super::client::Reply;
use super::server::Server;
use super::setup::{FENCE, Group, PLAIN, driver, permission, position, release, see};

const OWN: &str = "# f\u{fc}r\nsave \"\"\nmin-replicas-max-lag 7\nmasterauth \"a b\"\n";

fn configured() -> Server {
    let mut server = Server::stopped(&[]);
    let file = server.path().join("redis.conf");
    std::fs::write(
        &file,
        format!("{OWN}masteruser own\nuser own on \">a b\" +@all\n"),
    )
    .unwrap();
    server.configured_by(&file);
    server.launch();
    server
}

fn file(server: &Server) -> String {
    std::fs::read_to_string(server.path().join("redis.conf")).unwrap()
}

fn settings(server: &Server) -> Vec<Reply> {
    let names = [
        "min-replicas-to-write",
        "min-replicas-max-lag",
        "masteruser",
        "masterauth",
        "replica-announce-port",
    ];
    let mut asked = Vec::from(names.map(|name| server.client().ask(&["CONFIG", "GET", name])));
    asked.push(server.client().ask(&["ACL", "USERS"]));
    asked
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_release_leaves_plain_replication_the_former_settings_and_clean_files() {
    let servers = vec![configured(), configured()];
    let (text, former) = (file(&servers[0]), settings(&servers[0]));
    let mut drivers = Vec::from_iter(servers.iter().map(|server| driver(server, PLAIN)));
    for driver in &mut drivers {
        driver.observe().await;
    }
    let mut group = Group::by(servers, drivers).await;
    position(
        group.drivers[0]
            .carry_out(permission(&group.servers[1..]), None)
            .await,
    );
    for driver in &mut group.drivers {
        see(driver, "a fenced file", |observation| {
            observation.attributes.get("restart") == Some("fenced")
        })
        .await;
    }
    assert_ne!(file(&group.servers[1]), text);
    group.drivers.clear();
    for server in &group.servers {
        // This ends the mark of the primary's agent, as its exit would.
        group.servers[0]
            .client()
            .ask(&["CLIENT", "KILL", "TYPE", "normal"]);
        release(server).await.unwrap();
    }
    let follows = format!("{text}replicaof 127.0.0.1 {}\n", group.servers[0].port);
    assert_eq!([0, 1].map(|at| file(&group.servers[at])), [text, follows]);
    group.write("released", "yes");
    for server in &group.servers {
        assert_eq!(settings(server), former);
    }
    group.servers[1].kill();
    group.servers[1].launch();
    group.write("restarted", "yes");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn neither_a_fenced_instance_nor_the_replica_of_a_managed_primary_is_released() {
    let mut group = Group::start(2, PLAIN).await;
    let is_marked = |_: &_| {
        group.servers[0]
            .client()
            .ask(&["CLIENT", "LIST"])
            .text()
            .contains("tenure-agent")
    };
    see(&mut group.drivers[0], "the agent's mark", is_marked).await;
    let refused = release(&group.servers[1]).await.unwrap_err();
    assert!(
        refused
            .to_string()
            .contains("That instance must leave first"),
        "{refused}"
    );
    position(group.drivers[0].carry_out(FENCE, None).await);
    let refused = release(&group.servers[0]).await.unwrap_err();
    assert!(
        refused.to_string().contains("this instance is fenced"),
        "{refused}"
    );
}
