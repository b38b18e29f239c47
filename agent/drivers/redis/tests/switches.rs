//! How writers experience a pause of writes and a handover.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tenure_client::store::{Observed, Proof, Reconciler};
use tenure_core::values::{Millis, Position};

use super::client::{Client, Reply};
use super::setup::{
    BOUND, Group, ORDERLY, PLAIN, POSITION, driver, endpoint, following, lead, pausing, permission,
    position, resuming, see, see_linked, strict_promotion,
};

/// A pause that no test outlasts, in milliseconds.
const LONG: u64 = 60_000;

/// Observes for as long as the driver asks for it, because writers wait.
async fn observe_while_paused(driver: &mut Reconciler) {
    let began = Instant::now();
    while tokio::time::timeout(Duration::from_secs(1), driver.changed())
        .await
        .is_ok()
    {
        assert!(began.elapsed() < BOUND);
        driver.observe().await;
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn writers_wait_while_held_back_and_readers_do_not() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(1, PLAIN).await;
    let mut writer = servers[0].client();
    let at = position(drivers[0].carry_out(pausing(LONG), None).await);
    writer.send(&["SET", "a", "1"]);
    assert!(writer.is_silent());
    assert!(servers[0].client().ask(&["GET", "setup"]).is("done"));
    assert_eq!(position(drivers[0].carry_out(POSITION, None).await), at);
    let seen = drivers[0].observe().await;
    assert_eq!(seen.stalled, Millis(0), "held back on purpose: {seen:?}");
    drivers[0].carry_out(resuming(), None).await.unwrap();
    assert!(writer.answer().is("OK"));
    let short = pausing(30);
    position(drivers[0].carry_out(short, None).await);
    assert!(
        writer.ask(&["SET", "a", "2"]).is("OK"),
        "the pause expires by itself"
    );
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn no_key_expires_behind_an_orderly_fence() {
    let mut group = Group::start(1, PLAIN).await;
    let mut client = group.servers[0].client();
    assert!(client.ask(&["SET", "short", "1", "PX", "300"]).is("OK"));
    position(group.drivers[0].carry_out(pausing(LONG), None).await);
    let fenced = position(group.drivers[0].carry_out(ORDERLY, None).await);
    // A read deletes a key whose time is over, unless Redis is paused.
    let is_over = |_: &_| !group.servers[0].client().ask(&["GET", "short"]).is("1");
    let seen = see(&mut group.drivers[0], "the end of the key", is_over).await;
    let measured = position(group.drivers[0].carry_out(POSITION, None).await);
    assert_eq!(measured, fenced, "{seen:?}");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn blocked_writers_of_a_demoted_primary_are_closed_and_write_nothing() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    let commands: [&[&str]; 3] = [
        &["SET", "blocked", "1"],
        &["EVAL", "return redis.call('SET','held','1')", "0"],
        &["INCR", "blocked"],
    ];
    let mut blocked: Vec<Client> = Vec::new();
    let mut listening = servers[0].client();
    listening.send(&["BLPOP", "list", "0"]);
    let mut multi = servers[0].client();
    assert!(multi.ask(&["MULTI"]).is("OK"));
    assert!(multi.ask(&["SET", "blocked", "1"]).is("QUEUED"));
    let at = position(drivers[0].carry_out(pausing(LONG), None).await);
    multi.send(&["EXEC"]);
    for command in commands {
        let mut client = servers[0].client();
        client.send(command);
        assert!(client.is_silent());
        blocked.push(client);
    }
    assert!(multi.is_silent());
    // Fence first, as the agent does when the primary's CA ends.
    assert_eq!(position(drivers[0].carry_out(ORDERLY, None).await), at);
    let late: [&[&str]; 4] = [
        commands[0],
        commands[1],
        &["FLUSHALL"],
        &["PUBLISH", "a", "1"],
    ];
    let fenced = Instant::now();
    for command in late {
        let mut client = servers[0].client();
        client.send(command);
        blocked.push(client);
    }
    let is_slow = || fenced.elapsed() > Duration::from_millis(900);
    lead(&mut drivers[1], 2, &servers).await;
    let outcome = drivers[0].carry_out(following(2, &servers[1]), None).await;
    assert!(
        matches!(
            outcome,
            Ok(Proof {
                rejoin: Some(_),
                ..
            })
        ),
        "{outcome:?}"
    );
    for client in blocked.iter_mut().chain([&mut multi, &mut listening]) {
        // After a second without a successor, the agent lets Redis refuse writes.
        let reply = client.answer();
        assert!(reply == Reply::Ended || is_slow(), "{reply:?}");
    }
    see_linked(&mut drivers[0]).await;
    for server in &servers {
        assert_eq!(server.client().ask(&["GET", "blocked"]), Reply::Nothing);
    }
}

/// Writes unique values until a write is refused. Returns the acknowledged values and the last
/// reply.
fn write_until_refused(mut client: Client, name: usize, stop: &AtomicBool) -> (Vec<String>, Reply) {
    let mut acknowledged = Vec::new();
    for count in 0.. {
        let value = format!("{name}-{count}");
        let reply = client.ask(&["SADD", "written", &value]);
        if reply != Reply::Number(1) || stop.load(Ordering::Relaxed) {
            if reply == Reply::Number(1) {
                acknowledged.push(value);
            }
            return (acknowledged, reply);
        }
        acknowledged.push(value);
    }
    unreachable!("it writes until it is refused")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_handover_under_load_loses_nothing_and_leaves_nothing_in_doubt() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(3, PLAIN).await;
    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..8)
        .map(|name| {
            let (client, stop) = (servers[0].client(), Arc::clone(&stop));
            std::thread::spawn(move || write_until_refused(client, name, &stop))
        })
        .collect();
    let written = |count: i64| {
        let mut client = servers[0].client();
        let until = Instant::now() + BOUND;
        while client.ask(&["SCARD", "written"]).number() < count {
            assert!(Instant::now() < until);
        }
    };
    written(500);
    let began = Instant::now();
    let at = position(drivers[0].carry_out(pausing(20_000), None).await);
    let quiesced = began.elapsed();
    let caught_up = until_at(&mut drivers[1], &at).await;
    position(drivers[0].carry_out(ORDERLY, None).await);
    lead(&mut drivers[1], 2, &servers).await;
    let promoted = began.elapsed();
    for index in [0, 2] {
        let outcome = drivers[index]
            .carry_out(following(2, &servers[1]), None)
            .await;
        assert!(outcome.is_ok(), "{outcome:?}");
    }
    println!(
        "quiesce {quiesced:?}, candidate equal {caught_up:?} later, promoted {promoted:?} after it \
         began, everybody follows {:?}",
        began.elapsed()
    );
    let mut acknowledged = BTreeSet::new();
    for writer in writers {
        let (values, reply) = writer.join().unwrap();
        assert_eq!(reply, Reply::Ended);
        acknowledged.extend(values);
    }
    let Reply::Many(found) = servers[1].client().ask(&["SMEMBERS", "written"]) else {
        panic!("a set");
    };
    let found: BTreeSet<String> = found
        .iter()
        .map(|member| member.text().to_owned())
        .collect();
    assert_eq!(
        found, acknowledged,
        "what was acknowledged, and nothing else"
    );
    for index in [0, 2] {
        let log = servers[index].log();
        assert!(
            log.contains("Successful partial resynchronization"),
            "{log}"
        );
    }
}

async fn until_at(driver: &mut Reconciler, at: &Position) -> Duration {
    let began = Instant::now();
    while position(driver.carry_out(POSITION, None).await) != *at {
        assert!(began.elapsed() < BOUND);
    }
    began.elapsed()
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn writes_resume_after_a_handover_is_rolled_back() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    let mut writer = servers[0].client();
    position(drivers[0].carry_out(pausing(LONG), None).await);
    writer.send(&["SET", "a", "1"]);
    lead(&mut drivers[0], 1, &servers).await;
    assert!(writer.answer().is("OK"));
    let seen = drivers[0].observe().await;
    assert_eq!(seen.role, Observed::Writable);
    see_linked(&mut drivers[1]).await;
}

/// The agent ends the pause in any case after a while. So a slow machine may see the refusal, but
/// never early.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_successor_pauses_its_writers_until_it_has_a_replica() {
    const PAUSE: Duration = Duration::from_millis(490);
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    position(drivers[0].carry_out(ORDERLY, None).await);
    let (mut writer, began) = (servers[1].client(), Instant::now());
    let strict = strict_promotion(2, 1);
    drivers[1].carry_out(strict, None).await.unwrap();
    writer.send(&["SET", "a", "1"]);
    position(drivers[1].carry_out(permission(&servers), None).await);
    drivers[1].observe().await;
    drivers[0]
        .carry_out(following(2, &servers[1]), None)
        .await
        .unwrap();
    observe_while_paused(&mut drivers[1]).await;
    let reply = writer.answer();
    assert!(reply.is("OK") || began.elapsed() > PAUSE, "{reply:?}");
}

