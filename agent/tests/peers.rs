//! The `peer` driver against listeners that the tests start.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use tenure_agent::driver::{BUILT_IN, InstanceAt, parse};
use tenure_client::store::{Aspect, Goal, Observation, Observed, Reconciler, StoreRequest};
use tenure_core::failover::Presence;
use tenure_core::records::Health;
use tenure_core::values::{Endpoint, ServiceName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

const BOUND: Duration = Duration::from_secs(20);

fn peer(endpoint: &Endpoint, settings: &str) -> Reconciler {
    let instance = InstanceAt {
        service: ServiceName::new("web-server").unwrap(),
        endpoint: endpoint.clone(),
        directory: "/nowhere".into(),
    };
    let settings = format!("every = '10ms'\nwithin = '10s'\n{settings}");
    parse(&BUILT_IN, "peer", instance, settings.parse().unwrap())
        .unwrap()
        .reconciler
}

async fn see(
    driver: &mut Reconciler,
    what: &str,
    seen: impl Fn(&Observation) -> bool,
) -> Observation {
    let until = Instant::now() + BOUND;
    loop {
        let observation = driver.observe().await;
        assert_eq!(observation.role, Observed::Peer);
        if seen(&observation) {
            return observation;
        }
        assert!(
            Instant::now() < until,
            "{what}: not seen, but {observation:?}"
        );
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

async fn see_health(driver: &mut Reconciler, health: Health) -> Observation {
    see(driver, "health", |seen| seen.health == health).await
}

/// A web server that answers with one status; 0 answers nothing.
struct Web {
    endpoint: Endpoint,
    status: Arc<AtomicU16>,
    serving: JoinHandle<()>,
}

impl Drop for Web {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

async fn web() -> Web {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::new(&listener.local_addr().unwrap().to_string()).unwrap();
    let status = Arc::new(AtomicU16::new(200));
    let says = Arc::clone(&status);
    let serving = tokio::spawn(async move {
        // Keep unanswered connections open.
        let mut waiting = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = vec![0; 4096];
            let count = stream.read(&mut request).await.unwrap_or(0);
            let request = String::from_utf8_lossy(&request[..count]).to_lowercase();
            let known = request.starts_with("get /ready http/1.1\r\n");
            let status = says.load(Ordering::Relaxed);
            if status == 0 {
                waiting.push(stream);
                continue;
            }
            let status = if known && request.contains("host: web.example\r\n") {
                status
            } else {
                404
            };
            let answer =
                format!("HTTP/1.1 {status} X\r\nX-Load: 37.5\r\nContent-Length: 0\r\n\r\n");
            let _gone = stream.write_all(answer.as_bytes()).await;
        }
    });
    Web {
        endpoint,
        status,
        serving,
    }
}

const READY: &str = "check = 'http'\npath = '/ready'\nhost = 'web.example'\nload_header = 'x-load'";

#[tokio::test]
async fn a_web_server_serves_while_its_status_says_so() {
    let web = web().await;
    let mut driver = peer(&web.endpoint, READY);
    let first = driver.observe().await;
    assert_eq!(
        (first.health, first.presence),
        (Health::Unknown, Presence::Running)
    );
    let seen = see_health(&mut driver, Health::Healthy).await;
    assert_eq!(seen.facts.load, Some(40));
    web.status.store(302, Ordering::Relaxed);
    assert_eq!(
        see_health(&mut driver, Health::Healthy).await.note.as_str(),
        ""
    );
    web.status.store(503, Ordering::Relaxed);
    let seen = see_health(&mut driver, Health::Failing).await;
    assert!(
        seen.note.as_str().contains("/ready returned 503"),
        "{seen:?}"
    );
    assert_eq!(seen.presence, Presence::Running);
    web.status.store(200, Ordering::Relaxed);
    see_health(&mut driver, Health::Healthy).await;
}

#[tokio::test]
async fn the_check_of_a_silent_server_times_out() {
    let web = web().await;
    web.status.store(0, Ordering::Relaxed);
    let instance = InstanceAt {
        service: ServiceName::new("web-server").unwrap(),
        endpoint: web.endpoint.clone(),
        directory: "/nowhere".into(),
    };
    let hasty = format!("{READY}\nwithin = '50ms'\nevery = '10ms'\nfall = 1");
    let mut driver = parse(&BUILT_IN, "peer", instance, hasty.parse().unwrap())
        .unwrap()
        .reconciler;
    let seen = see_health(&mut driver, Health::Failing).await;
    assert_eq!(seen.note.as_str(), "the health check timed out after 50 ms");
    assert_eq!(seen.presence, Presence::Unknown);
}

#[tokio::test]
async fn a_tcp_check_needs_only_a_listener() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::new(&listener.local_addr().unwrap().to_string()).unwrap();
    let mut driver = peer(&endpoint, "check = 'tcp'\nrise = 1\nfall = 1");
    let mut watch = driver.presence().unwrap();
    see_health(&mut driver, Health::Healthy).await;
    assert_eq!(watch.changed().await, Presence::Running);
    drop(listener);
    let seen = see_health(&mut driver, Health::Failing).await;
    assert_eq!(seen.presence, Presence::Exited);
    assert_eq!(watch.changed().await, Presence::Exited);
}

#[tokio::test]
async fn a_check_program_reports_health_and_load() {
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    std::fs::write(&state, "0").unwrap();
    let script = format!(
        "echo load=73; echo tired >&2; exit $(cat {})",
        state.display()
    );
    let program = format!("check = 'command'\nprogram = ['sh', '-c', {script:?}]");
    let endpoint = Endpoint::new("127.0.0.1:1").unwrap();
    let mut driver = peer(&endpoint, &program);
    let seen = see_health(&mut driver, Health::Healthy).await;
    assert_eq!(seen.facts.load, Some(70));
    std::fs::write(&state, "4").unwrap();
    let seen = see_health(&mut driver, Health::Failing).await;
    assert!(
        seen.note.as_str().contains("exit status: 4 tired"),
        "{seen:?}"
    );
}

#[tokio::test]
async fn a_peer_refuses_requests() {
    let endpoint = Endpoint::new("127.0.0.1:1").unwrap();
    let detach = StoreRequest::Reach {
        goal: Goal::Idle,
        aspect: Aspect::Role,
    };
    let refused = peer(&endpoint, "check = 'tcp'")
        .carry_out(detach, None)
        .await
        .unwrap_err();
    assert!(!refused.retry_helps());
    assert!(refused.to_string().contains("has no role"), "{refused}");
}

/// Puts TLS before a server. Returns its address, and the setting that trusts its certificate.
async fn secured(
    directory: &std::path::Path,
    to: std::net::SocketAddr,
    protocol: &str,
) -> (Endpoint, String) {
    use tokio_rustls::rustls::{ServerConfig, pki_types::PrivateKeyDer};
    let made = rcgen::generate_simple_self_signed(["web.example".to_owned()]).unwrap();
    let ca_file = directory.join("ca.pem");
    std::fs::write(&ca_file, made.cert.pem()).unwrap();
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
    let builder = ServerConfig::builder_with_provider(tenure_proto::net::crypto_provider().into());
    let builder = builder
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let mut config = builder
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    config.alpn_protocols = vec![protocol.into()];
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::new(&listener.local_addr().unwrap().to_string()).unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let accepting = acceptor.accept(stream);
            tokio::spawn(async move {
                let mut inner = tokio::net::TcpStream::connect(to).await?;
                tokio::io::copy_bidirectional(&mut accepting.await?, &mut inner).await
            });
        }
    });
    (endpoint, format!("tls.ca_file = {ca_file:?}\n"))
}

