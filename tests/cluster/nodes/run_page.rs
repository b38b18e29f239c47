//! Runs every command of docs/guides/run.md in a secure cluster.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use testkit::cluster::{Cluster, Options};
use testkit::failover::network::Host;
use testkit::process::{Process, stop_all};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::programs::{Programs as _, soon};
use crate::terminal::{Terminal, commands, read_page};

const SCHEDULER: &str = "test \"$1\" != ping || exit 0; echo epoch ${TENURE_EPOCH:-$(cat $TENURE_GATE)}; exec sleep 999";

/// Runs a `tenure run` of the page until its program has started. Without `--credentials`, it has
/// those of node `a`.
async fn start_and_stop(cluster: &Cluster, terminal: &Terminal<'_>, line: &str) {
    let credentials = cluster.node_credentials("a", "cron").await;
    let mut wrapper = terminal
        .shell(&format!("exec {line}"))
        .envs(cluster.environment(credentials.as_ref()))
        .stdout(Stdio::piped())
        .spawn()
        .expect("a shell");
    let mut output = BufReader::new(wrapper.stdout.take().expect("a pipe")).lines();
    let first = soon(line, output.next_line()).await.expect("text");
    assert!(
        first.is_some_and(|first| first.starts_with("epoch ")),
        "{line}"
    );
    if line.contains("--check") {
        cluster.settled("cron", 1).await;
    }
    let pid = wrapper
        .id()
        .and_then(|pid| Pid::from_raw(pid.cast_signed()));
    kill_process(pid.expect("it runs"), Signal::TERM).expect("a signal");
    let status = soon(line, wrapper.wait()).await.expect("it is our child");
    assert_eq!(status.code(), Some(128 + Signal::TERM.as_raw()), "{line}");
}

async fn wrapper(cluster: &Cluster, node: &str) -> Process {
    cluster.run(&Host::LOOPBACK, node, "exec sleep 999").await
}

/// Node `b` as the primary, and `c` as its standby.
async fn pair(cluster: &Cluster) -> Vec<Process> {
    let primary = wrapper(cluster, "b").await;
    cluster.settled("cron", 1).await;
    let standby = wrapper(cluster, "c").await;
    cluster.settled("cron", 2).await;
    vec![primary, standby]
}

/// Kills the keeper and then its `tenure run`, so that nothing is reported, as when the machine
/// dies.
async fn crash(terminal: &mut Terminal<'_>, wrapper: Process) {
    let pid = wrapper.pid().expect("it runs");
    let keeper = format!("$(grep -ls '^PPid:.{pid}$' /proc/[0-9]*/status | cut -d/ -f3)");
    terminal.run(&format!("kill -KILL {keeper} {pid}")).await;
}

/// Brings about the situation that a command is meant for. Returns the wrappers that run.
async fn prepare(cluster: &Cluster, terminal: &mut Terminal<'_>, line: &str) -> Vec<Process> {
    if line.starts_with("tenure switchover") {
        pair(cluster).await
    } else if line.starts_with("tenure service instance remove") {
        let mut wrappers = pair(cluster).await;
        crash(terminal, wrappers.remove(1)).await;
        wrappers
    } else if line.starts_with("tenure failover") {
        let primary = wrapper(cluster, "b").await;
        cluster.settled("cron", 1).await;
        crash(terminal, primary).await;
        let latecomer = wrapper(cluster, "d").await;
        terminal
            .until("tenure explain cron | grep -e --fenced")
            .await;
        vec![latecomer]
    } else if line.starts_with("tenure service remove") {
        // As the page says, because `b` has had no clean exit.
        terminal.run("tenure service instance remove cron b").await;
        Vec::new()
    } else {
        Vec::new()
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn every_command_for_programs_runs_in_a_secure_cluster() {
    let options = Options::servers(1).production_timing();
    let cluster = Cluster::start(options).await.expect("a cluster");
    let mut terminal = Terminal::new(&cluster);
    terminal.install("scheduler", SCHEDULER);
    terminal.define("NODE", "c");
    terminal.define("/etc/tenure/", "./");
    terminal.define("/usr/local/bin/", "./");
    for line in commands(&read_page("docs/guides/run.md")) {
        if line.starts_with("tenure run ") {
            start_and_stop(&cluster, &terminal, &line).await;
            continue;
        }
        let wrappers = prepare(&cluster, &mut terminal, &line).await;
        terminal.run(&line).await;
        // After the switchover, this stops the standby first.
        for mut wrapper in wrappers {
            stop_all([&mut wrapper]).await.expect("it stops");
        }
    }
}
