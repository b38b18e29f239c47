//! Failed switchovers: the old primary keeps serving, and the leader says why.

use tenure_core::failover::decision::BlockerKind;
use tenure_core::values::Note;

use super::deployment::node;
use super::deployment::{Deployment, ask, service};
use crate::stores::deployment::rounds;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_switchover_is_aborted_if_the_candidate_stalls_and_refused_if_it_lags() {
    let mut deployment = Deployment::with_production_timing().await;
    let load = deployment.busy().await;
    let (primary, epoch) = deployment.primary().await;
    let candidate = primary % 3 + 1;
    let name = format!("db-{candidate}");
    // The agent has not noticed the freeze yet, and reports its last observation.
    deployment.freeze(candidate);
    let (code, why) = deployment.switchover_refused(candidate).await;
    println!("{why}");
    assert_eq!(code, BlockerKind::Aborted, "{why}");
    assert!(why.contains(&format!("{name} did not catch up")), "{why}");
    assert!(
        why.contains(&format!("db-{primary} is still the primary")),
        "{why}"
    );
    load.acknowledged(200).await;
    assert_eq!(deployment.primary().await, (primary, epoch));

    // Now the candidate does not follow. After its grace it leaves the in-sync set.
    let (code, why) = deployment.switchover_refused(candidate).await;
    println!("{why}");
    assert_eq!(code, BlockerKind::NotThatOne, "{why}");
    assert!(why.contains(&name), "{why}");
    let other = 6 - primary - candidate;
    deployment.in_sync(&[primary, other]).await;
    let (code, why) = deployment.switchover_refused(candidate).await;
    println!("{why}");
    assert_eq!(code, BlockerKind::NotThatOne, "{why}");
    load.acknowledged(200).await;
    assert_eq!(deployment.primary().await, (primary, epoch));

    deployment.thaw(candidate);
    deployment.whole().await;
    let admin = deployment.client.admin();
    let to = Some(node(candidate));
    let moved = admin.switchover(&service(), to, Note::default()).await;
    assert_eq!(moved.expect("moved").node.0, candidate);
    load.acknowledged(200).await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

/// Increments until the connection fails. Returns how often that was answered, and the failure.
async fn count_up(
    mut connection: redis::aio::MultiplexedConnection,
    pace_ms: u64,
) -> (i64, redis::RedisError) {
    let mut count = 0;
    loop {
        match redis::cmd("INCR")
            .arg("n")
            .exec_async(&mut connection)
            .await
        {
            Ok(()) => count += 1,
            Err(error) => return (count, error),
        }
        tokio::time::sleep(std::time::Duration::from_millis(pace_ms)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn plain_clients_see_only_a_close_and_no_write_is_left_in_doubt() {
    let mut deployment = Deployment::start().await;
    let mut answered = 0;
    for _ in 0..rounds(3) {
        let (primary, epoch) = deployment.primary().await;
        let mut writers = Vec::new();
        // The slow ones send their write only after the fence.
        for pace_ms in [1, 10, 20, 40] {
            let connection = testkit::redis::link::patient(deployment.address(primary)).await;
            writers.push(tokio::spawn(count_up(
                connection.expect("a connection"),
                pace_ms,
            )));
        }
        deployment.settled().await;
        let began = std::time::Instant::now();
        deployment.switchover(None).await.expect("moved");
        for writer in writers {
            let (count, error) = writer.await.expect("a writer");
            // After a second without a successor, the agent lets Redis refuse writes.
            assert!(
                error.is_io_error() || began.elapsed().as_secs() > 0,
                "{error}"
            );
            answered += count;
        }
        let (next, _) = deployment.serves_after(epoch).await;
        deployment.whole().await;
        let found = ask(deployment.port(next), &["INCRBY", "n", "0"]).await;
        assert_eq!(found.expect("a number"), redis::Value::Int(answered));
    }
    deployment.stop().await;
}
