//! Instances that serve their clients while the agent cannot observe them.

use tenure_client::store::{Observation, Observed, Reconciler};
use tenure_core::records::Health;
use tenure_core::values::Millis;

use super::client::Client;
use super::server::Server;
use super::setup::{PLAIN, driver, promote, see, write_secret};

/// A primary whose password is in the file `password`, and the settings that name this file.
async fn secured() -> (Server, Reconciler, String) {
    let server = Server::secured(&["--save", ""], "one");
    let file = server.path().join("password");
    write_secret(&file, "one\n");
    let settings = format!("{PLAIN}\npassword_file = {file:?}");
    let mut driver = driver(&server, &settings);
    promote(&mut driver, 1).await;
    see(&mut driver, "healthy", is_well).await;
    (server, driver, settings)
}

fn is_well(seen: &Observation) -> bool {
    (seen.role, seen.health) == (Observed::Writable, Health::Healthy)
}

/// Sets another password, and ends the agent's connections.
fn change_password(server: &Server) {
    let mut client = server.client();
    assert!(
        client
            .ask(&["CONFIG", "SET", "requirepass", "two"])
            .is("OK")
    );
    client.ask(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_changed_password_is_read_again_from_its_file() {
    let (server, mut driver, _) = secured().await;
    std::fs::write(server.path().join("password"), "two\n").unwrap();
    change_password(&server);
    for _ in 0..20 {
        let seen = driver.observe().await;
        assert_eq!(
            (seen.role, seen.stalled),
            (Observed::Writable, Millis(0)),
            "{seen:?}"
        );
    }
    see(&mut driver, "healthy", is_well).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_primary_that_refuses_the_agents_login_keeps_its_role_while_it_lives() {
    let (mut server, mut before, settings) = secured().await;
    let run = before.observe().await.run;
    change_password(&server);
    let refused = |seen: &Observation| seen.note.as_str().contains("refuses the agent's login");
    let seen = see(&mut before, "a refused login", refused).await;
    assert!(seen.is_unseen(), "{seen:?}");
    assert_eq!(
        (seen.role, seen.run, seen.stalled),
        (Observed::Writable, run, Millis(0))
    );
    assert!(seen.note.as_str().contains("password_file"), "{seen:?}");
    // The restarted agent recognises the process from its saved state.
    drop(before);
    let mut after = driver(&server, &settings);
    let seen = after.observe().await;
    assert!(seen.is_unseen() && seen.run == run, "{seen:?}");
    // Another process in its place may have lost everything.
    server.kill();
    server.add(&["--requirepass", "two"]);
    server.spawn();
    let seen = see(&mut driver(&server, &settings), "another process", refused).await;
    assert_eq!(
        (seen.role, seen.health),
        (Observed::Nothing, Health::Failing)
    );
    std::fs::write(server.path().join("password"), "two\n").unwrap();
    see(&mut after, "the new password", |seen| {
        seen.role != Observed::Nothing
    })
    .await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn connections_stay_free_for_replicas_and_the_agent() {
    let server = Server::with(&["--save", "", "--maxclients", "40"]);
    let mut driver = driver(&server, PLAIN);
    promote(&mut driver, 1).await;
    see(&mut driver, "healthy", is_well).await;
    let mut held: Vec<Client> = Vec::new();
    let mut leak = || {
        while let Some(mut client) = Client::open(server.port) {
            if !client.ask(&["PING"]).is("PONG") {
                break;
            }
            held.push(client);
        }
        held.len()
    };
    let full = leak();
    assert!(full < 40, "{full}");
    let named = |seen: &Observation| seen.note.as_str().contains("maxclients is 40");
    let seen = see(&mut driver, "the limit", named).await;
    assert_eq!(
        (seen.role, seen.health),
        (Observed::Writable, Health::Degraded)
    );
    assert!(leak() > full, "the raised limit admits more connections");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_long_command_is_named_and_does_not_count_as_a_stall() {
    let server = Server::start();
    let mut driver = driver(&server, "probe_every = '20ms'\nanswer_within = '50ms'");
    promote(&mut driver, 1).await;
    see(&mut driver, "healthy", is_well).await;
    let mut client = server.client();
    let never = ["CONFIG", "SET", "busy-reply-threshold", "1000000"];
    assert!(client.ask(&never).is("OK"));
    // Two to three seconds of work, however fast the machine is. A command under one second is not
    // named afterwards.
    let work = "local began = redis.call('TIME')[1] while redis.call('TIME')[1] - began < 3 do end";
    client.send(&["EVAL", work, "0"]);
    let busy = |seen: &Observation| seen.note.as_str().contains("a long command");
    let seen = see(&mut driver, "a long command", busy).await;
    assert_eq!(
        (seen.role, seen.stalled),
        (Observed::Writable, Millis(0)),
        "{seen:?}"
    );
    let named = |seen: &Observation| {
        assert_eq!(seen.stalled, Millis(0), "{seen:?}");
        seen.note.as_str().contains("EVAL blocked it")
    };
    see(&mut driver, "its name", named).await;
}
