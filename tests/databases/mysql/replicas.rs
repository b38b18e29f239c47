//! Unusable replicas: those that have broken or need a copy, and those that are far behind.

use tenure_core::failover::decision::ReplicaState;
use tenure_core::records::Cause;
use tenure_core::values::Epoch;
use testkit::mariadb::config::{KEEPER, OPERATOR};

use super::deployment::{Deployment, Plan, eventually, rounds};
use super::sessions::{Session, allow_stalls};
use super::setup::shown;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

pub async fn a_replica_whose_replication_has_broken_is_left_out_and_says_why(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let load = deployment.busy().await;
    // The agent sets `super_read_only` again at its next observation, so both statements go
    // together.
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

/// A playbook has created an account on each replica, so that both need a copy.
pub async fn two_replicas_with_errant_transactions_are_rebuilt_one_at_a_time(dialect: Dialect) {
    let deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let load = deployment.busy().await;
    let errant = match dialect {
        Dialect::MariaDb => "CREATE USER exporter",
        Dialect::MySql => "SET GLOBAL super_read_only = 0; CREATE USER exporter",
    };
    // In this order the replica that the leader would prefer asks last.
    for replica in [3, 2] {
        deployment.tell(replica, &[errant]).await;
    }
    let clients = format!("STATUS LIKE '{}'", dialect.semi_sync("clients"));
    for replica in [2, 3] {
        let is_rebuilt = async || {
            assert_ne!(
                shown(&deployment, 1, &clients).await,
                "0",
                "no replica acknowledges"
            );
            let query = "SELECT COUNT(*) FROM mysql.user WHERE User = 'exporter'";
            let found = link::ask::<u64>(deployment.address(replica), OPERATOR, query).await;
            (found.ok()? == [0]).then_some(())
        };
        deployment.until("the replica is rebuilt", is_rebuilt).await;
    }
    deployment.whole().await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_replica_that_is_being_copied_blocks_no_failover() {
    // This copy never ends.
    let agent = "backup = ['sleep', '600']\n".to_owned();
    let mut deployment = Deployment::of(Plan {
        agent,
        ..Plan::default()
    })
    .await;
    let load = deployment.busy().await;
    let (_, epoch) = deployment.primary().await;
    deployment.tell(3, &["CREATE USER exporter"]).await;
    deployment.names(3, "copying all data from").await;
    deployment.kill(1);
    assert_eq!(deployment.moved(epoch, Cause::Exited).await.to.node.0, 2);
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

/// The replica receives and acknowledges, but applies nothing.
pub async fn a_replica_that_is_far_behind_is_passed_over_or_waited_for(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    allow_stalls(&mut deployment).await;
    for _ in 0..rounds(1) {
        let load = deployment.busy().await;
        let (primary, epoch) = deployment.primary().await;
        let (late, other) = (primary % 3 + 1, (primary + 1) % 3 + 1);
        let lock = Session::stall_applier(deployment.address(late)).await;
        load.acknowledged(1_000).await;
        println!(
            "{}",
            tenure_core::values::grammar::join(&deployment.explained().await.facts, "\n")
        );
        // This fails if the session, and with it the lock, is gone.
        lock.tell("DO 0").await;
        deployment.kill(primary);
        let (successor, next) = deployment.serves_after(epoch).await;
        load.acknowledged(200).await;
        let receipt = deployment.receipt(next).await;
        let considered = &receipt.account.considered;
        let at = |node: u64| {
            let found = considered.iter().find(|candidate| candidate.node.0 == node);
            found.and_then(|candidate| candidate.position.offset())
        };
        // Received transactions count. So the late replica may be ahead of the one that has applied
        // everything.
        assert!(successor == other || at(late) > at(other), "{considered:?}");
        assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        drop(lock);
        deployment.start_store(primary);
        deployment.whole().await;
        load.acknowledged(200).await;
        deployment.nothing_lost(load).await;
        // With a backlog from this round, the other replica of the next one could be further behind
        // than the late one.
        deployment.all_alike().await;
    }
    deployment.stop().await;
}

pub async fn a_delayed_replica_follows_each_primary_and_acknowledges_nothing(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let load = deployment.busy().await;
    let delay = async |deployment: &mut Deployment, seconds: u32| {
        let change = match dialect {
            Dialect::MariaDb => format!("CHANGE MASTER TO MASTER_DELAY = {seconds}"),
            Dialect::MySql => format!("CHANGE REPLICATION SOURCE TO SOURCE_DELAY = {seconds}"),
        };
        deployment.stop_agent(3).await;
        let statements = ["STOP REPLICA", &change, "START REPLICA"];
        link::tell(deployment.address(3), OPERATOR, &statements)
            .await
            .expect("done");
        deployment.start_agent(3).await;
    };
    delay(&mut deployment, 3_600).await;
    deployment.in_sync(&[1, 2]).await;
    deployment.named("db-3 is a delayed replica").await;
    deployment.replica_is(3, ReplicaState::Reader).await;
    load.acknowledged(50).await;

    deployment.kill(1);
    assert_eq!(deployment.moved(Epoch(1), Cause::Exited).await.to.node.0, 2);
    deployment.replica_is(3, ReplicaState::Reader).await;
    let query = format!("SHOW STATUS LIKE '{}'", dialect.semi_sync("clients"));
    deployment.start_store(1);
    deployment.in_sync(&[1, 2]).await;
    let acknowledging = link::shown(deployment.address(2), OPERATOR, &query).await;
    assert_eq!(acknowledging.expect("an answer"), "1");
    load.acknowledged(50).await;

    delay(&mut deployment, 0).await;
    deployment.whole().await;
    deployment.finish(load).await;
}

pub async fn a_replica_that_applies_too_late_gets_no_reads(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    deployment
        .policy(|policy| policy.max_lag_ms = tenure_core::values::Millis(2_000))
        .await;
    let load = deployment.busy().await;
    let checks = deployment.agent(3).checks().expect("an address");
    let is_offered = async |wanted: bool| {
        let agree = async || {
            let resolved = deployment.resolved().await?;
            let logged = resolved
                .instances
                .iter()
                .find(|instance| instance.node.0 == 3)?;
            let passes = passes_check(checks).await.ok()?;
            (passes == wanted && logged.report.facts.lags != wanted).then_some(())
        };
        deployment.until("the check and the routes", agree).await;
    };
    is_offered(true).await;
    let lock = Session::open(deployment.address(3), KEEPER).await;
    lock.tell("FLUSH TABLES WITH READ LOCK").await;
    deployment.named("db-3 of mysql-server gets no reads").await;
    is_offered(false).await;
    deployment.replica_is(3, ReplicaState::InSync).await;
    drop(lock);
    is_offered(true).await;
    deployment.finish(load).await;
}

async fn passes_check(agent: std::net::SocketAddr) -> std::io::Result<bool> {
    let answer = testkit::http::get(agent, "/replica/mysql-server").await?;
    Ok(answer.status() == 200)
}

/// Runs a statement that locks a table on a replica, outside the binary log.
///
/// The statement can deadlock with parallel replication: one worker waits behind the statement, and
/// another holds the table and waits for that worker. So the statement gives up its place after a
/// second, and asks for the lock again.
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