/// Behind the barrier wait answers to requests that are done, such as a job that `BRPOP` has taken.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn an_orderly_fence_confirms_a_paused_barrier_and_refuses_no_paused_writer() {
    let Group {
        servers,
        mut drivers,
    } = Group::protected_pair().await;
    let barriers = tenure_redis::KIND.barriers.maker().unwrap()(toml::Table::new()).unwrap();
    let all = Vec::from_iter(servers.iter().map(endpoint));
    let mut barrier = barriers(&all[0]);
    assert_eq!(barrier.confirm(&all).await, Ok(()));
    position(drivers[0].carry_out(pausing(LONG), None).await);
    let mut writer = servers[0].client();
    writer.send(&["INCR", "a"]);
    let confirmed = tokio::spawn(async move { barrier.confirm(&all).await });
    let are_paused = |_: &_| {
        let list = servers[0].client().ask(&["CLIENT", "LIST"]);
        list.text().contains("cmd=publish") && list.text().contains("cmd=incr")
    };
    see(&mut drivers[0], "both paused", are_paused).await;
    position(drivers[0].carry_out(ORDERLY, None).await);
    assert_eq!(confirmed.await.unwrap(), Ok(()));
    assert_eq!(writer.answer(), Reply::Ended);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn writers_of_a_primary_whose_agent_dies_in_the_switchover_are_closed_by_the_successor() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    position(drivers[0].carry_out(pausing(LONG), None).await);
    position(drivers.remove(0).carry_out(ORDERLY, None).await);
    let mut writer = servers[0].client();
    writer.send(&["SET", "a", "1"]);
    lead(&mut drivers[0], 2, &servers).await;
    assert_eq!(writer.answer(), Reply::Ended);
    let refused = servers[0].client().ask(&["SET", "a", "1"]);
    assert!(refused.error().starts_with("READONLY"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_restarted_agent_ends_the_pause_of_a_move_and_lets_no_write_in() {
    let strict = strict_promotion(2, 1);
    for (at, request, refusal) in [(0, ORDERLY, "READONLY"), (1, strict, "NOREPLICAS")] {
        let Group {
            servers,
            mut drivers,
        } = Group::start(2, PLAIN).await;
        drivers[at].carry_out(request, None).await.unwrap();
        let (journal, began) = (
            servers[at].path().join("agent/redis-server.journal"),
            Instant::now(),
        );
        while !String::from_utf8_lossy(&std::fs::read(&journal).unwrap_or_default())
            .contains("Primary")
        {
            assert!(began.elapsed() < BOUND);
            tokio::task::yield_now().await;
        }
        drivers.clear();
        let mut writer = servers[at].client();
        writer.send(&["SET", "a", "1"]);
        assert!(writer.is_silent());
        let mut again = driver(&servers[at], PLAIN);
        again.observe().await;
        observe_while_paused(&mut again).await;
        let reply = writer.answer();
        assert!(reply.error().starts_with(refusal), "{reply:?}");
    }
}
