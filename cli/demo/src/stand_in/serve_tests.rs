use super::*;
use std::time::Instant;

const WITHIN: Duration = Duration::from_secs(60);

/// Starts an instance on a free port.
async fn instance() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    let shared: Shared = Arc::new(watch::Sender::new(StandInState::default()));
    tokio::spawn(follow(shared.clone(), endpoint.clone()));
    tokio::spawn(serve(listener, shared));
    endpoint
}

async fn said(line: &mut StoreConnection, command: &str) -> String {
    match line.ask(command, WITHIN).await.unwrap() {
        Answer::Done(text) | Answer::Value(Some(text)) => text,
        Answer::Number(number) => number.to_string(),
        Answer::Refused(why) => format!("refused: {why}"),
        Answer::Value(None) => "nothing".to_owned(),
    }
}

/// Polls the state until it starts with `wanted`.
async fn becomes(line: &mut StoreConnection, wanted: &str) {
    let until = Instant::now() + WITHIN;
    loop {
        let reply = said(line, "STATE").await;
        if reply.starts_with(wanted) {
            return;
        }
        assert!(Instant::now() < until, "not {wanted}, but {reply}");
        sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_replica_acknowledges_takes_over_and_the_old_primary_follows() {
    let (first, second) = (instance().await, instance().await);
    let mut one = StoreConnection::connect(&first).await.unwrap();
    let mut two = StoreConnection::connect(&second).await.unwrap();
    let mut client = StoreConnection::connect(&first).await.unwrap();
    assert!(said(&mut client, "SET k 1").await.contains("READONLY"));

    said(&mut one, &format!("PROMOTE 1 1 0 {second}")).await;
    assert!(said(&mut client, "SET k 1").await.contains("NOREPLICAS"));
    said(&mut two, &format!("FOLLOW {first}")).await;
    becomes(&mut two, "linked").await;
    assert_eq!(said(&mut client, "SET k 1").await, "OK");
    assert_eq!(said(&mut client, "WAIT 1 60000").await, "1");

    // A paused write fails with READONLY when the role moves. It had no effect.
    said(&mut one, &format!("PROMOTE 1 1 3600000 {second}")).await;
    client.send(&["SET k 2"]).await.unwrap();
    assert!(
        said(&mut one, &format!("FENCE {second}"))
            .await
            .starts_with("fenced")
    );
    let refused = client.answer(WITHIN).await.unwrap();
    assert!(matches!(refused, Answer::Refused(why) if why.contains("READONLY")));

    said(&mut two, "FENCE").await;
    said(&mut two, &format!("PROMOTE 2 0 0 {first}")).await;
    let reply = said(&mut one, &format!("FOLLOW {second}")).await;
    assert!(reply.ends_with(" identical"), "{reply}");
    let mut client = StoreConnection::connect(&second).await.unwrap();
    assert_eq!(said(&mut client, "GET k").await, "1");
    assert_eq!(said(&mut client, "SET k 3").await, "OK");
    assert_eq!(said(&mut client, "WAIT 1 60000").await, "1");
    assert_eq!(said(&mut one, "GET k").await, "3");
}

#[tokio::test]
async fn a_write_that_waits_during_a_fence_is_not_acknowledged() {
    let first = instance().await;
    let mut one = StoreConnection::connect(&first).await.unwrap();
    said(&mut one, "PROMOTE 1 0 0").await;
    let mut client = StoreConnection::connect(&first).await.unwrap();
    assert_eq!(said(&mut client, "SET k 1").await, "OK");
    client.send(&["WAIT 1 60000"]).await.unwrap();
    assert!(said(&mut one, "FENCE").await.starts_with("fenced"));
    let refused = client.answer(WITHIN).await.unwrap();
    assert!(matches!(refused, Answer::Refused(why) if why.contains("FENCED")));
}

#[tokio::test]
async fn a_restarted_instance_answers_no_read() {
    let mut client = StoreConnection::connect(&instance().await).await.unwrap();
    let answer = said(&mut client, "GET k").await;
    assert!(answer.starts_with("refused: LOADING"), "{answer}");
}
