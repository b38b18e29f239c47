//! What Tenure leaves behind must go on working without it.

use testkit::mariadb::dialect::Dialect;

use super::deployment::{ALL, Deployment, Load};

/// MySQL's receiver ends with an error if it connects again after its acknowledgements were turned off.
pub async fn a_released_replica_survives_the_loss_of_its_connection(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    deployment
        .decide_by(|it| it.agent_grace = tenure_core::Millis(600_000))
        .await;
    for node in ALL {
        deployment.stop_agent(node).await;
        deployment.release(node).await;
    }
    let load = Load::at(deployment.address(1));
    load.acknowledged(20).await;
    deployment.end_dumps(1).await;
    load.acknowledged(20).await;
    assert_eq!(load.lost_at(deployment.address(1)).await, [].into());
    deployment.all_alike().await;
}
