//! The proxies through which clients connect are part of the health.

use super::fleet::Fleet;
use crate::nodes::programs::{Programs as _, says, status_says};
use crate::ports::rig::WAIT;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts processes"]
async fn the_loss_of_the_only_proxy_is_forecast_and_then_critical() {
    let mut fleet = Fleet::start(2, 0).await;
    let proxy = fleet.front.1;
    let grace = |settings: &mut tenure_core::records::Automation| {
        settings.agent_grace = settings.fast_lease
    };
    fleet
        .cluster
        .admin()
        .change_automation(grace)
        .await
        .expect("a setting");
    status_says(
        &fleet.cluster,
        &format!("web ok db-0, db-1 {proxy} 2 of 2 peers"),
    )
    .await;
    let is_forecast = async || {
        let forecast = fleet.cluster.tenure("what-if node lost db-999").await;
        let words = format!("clients could no longer connect to {proxy}");
        forecast.contains(&words).then_some(()).ok_or(forecast)
    };
    WAIT.until("the forecast", is_forecast)
        .await
        .expect("a forecast");

    fleet.front.0.kill().expect("it ends");
    status_says(&fleet.cluster, &format!("web unknown db-0, db-1 {proxy}")).await;
    status_says(
        &fleet.cluster,
        &format!("web unreachable db-0, db-1 {proxy}"),
    )
    .await;
    let status = fleet.cluster.tenure("status").await;
    says(&status, "CRITICAL");
    says(&status, "No proxy for web is known to serve clients");

    for server in fleet.cluster.processes().skip(1) {
        server.kill().expect("it ends");
    }
    status_says(&fleet.cluster, &format!("web unknown db-0, db-1 {proxy}")).await;
}
