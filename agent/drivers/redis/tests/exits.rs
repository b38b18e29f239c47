//! How the driver detects an exit, and how it handles a restarted process.

use std::time::{Duration, Instant};

use tenure_client::store::{Observation, Observed, PresenceWatch, Proof, Reconciler};
use tenure_core::failover::Presence;

use super::server::Server;
use super::setup::{BOUND, FENCE, Group, PLAIN, driver, promote, see};

async fn tells(watch: &mut PresenceWatch, expected: Presence) -> Duration {
    let began = Instant::now();
    let reply = async { while watch.changed().await != expected {} };
    let reply = tokio::time::timeout(BOUND, reply).await;
    assert!(
        reply.is_ok(),
        "{expected:?} was not reported within {BOUND:?}"
    );
    began.elapsed()
}

/// A promoted instance whose process is known, and its watch.
async fn running() -> (Server, Reconciler, PresenceWatch) {
    let Group {
        mut servers,
        mut drivers,
    } = Group::start(1, PLAIN).await;
    let mut watch = drivers[0].presence().unwrap();
    tells(&mut watch, Presence::Running).await;
    drivers[0].observe().await;
    (servers.remove(0), drivers.remove(0), watch)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_kill_and_the_restart_are_reported_at_once() {
    let (mut server, mut driver, mut watch) = running().await;
    let mut took = Vec::new();
    for _ in 0..5 {
        let exited = tokio::spawn({
            let mut watch = watch.clone();
            async move {
                watch.exited().await;
                Instant::now()
            }
        });
        let shot = Instant::now();
        server.shoot();
        let reply = tokio::time::timeout(BOUND, exited).await.unwrap().unwrap();
        took.push(reply - shot);
        tells(&mut watch, Presence::Exited).await;
        assert_eq!(driver.observe().await.presence, Presence::Exited);
        server.kill();
        server.launch();
        tells(&mut watch, Presence::Running).await;
        let seen = driver.observe().await;
        assert_eq!(
            seen.role,
            Observed::Fenced,
            "the first observation must show the fence: {seen:?}"
        );
        assert!(
            server
                .client()
                .ask(&["SET", "a", "1"])
                .error()
                .starts_with("READONLY")
        );
        promote(&mut driver, 1).await;
        driver.observe().await;
    }
    println!("SIGKILL until reported: {took:?}");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_exit_is_reported_although_a_child_keeps_the_connections_open() {
    let (mut server, mut driver, mut watch) = running().await;
    let mut client = server.client();
    // A save that takes longer than this test: the child holds every connection of its parent open.
    assert!(
        client
            .ask(&["CONFIG", "SET", "rdb-key-save-delay", "1000000"])
            .is("OK")
    );
    for key in 0..200 {
        assert!(client.ask(&["SET", &format!("k{key}"), "v"]).is("OK"));
    }
    assert!(
        client
            .ask(&["BGSAVE"])
            .text()
            .starts_with("Background saving started")
    );
    driver.observe().await;
    let child: i32 = {
        let own = client.info("process_id");
        let children = std::fs::read_to_string(format!("/proc/{own}/task/{own}/children")).unwrap();
        children.split_whitespace().next().unwrap().parse().unwrap()
    };
    let began = Instant::now();
    server.shoot();
    tells(&mut watch, Presence::Exited).await;
    println!(
        "SIGKILL during a save until reported: {:?}",
        began.elapsed()
    );
    let child = rustix::process::Pid::from_raw(child).unwrap();
    assert!(
        rustix::process::test_kill_process(child).is_ok(),
        "the child lives on"
    );
    rustix::process::kill_process(child, rustix::process::Signal::KILL).unwrap();
    server.kill();
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_closed_connection_does_not_count_as_an_exit() {
    let (server, mut driver, mut watch) = running().await;
    let mut client = server.client();
    for _ in 0..20 {
        client.send(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
        assert!(client.answer().number() >= 1);
        let seen = driver.observe().await;
        assert_eq!(seen.presence, Presence::Running, "{seen:?}");
        let reply = tokio::time::timeout(Duration::from_millis(10), watch.changed()).await;
        assert!(reply.is_err(), "{reply:?}");
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_unobserved_restart_is_a_new_run_and_gets_fenced() {
    let (mut server, mut driver, _) = running().await;
    let before = driver.observe().await.run;
    assert!(before != 0);
    // The agent is down meanwhile.
    until_kept(&server).await;
    drop(driver);
    server.kill();
    server.launch();
    let mut anew = super::setup::driver(&server, PLAIN);
    let seen = anew.observe().await;
    assert!(seen.run != 0 && seen.run != before, "{seen:?}");
    assert_eq!(
        (seen.presence, seen.role),
        (Presence::Running, Observed::Fenced)
    );
    assert!(
        server
            .client()
            .ask(&["SET", "a", "1"])
            .error()
            .starts_with("READONLY")
    );
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn replicas_are_not_emptied_by_a_primary_that_came_back_empty() {
    let group = Group::start(2, PLAIN).await;
    group.write("a", "1");
    let Group {
        mut servers,
        mut drivers,
    } = group;
    drivers[0].observe().await;
    servers[0].kill();
    servers[0].launch();
    drivers[0].observe().await;
    // Redis retries every second and is refused, because the restarted primary lacks its account.
    let refused = "Unable to AUTH to MASTER";
    let until = Instant::now() + BOUND;
    while !servers[1].log().contains(refused) {
        assert!(Instant::now() < until, "{}", servers[1].log());
        drivers[0].observe().await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(servers[1].client().ask(&["GET", "a"]).is("1"));
}

/// Waits for the driver's state file, which is written in the background.
async fn until_kept(server: &Server) -> String {
    let path = server.path().join("agent").join("redis-server.journal");
    let until = Instant::now() + BOUND;
    loop {
        if let Ok(text) = std::fs::read_to_string(&path)
            && text.contains("Primary")
        {
            return text;
        }
        assert!(Instant::now() < until, "{} is not written", path.display());
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_restarted_agent_finds_the_primary_unchanged() {
    let (server, driver, _) = running().await;
    until_kept(&server).await;
    drop(driver);
    let mut anew = super::setup::driver(&server, PLAIN);
    let seen = anew.observe().await;
    assert_eq!(
        (seen.presence, seen.role),
        (Presence::Running, Observed::Writable)
    );
    assert!(server.client().ask(&["SET", "a", "1"]).is("OK"));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_instance_with_a_start_command_is_started_and_fenced() {
    let mut server = Server::stopped(&["--save", "", "--daemonize", "yes", "--pidfile", "pid"]);
    let program = format!("{:?}", server.command());
    let mut driver = driver(&server, &format!("start = {program}"));
    let seen = driver.observe().await;
    assert_eq!(seen.presence, Presence::Exited);
    let seen = see(&mut driver, "up", |seen| seen.presence == Presence::Running).await;
    assert_eq!(
        seen.role,
        Observed::Following { linked: false },
        "a replica of nowhere"
    );
    let mut client = server.client();
    assert!(
        client
            .ask(&["SET", "a", "1"])
            .error()
            .starts_with("READONLY")
    );
    let pid: i32 = client.info("process_id").parse().unwrap();
    let pid = rustix::process::Pid::from_raw(pid).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    server.kill();
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_failed_start_is_reported() {
    let server = Server::stopped(&[]);
    let start = "start = ['sh', '-c', 'echo it is broken >&2; exit 3']";
    let mut driver = driver(&server, start);
    let said = |seen: &Observation| seen.note.as_str().contains("it is broken");
    let seen = see(&mut driver, "the failure", said).await;
    assert_eq!(seen.presence, Presence::Exited);
    assert!(seen.note.as_str().contains("exit status: 3"), "{seen:?}");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn fencing_an_exited_process_succeeds() {
    let (mut server, mut driver, _) = running().await;
    server.kill();
    let outcome = driver.carry_out(FENCE, None).await;
    assert_eq!(
        outcome,
        Ok(Proof::at(tenure_core::values::Position::Unknown))
    );
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_instance_with_a_configuration_file_always_starts_fenced() {
    let mut server = Server::stopped(&[]);
    let file = server.path().join("redis.conf");
    std::fs::write(&file, "save \"\"\n").unwrap();
    server.configured_by(&file);
    server.launch();
    let mut driver = driver(&server, PLAIN);
    promote(&mut driver, 1).await;
    let fenced = |seen: &Observation| seen.attributes.get("restart") == Some("fenced");
    see(&mut driver, "the file to be written", fenced).await;
    assert!(server.client().ask(&["SET", "a", "1"]).is("OK"));
    drop(driver);
    server.kill();
    server.launch();
    // The new process has had no command from the driver yet.
    let mut client = server.client();
    assert!(
        client
            .ask(&["SET", "a", "1"])
            .error()
            .starts_with("READONLY")
    );
    assert!(client.ask(&["REPLICAOF", "NO", "ONE"]).is("OK"));
    assert!(
        client
            .ask(&["SET", "a", "1"])
            .error()
            .starts_with("NOREPLICAS")
    );
    let mut anew = super::setup::driver(&server, PLAIN);
    anew.observe().await;
    promote(&mut anew, 2).await;
    assert!(client.ask(&["SET", "a", "1"]).is("OK"));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_configuration_file_stays_unchanged_if_so_configured() {
    let mut server = Server::stopped(&[]);
    let file = server.path().join("redis.conf");
    std::fs::write(&file, "save \"\"\n").unwrap();
    server.configured_by(&file);
    server.launch();
    let mut driver = driver(&server, &format!("{PLAIN}\non_restart = 'leave'"));
    promote(&mut driver, 1).await;
    // A driver that manages the file has begun to edit it by its second observation.
    for _ in 0..100 {
        assert_eq!(
            driver.observe().await.attributes.get("restart"),
            Some("unknown")
        );
    }
    assert!(!file.with_added_extension("tenure").exists());
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "save \"\"\n");
}
