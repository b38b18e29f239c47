//! Switchovers with obstacles.

use std::time::Duration;

use tenure_core::failover::decision::BlockerKind;
use testkit::failover::moment::Moment;
use testkit::mariadb::config::{AGENT, KEEPER, OPERATOR, WRITER};
use testkit::mariadb::link;

use super::deployment::{Deployment, Plan, rounds};
use super::sessions::{Session, allow_stalls};
use testkit::mariadb::dialect::Dialect;

pub async fn a_long_transaction_in_the_way_is_ended(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let load = deployment.busy().await;
    for _ in 0..rounds(1) {
        let (primary, _) = deployment.primary().await;
        let long = Session::open(deployment.address(primary), WRITER).await;
        long.tell("BEGIN").await;
        long.tell("INSERT INTO app.writes (writer, number) VALUES ('long', 1)")
            .await;
        let moved = deployment.switchover(None).await;
        let next = moved.expect("moved past a long transaction");
        load.acknowledged(200).await;
        println!("{}", long.refused("COMMIT").await);
        deployment.whole().await;
        let (primary, epoch) = deployment.primary().await;
        assert_eq!(epoch, next);
        let there: Vec<u64> = link::ask(
            deployment.address(primary),
            OPERATOR,
            "SELECT number FROM app.writes WHERE writer = 'long'",
        )
        .await
        .expect("it answers");
        assert_eq!(there, [0u64; 0], "no server has the uncommitted row");
    }
    deployment.finish(load).await;
}

/// A backup holds the global read lock, which blocks all writes. So the primary is stuck, and is
/// moved.
pub async fn a_read_lock_in_the_way_is_ended(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let load = deployment.busy().await;
    for _ in 0..rounds(1) {
        let (primary, epoch) = deployment.primary().await;
        let backup = Session::open(deployment.address(primary), KEEPER).await;
        backup.tell("FLUSH TABLES WITH READ LOCK").await;
        let (_, next) = deployment.serves_after(epoch).await;
        load.acknowledged(200).await;
        let receipt = deployment.receipt(next).await;
        println!("{:?}", receipt.account.evidence);
        assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        deployment.rejoined(&receipt).await;
    }
    deployment.finish(load).await;
}

pub async fn a_switchover_is_cancelled_if_the_candidate_does_not_catch_up(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    allow_stalls(&mut deployment).await;
    let load = deployment.busy().await;
    for _ in 0..rounds(1) {
        let (primary, epoch) = deployment.primary().await;
        let candidate = primary % 3 + 1;
        let begun = Moment::now();
        let lock = Session::stall_applier(deployment.address(candidate)).await;
        load.acknowledged(50).await;
        let (code, why) = deployment.switchover_refused(candidate).await;
        println!("{code:?}: {why}");
        assert!(
            matches!(code, BlockerKind::Aborted | BlockerKind::NotThatOne),
            "{why}"
        );
        let name = super::deployment::name(candidate);
        assert!(why.contains(name.as_str()), "{why}");
        load.acknowledged(200).await;
        assert_eq!(deployment.primary().await, (primary, epoch));
        assert_eq!(
            load.unknown_since(begun),
            0,
            "a client that waits sees no commit fail"
        );
        drop(lock);
        deployment.whole().await;
        deployment.switchover_when_possible(Some(candidate)).await;
        load.acknowledged(200).await;
        deployment.whole().await;
    }
    deployment.finish(load).await;
}

/// A pool that has cached the address reconnects to the former primary, and would stay there for
/// ever.
pub async fn a_former_primary_disconnects_its_applications_twice(dialect: Dialect) {
    const ADDRESS_CACHED_FOR: Duration = Duration::from_secs(10);
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let (former, _) = deployment.primary().await;
    let address = deployment.address(former);
    let first = Session::open(address, KEEPER).await;
    let load = deployment.busy().await;
    deployment.switchover(None).await.expect("moved");
    first.closed().await;

    // A client that came back at once could still be caught by the first disconnection.
    load.goes_on_for(ADDRESS_CACHED_FOR).await;
    let second = Session::open(address, KEEPER).await;
    let spared = Session::open(address, AGENT).await;
    second.closed().await;
    load.acknowledged(200).await;
    spared.tell("DO 0").await;
    deployment.finish(load).await;
}
