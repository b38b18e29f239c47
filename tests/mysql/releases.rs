//! What Tenure leaves behind must go on working without it.

use mysql_async::Row;
use tenure_core::Millis;
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::deployment::{ALL, Deployment, Load, eventually};

async fn released(dialect: Dialect) -> Deployment {
    let mut deployment = Deployment::of_store(dialect).await;
    deployment
        .decide_by(|it| it.agent_grace = Millis(600_000))
        .await;
    for node in ALL {
        deployment.stop_agent(node).await;
        deployment.release(node).await;
    }
    deployment
}

/// MySQL's receiver ends with an error if it connects again after its acknowledgements were turned off.
pub async fn a_released_replica_survives_the_loss_of_its_connection(dialect: Dialect) {
    let deployment = released(dialect).await;
    let load = Load::at(deployment.address(1));
    load.acknowledged(20).await;
    deployment.end_dumps(1).await;
    load.acknowledged(20).await;
    assert_eq!(load.lost_at(deployment.address(1)).await, [].into());
    deployment.all_alike().await;
}

/// By default MySQL gives up after ten attempts, and the agent has set the pause between them to a second.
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
