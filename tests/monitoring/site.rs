//! The site for monitoring tests: servers with extra settings, Redis under three agents, and three holders of one item.

use std::fmt::Display;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use tenure_client::copies::PlaceItem;
use tenure_client::{Holder, HolderOptions};
use tenure_core::copies::{ItemName, Reported};
use tenure_core::{CopiesPolicy, Endpoint, Policy, ServiceName};
use testkit::cluster::{Cluster, Options, Timing, binary};
use testkit::failover::network::Host;
use testkit::redis::{PROGRAM, Redis};
use testkit::site::{launcher::Launcher, operator, processes};
use testkit::wait::Wait;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

pub const WAIT: Wait = Wait::seconds(90).every_ms(100);
/// With this timing, a busy machine causes no election.
pub const CALM: Option<Timing> = Some(Timing {
    heartbeat: tenure_core::Period::from_millis(100),
    election_min: tenure_core::Period::from_millis(500),
    election_max: tenure_core::Period::from_millis(800),
});

/// Starts servers whose files end with `more`.
pub async fn servers(servers: usize, timing: Option<Timing>, more: &str) -> Cluster {
    let options = Options {
        servers,
        timing,
        ..Options::default()
    };
    let mut cluster = Cluster::prepare(options).expect("a cluster");
    for at in 0..servers {
        append(&cluster.dir().join(format!("server-{}.toml", at + 1)), more);
        cluster.launch(at).expect("a server");
    }
    cluster.wait_for_leader().await.expect("a leader");
    cluster
}

pub fn append(file: &Path, more: &str) {
    let text = std::fs::read_to_string(file).expect("a file");
    std::fs::write(file, format!("{text}\n{more}")).expect("written");
}

/// Runs a command of `tenure` as soon as the cluster takes it.
pub async fn tenure(cluster: &Cluster, line: &str) {
    let mut command = tokio::process::Command::new(binary::tenure().expect("the program"));
    command
        .env("TENURE_SERVERS", cluster.endpoints().join(","))
        .args(line.split(' '));
    let taken = WAIT.until(line, async || {
        let output = command.output().await.expect("it starts");
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
    taken.await.expect("the command succeeds");
}

/// The output of a program that must accept `input`.
pub fn piped(command: &mut Command, input: &str) -> String {
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    let written = child
        .stdin
        .take()
        .expect("a pipe")
        .write_all(input.as_bytes());
    let output = child.wait_with_output().expect("it ends");
    assert!(written.is_ok() && output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// The body of an answer with status 200.
pub async fn get(address: impl Display, path: &str) -> Result<String, String> {
    let mut answer = String::new();
    let exchange = async {
        let mut stream = tokio::net::TcpStream::connect(address.to_string()).await?;
        let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut answer).await
    };
    exchange.await.map_err(|error| error.to_string())?;
    match answer.split_once("\r\n\r\n") {
        Some((head, body)) if head.contains(" 200 ") => Ok(body.to_owned()),
        _ => Err(answer),
    }
}

/// The value of a series such as `a{b="c"}`, without the prefix. `S` stands for the label of the Redis service.
pub fn value(page: &str, series: &str) -> Option<f64> {
    let start = format!(
        "tenure_{} ",
        series.replace("{S", "{service=\"redis-server\"")
    );
    page.lines()
        .find_map(|line| line.strip_prefix(&start)?.parse().ok())
}

/// Waits for a scrape in which each line holds, such as `a = 1` or `b{S} > 0`. Returns that scrape.
pub async fn shows(address: &str, lines: &[&str]) -> String {
    let found = WAIT.until("a scrape", async || {
        let page = get(address, "/metrics").await?;
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            let (found, wanted) = (value(&page, words[0]), words[2].parse().ok());
            if !(if words[1] == ">" {
                found > wanted
            } else {
                found == wanted
            }) {
                let short = page
                    .lines()
                    .filter(|it| !it.contains("_bucket") && !it.starts_with('#'));
                return Err(format!("not {line}:\n{}", Vec::from_iter(short).join("\n")));
            }
        }
        Ok(page)
    });
    found.await.unwrap_or_else(|error| panic!("{error}"))
}

pub struct Site {
    pub redis: processes::Site<Redis>,
    pub cluster: Cluster,
}

impl Site {
    pub async fn on(cluster: Cluster) -> Site {
        let (launcher, hosts) = (Launcher::new(cluster.dir(), None), [Host::LOOPBACK; 3]);
        let stores = Redis::start_on(&launcher, Path::new(PROGRAM), &hosts, "redis", "");
        let stores = vec![stores.await.expect("stores")];
        let apis = cluster.endpoints().into_iter();
        let apis: Vec<SocketAddr> = apis.map(|it| it.parse().expect("an address")).collect();
        let program = binary::tenure().expect("the program");
        let redis = processes::Site::start(&launcher, &program, &apis, &hosts, stores, WAIT);
        let redis = redis.await.expect("a site");
        Site { redis, cluster }
    }

    /// Waits until all instances are in sync. Returns the primary's node, then those of the replicas.
    pub async fn whole(&mut self) -> [usize; 3] {
        let primary = self.redis.replicating().await.expect("all in sync");
        [primary, (primary + 1) % 3, (primary + 2) % 3]
    }

    /// Where an agent answers scrapes.
    pub fn agent(&self, node: usize) -> String {
        let file = self.cluster.dir().join(format!("agent-{}.toml", node + 1));
        let text = std::fs::read_to_string(file).expect("a file");
        let table: toml::Table = text.parse().expect("TOML");
        table["listen"].as_str().expect("an address").to_owned()
    }

    /// Adds the service `blobs`, with one item on three holders. A dropped holder is a lost node.
    pub async fn holders(&self) -> Vec<Holder> {
        let (client, service) = (
            &self.redis.client,
            ServiceName::new("blobs").expect("a name"),
        );
        let policy = Policy::Copies(CopiesPolicy::default());
        operator::add_service(client, &service, policy, WAIT)
            .await
            .expect("added");
        let mut holders = Vec::new();
        for number in 1..=3 {
            let options = HolderOptions::new(
                format!("store-{number}").parse().expect("a name"),
                service.clone(),
                Endpoint::new(&format!("127.0.0.1:{number}")).expect("an endpoint"),
            )
            .with_cluster("test".to_owned())
            .with_zone(None)
            .with_weight(None)
            .with_folder(number);
            let holder = Holder::join(client, options).await.expect("a holder");
            holder.set_space(700_000, 1_000_000);
            holders.push(holder);
            let joined = format!(
                r#"instance_health{{service="blobs",node="store-{number}",health="healthy"}} = 1"#
            );
            shows(&self.cluster.endpoints()[0], &[&joined]).await;
        }
        let (copies, item) = (
            client.copies(service),
            ItemName::new("one").expect("a name"),
        );
        copies
            .place(&[PlaceItem::new(item.clone())])
            .await
            .expect("placed");
        let report = Reported {
            item,
            replaces: 0,
            version: 1,
            checksum: tenure_client::copies::Checksum::new(&[1; 8]).ok(),
            size: 1,
            holders: holders.iter().map(|it| it.member().node).collect(),
            folders: Vec::new(),
        };
        let answers = copies.report(&[report]).await.expect("an answer");
        assert!(answers[0].is_ok(), "{answers:?}");
        holders
    }

    pub async fn stop(self) {
        drop(self.redis);
        self.cluster.stop().await.expect("clean logs");
    }
}
