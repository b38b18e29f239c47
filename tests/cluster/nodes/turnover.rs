//! Processes that come and go.

use tenure_client::{Client, NodeError};
use tenure_core::access::AccessRole;
use testkit::cluster::{Cluster, Options, Timing};

use super::library::{join, lease_of};
use super::programs::{Programs as _, WAIT, says, soon, start};
use crate::simulated::in_process;

/// Waits until only the lone server is worth a warning.
async fn is_calm(cluster: &Cluster) {
    let look = async || {
        let findings = cluster.findings().await;
        if findings.lines().count() == 1 {
            Ok(())
        } else {
            Err(findings)
        }
    };
    WAIT.until("no warning", look).await.expect("no warning");
}

async fn shared_client(cluster: &Cluster) -> Client {
    let credentials = cluster
        .admin()
        .credentials_for(AccessRole::Service, "pods", &["cron"])
        .await;
    let options = Timing::Relaxed
        .client_options()
        .with_credentials(credentials.expect("a credentials file"));
    Client::new(cluster.endpoints(), options).expect("a client")
}

#[test]
fn a_clean_exit_is_recorded_and_leaves_no_warning() {
    in_process(async || {
        let cluster = start(Options::servers(1)).await;
        let a = join(&cluster, "a").await;
        let _held = lease_of(&a).await;
        let (_b, c) = (join(&cluster, "b").await, join(&cluster, "c").await);
        cluster.settled("cron", 3).await;
        c.leave().await;
        let is_recorded = async || {
            cluster
                .tenure("history")
                .await
                .contains("node c left after a clean exit")
                .then_some(())
        };
        WAIT.eventually("the entry", is_recorded).await;
        is_calm(&cluster).await;
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn processes_with_new_names_share_one_login_and_leave_nothing_behind() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let client = shared_client(&cluster).await;
    let pod = async |number: u32| {
        soon(
            "a join",
            client
                .node(&format!("pod-{number}"))
                .instance("cron")
                .join(),
        )
        .await
    };
    let mut primary = pod(0).await.expect("it joins");
    let mut lease = lease_of(&primary).await;
    assert!(matches!(pod(0).await, Err(NodeError::Taken(_))));
    assert!(lease.is_valid());
    for number in 1..=10 {
        let next = pod(number).await.expect("it joins");
        cluster.settled("cron", 2).await;
        drop(lease);
        ((), lease) = tokio::join!(primary.leave(), lease_of(&next));
        primary = next;
    }
    pod(11).await.expect("it joins").leave().await;
    let standby = pod(11).await.expect("a name may come back");
    let are_removed =
        async || (cluster.tenure("node list").await.matches("pod-").count() == 2).then_some(());
    WAIT.eventually("the removals", are_removed).await;
    is_calm(&cluster).await;

    says(cluster.tenure("access revoke user pods").await, "pod-10");
    cluster.tenure("access revoke user pods --now").await;
    says(soon("its end", standby.ended()).await, "revoked");
    soon("the end of the lease", lease.lost()).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_crash_loop_backs_off() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let node = join(&cluster, "a").await;
    let crash_for_ever = async {
        loop {
            let lease = lease_of(&node).await;
            assert!(lease.epoch().0 < 10, "nothing slows the loop down");
            node.set_failing("cron", Some("it has crashed"))
                .expect("it has that instance");
            drop(lease);
            node.set_failing("cron", None)
                .expect("it has that instance");
        }
    };
    let is_slowed = async || {
        cluster
            .findings()
            .await
            .contains("times in a row")
            .then_some(())
    };
    tokio::select! {
        () = crash_for_ever => {}
        () = WAIT.eventually("the pause", is_slowed) => {}
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_clean_restart_is_no_failover_and_blocks_none() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let first = join(&cluster, "a").await;
    drop(lease_of(&first).await);
    first.leave().await;
    let a = cluster
        .run(
            &testkit::failover::network::Host::LOOPBACK,
            "a",
            "echo $PPID > keeper; exec sleep 999",
        )
        .await;
    cluster.settled("cron", 1).await;
    let b = join(&cluster, "b").await;
    cluster.settled("cron", 2).await;
    is_calm(&cluster).await;

    b.leave().await;
    let has_left = async || {
        cluster
            .tenure("history")
            .await
            .contains("node b left")
            .then_some(())
    };
    WAIT.eventually("the entry", has_left).await;
    a.freeze().expect("a signal");
    let keeper =
        rustix::process::Pid::from_raw(cluster.read("keeper").trim().parse().expect("a number"));
    rustix::process::kill_process(keeper.expect("an id"), rustix::process::Signal::KILL)
        .expect("a signal");
    assert!(lease_of(&join(&cluster, "b").await).await.epoch().0 > 2);
}
