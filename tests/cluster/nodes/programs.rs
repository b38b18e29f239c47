//! A cluster with the stateless service `cron`, and the programs that a test starts beside it.

use std::{net::SocketAddr, path::Path};

use tenure_client::{Client, Credentials};
use tenure_core::access::AccessRole;
use tenure_core::health::Severity;
use tenure_core::records::{Policy, PrimaryPolicy};
use tenure_core::values::ServiceName;
use testkit::cluster::{Cluster, Options, Timing};
use testkit::deployment::operator;
use testkit::failover::network::Host;
use testkit::process::Process;
use testkit::wait::Wait;

pub const WAIT: Wait = Wait::seconds(60).every_ms(10);

pub fn name(service: &str) -> ServiceName {
    service.parse().expect("a name")
}

/// Waits for a future that must end.
pub async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    let ended = tokio::time::timeout(WAIT.bound, future).await;
    ended.unwrap_or_else(|_| panic!("waited in vain for {what}"))
}

#[track_caller]
pub fn says(text: impl ToString, words: &str) {
    let text = text.to_string();
    assert!(text.contains(words), "{words:?} is not in: {text}");
}

/// Waits until the probe of a `tenure run` answers with this status and these words.
pub async fn probe_says(probe: SocketAddr, status: u16, words: &str) {
    let answers = async || {
        let answer = testkit::http::get(probe, "/ready").await.ok()?;
        (answer.status() == status && answer.body().contains(words)).then_some(())
    };
    WAIT.eventually(words, answers).await;
}

/// Waits until `tenure status` prints these words, with single spaces.
pub async fn status_says(cluster: &Cluster, words: &str) {
    let look = async || {
        let status = cluster.tenure("status").await;
        status.contains(words).then_some(()).ok_or(status)
    };
    WAIT.until(words, look).await.expect("the status");
}

/// Starts a cluster, and adds the stateless service `cron`.
pub async fn start(options: Options) -> Cluster {
    let cluster = Cluster::start(options).await.expect("a cluster");
    cluster
        .add_service("cron", Policy::Primary(PrimaryPolicy::stateless()))
        .await;
    cluster
}

/// What the tests of nodes do to a cluster. Every failure panics.
pub trait Programs {
    async fn add_service(&self, service: &str, policy: Policy);
    /// The credentials file of a node that may run one service, as
    /// `tenure invite node NODE --services SERVICE` gives it.
    async fn node_credentials(&self, node: &str, service: &str) -> Option<Credentials>;
    /// A client with [that credentials file](Self::node_credentials).
    async fn node_client(&self, node: &str, service: &str) -> Client;
    /// Starts a program that finds the servers and its credentials file in its environment. It runs
    /// in the cluster's directory.
    fn spawn(
        &self,
        host: &Host,
        log: &str,
        credentials: Option<Credentials>,
        program: &Path,
        args: &[&str],
    ) -> Process;
    /// Starts `tenure run cron` for a shell script, as docs/guides/run.md says.
    async fn run(&self, host: &Host, node: &str, script: &str) -> Process;
    /// Starts `tenure run` with these options and this program.
    async fn run_with(&self, host: &Host, node: &str, service: &str, words: &[&str]) -> Process;
    /// A file of the cluster's directory. Empty if it does not exist.
    fn read(&self, file: &str) -> String;
    /// Waits until a service serves, and this many of its instances are in sync and healthy.
    /// Returns node and epoch.
    async fn settled(&self, service: &str, instances: usize) -> (String, u64);
    /// All that a command of the administrator prints, with single spaces.
    async fn tenure(&self, words: &str) -> String;
    /// The sentences of all findings.
    async fn findings(&self) -> String;
}

impl Programs for Cluster {
    async fn add_service(&self, service: &str, policy: Policy) {
        operator::add_service(self.client(), &name(service), policy, WAIT)
            .await
            .expect("a service");
    }

