//! Fences in every state: frozen, as a replica, in a handover, and as a last resort.

use std::time::{Duration, Instant};

use tenure_client::store::{Observed, Proof};
use tenure_core::values::Millis;

use super::client::{Client, Reply};
use super::server::Server;
use super::setup::{
    BOUND, FENCE, Group, IDLE, ORDERLY, PLAIN, POSITION, following, lead, position, promotion, see,
    strict_promotion,
};

/// Whether the answer says that something was written.
fn wrote(reply: &Reply) -> bool {
    match reply {
        Reply::Error(_) | Reply::Nothing | Reply::Ended => false,
        Reply::Many(all) => all.iter().any(wrote),
        Reply::Text(_) | Reply::Number(_) => true,
    }
}

/// Lets many clients write to a frozen primary, before or after its replicas have moved to another
/// primary.
async fn writes_acknowledged_after_waking(early: bool) -> (usize, usize) {
    let Group {
        servers,
        mut drivers,
    } = Group::start(3, PLAIN).await;
    let strict = strict_promotion(1, 1);
    drivers[0].carry_out(strict, None).await.unwrap();
    let mut clients: Vec<Client> = (0..50).map(|_| servers[0].client()).collect();
    servers[0].freeze();
    let send = |clients: &mut Vec<Client>| {
        for (index, client) in clients.iter_mut().enumerate() {
            client.send(&["SET", &format!("late-{index}"), "x"]);
        }
    };
    if early {
        send(&mut clients);
    }
    for driver in &mut drivers[1..] {
        position(driver.carry_out(IDLE, None).await);
    }
    lead(&mut drivers[1], 2, &servers).await;
    assert!(
        drivers[2]
            .carry_out(following(2, &servers[1]), None)
            .await
            .is_ok()
    );
    if !early {
        send(&mut clients);
    }
    servers[0].thaw();
    let first = clients
        .iter_mut()
        .filter_map(|client| wrote(&client.answer()).then_some(()))
        .count();
    // Keep writing for as long as Redis might still count its replicas as recently heard.
    let until = Instant::now() + Duration::from_secs(4);
    let mut later = 0;
    while Instant::now() < until {
        later += usize::from(wrote(&clients[0].ask(&["SET", "later", "x"])));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    (first, later)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_thawed_primary_acknowledges_only_writes_that_lay_in_its_sockets() {
    let early = writes_acknowledged_after_waking(true).await;
    let late = writes_acknowledged_after_waking(false).await;
    println!("with min-replicas-to-write 1, of 50 writes queued in its sockets, and then for 4 s:");
    println!("  sent before its replicas left: {early:?}; sent after they left: {late:?}");
    // A replica reports its offset once a second. If such a report is unread, Redis sees the end of
    // the link only after it has answered the waiting clients.
    assert_eq!((early.1, late.1), (0, 0));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_fence_works_on_a_replica_and_may_be_repeated() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    let mut client = servers[1].client();
    assert!(
        client
            .ask(&["CONFIG", "SET", "replica-read-only", "no"])
            .is("OK")
    );
    assert!(client.ask(&["SET", "a", "1"]).is("OK"));
    for _ in 0..2 {
        position(drivers[1].carry_out(FENCE, None).await);
    }
    assert!(
        client
            .ask(&["SET", "a", "1"])
            .error()
            .starts_with("READONLY")
    );
    assert_eq!(
        drivers[1].observe().await.role,
        Observed::Following { linked: false }
    );
    // The observation may have ended the connection, because Redis had refused a write on it.
    let mut client = servers[1].client();
    // A promotion by hand does not make the instance writable either.
    let promoted = client.ask(&["REPLICAOF", "NO", "ONE"]);
    assert!(promoted.is("OK"), "{promoted:?}");
    assert!(
        client
            .ask(&["SET", "a", "1"])
            .error()
            .starts_with("NOREPLICAS")
    );
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_fenced_primary_accepts_no_new_replica_and_reports_none() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    let stray = Server::start();
    let mut waiting = servers[0].client();
    waiting.send_all(&[&["SET", "w", "1"], &["WAIT", "2", "0"]]);
    assert!(waiting.answer().is("OK"));
    position(drivers[0].carry_out(FENCE, None).await);
    assert!(waiting.answer().error().starts_with("UNBLOCKED"));
    let port = servers[0].port.to_string();
    assert!(
        stray
            .client()
            .ask(&["REPLICAOF", "127.0.0.1", &port])
            .is("OK")
    );
    let until = Instant::now() + BOUND;
    let refused = [
        (&servers[1], "Unable to AUTH to MASTER"),
        (&stray, "not connected with my master"),
    ];
    for (server, said) in refused {
        while !server.log().contains(said) {
            assert!(Instant::now() < until, "{}", server.log());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    assert_eq!(servers[0].client().info("connected_slaves"), "0");
    assert_eq!(drivers[0].observe().await.role, Observed::Fenced);
    // The primary and its replica resume where they stopped.
    lead(&mut drivers[0], 2, &servers).await;
    assert!(servers[0].client().ask(&["SET", "a", "1"]).is("OK"));
    let outcome = drivers[1].carry_out(following(2, &servers[0]), None).await;
    assert_eq!(outcome, Ok(Proof::following(None)));
    assert!(
        servers[1]
            .log()
            .contains("Successful partial resynchronization"),
        "{}",
        servers[1].log()
    );
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn in_a_handover_a_replica_still_gets_the_last_bytes() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    servers[1].freeze();
    let mut client = servers[0].client();
    assert!(client.ask(&["SET", "last", &"x".repeat(100_000)]).is("OK"));
    let at = position(drivers[0].carry_out(ORDERLY, None).await);
    servers[1].thaw();
    let until = Instant::now() + BOUND;
    while position(drivers[1].carry_out(POSITION, None).await) != at {
        assert!(Instant::now() < until, "{at:?}");
    }
    assert_eq!(servers[0].client().info("connected_slaves"), "1");
    assert_eq!(position(drivers[0].carry_out(FENCE, None).await), at);
    assert_eq!(servers[0].client().info("connected_slaves"), "0");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_unresponsive_instance_is_killed_only_if_allowed() {
    let hasty = "answer_within = '100ms'\nfence_within = '100ms'";
    let Group {
        servers,
        mut drivers,
    } = Group::start(1, hasty).await;
    drivers[0].observe().await;
    servers[0].freeze();
    let failed = drivers[0].carry_out(FENCE, None).await.unwrap_err();
    assert!(failed.retry_helps());
    assert!(failed.to_string().contains("timed out after"), "{failed}");
    servers[0].thaw();

    let deadly = format!("{hasty}\nkill_when_stuck = true");
    let Group {
        mut servers,
        mut drivers,
    } = Group::start(1, &deadly).await;
    drivers[0].observe().await;
    servers[0].freeze();
    assert_eq!(
        drivers[0].carry_out(FENCE, None).await,
        Ok(Proof::at(tenure_core::values::Position::Unknown))
    );
    assert!(servers[0].ends_within(BOUND));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_stop_command_is_tried_before_a_kill() {
    let Group {
        servers,
        drivers: _drivers,
    } = Group::start(1, PLAIN).await;
    let pid = servers[0].client().info("process_id");
    let stop = format!(
        "answer_within = '100ms'\nfence_within = '100ms'\nstop = ['sh', '-c', 'touch {}; kill -9 {pid}']",
        servers[0].path().join("stopped").display()
    );
    let mut driver = super::setup::driver(&servers[0], &stop);
    driver.observe().await;
    servers[0].freeze();
    // The process is the test's child: its port is closed as soon as it is killed.
    assert_eq!(
        driver.carry_out(FENCE, None).await,
        Ok(Proof::at(tenure_core::values::Position::Unknown))
    );
    assert!(servers[0].path().join("stopped").exists());
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_abandoned_promotion_does_not_run_after_a_fence() {
    let hasty = "answer_within = '50ms'\nfence_within = '20s'";
    let Group {
        servers,
        mut drivers,
    } = Group::start(1, hasty).await;
    for _ in 0..10 {
        position(drivers[0].carry_out(FENCE, None).await);
        servers[0].freeze();
        for epoch in 2..4 {
            let failed = drivers[0]
                .carry_out(promotion(epoch), None)
                .await
                .unwrap_err();
            assert!(
                failed.to_string().contains("may still have taken effect"),
                "{failed}"
            );
        }
        let before = servers[0].unread();
        let (fenced, ()) = tokio::join!(drivers[0].carry_out(FENCE, None), async {
            let until = Instant::now() + BOUND;
            while servers[0].unread() <= before {
                assert!(Instant::now() < until, "no fence was sent");
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            servers[0].thaw();
        });
        position(fenced);
        let mut client = servers[0].client();
        assert!(
            client
                .ask(&["SET", "a", "1"])
                .error()
                .starts_with("READONLY")
        );
        let seen = see(&mut drivers[0], "answers", |observation| {
            observation.role != Observed::Nothing
        })
        .await;
        assert_eq!(seen.role, Observed::Fenced);
        assert_eq!(seen.stalled, Millis(0));
    }
}