#[tokio::test]
async fn a_check_over_https_needs_the_right_certificate() {
    let (web, directory) = (web().await, tempfile::tempdir().unwrap());
    let to = web.endpoint.as_str().parse().unwrap();
    let (endpoint, trust) = secured(directory.path(), to, "http/1.1").await;
    let settings = format!("{}\n{trust}", READY.replace("http", "https"));
    let seen = see_health(&mut peer(&endpoint, &settings), Health::Failing).await;
    assert!(
        seen.note.as_str().contains("not valid for name"),
        "{}",
        seen.note
    );
    let mut driver = peer(
        &endpoint,
        &format!("{settings}tls.server_name = 'web.example'"),
    );
    see_health(&mut driver, Health::Healthy).await;
    web.status.store(503, Ordering::Relaxed);
    see_health(&mut driver, Health::Failing).await;
}

#[tokio::test]
async fn a_check_over_grpc_follows_the_health_of_its_service() {
    use tonic_health::ServingStatus::{NotServing, Serving};
    let (reporter, service) = tonic_health::server::health_reporter();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (to, directory) = (listener.local_addr().unwrap(), tempfile::tempdir().unwrap());
    let incoming = tonic::transport::server::TcpIncoming::from(listener);
    tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));
    let (endpoint, trust) = secured(directory.path(), to, "h2").await;
    let over_tls = format!("check = 'grpc'\n{trust}tls.server_name = 'web.example'");
    see_health(&mut peer(&endpoint, &over_tls), Health::Healthy).await;

    let mut driver = peer(
        &Endpoint::new(&to.to_string()).unwrap(),
        "check = 'grpc'\ngrpc_service = 'shop'",
    );
    let seen = see_health(&mut driver, Health::Failing).await;
    assert!(seen.note.as_str().contains("NotFound"), "{}", seen.note);
    for (status, health) in [(Serving, Health::Healthy), (NotServing, Health::Failing)] {
        reporter.set_service_status("shop", status).await;
        see_health(&mut driver, health).await;
    }
}
