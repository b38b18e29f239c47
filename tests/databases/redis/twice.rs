//! Two failovers in quick succession. The second depends on the in-sync set that the first left.

use tenure_core::failover::decision::{Blocker, BlockerKind, ProofGap};
use tenure_core::records::{Cause, Completeness};
use tenure_core::values::NodeId;

use super::deployment::ask;
use super::deployment::{DURABLE, Deployment, Plan, eventually};

/// The third instance provably has every write, and takes over. It acknowledges nothing until a
/// replica follows it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn the_last_of_three_takes_over_when_it_was_in_sync_and_waits_for_another() {
    let mut deployment = Deployment::of(Plan::with(DURABLE)).await;
    let load = deployment.busy().await;
    let (first, epoch) = deployment.primary().await;
    deployment.kill(first);
    let (second, next) = deployment.serves_after(epoch).await;
    let third = 6 - first - second;
    deployment.in_sync_at_least(&[second, third]).await;
    load.acknowledged(50).await;
    deployment.kill(second);
    let (last, latest) = deployment.serves_after(next).await;
    assert_eq!(last, third);
    let receipt = deployment.receipt(latest).await;
    assert_eq!(receipt.account.cause, Cause::Exited);
    let Completeness::Proven { heard } = &receipt.account.completeness else {
        panic!("{receipt:?}");
    };
    assert!(heard.contains(&NodeId(third)), "{heard:?}");
    // Without a replica, Redis itself refuses the write.
    let refused = ask(deployment.port(third), &["SET", "alone", "1"]).await;
    let refused = refused.expect_err("a write without a replica");
    assert_eq!(refused.code(), Some("NOREPLICAS"), "{refused}");
    deployment.start_store(first);
    deployment.in_sync_at_least(&[first, third]).await;
    load.acknowledged(200).await;
    deployment.start_store(second);
    deployment.whole().await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

/// The second primary is killed as soon as it serves. The third instance may take over if it had
/// the same position at the first failover. Otherwise the service is held.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_successor_that_is_killed_as_soon_as_it_serves_is_replaced_without_loss_or_held() {
    let mut deployment = Deployment::of(Plan::with(DURABLE)).await;
    let load = deployment.busy().await;
    let (first, epoch) = deployment.primary().await;
    deployment.kill(first);
    let (second, next) = deployment.serves_after(epoch).await;
    deployment.kill(second);
    let third = 6 - first - second;
    let at_kill = deployment.assignment().await;
    let moved = eventually("a move or a blocker", || async {
        let blocked = deployment.explained().await.decision.err();
        let blocked = blocked.is_some_and(|blocker| blocker.kind() == BlockerKind::NotProven);
        let moved = deployment.assignment().await.epoch > next;
        (blocked || moved).then_some(moved)
    })
    .await;
    let in_sync = at_kill.in_sync.contains(&NodeId(third));
    println!("the third one was in sync: {in_sync}; it took over: {moved}");
    assert!(moved || !in_sync, "{:?}", deployment.explained().await);
    if moved {
        let (last, latest) = deployment.serves_after(next).await;
        assert_eq!(last, third);
        let receipt = deployment.receipt(latest).await;
        assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        deployment.start_store(first);
        deployment.start_store(second);
        deployment.whole().await;
        load.acknowledged(200).await;
        deployment.nothing_lost(load).await;
    } else {
        assert_eq!(
            deployment.assignment().await.epoch,
            next,
            "nobody was promoted"
        );
    }
    deployment.stop().await;
}

/// An answer from one of two acknowledging replicas is not enough: either may have writes that the
/// other lacks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_failover_waits_for_both_acknowledging_replicas() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let (first, epoch) = deployment.primary().await;
    let away = first % 3 + 1;
    deployment.freeze(away);
    load.acknowledged(50).await;
    deployment.kill(first);
    let blocker = deployment
        .blocked(|blocker| blocker.kind() == BlockerKind::NotProven)
        .await;
    println!("{blocker}");
    let Blocker::NotProven {
        gap:
            ProofGap::TooFewHeard {
                heard: 1,
                members: 2,
                missing,
                ..
            },
        ..
    } = &blocker
    else {
        panic!("{blocker:?}");
    };
    assert_eq!(missing[0].node.as_str(), format!("db-{away}"), "{blocker}");
    assert_eq!(
        deployment.assignment().await.epoch,
        epoch,
        "nobody was promoted"
    );
    deployment.thaw(away);
    let (_, next) = deployment.serves_after(epoch).await;
    let receipt = deployment.receipt(next).await;
    assert_eq!(receipt.account.cause, Cause::Exited);
    assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
    deployment.start_store(first);
    deployment.whole().await;
    load.acknowledged(200).await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

/// The first primary is back in sync before the second dies. So either remaining instance may take
/// over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn an_old_primary_that_returned_in_time_counts_again() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    for _ in 0..2 {
        let (first, epoch) = deployment.primary().await;
        deployment.kill(first);
        let (second, next) = deployment.serves_after(epoch).await;
        deployment.start_store(first);
        deployment.whole().await;
        deployment.kill(second);
        let (_, latest) = deployment.serves_after(next).await;
        let receipt = deployment.receipt(latest).await;
        let Completeness::Proven { heard } = &receipt.account.completeness else {
            panic!("{receipt:?}");
        };
        assert!(heard.contains(&NodeId(first)), "{heard:?}");
        load.acknowledged(200).await;
        deployment.start_store(second);
        deployment.whole().await;
    }
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}
