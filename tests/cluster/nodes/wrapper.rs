//! What a caller of `tenure run` sees: exit codes, signals, input and output.

use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};

use tenure_core::access::AccessRole;
use tenure_core::health::Severity;
use testkit::cluster::{Cluster, Options};
use testkit::failover::network::Host;
use tokio::{io::AsyncWriteExt, process::Command};

use super::programs::{Programs as _, WAIT, says, soon, start};

async fn run(cluster: &Cluster, service: &str, program: &[&str]) -> (Option<i32>, String) {
    // A second process of one node would first wait for a lease.
    static NODES: AtomicU32 = AtomicU32::new(0);
    let node = format!("node-{}", NODES.fetch_add(1, Ordering::Relaxed));
    let credentials = cluster.node_credentials(&node, service).await;
    let mut command = Command::from(cluster.command(credentials.as_ref()));
    command
        .args(["run", service, "--log", "off", "--"])
        .args(program);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    let mut child = command.spawn().expect("it starts");
    let _may_have_ended = child
        .stdin
        .take()
        .expect("a pipe")
        .write_all(b"hello\n")
        .await;
    let output = soon("the exit", child.wait_with_output())
        .await
        .expect("its output");
    (
        output.status.code(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

#[tokio::test]
async fn the_program_gets_its_epoch_and_its_input_and_its_exit_code_passes() {
    let cluster = start(Options::servers(1)).await;
    // The output ends only when the daemon is gone too.
    let script = "setsid sleep 1000 & read word; echo $word $TENURE_EPOCH";
    assert_eq!(
        run(&cluster, "cron", &["sh", "-c", script]).await,
        (Some(0), "hello 1\n".to_owned())
    );
    assert_eq!(
        run(
            &cluster,
            "cron",
            &["sh", "-c", "echo $TENURE_EPOCH; exit 7"]
        )
        .await,
        (Some(7), "2\n".to_owned())
    );
    says(
        cluster.findings().await,
        "the program has exited with code 7",
    );
    assert_eq!(
        run(&cluster, "cron", &["sh", "-c", "kill -SEGV $$"])
            .await
            .0,
        Some(139)
    );
    for (service, program, code, advice) in [
        ("cron", "no-such-program", 127, "Check its name"),
        ("cron", "/etc/passwd", 126, "Check its permissions"),
        ("corn", "true", 125, "tenure service add corn"),
    ] {
        let (ended, said) = run(&cluster, service, &[program]).await;
        assert_eq!(ended, Some(code));
        says(said, advice);
    }
}

#[tokio::test]
async fn signals_pass_and_a_program_that_winds_down_keeps_its_role() {
    let cluster = start(Options::servers(1)).await;
    let script = "trap 'echo reload' HUP; trap 'echo stopping' TERM; echo up; until [ -e over ]; do sleep 0.01; done; exit 3";
    let mut a = cluster.run(&Host::LOOPBACK, "a", script).await;
    let prints = async |words| {
        WAIT.eventually(words, async || {
            cluster.read("a.log").contains(words).then_some(())
        })
        .await
    };
    prints("\nup\n").await;
    let mut b = cluster
        .run(&Host::LOOPBACK, "b", "echo begun; exec sleep 1000")
        .await;
    cluster.settled("cron", 2).await;
    a.hang_up().expect("a signal");
    prints("\nreload\n").await;
    let pid = rustix::process::Pid::from_raw(
        a.pid()
            .and_then(|pid| pid.try_into().ok())
            .expect("it runs"),
    );
    rustix::process::kill_process(pid.expect("a pid"), rustix::process::Signal::TERM)
        .expect("a signal");
    prints("\nstopping\n").await;
    let findings = WAIT
        .eventually("the report of the stop", async || {
            Some(cluster.findings().await).filter(|findings| findings.contains("was asked to stop"))
        })
        .await;
    assert!(findings.contains("cron has its lease on a"), "{findings}");
    assert!(!b.log().contains("\nbegun\n"), "the successor waits");
    std::fs::write(cluster.dir().join("over"), "").expect("a file");
    says(
        WAIT.eventually("the exit", async || a.check().err()).await,
        "exit status: 3",
    );
    WAIT.eventually("the successor", async || {
        b.log().contains("\nbegun\n").then_some(())
    })
    .await;
    assert!(
        !cluster.findings().await.contains("failed over"),
        "a stop is no fault"
    );
    b.check().expect("it runs");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_program_that_got_sigterm_is_killed_although_the_lease_is_renewed() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let script =
        "trap 'echo stopping' TERM; echo epoch $TENURE_EPOCH; while :; do sleep 0.01; done";
    let a = cluster.run(&Host::LOOPBACK, "a", script).await;
    let prints = async |words| {
        WAIT.eventually(words, async || a.log().contains(words).then_some(()))
            .await
    };
    prints("\nepoch 1\n").await;
    a.freeze().expect("a signal");
    prints("\nstopping\n").await;
    a.thaw().expect("a signal");
    prints("\nepoch 2\n").await;
}

#[tokio::test]
#[ignore = "starts processes"]
async fn a_service_can_be_removed_once_its_program_has_ended() {
    let cluster = start(Options::servers(1)).await;
    let mut a = cluster
        .run(
            &Host::LOOPBACK,
            "a",
            "until [ -e over ]; do sleep 0.01; done",
        )
        .await;
    cluster.settled("cron", 1).await;
    let operator = cluster
        .admin()
        .credentials_for(AccessRole::Operator, "operator", &[])
        .await;
    let operator = operator.expect("a credentials file");
    let remove = async || {
        let mut command = Command::from(cluster.command(operator.as_ref()));
        command.args(["service", "remove", "cron"]);
        command.output().await.expect("it runs")
    };
    says(
        String::from_utf8_lossy(&remove().await.stderr),
        "may still be running",
    );
    std::fs::write(cluster.dir().join("over"), "").expect("a file");
    WAIT.eventually("the exit", async || a.check().err()).await;
    WAIT.eventually("the removal", async || {
        remove().await.status.success().then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "starts processes"]
async fn a_log_that_nobody_reads_and_blocked_signals_stop_nothing() {
    let cluster = start(Options::servers(1)).await;
    let script = r#"mkfifo "$1" && exec 2<> "$1" && { timeout 0.2 yes >&2; exec env --block-signal "$0" run "$1" -- touch begun; }"#;
    let tenure = cluster.program().display().to_string();
    for (service, status) in [("corn", "exit status: 125"), ("cron", "exit status: 0")] {
        let mut run = cluster.spawn(
            &Host::LOOPBACK,
            service,
            cluster.node_credentials(service, service).await,
            "bash".as_ref(),
            &["-c", script, &tenure, service],
        );
        says(
            WAIT.eventually("the exit", async || run.check().err())
                .await,
            status,
        );
    }
    assert!(cluster.dir().join("begun").exists());
}

#[tokio::test]
#[ignore = "starts processes"]
async fn a_program_serves_only_while_its_endpoint_accepts_connections() {
    let cluster = start(Options::servers(1)).await;
    let endpoint = Host::LOOPBACK.free_address().expect("a port");
    let credentials = cluster.node_credentials("a", "cron").await;
    let mut command = Command::from(cluster.command(credentials.as_ref()));
    command.args([
        "run",
        "cron",
        "--endpoint",
        &endpoint.to_string(),
        "--",
        "sleep",
        "100",
    ]);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let _wrapper = command.kill_on_drop(true).spawn().expect("it starts");
    let admin = cluster.client().admin();
    let is_named = async || {
        let found = admin.findings("cron").await.ok()?;
        found
            .iter()
            .find(|finding| finding.to_string().contains("accepts no connection"))
            .map(|finding| finding.severity)
    };
    assert_eq!(
        WAIT.eventually("the closed port", is_named).await,
        Severity::Unknown
    );

    let _listener = std::net::TcpListener::bind(endpoint).expect("the port");
    let serves = async || {
        (Severity::worst(&admin.findings("cron").await.ok()?) <= Severity::Warning).then_some(())
    };
    WAIT.eventually("a program that serves", serves).await;
}
