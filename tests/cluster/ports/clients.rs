//! Unmodified clients follow a real Redis through a switchover and a failover.

use std::net::SocketAddr;

use testkit::cluster::Options;

use testkit::deployment::processes::Deployment;
use testkit::process::Process;
use testkit::redis::apps::{App, MORE, USUAL};
use testkit::redis::link;
use testkit::store::Store as _;
use testkit::{http, tools};

use super::rig::{ADDRESS, Raw, Rig, WAIT, dig, free, plain, shows};

/// `cargo xtask verify clients` sets this variable, after it has installed more clients.
const ALL_CLIENTS: &str = "TENURE_ALL_CLIENTS";
const SRV: &str = "+short primary.redis-server.service.tenure SRV";

/// Envoy and systemd-resolved with their example files, and the Redis exporter of Prometheus.
struct Programs {
    envoy: (Process, SocketAddr),
    resolved: (Process, SocketAddr),
    exporter: (Process, SocketAddr),
}

impl Programs {
    fn start(rig: &Rig) -> Self {
        let path = |file: &str| tools::in_repository(file).display().to_string();
        let example = |file| std::fs::read_to_string(path(file)).expect("an example");
        let [envoy, resolved, exporter] = [free(), free(), free()];
        let mut yaml =
            example("docs/examples/envoy.yaml").replace("6379", &envoy.port().to_string());
        let mut conf = example("docs/examples/resolved.conf");
        conf += &format!(
            "LLMNR=no\nMulticastDNS=no\nDNSStubListener=no\nDNSStubListenerExtra={resolved}\n"
        );
        for (number, (api, dns)) in (1..).zip(rig.cluster.apis().iter().zip(&rig.dns)) {
            let real = format!("127.0.0.1, port_value: {}", api.port());
            yaml = yaml.replace(&format!("10.0.0.{number}, port_value: 7400"), &real);
            conf = conf.replace(&format!("10.0.0.{number}:7453"), &dns.to_string());
        }
        let conf_file = rig
            .cluster
            .dir()
            .join("resolved.conf")
            .display()
            .to_string();
        std::fs::write(&conf_file, conf).expect("written");
        let start = |at: SocketAddr, program: &str, arguments: &[&str]| {
            let mut process = tools::process(
                program,
                arguments,
                rig.cluster.dir().join(format!("{at}.log")),
            );
            process.start().expect("started");
            (process, at)
        };
        Self {
            envoy: start(
                envoy,
                "envoy",
                &[
                    "--disable-hot-restart",
                    "--concurrency",
                    "1",
                    "--config-yaml",
                    &yaml,
                ],
            ),
            resolved: start(
                resolved,
                "unshare",
                &[
                    "--mount",
                    "--map-root-user",
                    "sh",
                    &path("tests/kit/apps/resolved.sh"),
                    &conf_file,
                ],
            ),
            exporter: start(
                exporter,
                &path("target/tools/debian/usr/bin/prometheus-redis-exporter"),
                &[
                    &format!("-redis.addr=redis://{}", rig.sentinels[0]),
                    &format!("-web.listen-address={exporter}"),
                ],
            ),
        }
    }

    async fn name(&mut self, primary: SocketAddr) {
        let (port, (envoy, at)) = (primary.port().to_string(), &mut self.envoy);
        let through_envoy = WAIT.until("the primary behind Envoy", async || {
            envoy.check().expect("Envoy runs");
            let info = link::Info::of(*at, "server").await;
            info.is_ok_and(|info| info.get("tcp_port") == port)
                .then_some(())
                .ok_or_else(|| envoy.log_tail())
        });
        through_envoy.await.expect("Envoy follows");
        shows(&format!(" {port} db-"), || {
            self.resolved.0.check().expect("systemd-resolved runs");
            dig(self.resolved.1, SRV)
        })
        .await;
        let status = format!(
            "master_status{{master_address=\"{primary}\",master_name=\"mymaster\",master_status=\"ok\"}} 1"
        );
        let exported = WAIT.until(&status, async || {
            let answer = http::get(self.exporter.1, "/metrics").await;
            let page = answer.expect("a page").into_body();
            page.contains(&status).then_some(()).ok_or(page)
        });
        exported.await.expect("the exporter follows");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server, python3, node, dig"]
async fn every_client_follows_the_primary_and_loses_no_acknowledged_write() {
    // The cluster is open, because a secure one allows `SENTINEL FAILOVER` only with a password,
    // which the clients lack.
    let rig = Rig::start(Options::default().open(), "allow_failover = true").await;
    let all = std::env::var_os(ALL_CLIENTS).is_some();
    let mut programs = all.then(|| Programs::start(&rig));
    let mut deployment = Deployment::with_redis(rig.cluster, WAIT)
        .await
        .expect("a deployment");
    let first = deployment.replicating().await.expect("a primary");
    let libraries = USUAL.into_iter().chain(MORE.into_iter().filter(|_| all));
    let start = |library| {
        App::start(deployment.cluster.launcher(), library, &rig.sentinels).expect("started")
    };
    let mut apps: Vec<App> = libraries.map(start).collect();
    let mut follow = async |step: &str, primary: SocketAddr| {
        for app in &mut apps {
            let seen = app.settle(primary, WAIT).await.expect("writes");
            println!("{step}: {}: {seen:?}", app.library);
            assert_eq!(seen.lost, 0, "{}", app.library);
        }
        for server in &rig.dns {
            shows(&format!(" {} db-", primary.port()), || dig(*server, SRV)).await;
        }
        if let Some(programs) = &mut programs {
            programs.name(primary).await;
        }
    };
    follow("start", deployment.store(first).address()).await;

    let follower = (deployment.leader().await.expect("a leader") + 1) % 3;
    let mut sentinel = Raw::open(rig.sentinels[follower]);
    // The leader may cancel a switchover on a busy machine.
    shows("+OK", || {
        sentinel.ask("SENTINEL FAILOVER mymaster COORDINATED")
    })
    .await;
    let second = deployment.replicating().await.expect("a primary");
    assert_ne!(second, first);
    let old = deployment.store(second).address();
    follow("switchover", old).await;

    deployment.store(second).kill().expect("killed");
    let named = async || {
        plain(&sentinel.ask(ADDRESS))
            .replace(' ', ":")
            .parse::<SocketAddr>()
            .ok()
            .filter(|address| *address != old)
    };
    follow("kill", WAIT.eventually("a new primary", named).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server, python3, node, dig"]
async fn in_a_secure_cluster_the_password_allows_a_switchover_at_every_server() {
    let password = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&password, "secret").expect("written");
    let more = format!(
        "allow_failover = true\npassword_file = {:?}",
        password.path()
    );
    let rig = Rig::start(Options::servers(2), &more).await;
    let mut deployment = Deployment::with_redis(rig.cluster, WAIT)
        .await
        .expect("a deployment");
    for server in &rig.sentinels {
        let before = deployment.replicating().await.expect("a primary");
        let mut sentinel = Raw::open(*server);
        assert!(
            sentinel
                .ask("SENTINEL FAILOVER mymaster")
                .starts_with("-NOAUTH")
        );
        sentinel.ask("AUTH secret");
        shows("+OK", || sentinel.ask("SENTINEL FAILOVER mymaster")).await;
        assert_ne!(deployment.replicating().await.expect("a primary"), before);
    }
}
