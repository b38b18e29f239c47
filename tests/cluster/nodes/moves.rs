//! A planned move waits for the program, and a program that does not work is replaced.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tenure_core::records::{FenceProof, Policy, PrimaryPolicy};
use tenure_core::values::{Millis, Note};
use testkit::cluster::{Cluster, Options};
use testkit::failover::network::Host;

use super::library::{join, lease_of};
use super::programs::{Programs as _, WAIT, says, soon, start};

async fn move_role(cluster: &Cluster) -> FenceProof {
    let moved = cluster
        .client()
        .admin()
        .switchover("cron", None, Note::default())
        .await;
    moved
        .expect("it moves")
        .receipt
        .expect("a receipt")
        .account
        .fence
}

/// The kernel's file lock tells whether two programs run at once.
async fn move_a_slow_program(seconds_to_stop: u32, moves: usize) {
    let cluster = start(Options::servers(1).production_timing()).await;
    let script = format!(
        "exec 9> lock; flock -n 9 || echo doubled >> events
        trap 'sleep {seconds_to_stop}; echo stopped >> events; exit' TERM; echo started >> events; sleep 9999 & wait"
    );
    let _a = cluster.run(&Host::LOOPBACK, "a", &script).await;
    let _b = cluster.run(&Host::LOOPBACK, "b", &script).await;
    for done in 0..=moves {
        let has_started =
            async || (cluster.read("events").matches("started").count() > done).then_some(());
        WAIT.eventually("a start", has_started).await;
        assert_eq!(
            cluster.read("events"),
            "started\nstopped\n".repeat(done) + "started\n"
        );
        cluster.settled("cron", 2).await;
        if done < moves {
            assert_eq!(move_role(&cluster).await, FenceProof::Confirmed);
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_program_that_needs_three_leases_to_stop_gets_them() {
    move_a_slow_program(3, 2).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_program_that_takes_twenty_seconds_to_stop_moves_fifty_times() {
    move_a_slow_program(20, 50).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_receipt_says_when_a_lease_has_run_out() {
    let cluster = Cluster::start(Options::servers(1).production_timing())
        .await
        .expect("a cluster");
    let policy = PrimaryPolicy {
        stop_timeout_ms: Millis(2_000),
        ..PrimaryPolicy::stateless()
    };
    cluster.add_service("cron", Policy::Primary(policy)).await;
    let library = join(&cluster, "library").await;
    let kept = lease_of(&library).await;
    let _deaf = cluster
        .run(
            &Host::LOOPBACK,
            "wrapper",
            "trap '' TERM; echo started > events; exec sleep 999",
        )
        .await;
    cluster.settled("cron", 2).await;
    assert_eq!(move_role(&cluster).await, FenceProof::LeaseRanOut);
    assert!(kept.remaining().is_zero());

    WAIT.eventually("a start", async || {
        cluster.read("events").contains("started").then_some(())
    })
    .await;
    cluster.settled("cron", 2).await;
    let (fence, _next) = tokio::join!(move_role(&cluster), lease_of(&library));
    assert_eq!(fence, FenceProof::LeaseRanOut);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_leaves_keeps_its_lease_until_it_is_dropped() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let a = join(&cluster, "a").await;
    let held = lease_of(&a).await;
    let b = join(&cluster, "b").await;
    cluster.settled("cron", 2).await;
    let wind_down = async {
        soon("the request to stop", held.lost()).await;
        let three_leases = tokio::time::timeout(Duration::from_secs(3), b.next_lease("cron")).await;
        assert!(three_leases.is_err() && !held.remaining().is_zero());
        drop(held);
        lease_of(&b).await
    };
    assert!(tokio::join!(a.leave(), wind_down).1.is_valid());
}

#[tokio::test]
#[ignore = "slow"]
async fn a_program_that_is_never_ready_or_hangs_is_replaced() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let script = "echo $$ > pid; test $TENURE_EPOCH = 1 || touch ready; exec sleep 999";
    let args = [
        "run",
        "cron",
        "--check",
        "test -e ready",
        "--start-timeout",
        "2s",
        "--fail-after",
        "1s",
        "--",
        "sh",
        "-c",
        script,
    ];
    let mut wrappers = Vec::new();
    for node in ["a", "b"] {
        let credentials = cluster.node_credentials(node, "cron").await;
        wrappers.push(cluster.spawn(&Host::LOOPBACK, node, credentials, cluster.program(), &args));
    }
    let is_replaced = async |why: &str| {
        WAIT.eventually(why, async || {
            cluster
                .tenure("receipts cron")
                .await
                .contains(why)
                .then_some(())
        })
        .await;
        cluster.settled("cron", 2).await.0
    };
    let second = is_replaced("was not ready within").await;
    std::fs::remove_file(cluster.dir().join("ready")).expect("the file");
    assert_ne!(is_replaced("has failed its check").await, second);
    let program = Pid::from_raw(cluster.read("pid").trim().parse().expect("a number"));
    kill_process(program.expect("an id"), Signal::STOP).expect("a signal");
    assert_eq!(is_replaced("is suspended").await, second);
    says(cluster.findings().await, "is suspended");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_check_that_hangs_leaves_no_process_behind() {
    let cluster = start(Options::servers(1)).await;
    // Only the first check hangs. The later ones pass once its lock is free.
    let check = "mkdir first && timeout 999 flock lock sleep 999; flock -n lock true";
    let args = [
        "run",
        "cron",
        "--check",
        check,
        "--start-timeout",
        "1h",
        "--",
        "sleep",
        "999",
    ];
    let credentials = cluster.node_credentials("a", "cron").await;
    let _wrapper = cluster.spawn(&Host::LOOPBACK, "a", credentials, cluster.program(), &args);
    assert_eq!(cluster.settled("cron", 1).await.1, 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_program_is_not_checked_after_any_signal_to_stop() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let credentials = cluster.node_credentials("a", "cron").await;
    let script = "trap 'trap - TERM; rm ready; sleep 4; exit 0' TERM INT QUIT; touch ready; sleep 999 & wait";
    let args = [
        "run",
        "cron",
        "--check",
        "test -e ready",
        "--fail-after",
        "1s",
        "--",
        "sh",
        "-c",
        script,
    ];
    for signal in [Signal::TERM, Signal::INT, Signal::QUIT] {
        let mut wrapper = cluster.spawn(
            &Host::LOOPBACK,
            "a",
            credentials.clone(),
            cluster.program(),
            &args,
        );
        cluster.settled("cron", 1).await;
        let pid = wrapper
            .pid()
            .and_then(|pid| Pid::from_raw(pid.cast_signed()));
        kill_process(pid.expect("it runs"), signal).expect("a signal");
        says(
            WAIT.eventually("the exit", async || wrapper.check().err())
                .await,
            "exit status: 0",
        );
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_program_that_outlives_sigquit_is_checked_again() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let credentials = cluster.node_credentials("a", "cron").await;
    let script = "trap 'touch hangs; exec sleep 999' QUIT; touch ready; sleep 999 & wait";
    let mut args = Vec::from_iter("run cron --start-timeout 5s --fail-after 1s --check".split(' '));
    args.extend(["test -e ready -a ! -e hangs", "--", "sh", "-c", script]);
    let mut wrapper = cluster.spawn(&Host::LOOPBACK, "a", credentials, cluster.program(), &args);
    cluster.settled("cron", 1).await;
    let pid = wrapper
        .pid()
        .and_then(|pid| Pid::from_raw(pid.cast_signed()));
    kill_process(pid.expect("it runs"), Signal::QUIT).expect("a signal");
    WAIT.eventually("the exit", async || wrapper.check().err())
        .await;
    says(wrapper.log(), "has failed its check");
}
