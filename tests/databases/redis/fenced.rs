//! The clients' view of a primary that is fenced and not replaced.

use std::time::Duration;

use futures::StreamExt as _;
use redis::Value;
use tenure_core::records::{ControlLoss, Mode};
use tenure_core::values::Millis;

use super::deployment::Load;
use super::deployment::{Deployment, eventually};
use super::deployment::{ask, ask_all};

/// A short form of a reply.
fn short(answer: Result<Value, redis::RedisError>) -> String {
    match answer.and_then(Value::extract_error) {
        Ok(value) => format!("{value:?}"),
        Err(error) => format!("{} {error}", error.code().unwrap_or_default()),
    }
}

/// Sends commands from a new client, and checks that the last answer contains `expected`.
async fn expect(port: u16, commands: &[&[&str]], expected: &str) {
    let answers = ask_all(port, commands).await.expect("asked");
    let last = short(Ok(answers.last().expect("an answer").clone()));
    assert!(last.contains(expected), "{commands:?}: {last}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn clients_of_a_primary_whose_lease_expired_are_told_that_nothing_was_done() {
    let mut deployment = Deployment::with_production_timing().await;
    deployment
        .decide_by(|automation| automation.control_loss = ControlLoss::Fence)
        .await;
    let load = deployment.load().await;
    deployment.outlast_leases(&load, 1).await;
    let (primary, epoch) = deployment.primary().await;
    let port = deployment.port(primary);
    ask(port, &["SET", "read", "me"]).await.expect("written");
    let beside = Load::at(deployment.address(primary));
    beside.acknowledged(100).await;
    let blocked = tokio::spawn(async move { ask(port, &["BLPOP", "list", "0"]).await });
    let wait: [&[&str]; 2] = [&["SET", "w", "1"], &["WAIT", "9", "60000"]];
    let waiting = tokio::spawn(async move { ask_all(port, &wait).await });
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}")).expect("a client");
    let mut subscribed = client.get_async_pubsub().await.expect("connects");
    subscribed.subscribe("news").await.expect("subscribes");

    deployment.servers.stop_all().await;
    let refused = eventually("a fence", || async {
        ask(port, &["SET", "a", "1"]).await.err()
    });
    let refused = refused.await;
    assert_eq!(refused.code(), Some("READONLY"), "{refused}");
    let at_fence = beside.count();

    const SET: &[&str] = &["SET", "a", "1"];
    let script = "return redis.call('SET','a','1')";
    let caught = "return redis.pcall('SET','a','1')";
    expect(port, &[SET], "READONLY").await;
    expect(port, &[SET, &["WAIT", "1", "100"]], "WAIT cannot be used").await;
    expect(port, &[&["MULTI"], SET, &["EXEC"]], "EXECABORT").await;
    expect(port, &[&["EVAL", script, "0"]], "READONLY").await;
    expect(port, &[&["EVAL", caught, "0"]], "READONLY").await;
    expect(port, &[&["LPUSH", "list", "x"]], "READONLY").await;
    expect(port, &[&["FLUSHALL"]], "READONLY").await;
    expect(port, &[&["GET", "read"]], "me").await;
    expect(
        port,
        &[&["EVAL", "return redis.call('GET','read')", "0"]],
        "me",
    )
    .await;
    // A subscriber gets only the messages published on this instance.
    expect(port, &[&["PUBLISH", "news", "old"]], "int(1)").await;
    let mut messages = subscribed.on_message();
    let heard = tokio::time::timeout(Duration::from_secs(10), messages.next());
    let heard = heard.await.expect("in time").expect("a message");
    assert_eq!(heard.get_payload::<String>().expect("text"), "old");

    // These clients were in the middle of a command when the fence came.
    let popped = short(blocked.await.expect("asked"));
    assert!(popped.contains("UNBLOCKED"), "{popped}");
    let waited = waiting.await.expect("asked").expect("answered");
    let waited = short(Ok(waited[1].clone()));
    assert!(waited.contains("UNBLOCKED"), "{waited}");
    assert_eq!(beside.count(), at_fence, "acknowledged after the fence");

    deployment.servers.start_all().await;
    load.acknowledged(300).await;
    assert!(deployment.primary().await.1 >= epoch);
    deployment.whole().await;
    deployment.nothing_lost(load).await;
    deployment.nothing_lost(beside).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn the_successor_fences_a_primary_whose_agent_is_gone() {
    let mut deployment = Deployment::with_production_timing().await;
    deployment
        .decide_by(|automation| automation.agent_grace = Millis(2_000))
        .await;
    deployment
        .policy(|policy| policy.mode = Mode::ASYNCHRONOUS)
        .await;
    let (primary, epoch) = deployment.primary().await;
    let port = deployment.port(primary);
    let connected = tokio::spawn(async move { ask(port, &["BLPOP", "list", "0"]).await });
    deployment.drop_agent(primary);
    deployment.serves_after(epoch).await;
    let ended = connected
        .await
        .expect("asked")
        .expect_err("its connection ends");
    assert!(ended.is_io_error(), "{ended}");
    expect(port, &[&["SET", "a", "1"]], "READONLY").await;
    deployment.start_agent(primary).await;
    deployment.whole().await;
    deployment.stop().await;
}
