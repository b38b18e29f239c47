//! What Tenure leaves behind must go on working without it.

use mysql_async::Row;
use tenure_core::values::Millis;
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::deployment::{ALL, Deployment, Load, eventually};

async fn release(deployment: &mut Deployment, nodes: &[u64]) {
    deployment
        .decide_by(|automation| automation.agent_grace = Millis(600_000))
        .await;
    for node in nodes {
        deployment.stop_agent(*node).await;
        deployment.release(*node).await;
    }
}

async fn released(dialect: Dialect) -> Deployment {
    let mut deployment = Deployment::of_store(dialect).await;
    release(&mut deployment, &ALL).await;
    deployment
}

async fn count(deployment: &Deployment, node: u64, rows: &str) -> u64 {
    let query = format!("SELECT COUNT(*) FROM {rows}");
    let counts = link::ask(deployment.address(node), OPERATOR, &query).await;
    counts.expect("it answers")[0]
}

async fn writes_reach_every_instance(deployment: &Deployment) {
    let load = Load::at(deployment.address(1));
    load.acknowledged(50).await;
    assert_eq!(load.lost_at(deployment.address(1)).await, [].into());
    deployment.all_alike().await;
}

/// The first step of a replica's release stops its replication. Its agent takes over again if a
/// later step fails.
pub async fn a_replica_whose_release_was_interrupted_can_leave_after_the_other(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    release(&mut deployment, &[1]).await;
    deployment.stop_agent(3).await;
    let stopped = link::tell(deployment.address(3), OPERATOR, &["STOP REPLICA"]).await;
    stopped.expect("stopped");
    let dumps = "information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
    eventually("one replica", async || {
        (count(&deployment, 1, dumps).await == 1).then_some(())
    })
    .await;
    release(&mut deployment, &[2]).await;

    deployment.start_agent(3).await;
    writes_reach_every_instance(&deployment).await;
    release(&mut deployment, &[3]).await;
    for node in ALL {
        let accounts = match (dialect, node) {
            (Dialect::MySql, 2 | 3) => {
                "mysql.user WHERE User LIKE 'tenure-%' OR (User = 'tenure' AND account_locked = 'N')"
            }
            _ => "mysql.user WHERE User LIKE 'tenure%'",
        };
        assert_eq!(count(&deployment, node, accounts).await, 0, "at {node}");
    }
}

/// A replica's former settings need not fit the primary's, because roles change, and an agent can
/// lose its journal.
pub async fn released_replicas_acknowledge_if_their_primary_waits(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    release(&mut deployment, &[1]).await;
    let source = match dialect {
        Dialect::MariaDb => "rpl_semi_sync_master",
        Dialect::MySql => "rpl_semi_sync_source",
    };
    let wait = format!("SET GLOBAL {source}_timeout = 3600000, GLOBAL {source}_enabled = 1");
    let waits = link::tell(deployment.address(1), OPERATOR, &[&wait]).await;
    waits.expect("it waits for a replica");
    release(&mut deployment, &[2, 3]).await;
    writes_reach_every_instance(&deployment).await;
}

/// MySQL's receiver ends with an error if it connects again after its acknowledgements were turned
/// off.
pub async fn a_released_replica_survives_the_loss_of_its_connection(dialect: Dialect) {
    let deployment = released(dialect).await;
    let load = Load::at(deployment.address(1));
    load.acknowledged(20).await;
    deployment.end_dumps(1).await;
    load.acknowledged(20).await;
    assert_eq!(load.lost_at(deployment.address(1)).await, [].into());
    deployment.all_alike().await;
}

/// By default MySQL gives up after ten attempts, and the agent has set the pause between them to a
/// second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn a_released_replica_of_mysql_waits_for_a_primary_that_is_down() {
    let mut deployment = released(Dialect::MySql).await;
    deployment.kill(1);
    let twelfth_attempt = async || {
        let status = link::ask::<Row>(deployment.address(2), OPERATOR, "SHOW REPLICA STATUS");
        let status = status.await.ok()?.pop()?;
        let error: String = status.get("Last_IO_Error")?;
        let receiver: String = status.get("Replica_IO_Running")?;
        assert_ne!(receiver, "No", "it has given up: {error}");
        let (_, rest) = error.split_once("attempt ")?;
        let attempt: u32 = rest.split_once('/')?.0.parse().ok()?;
        (attempt >= 12).then_some(())
    };
    eventually("a twelfth attempt", twelfth_attempt).await;
}
