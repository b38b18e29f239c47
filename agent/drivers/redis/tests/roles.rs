//! Promotion, following, detaching, measuring, and what is seen meanwhile.

use std::time::Instant;

use tenure_client::store::{Observed, Proof};
use tenure_core::failover::Presence;
use tenure_core::records::Health;
use tenure_core::values::Endpoint;

use super::server::Server;
use super::setup::{
    FENCE, Group, IDLE, PLAIN, POSITION, driver, endpoint, following, lead, position, promotion,
    see, see_linked, sees, strict_promotion,
};

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_instance_that_got_no_action_is_left_alone() {
    let server = Server::start();
    let mut driver = driver(&server, PLAIN);
    let seen = driver.observe().await;
    assert_eq!(seen.role, Observed::Writable);
    assert_eq!(
        (seen.presence, seen.health),
        (Presence::Running, Health::Healthy)
    );
    assert_eq!(
        seen.facts.version.as_ref().map(|version| version.as_str()),
        Some(server.client().info("redis_version").as_str())
    );
    let mut client = server.client();
    assert!(client.ask(&["SET", "a", "1"]).is("OK"));
    let seen = driver.observe().await;
    assert_eq!(seen.role, Observed::Writable);
    assert_eq!(client.ask(&["DBSIZE"]).number(), 1, "no probe was written");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn promotion_follows_the_policy_and_may_be_repeated() {
    let group = Group::start(2, PLAIN).await;
    let Group {
        servers,
        mut drivers,
    } = group;
    let mut client = servers[0].client();
    let strict = strict_promotion(1, 2);
    drivers[0].carry_out(strict, None).await.unwrap();
    assert!(
        client
            .ask(&["SET", "a", "1"])
            .error()
            .starts_with("NOREPLICAS")
    );
    let seen = see(&mut drivers[0], "held back", |seen| {
        // The probe's write from before the promotion may fail first, with other words.
        seen.note.as_str().contains("too few replicas are in sync")
    })
    .await;
    assert_eq!(seen.health, Health::Degraded);
    assert_eq!(seen.stalled.0, 0, "too few replicas is not stuck: {seen:?}");
    for _ in 0..2 {
        lead(&mut drivers[0], 1, &servers).await;
    }
    assert!(client.ask(&["SET", "a", "1"]).is("OK"));
}

/// Decisions rest on the observed process. A restarted process may have lost the data that it was
/// chosen for.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_restarted_instance_is_not_promoted_or_measured_before_it_is_observed() {
    let Group {
        mut servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    let server = &mut servers[1];
    let driver = &mut drivers[1];
    server.kill();
    server.launch();
    for request in [promotion(2), POSITION, IDLE, promotion(2)] {
        let why = driver.carry_out(request, None).await.unwrap_err();
        assert!(why.retry_helps());
        assert!(why.to_string().contains("was restarted"), "{why}");
    }
    // After an observation, the agent knows of the restart.
    let seen = driver.observe().await.role;
    assert_eq!(seen, Observed::Following { linked: false });
    driver.carry_out(promotion(2), None).await.unwrap();
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn detached_replicas_keep_their_position_and_one_resumes_from_the_other() {
    // The probe of the primary would write in between.
    let quiet = PLAIN.replace("probe_every = '20ms'", "probe_every = '60s'");
    let group = Group::start(3, &quiet).await;
    group.write("a", "1");
    let Group {
        mut servers,
        mut drivers,
    } = group;
    let (mut took, began) = (Vec::new(), Instant::now());
    let before = position(drivers[0].carry_out(POSITION, None).await);
    servers[0].kill();
    for driver in &mut drivers[1..] {
        let began = Instant::now();
        let at = position(driver.carry_out(IDLE, None).await);
        took.push(("detach", began.elapsed()));
        assert_eq!(
            at, before,
            "nothing was written since, not even a heartbeat"
        );
        let again = position(driver.carry_out(IDLE, None).await);
        assert_eq!(again, at);
        assert_eq!(
            driver.observe().await.role,
            Observed::Following { linked: false }
        );
    }
    let now = Instant::now();
    lead(&mut drivers[1], 2, &servers).await;
    took.push(("promote", now.elapsed()));
    let now = Instant::now();
    let outcome = drivers[2].carry_out(following(2, &servers[1]), None).await;
    took.push(("follow until linked", now.elapsed()));
    assert_eq!(outcome, Ok(Proof::following(None)));
    see_linked(&mut drivers[2]).await;
    let log = servers[2].log();
    let resumed = log.matches("Successful partial resynchronization").count();
    assert_eq!(resumed, 1, "{log}");
    let mut client = servers[1].client();
    assert!(client.ask(&["SET", "b", "2"]).is("OK"));
    assert_eq!(client.ask(&["WAIT", "1", "20000"]).number(), 1);
    assert!(servers[2].client().ask(&["GET", "a"]).is("1"));
    assert!(
        servers[2]
            .client()
            .ask(&["SET", "a", "x"])
            .error()
            .starts_with("READONLY")
    );
    println!("{took:?}, all within {:?}", began.elapsed());
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_probe_needs_an_answer_from_the_process_itself() {
    let (own, primary) = (Server::start(), Server::start());
    let mut driver = driver(&own, PLAIN);
    assert!(sees(&mut driver, endpoint(&primary)).await);
    primary.freeze();
    assert!(!sees(&mut driver, endpoint(&primary)).await);
    primary.thaw();
    assert!(sees(&mut driver, endpoint(&primary)).await);
    let nobody = Endpoint::new("127.0.0.1:1").unwrap();
    assert!(!sees(&mut driver, nobody).await);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_action_that_hangs_is_cancelled_in_time_and_replaced_by_a_fence() {
    let group = Group::start(1, "answer_within = '10s'\nfence_within = '60s'").await;
    let Group {
        servers,
        mut drivers,
    } = group;
    servers[0].freeze();
    {
        let hanging = drivers[0].carry_out(promotion(2), None);
        let given_up = tokio::time::timeout(std::time::Duration::from_millis(50), hanging).await;
        assert!(given_up.is_err(), "{given_up:?}");
    }
    {
        let mut fencing = std::pin::pin!(drivers[0].carry_out(FENCE, None));
        let early = tokio::time::timeout(std::time::Duration::from_millis(50), &mut fencing).await;
        assert!(early.is_err(), "{early:?}");
        servers[0].thaw();
        position(fencing.await);
    }
    // Redis ran the abandoned promotion before the fence.
    assert!(
        servers[0]
            .client()
            .ask(&["SET", "a", "1"])
            .error()
            .starts_with("READONLY")
    );
    assert_eq!(drivers[0].observe().await.role, Observed::Fenced);
}