    async fn node_credentials(&self, node: &str, service: &str) -> Option<Credentials> {
        let credentials = self
            .admin()
            .credentials_for(AccessRole::Node, node, &[service])
            .await;
        credentials.expect("a credentials file")
    }

    async fn node_client(&self, node: &str, service: &str) -> Client {
        let credentials = self.node_credentials(node, service).await;
        let options = Timing::Relaxed
            .client_options()
            .with_credentials(credentials);
        Client::new(self.endpoints(), options).expect("a client")
    }

    fn spawn(
        &self,
        host: &Host,
        log: &str,
        credentials: Option<Credentials>,
        program: &Path,
        args: &[&str],
    ) -> Process {
        // Under `nohup` the tests would pass an ignored SIGHUP on, and `tenure run` respects that.
        let mut words = vec![
            "--default-signal=HUP".to_owned(),
            format!("--chdir={}", self.dir().display()),
        ];
        for (key, value) in self.environment(credentials.as_ref()) {
            words.push(format!("{key}={}", value.display()));
        }
        words.push(program.display().to_string());
        words.extend(args.iter().map(ToString::to_string));
        let mut process = self.launcher().process(host, log, Path::new("env"), words);
        process.start().expect("it starts");
        process
    }

    async fn run(&self, host: &Host, node: &str, script: &str) -> Process {
        let words = ["--check", "true", "--", "bash", "-c", script];
        self.run_with(host, node, "cron", &words).await
    }

    async fn run_with(&self, host: &Host, node: &str, service: &str, words: &[&str]) -> Process {
        let credentials = self.node_credentials(node, service).await;
        let mut args = vec!["run", service];
        // In a secure cluster the credentials file names the node.
        if credentials.is_none() {
            args.extend(["--node", node]);
        }
        args.extend(words);
        self.spawn(host, node, credentials, self.program(), &args)
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.dir().join(file)).unwrap_or_default()
    }

    async fn settled(&self, service: &str, instances: usize) -> (String, u64) {
        let service = name(service);
        let check = async || {
            let seen = operator::resolve(self.client(), &service).await?;
            let outcome = self
                .client()
                .ops()
                .primary(&service)
                .await
                .map_err(|error| error.to_string())?;
            let assignment = seen.assignment.as_ref().ok_or("no assignment")?;
            let is_ready = |instance: &&tenure_core::records::Instance| {
                let is_current = seen.nodes.iter().any(|node| {
                    node.id == instance.node && node.incarnation == instance.reported_in
                });
                is_current
                    && assignment.in_sync.contains(&instance.node)
                    && instance.report.health.serves()
                    && instance
                        .report
                        .role
                        .is_some_and(|(_, epoch)| epoch == assignment.epoch)
            };
            let primary = seen
                .nodes
                .iter()
                .find(|node| Some(node.member()) == assignment.primary);
            let is_settled = outcome.status <= Severity::Warning
                && seen.instances.iter().filter(is_ready).count() == instances;
            let found = primary
                .filter(|_| is_settled)
                .map(|node| (node.name.to_string(), assignment.epoch.0));
            found.ok_or_else(|| format!("{:?}", outcome.findings))
        };
        match WAIT.until("a settled service", check).await {
            Ok(found) => found,
            Err(why) => panic!(
                "{why}\n{}",
                operator::diagnosis(self.client(), &service).await
            ),
        }
    }

    async fn tenure(&self, words: &str) -> String {
        let mut command = self.command(self.client().credentials());
        command.args(words.split(' '));
        let output = testkit::process::output(command).await;
        let text = [output.stdout, output.stderr].concat();
        Vec::from_iter(String::from_utf8_lossy(&text).split_whitespace()).join(" ")
    }

    async fn findings(&self) -> String {
        let status = self.client().ops().status().await.expect("a status");
        status
            .findings
            .iter()
            .map(|finding| format!("{}\n", finding.what))
            .collect()
    }
}
