//! `tenure run` for a service of peers.

use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use tenure_core::records::{PeersPolicy, Policy};
use testkit::cluster::{Cluster, Options};
use testkit::failover::network::Host;

use super::programs::{Programs as _, WAIT, probe_says, says, start, status_says};

const HERE: &Host = &Host::LOOPBACK;

async fn with_web() -> Cluster {
    let cluster = start(Options::servers(1)).await;
    cluster
        .add_service("web", Policy::Peers(PeersPolicy::default()))
        .await;
    cluster
}

#[tokio::test]
#[ignore = "starts processes"]
async fn a_peer_takes_requests_only_while_it_passes_its_check_and_is_drained_before_it_stops() {
    let cluster = with_web().await;
    let [endpoint, probe] = [(); 2].map(|()| HERE.free_address().expect("a port"));
    let systemd = UnixDatagram::bind(cluster.dir().join("notify")).expect("a socket");
    systemd.set_nonblocking(true).expect("a socket");
    let line = format!(
        "NOTIFY_SOCKET={} {} run web --endpoint {endpoint} --probe {probe} --drain 1h --fail-after 1h -- sh -c",
        cluster.dir().join("notify").display(),
        cluster.program().display()
    );
    let mut args = Vec::from_iter(line.split(' '));
    args.push("trap 'echo > stopped; exit' TERM; while sleep 0.05; do :; done");
    let credentials = cluster.node_credentials("a", "web").await;
    let mut peer = cluster.spawn(HERE, "a", credentials, Path::new("env"), &args);

    probe_says(probe, 503, "accepts no connection").await;
    status_says(&cluster, "web failing - - 0 of 1 peer").await;
    let mut message = [0; 64];
    assert!(systemd.recv(&mut message).is_err(), "it is ready too early");

    let listener = TcpListener::bind(endpoint).expect("the port");
    probe_says(probe, 200, "takes requests").await;
    status_says(&cluster, &format!("web ok a {endpoint} 1 of 1 peer no")).await;
    let length = WAIT
        .eventually("READY", async || systemd.recv(&mut message).ok())
        .await;
    says(String::from_utf8_lossy(&message[..length]), "READY=1");

    drop(listener);
    status_says(&cluster, "web failing").await;
    let _listener = TcpListener::bind(endpoint).expect("the port");
    status_says(&cluster, "web ok").await;

    let front = peer.pid().expect("it runs").cast_signed();
    let stop = || {
        let front = rustix::process::Pid::from_raw(front).expect("a pid");
        rustix::process::kill_process(front, rustix::process::Signal::TERM).expect("a signal");
    };
    stop();
    probe_says(probe, 503, "asked to stop").await;
    status_says(&cluster, "0 of 1 peer").await;
    assert_eq!(
        cluster.read("stopped"),
        "",
        "the program was stopped during the drain"
    );
    stop();
    WAIT.eventually("its end", async || peer.check().err())
        .await;
    assert_eq!(cluster.read("stopped"), "\n");
}

#[tokio::test]
#[ignore = "starts processes"]
async fn a_peer_needs_an_endpoint_and_is_restarted_if_it_never_serves() {
    let cluster = with_web().await;
    let refused = cluster.run_with(HERE, "a", "web", &["--", "true"]).await;
    let names_option = async || refused.log().contains("--endpoint HOST:PORT").then_some(());
    WAIT.eventually("the refusal", names_option).await;

    let endpoint = format!("--endpoint={}", HERE.free_address().expect("a port"));
    let script = "echo >> starts; exec sleep 999";
    let words = [&endpoint, "--start-timeout=200ms", "--", "sh", "-c", script];
    let _peer = cluster.run_with(HERE, "b", "web", &words).await;
    WAIT.eventually("a second start", async || {
        (cluster.read("starts").len() > 1).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "starts processes"]
async fn a_peer_that_outlives_sigquit_takes_requests_again() {
    let cluster = with_web().await;
    let endpoint = format!("--endpoint={}", HERE.free_address().expect("a port"));
    let script = "trap 'echo > dumped' QUIT; echo > started; while :; do sleep 0.05; done";
    let options = [
        "--check=test -e started",
        "--drain=1ms",
        "--start-timeout=2s",
        &endpoint,
    ];
    let words = [&options[..], &["--", "sh", "-c", script]].concat();
    let peer = cluster.run_with(HERE, "a", "web", &words).await;
    status_says(&cluster, "web ok").await;
    let front = rustix::process::Pid::from_raw(peer.pid().expect("it runs").cast_signed());
    rustix::process::kill_process(front.expect("a pid"), rustix::process::Signal::QUIT)
        .expect("a signal");
    WAIT.eventually("the signal", async || {
        (cluster.read("dumped") == "\n").then_some(())
    })
    .await;
    status_says(&cluster, "web ok").await;
}
