//! Unusable replicas: one whose replication has broken, and one that is far behind.

use tenure_core::Cause;
use testkit::mariadb::config::{KEEPER, OPERATOR};

use super::deployment::{Deployment, Plan, eventually, rounds};
use super::sessions::Session;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

pub async fn a_replica_whose_replication_has_broken_is_left_out_and_says_why(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let load = deployment.busy().await;
    // The agent sets `super_read_only` again at its next observation, so both statements go together.
    let rename = |tables| match dialect {
        Dialect::MariaDb => format!("RENAME TABLE {tables}"),
        Dialect::MySql => format!("SET GLOBAL super_read_only = 0; RENAME TABLE {tables}"),
    };
    for _ in 0..rounds(1) {
        let (primary, epoch) = deployment.primary().await;
        let (broken, other) = (primary % 3 + 1, (primary + 1) % 3 + 1);
        // Make the primary's next writes fail on this replica.
        alter_replica(&deployment, broken, &rename("app.writes TO app.hidden")).await;
        deployment.left_out(broken).await;
        let said = deployment
            .until("its remark", || async {
                let said = deployment.remark(broken).await;
                said.contains("app.writes").then_some(said)
            })
            .await;
        println!("{said}");
        let (code, why) = deployment.switchover_refused(broken).await;
        println!("{code:?}: {why}");
        load.acknowledged(200).await;

        deployment.kill(primary);
        let (successor, next) = deployment.serves_after(epoch).await;
        load.acknowledged(200).await;
        let receipt = deployment.receipt(next).await;
        assert_eq!(successor, other, "the replica with all writes");
        assert_eq!(receipt.account.cause, Cause::Exited);
        assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        println!("{:?}", receipt.account.considered);
        deployment.start_store(primary);
        deployment.in_sync_at_least(&[primary, other]).await;

        let own = Session::open(deployment.address(broken), OPERATOR).await;
        own.tell("SET SESSION sql_log_bin = 0").await;
        own.tell(&rename("app.hidden TO app.writes")).await;
        deployment.whole().await;
    }
    load.acknowledged(200).await;
    deployment.finish(load).await;
}

/// The replica receives and acknowledges, but applies nothing.
pub async fn a_replica_that_is_far_behind_is_passed_over_or_waited_for(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let load = deployment.busy().await;
    for _ in 0..rounds(1) {
        let (primary, epoch) = deployment.primary().await;
        let (late, other) = (primary % 3 + 1, (primary + 1) % 3 + 1);
        let lock = Session::open(deployment.address(late), KEEPER).await;
        lock.tell("LOCK TABLES app.writes READ").await;
        load.acknowledged(1_000).await;
        println!(
            "{}",
            tenure_core::wording::join(&deployment.explained().await.facts, "\n")
        );
        deployment.kill(primary);
        let (successor, next) = deployment.serves_after(epoch).await;
        load.acknowledged(200).await;
        let receipt = deployment.receipt(next).await;
        let considered = &receipt.account.considered;
        let at = |node: u64| {
            let found = considered.iter().find(|it| it.node.0 == node);
            found.and_then(|it| it.position.offset())
        };
        // Received transactions count. So the late replica may be ahead of the one that has applied
        // everything.
        assert!(successor == other || at(late) > at(other), "{considered:?}");
        assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        drop(lock);
        deployment.start_store(primary);
        deployment.whole().await;
    }
    load.acknowledged(200).await;
    deployment.finish(load).await;
}

/// Runs a statement that locks a table on a replica, outside the binary log.
///
/// The statement can deadlock with parallel replication: one worker waits behind the statement, and another holds the
/// table and waits for that worker. So the statement gives up its place after a second, and asks for the lock again.
pub async fn alter_replica(deployment: &Deployment, node: u64, statement: &str) {
    let statements = [
        "SET SESSION sql_log_bin = 0, lock_wait_timeout = 1",
        statement,
    ];
    eventually("the statement gets its lock", async || {
        match link::tell(deployment.address(node), OPERATOR, &statements).await {
            Ok(()) => Some(()),
            Err(error) if error.to_string().contains("Lock wait timeout") => None,
            Err(error) => panic!("{statement}: {error}"),
        }
    })
    .await;
}
