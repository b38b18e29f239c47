//! Real servers, and the processes that a test starts beside them.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use tenure_client::Client;
use tenure_core::{Policy, PrimaryPolicy, ServiceName, Severity};
use testkit::cluster::binary;
use testkit::failover::network::Host;
use testkit::process::Process;
use testkit::site::{launcher::Launcher, operator};
use testkit::wait::Wait;

pub const WAIT: Wait = Wait::seconds(60).every_ms(10);

pub struct Site {
    pub servers: Vec<Process>,
    pub apis: Vec<SocketAddr>,
    pub client: Client,
    pub launcher: Launcher,
    pub tenure: PathBuf,
    _dir: TempDir,
}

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

impl Site {
    /// One open server on loopback, with the stateless service `cron`.
    pub async fn small() -> Self {
        Self::start(&[Host::LOOPBACK], false).await
    }

    pub async fn start(hosts: &[Host], secure: bool) -> Self {
        let (dir, tenure) = (
            tempfile::tempdir().expect("a folder"),
            binary::tenure().expect("the program"),
        );
        let launcher = Launcher {
            secure,
            log: "info",
            ..Launcher::new(dir.path(), None)
        };
        let (servers, apis) = launcher.servers(&tenure, hosts).expect("servers");
        let login = launcher.admin().await.expect("a login");
        let client = operator::connect_as(&apis, login, WAIT)
            .await
            .expect("a client");
        let site = Self {
            servers,
            apis,
            client,
            launcher,
            tenure,
            _dir: dir,
        };
        site.add("cron", Policy::Primary(PrimaryPolicy::stateless()))
            .await;
        site
    }

    pub async fn add(&self, service: &str, policy: Policy) {
        operator::add_service(&self.client, &name(service), policy, WAIT)
            .await
            .expect("a service");
    }

    /// Starts a program that finds the servers in its environment. It runs in the site's folder.
    pub fn spawn(&self, host: &Host, log: &str, program: &Path, args: &[&str]) -> Process {
        let mut words = vec![
            format!("--chdir={}", self.launcher.dir.display()),
            self.variable(),
            program.display().to_string(),
        ];
        words.extend(args.iter().map(ToString::to_string));
        let mut process = self.launcher.process(host, log, Path::new("env"), words);
        process.start().expect("it starts");
        process
    }

    pub fn variable(&self) -> String {
        format!(
            "TENURE_SERVERS={}",
            Vec::from_iter(self.apis.iter().map(ToString::to_string)).join(",")
        )
    }

    /// Starts `tenure run cron` for a shell script.
    pub fn run(&self, host: &Host, node: &str, script: &str) -> Process {
        self.spawn(
            host,
            node,
            &self.tenure,
            &["run", "cron", "--node", node, "--", "bash", "-c", script],
        )
    }

    pub fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.launcher.dir.join(file)).unwrap_or_default()
    }

    /// Waits until a service serves, and this many of its instances are in sync and healthy. Returns node and epoch.
    pub async fn settled(&self, service: &str, instances: usize) -> (String, u64) {
        let service = name(service);
        let check = async || {
            let seen = operator::resolve(&self.client, &service).await?;
            let verdict = self
                .client
                .ops()
                .primary(&service)
                .await
                .map_err(|it| it.to_string())?;
            let assignment = seen.assignment.as_ref().ok_or("no assignment")?;
            let is_ready = |it: &&tenure_core::Instance| {
                let is_current = seen
                    .nodes
                    .iter()
                    .any(|node| node.id == it.node && node.incarnation == it.reported_in);
                is_current
                    && assignment.in_sync.contains(&it.node)
                    && it.report.health.serves()
                    && it
                        .report
                        .role
                        .is_some_and(|(_, epoch)| epoch == assignment.epoch)
            };
            let primary = seen
                .nodes
                .iter()
                .find(|it| Some(it.member()) == assignment.primary);
            let is_settled = verdict.status <= Severity::Warning
                && seen.instances.iter().filter(is_ready).count() == instances;
            let found = primary
                .filter(|_| is_settled)
                .map(|it| (it.name.to_string(), assignment.epoch.0));
            found.ok_or_else(|| format!("{:?}", verdict.findings))
        };
        match WAIT.until("a settled service", check).await {
            Ok(found) => found,
            Err(why) => panic!(
                "{why}\n{}",
                operator::diagnosis(&self.client, &service).await
            ),
        }
    }

    /// The sentences of all findings.
    pub async fn findings(&self) -> String {
        let status = self.client.ops().status().await.expect("a status");
        status
            .findings
            .iter()
            .map(|it| format!("{}\n", it.what))
            .collect()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let files = std::fs::read_dir(&self.launcher.dir)
            .into_iter()
            .flatten()
            .flatten();
        for file in files
            .map(|it| it.path())
            .filter(|it| std::thread::panicking() && it.extension() == Some("log".as_ref()))
        {
            let text = std::fs::read_to_string(&file).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            println!(
                "--- {}\n{}",
                file.display(),
                lines[lines.len().saturating_sub(20)..].join("\n")
            );
        }
    }
}
