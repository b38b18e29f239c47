//! The agent repairs what would stop writes after a failover, or the forecast says no.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use testkit::postgres::config::{ADMISSIONS, OPERATOR};
use testkit::postgres::link;

use super::deployment::Deployment;
use crate::stores::deployment::node;

impl Deployment {
    /// Waits until the forecast for the loss of node 1 is this.
    async fn survives_loss_of_first(&self, wanted: bool) {
        let is_so = async || {
            let (_, forecasts) = self.client.admin().what_if_lost(&node(1)).await.ok()?;
            (forecasts.first()?.decision.is_ok() == wanted).then_some(())
        };
        self.until("the forecast", is_so).await;
    }

    pub async fn admits(&self, node: u64, first_line: &str) {
        let text = format!("{first_line}\n{ADMISSIONS}");
        fs::write(self.data(node).join("pg_hba.conf"), text).expect("written");
        self.tell(node, &["SELECT pg_reload_conf()"]).await;
    }
}

/// EnterpriseDB/repmgr#540
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_paused_replay_stops_no_commit_after_a_failover() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    for standby in [2, 3] {
        deployment
            .tell(standby, &["SELECT pg_wal_replay_pause()"])
            .await;
    }
    let (_, epoch) = deployment.primary().await;
    deployment.kill(1);
    let (next, _) = deployment.serves_after(epoch).await;
    load.acknowledged(100).await;
    deployment.start_store(1);
    deployment.all_stream_from(next).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn the_forecast_says_no_while_a_possible_successor_admits_no_standby() {
    let deployment = Deployment::start().await;
    deployment.settled().await;
    deployment.survives_loss_of_first(true).await;
    deployment
        .admits(3, "host replication all all reject")
        .await;
    deployment.survives_loss_of_first(false).await;
    deployment.admits(3, "").await;
    deployment.survives_loss_of_first(true).await;
    deployment.stop().await;
}

/// hapostgres/pg_auto_failover#341
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_primary_that_is_too_damaged_for_a_login_is_replaced() {
    let mut deployment = Deployment::with_production_timing().await;
    let (load, (_, epoch)) = (deployment.busy().await, deployment.primary().await);
    let map = deployment.data(1).join("global/pg_filenode.map");
    fs::set_permissions(&map, Permissions::from_mode(0o000)).expect("changed");
    let (next, _) = deployment.serves_after(epoch).await;
    load.acknowledged(100).await;
    fs::set_permissions(&map, Permissions::from_mode(0o600)).expect("changed");
    deployment.all_stream_from(next).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn the_forecast_says_no_while_a_possible_successor_has_no_connection_to_spare() {
    let deployment = Deployment::start().await;
    deployment.settled().await;
    deployment.survives_loss_of_first(true).await;
    let mut sessions = Vec::new();
    let is_full = async || {
        while let Ok(session) = link::connect(deployment.address(3), OPERATOR).await {
            sessions.push(session);
        }
        let (_, forecasts) = deployment
            .client
            .admin()
            .what_if_lost(&node(1))
            .await
            .ok()?;
        forecasts.first()?.decision.is_err().then_some(())
    };
    deployment.until("the forecast", is_full).await;
    drop(sessions);
    deployment.survives_loss_of_first(true).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn the_forecast_says_no_while_the_agents_have_a_former_password() {
    let deployment = Deployment::start().await;
    deployment.settled().await;
    deployment.survives_loss_of_first(true).await;
    let query = "SELECT rolpassword FROM pg_authid WHERE rolname = 'tenure'";
    let former = deployment.ask(1, query).await;
    for (password, survives) in [("another", false), (&former, true)] {
        let change = format!("ALTER ROLE tenure PASSWORD '{password}'");
        deployment.tell(1, &[&change]).await;
        deployment.survives_loss_of_first(survives).await;
    }
    deployment.stop().await;
}
