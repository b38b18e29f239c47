//! `tenure service restart`, and the limits that a standby must share with its primary.

use std::time::Duration;

use tenure_client::Error;
use tenure_client::ops::RestartView;
use tenure_core::health::Severity;
use tenure_core::records::Discard;

use super::deployment::{ALL, Deployment};

const STARTED: &str = "SELECT pg_postmaster_start_time()";

impl Deployment {
    async fn restart_all(&self) -> Result<RestartView, Error> {
        let (ops, within) = (self.client.ops(), Duration::from_secs(60));
        ops.restart(&self.service, Discard::default(), within, drop)
            .await
    }

    /// Changes `max_connections` as an operator does, and checks that the epoch moves on once.
    async fn restart_with_limit(&mut self, limit: &str) -> RestartView {
        let (_, epoch) = self.primary().await;
        for node in ALL {
            self.add_line(node, &format!("max_connections = {limit}"));
        }
        self.named("a restart is pending for max_connections").await;
        let done = self.restart_all().await.expect("every instance returns");
        for node in ALL {
            assert_eq!(
                self.ask(node, "SHOW max_connections").await,
                limit,
                "node {node}"
            );
        }
        assert_eq!(self.assignment().await.epoch, epoch.next());
        done
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_limit_is_raised_with_one_switchover() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let done = deployment.restart_with_limit("120").await;
    assert_eq!(done.restarted, ["db-2", "db-3", "db-1"]);
    deployment.judged(Severity::Ok).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_limit_is_lowered_while_the_primary_keeps_its_role() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    assert_eq!(deployment.restart_with_limit("60").await.primary, "db-1");
    load.acknowledged(50).await;
    deployment.survives_a_kill(&load).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_primary_returns_from_a_crash_although_its_file_has_a_lower_limit() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    deployment.add_line(1, "max_locks_per_transaction = 32");
    deployment.survives_a_kill(&load).await;
    deployment
        .named("a restart is pending for max_locks_per_transaction")
        .await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn an_error_in_one_file_stops_the_restart_before_it_begins() {
    let deployment = Deployment::start().await;
    deployment.settled().await;
    let started = deployment.ask(2, STARTED).await;
    deployment.admits(1, "host all all all turst").await;
    let why = deployment
        .restart_all()
        .await
        .expect_err("refused")
        .to_string();
    assert!(why.contains("line 1 of pg_hba.conf"), "{why}");
    deployment.admits(1, "").await;
    deployment.add_line(3, "work_mem = plenty");
    let why = deployment
        .restart_all()
        .await
        .expect_err("refused")
        .to_string();
    assert!(why.contains("db-3 would not start again"), "{why}");
    assert_eq!(deployment.ask(2, STARTED).await, started);
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_short_absence_of_the_agent_ends_no_session() {
    let mut deployment = Deployment::with_production_timing().await;
    let (load, before) = (deployment.busy().await, deployment.primary().await);
    let session = deployment.operator(1).await;
    deployment.drop_agent(1);
    tokio::time::sleep(Duration::from_secs(2)).await;
    deployment.start_agent(1).await;
    deployment.outlast_leases(&load, 3).await;
    session
        .batch_execute("SELECT 1")
        .await
        .expect("the same session");
    assert_eq!(deployment.primary().await, before);
    deployment.finish(load).await;
}

/// patroni/patroni#633
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_limit_with_which_no_server_starts_is_an_error_and_the_service_goes_on() {
    let deployment = Deployment::start().await;
    let load = deployment.busy().await;
    for node in ALL {
        deployment.add_line(
            node,
            "max_connections = 10\nsuperuser_reserved_connections = 10",
        );
    }
    let why = deployment
        .restart_all()
        .await
        .expect_err("it fails")
        .to_string();
    assert!(why.contains("superuser_reserved_connections"), "{why}");
    assert_eq!(deployment.ask(1, "SHOW max_connections").await, "100");
    load.acknowledged(50).await;
    deployment.finish(load).await;
}
