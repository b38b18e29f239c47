//! Switchovers with obstacles.

use tenure_core::controller::HoldCode;
use testkit::failover::moment::Moment;
use testkit::mariadb::config::{KEEPER, OPERATOR, WRITER};
use testkit::mariadb::link;

use super::sessions::Session;
use super::site::{Plan, Site, rounds};
use testkit::mariadb::dialect::Dialect;

pub async fn a_long_transaction_in_the_way_is_ended(dialect: Dialect) {
    let mut site = Site::of(Plan::on(dialect).production_timing()).await;
    let load = site.busy().await;
    for _ in 0..rounds(1) {
        let (primary, _) = site.primary().await;
        let long = Session::open(site.address(primary), WRITER).await;
        long.tell("BEGIN").await;
        long.tell("INSERT INTO app.writes (writer, number) VALUES ('long', 1)")
            .await;
        let moved = site.switchover(None).await;
        let next = moved.expect("moved past a long transaction");
        load.acknowledged(200).await;
        println!("{}", long.refused("COMMIT").await);
        site.whole().await;
        let (primary, epoch) = site.primary().await;
        assert_eq!(epoch, next);
        let there: Vec<u64> = link::ask(
            site.address(primary),
            OPERATOR,
            "SELECT number FROM app.writes WHERE writer = 'long'",
        )
        .await
        .expect("it answers");
        assert_eq!(there, [0u64; 0], "no server has the uncommitted row");
    }
    site.finish(load).await;
}

/// A backup holds the global read lock, which blocks all writes. So the primary is stuck, and is
/// moved.
pub async fn a_read_lock_in_the_way_is_ended(dialect: Dialect) {
    let mut site = Site::of(Plan::on(dialect).production_timing()).await;
    let load = site.busy().await;
    for _ in 0..rounds(1) {
        let (primary, epoch) = site.primary().await;
        let backup = Session::open(site.address(primary), KEEPER).await;
        backup.tell("FLUSH TABLES WITH READ LOCK").await;
        let (_, next) = site.serves_after(epoch).await;
        load.acknowledged(200).await;
        let receipt = site.receipt(next).await;
        println!("{:?}", receipt.account.evidence);
        assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        site.rejoined(&receipt).await;
    }
    site.finish(load).await;
}

pub async fn a_switchover_is_cancelled_if_the_candidate_does_not_catch_up(dialect: Dialect) {
    let mut site = Site::of(Plan::on(dialect).production_timing()).await;
    let load = site.busy().await;
    for _ in 0..rounds(1) {
        let (primary, epoch) = site.primary().await;
        let candidate = primary % 3 + 1;
        let begun = Moment::now();
        // The candidate receives writes but cannot apply them.
        let lock = Session::open(site.address(candidate), KEEPER).await;
        lock.tell("LOCK TABLES app.writes READ").await;
        load.acknowledged(50).await;
        let (code, why) = site.switchover_refused(candidate).await;
        println!("{code:?}: {why}");
        assert!(
            matches!(code, HoldCode::Aborted | HoldCode::NotThatOne),
            "{why}"
        );
        let name = super::site::name(candidate);
        assert!(why.contains(name.as_str()), "{why}");
        load.acknowledged(200).await;
        assert_eq!(site.primary().await, (primary, epoch));
        assert_eq!(
            load.unknown_since(begun),
            0,
            "a client that waits sees no commit fail"
        );
        drop(lock);
        site.whole().await;
        super::site::eventually("the switchover", || async {
            site.switchover(Some(candidate)).await.ok()
        })
        .await;
        load.acknowledged(200).await;
        site.whole().await;
    }
    site.finish(load).await;
}
