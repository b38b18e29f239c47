//! `tenure run --warm`: what counts as a standby, and that nothing passes the gate without an
//! epoch.

use rustix::process::{Pid, Signal, kill_process};
use testkit::cluster::{Cluster, Options};
use testkit::failover::network::Host;
use testkit::process::Process;

use super::programs::{Programs as _, WAIT, probe_says, says, start, status_says};

const HERE: &Host = &Host::LOOPBACK;

/// It warms up once the file `go` exists. It is careless, and works after any read.
const PROGRAM: &str = r#"
until [ -e go ]; do sleep 0.02; done
echo $$ $PPID > pids
read -r epoch < "$TENURE_GATE"
echo "works in epoch $epoch" >> work
exec sleep 999"#;

async fn warm(cluster: &Cluster, node: &str, option: &str, script: &str) -> Process {
    let words = ["--warm", "--check=true", option, "--", "bash", "-c", script];
    cluster.run_with(HERE, node, "cron", &words).await
}

fn send(process: &str, signal: Signal) {
    let process = process.trim().parse().ok().and_then(Pid::from_raw);
    let _may_be_gone = kill_process(process.expect("a pid"), signal);
}

#[tokio::test]
#[ignore = "starts processes"]
async fn a_standby_counts_only_while_its_program_waits_at_the_gate() {
    let cluster = start(Options::servers(1)).await;
    let _primary = cluster.run(HERE, "a", "exec sleep 999").await;
    cluster.settled("cron", 1).await;
    let probe = HERE.free_address().expect("a port");
    let _standby = warm(&cluster, "b", &format!("--probe={probe}"), PROGRAM).await;
    probe_says(probe, 503, "has not opened").await;
    status_says(&cluster, "cron ok a - 0 of 1 standby no").await;
    says(
        cluster.tenure("switchover cron --deadline 1s").await,
        "error",
    );

    std::fs::write(cluster.dir().join("go"), "").expect("a file");
    probe_says(probe, 200, "waiting for its turn").await;
    status_says(&cluster, "1 of 1 standby").await;
    let pids = cluster.read("pids");
    let (program, _) = pids.split_once(' ').expect("two ids");
    send(program, Signal::STOP);
    status_says(&cluster, "0 of 1 standby").await;
    send(program, Signal::CONT);
    cluster.settled("cron", 2).await;
    assert_eq!(cluster.read("work"), "");

    cluster.tenure("switchover cron").await;
    let works = async || (cluster.read("work") == "works in epoch 2\n").then_some(());
    WAIT.eventually("the work", works).await;
    assert_eq!(
        cluster.read("pids"),
        pids,
        "it is the process that has waited"
    );
}

#[tokio::test]
#[ignore = "starts processes"]
async fn the_death_of_tenure_run_lets_no_program_through_the_gate() {
    let cluster = start(Options::servers(1)).await;
    let _primary = cluster.run(HERE, "a", "exec sleep 999").await;
    cluster.settled("cron", 1).await;
    std::fs::write(cluster.dir().join("go"), "").expect("a file");
    for number in 0..8 {
        let probe = HERE.free_address().expect("a port");
        let option = format!("--probe={probe}");
        let mut standby = warm(&cluster, &format!("b{number}"), &option, PROGRAM).await;
        probe_says(probe, 200, "waiting for its turn").await;
        let pids = cluster.read("pids");
        let (program, keeper) = pids.split_once(' ').expect("two ids");
        match number % 2 {
            0 => standby.freeze().map(|()| send(keeper, Signal::KILL)),
            _ => standby.terminate(),
        }
        .expect("a signal");
        let state =
            || std::fs::read_to_string(format!("/proc/{program}/status")).unwrap_or_default();
        let is_gone = async || (state().is_empty() || state().contains("zombie")).then_some(());
        WAIT.eventually("the end of the program", is_gone).await;
        assert_eq!(cluster.read("work"), "");
    }
}

#[tokio::test]
#[ignore = "starts processes"]
async fn a_program_that_never_comes_to_the_gate_is_named_and_started_again() {
    let cluster = start(Options::servers(1)).await;
    let script = "echo >> starts; exec sleep 999";
    let _standby = warm(&cluster, "a", "--start-timeout=300ms", script).await;
    status_says(&cluster, "has not opened $TENURE_GATE within 300 ms").await;
    WAIT.eventually("a second start", async || {
        (cluster.read("starts").len() > 1).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "starts processes"]
async fn a_standby_is_not_ready_while_it_is_out_of_touch() {
    let mut cluster = start(Options::servers(1)).await;
    let _primary = cluster.run(HERE, "a", "exec sleep 999").await;
    cluster.settled("cron", 1).await;
    let probe = HERE.free_address().expect("a port");
    let words = [&format!("--probe={probe}"), "--", "sleep", "999"];
    let _standby = cluster.run_with(HERE, "b", "cron", &words).await;
    probe_says(probe, 200, "waiting for its turn").await;
    cluster.process(0).freeze().expect("a signal");
    probe_says(probe, 503, "does not answer").await;
}
