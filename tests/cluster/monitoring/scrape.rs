//! Scrapes the metrics of a deployment, and gives it something to report.

use std::fmt::Display;
use std::io::Write as _;

use std::path::Path;
use std::process::{Command, Stdio};

use tenure_client::copies::PlaceItem;
use tenure_client::{Client, StorageNode, StorageNodeOptions};
use tenure_core::access::AccessRole;
use tenure_core::copies::{ItemName, Reported};
use tenure_core::records::{CopiesPolicy, Policy};
use tenure_core::values::{Endpoint, ServiceName};
use testkit::cluster::{Cluster, Options, Timing};
use testkit::deployment::{operator, processes};
use testkit::redis::Redis;
use testkit::wait::Wait;

pub const WAIT: Wait = Wait::seconds(90).every_ms(100);

pub type Deployment = processes::Deployment<Redis>;

/// Starts servers whose files end with `more`. Anybody may scrape them.
pub async fn servers(options: Options, more: &str) -> Cluster {
    let options = Options {
        public: &["metrics"],
        tables: vec![more.to_owned(); options.hosts.len()],
        ..options
    };
    Cluster::start(options).await.expect("a cluster")
}

/// Adds three nodes with Redis to [`servers`].
pub async fn deployment(options: Options, more: &str) -> Deployment {
    let deployment = Deployment::with_redis(servers(options, more).await, WAIT).await;
    deployment.expect("a deployment")
}

pub fn append(file: &Path, more: &str) {
    let text = std::fs::read_to_string(file).expect("a file");
    std::fs::write(file, format!("{text}\n{more}")).expect("written");
}

/// Runs a command of `tenure` as an operator, as soon as the cluster takes it.
pub async fn tenure(cluster: &Cluster, line: &str) {
    let credentials = cluster
        .admin()
        .credentials_for(AccessRole::Operator, "operator", &[])
        .await;
    let credentials = credentials.expect("a credentials file");
    let taken = WAIT.until(line, async || {
        let mut command = cluster.command(credentials.as_ref());
        command.args(line.split(' '));
        let output = testkit::process::output(command).await;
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
    match testkit::http::get(address, path).await {
        Ok(answer) if answer.status() == 200 => Ok(answer.into_body()),
        Ok(answer) => Err(format!("HTTP {} {}", answer.status(), answer.body())),
        Err(error) => Err(error.to_string()),
    }
}

/// The value of a series such as `a{b="c"}`, without the prefix. `S` stands for the label of the
/// Redis service.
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
                    .filter(|line| !line.contains("_bucket") && !line.starts_with('#'));
                return Err(format!("not {line}:\n{}", Vec::from_iter(short).join("\n")));
            }
        }
        Ok(page)
    });
    found.await.unwrap_or_else(|error| panic!("{error}"))
}

/// What the monitoring tests do to a deployment.
pub trait Monitored {
    /// Waits until all instances are in sync. Returns the primary's node, then those of the
    /// replicas.
    async fn whole(&mut self) -> [usize; 3];
    /// Where an agent answers scrapes.
    fn agent(&self, node: usize) -> String;
    /// Adds the service `blobs`, with one item on three storage nodes. A dropped storage node is a
    /// lost node.
    async fn storage_nodes(&self) -> Vec<StorageNode>;
    /// Stops the deployment, and checks that no server has logged an error.
    async fn stop_with_clean_logs(self);
}

impl Monitored for Deployment {
    async fn whole(&mut self) -> [usize; 3] {
        let primary = self.replicating().await.expect("all in sync");
        [primary, (primary + 1) % 3, (primary + 2) % 3]
    }

    fn agent(&self, node: usize) -> String {
        let file = self.cluster.dir().join(format!("agent-{}.toml", node + 1));
        let text = std::fs::read_to_string(file).expect("a file");
        let table: toml::Table = text.parse().expect("TOML");
        table["listen"].as_str().expect("an address").to_owned()
    }

    async fn storage_nodes(&self) -> Vec<StorageNode> {
        let (client, service) = (&self.client, ServiceName::new("blobs").expect("a name"));
        let policy = Policy::Copies(CopiesPolicy::default());
        operator::add_service(client, &service, policy, WAIT)
            .await
            .expect("added");
        let mut storage_nodes = Vec::new();
        for number in 1..=3 {
            let node = format!("store-{number}");
            let credentials = self
                .cluster
                .admin()
                .credentials_for(AccessRole::Node, &node, &["blobs"])
                .await;
            let own = Timing::Relaxed
                .client_options()
                .with_credentials(credentials.expect("a credentials file"));
            let own = Client::new(self.cluster.endpoints(), own).expect("a client");
            let options = StorageNodeOptions::new(
                node.parse().expect("a name"),
                service.clone(),
                Endpoint::new(&format!("127.0.0.1:{number}")).expect("an endpoint"),
            )
            .with_cluster("test".to_owned())
            .with_zone(None)
            .with_weight(None)
            .with_directory(number);
            let storage_node = StorageNode::join(&own, options)
                .await
                .expect("a storage node");
            storage_node.set_space(700_000, 1_000_000);
            storage_nodes.push(storage_node);
            let joined = format!(
                r#"instance_health{{service="blobs",node="store-{number}",health="healthy"}} = 1"#
            );
            shows(&self.cluster.endpoints()[0], &[&joined]).await;
        }
        let (copies, item) = (
            client.copies(&service).expect("a valid name"),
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
            storage_nodes: storage_nodes
                .iter()
                .map(|node| node.member().node)
                .collect(),
            directories: Vec::new(),
        };
        let answers = copies.report(&[report]).await.expect("an answer");
        assert!(answers[0].is_ok(), "{answers:?}");
        storage_nodes
    }

    async fn stop_with_clean_logs(self) {
        drop(self.nodes);
        self.cluster.stop().await.expect("clean logs");
    }
}
