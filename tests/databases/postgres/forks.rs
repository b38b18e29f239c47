//! A standby whose link breaks just after a promotion has only a part of the new timeline's first
//! segment. That part must not hide the commits that it has from the timeline before.

use tenure_client::ReseedOptions;
use testkit::postgres::config::Version;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::{TcpListener, TcpStream};

use super::deployment::{Deployment, Plan};
use crate::stores::deployment::node;

/// The standby gets the segment of the fork once for each timeline, and this ends halfway through
/// the second time.
const RELAYED_BYTES: u64 = 950_000;
const BEFORE_FORK: &str = "SELECT pg_logical_emit_message(true, 'test', repeat('x', 600000))";
const HAS_LATEST_COMMIT: &str = "SELECT count(*) FROM pg_class WHERE relname = 'latest'";

/// Node 2 is the new primary, and the stream of node 3 has ended before the fork. The agent of node
/// 3 is away.
async fn with_partial_segment(postgres: Version) -> Deployment {
    let mut deployment = Deployment::of(Plan::on_postgres(postgres)).await;
    deployment.next_segment(1).await;
    deployment
        .tell(1, &[BEFORE_FORK, "CREATE TABLE latest ()"])
        .await;
    deployment.shows(3, HAS_LATEST_COMMIT, "1").await;
    deployment.stop_agent(3).await;
    let conninfo = deployment.ask(3, "SHOW primary_conninfo").await;
    deployment.set(3, "primary_conninfo", "").await;
    deployment.set(3, "primary_slot_name", "").await;
    deployment.switchover_when_possible(Some(2)).await;

    let relay = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = relay.local_addr().expect("an address").port();
    // The last value of a key counts.
    let relayed = format!("{conninfo} host=127.0.0.1 port={port}");
    deployment.set(3, "primary_conninfo", &relayed).await;
    let primary = deployment.address(2);
    tokio::spawn(async move {
        let (mut standby, _) = relay.accept().await?;
        let mut primary = TcpStream::connect(primary).await?;
        let ((mut from_standby, mut to_standby), (from_primary, mut to_primary)) =
            (standby.split(), primary.split());
        let mut beginning = from_primary.take(RELAYED_BYTES);
        let down = async {
            copy(&mut beginning, &mut to_standby).await?;
            // To close the socket with unread replies would reset it, and drop what was sent.
            to_standby.shutdown().await
        };
        tokio::try_join!(down, copy(&mut from_standby, &mut to_primary))
    });
    let has_ended_early = "SELECT (pg_last_wal_receive_lsn() < pg_last_wal_replay_lsn()
        AND EXISTS (SELECT FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$' AND name LIKE timeline || '%')
        AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver))::int
        FROM left((SELECT max(name) FROM pg_ls_waldir() WHERE name LIKE '%.history'), 8) timeline";
    deployment.shows(3, has_ended_early, "1").await;
    deployment
}

/// Only node 3 is left, and an operator goes on with its data.
async fn keeps_its_commits_as_primary(mut deployment: Deployment) {
    for lost in [1, 2] {
        deployment.drop_agent(lost);
        deployment.kill(lost);
    }
    deployment.start_agent(3).await;
    let promote = async || {
        let mut options = ReseedOptions::default();
        options.fenced = true;
        let admin = deployment.client.admin();
        admin
            .reseed(&deployment.service, &node(3), options)
            .await
            .ok()
    };
    deployment.until("a new primary", promote).await;
    deployment.shows(3, "SELECT pg_is_in_recovery()", "f").await;
    assert_eq!(deployment.ask(3, HAS_LATEST_COMMIT).await, "1");
    let log = deployment.stores[&3].log();
    assert!(!log.contains("PANIC"), "{log}");
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn such_a_standby_is_promoted_with_all_its_commits() {
    keeps_its_commits_as_primary(with_partial_segment(Plan::default().postgres).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgresql-18"]
async fn such_a_standby_of_version_18_is_too() {
    keeps_its_commits_as_primary(with_partial_segment(Version::V18).await).await;
}

/// At boot, the server starts without its agent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn such_a_standby_gets_its_commits_back_after_a_restart() {
    let mut deployment = with_partial_segment(Plan::default().postgres).await;
    deployment.set(3, "primary_conninfo", "").await;
    deployment.restart_store(3);
    let waits = "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'";
    deployment
        .shows(3, waits, "RecoveryRetrieveRetryInterval")
        .await;
    assert_eq!(deployment.ask(3, HAS_LATEST_COMMIT).await, "0");
    keeps_its_commits_as_primary(deployment).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn such_a_standby_follows_again_after_a_restart() {
    let mut deployment = with_partial_segment(Plan::default().postgres).await;
    deployment.restart_store(3);
    deployment.start_agent(3).await;
    deployment.all_stream_from(2).await;
    deployment.shows(3, HAS_LATEST_COMMIT, "1").await;
    deployment.stop().await;
}
