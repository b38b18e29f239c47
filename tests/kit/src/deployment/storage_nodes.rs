//! A cluster, and agents with the drivers `files` and `git`. Every function panics if it fails.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use hyper::{Request, Version, header};
use tenure_client::copies::CopiesStatus;
use tenure_client::{Client, Consistency, Copies, Credentials};
use tenure_core::access::{AccessRole, Principal};
use tenure_core::records::{CopiesPolicy, Health, Policy};
use tenure_core::values::{Millis, ServiceName};
use tenure_identity::Presented;
use tenure_proto::net::{Security, Wire};
use tokio::process::Command;
use tokio::task::JoinHandle;

use super::config::{self, AgentFile};
use super::operator;
use crate::cluster::{Cluster, Options, Timing};
use crate::failover::network::{Host, Network};
use crate::process::{self, Process};
use crate::{http, tools, wait::Wait};

/// The service of files. It has the name of its driver.
pub const FILES: &str = "files";
/// The service of repositories. It has the name of its driver.
pub const GIT: &str = "git";
/// The time limit for all repairs, on a busy machine.
pub const WAIT: Wait = Wait::seconds(240).every_ms(50);
/// The name of the applications' credentials file. It has the role `service`, with rights for the
/// deployment's services.
const APPLICATION: &str = "application";

/// What a deployment is like.
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    /// The zone of each node.
    pub zones: &'static [&'static str],
    /// [`FILES`], [`GIT`], or both.
    pub services: &'static [&'static str],
}

impl Wanted {
    /// Three nodes with files.
    pub const THREE: Self = Self {
        zones: &["a", "b", "c"],
        services: &[FILES],
    };
    /// The same with five nodes.
    pub const FIVE: Self = Self {
        zones: &["a", "a", "b", "b", "c"],
        ..Self::THREE
    };
}

/// One node.
#[derive(Debug)]
pub struct Store {
    /// Its name.
    pub name: String,
    /// Its agent.
    pub process: Process,
    /// Holds a directory for each service.
    pub disk: PathBuf,
    ports: [SocketAddr; 2],
}

impl Store {
    /// The address of its storage node of a service.
    #[must_use]
    pub fn port(&self, service: &str) -> SocketAddr {
        self.ports[usize::from(service == GIT)]
    }

    /// The directory with the versions of a file, or the repository. None if the disk has nothing
    /// of the item.
    #[must_use]
    pub fn directory_of(&self, service: &str, item: &str) -> Option<PathBuf> {
        let top = self.disk.join(service);
        let parts = std::fs::read_dir(top.join("items"))
            .into_iter()
            .flatten()
            .flatten();
        let files = parts.map(|entry| entry.path().join(item.replace('/', "%2F")));
        files
            .chain([top.join(format!("{item}.git"))])
            .find(|path| path.exists())
    }

    /// Replaces the disk of a stopped node by an empty one.
    pub fn new_disk(&self) {
        std::fs::remove_dir_all(&self.disk).expect("it can be removed");
        self.make_directories();
    }

    /// Makes the directories on a new disk, as its operator must.
    pub fn make_directories(&self) {
        for service in [FILES, GIT] {
            std::fs::create_dir_all(self.disk.join(service)).expect("a directory");
        }
    }

    /// Changes one byte in each version of a file, or in each pack of a repository. Returns in how
    /// many.
    pub fn rot(&self, service: &str, item: &str) -> usize {
        let directory = self
            .directory_of(service, item)
            .map(|directory| directory.join(if service == GIT { "objects/pack" } else { "" }));
        let files = directory
            .and_then(|directory| std::fs::read_dir(directory).ok())
            .into_iter()
            .flatten()
            .flatten();
        let rot = |path: &PathBuf| {
            use std::os::unix::fs::{FileExt, PermissionsExt};
            std::fs::set_permissions(path, PermissionsExt::from_mode(0o644))?;
            let (file, mut byte) = (
                std::fs::File::options().read(true).write(true).open(path)?,
                [0],
            );
            let at = file.metadata()?.len() / 2;
            file.read_exact_at(&mut byte, at)?;
            file.write_all_at(&[byte[0].wrapping_add(1)], at)
        };
        let files = files
            .map(|entry| entry.path())
            .filter(|path| service != GIT || path.extension() == Some("pack".as_ref()));
        files.filter(|path| rot(path).is_ok()).count()
    }
}

/// The running deployment. Dropping it kills its processes and removes its directory.
#[derive(Debug)]
pub struct Deployment {
    /// The nodes.
    pub stores: Vec<Store>,
    /// The administrator's client.
    pub client: Client,
    /// What an application uses to reach the storage nodes.
    pub application: Application,
    /// The servers. The nodes have their files in its directory, so it is dropped after them.
    pub cluster: Cluster,
    /// The hosts of the nodes.
    pub network: Network,
    wanted: Wanted,
}

impl Deployment {
    /// Starts the processes on loopback, adds the services, and waits until all storage nodes
    /// serve.
    pub async fn start(options: Options, wanted: Wanted) -> Self {
        // One more host, for a node that joins later.
        Self::start_in(Network::loopback(wanted.zones.len() + 1), options, wanted).await
    }

    /// As [`start`](Self::start), with each node on its own host of `network`.
    pub async fn start_in(network: Network, options: Options, wanted: Wanted) -> Self {
        let timing = options.timing;
        let cluster = Cluster::start(options).await.expect("the servers start");
        let admin = cluster.admin();
        // The leader hands out repairs with its answers to heartbeats, so frequent ones save the
        // test from waiting.
        let quick = admin.change_automation(|settings| {
            settings.slow_heartbeat = Millis(200);
            if timing == Timing::Production {
                settings.slow_lease = Millis(1_500);
            }
        });
        quick.await.expect("the settings are taken");
        let credentials = admin.credentials_for(AccessRole::Service, APPLICATION, wanted.services);
        let mut deployment = Self {
            stores: Vec::new(),
            client: cluster.client().clone(),
            application: Application(credentials.await.expect("a credentials file")),
            cluster,
            network,
            wanted,
        };
        for service in wanted.services {
            let policy = Policy::Copies(CopiesPolicy {
                repair_grace_ms: Millis(500),
                ..CopiesPolicy::default()
            });
            operator::add_service(&deployment.client, &name(service), policy, WAIT)
                .await
                .expect("the service is added");
        }
        for zone in wanted.zones {
            deployment.add_store(zone).await;
        }
        deployment.joined(wanted.zones.len()).await;
        deployment
    }

    /// The items of a service.
    #[must_use]
    pub fn copies(&self, service: &str) -> Copies {
        self.client.copies(service).expect("a valid name")
    }

    /// The directory that holds all files of the deployment.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.cluster.dir()
    }

    /// Starts one more node.
    pub async fn add_store(&mut self, zone: &str) {
        let number = self.stores.len() + 1;
        let host = &self.network.hosts[number - 1];
        let name = format!("store-{number}");
        let disk = self.dir().join(&name);
        let ports = [(); 2].map(|()| host.free_address().expect("a port"));
        let config = AgentFile {
            node: name.parse().expect("a name"),
            zone: Some(zone.to_owned()),
            ..self.cluster.agent_config(host, number).expect("ports")
        };
        let mut tables = String::new();
        for service in self.wanted.services {
            tables += &config::service(service, service, ports[usize::from(*service == GIT)]);
            tables += &format!("settings.directory = {:?}\n", disk.join(service));
        }
        let process = self.cluster.start_agent(host, &config, &tables).await;
        self.stores.push(Store {
            name,
            process: process.expect("the agent starts"),
            disk,
            ports,
        });
    }

    /// Waits until this many nodes serve each service.
    pub async fn joined(&self, nodes: usize) {
        for service in self.wanted.services {
            self.wait("the storage nodes serve", async || {
                let (storage_nodes, now) = (
                    self.status(service).await?.storage_nodes,
                    operator::resolve(&self.client, &name(service)).await?,
                );
                let is_there = |node| {
                    storage_nodes
                        .iter()
                        .any(|storage_node| storage_node.node == node && !storage_node.lost)
                };
                let ready = now.instances.iter().filter(|instance| {
                    instance.report.health == Health::Healthy && is_there(instance.node)
                });
                (ready.count() == nodes)
                    .then_some(())
                    .ok_or_else(|| format!("{:?}", now.instances))
            })
            .await;
        }
    }

    /// The addresses of a service's storage nodes whose agents run.
    #[must_use]
    pub fn ports(&self, service: &str) -> Vec<SocketAddr> {
        let running = self
            .stores
            .iter()
            .filter(|store| store.process.pid().is_some());
        running.map(|store| store.port(service)).collect()
    }

    async fn status(&self, service: &str) -> Result<CopiesStatus, String> {
        self.copies(service)
            .status(Consistency::Linearizable)
            .await
            .map_err(|why| why.to_string())
    }

    /// Waits until every item has its copies and nothing is left to be done.
    pub async fn whole(&self, service: &str) -> CopiesStatus {
        self.wait("all repairs are done", async || {
            let status = self.status(service).await?;
            let running = status.repair.as_ref().map_or(1, |repair| repair.running);
            let is_done = status.summary.under_replicated + status.summary.spare == 0
                && running == 0
                && status.rebalance.is_none();
            if is_done {
                Ok(status)
            } else {
                Err(format!("{status:?}"))
            }
        })
        .await
    }

    /// Repeats a look until it succeeds.
    pub async fn wait<T>(&self, what: &str, look: impl AsyncFnMut() -> Result<T, String>) -> T {
        WAIT.until(what, look)
            .await
            .unwrap_or_else(|why| panic!("{why}\n{}", self.story()))
    }

    /// The ends of the logs of all nodes, for a failure.
    #[must_use]
    pub fn story(&self) -> String {
        self.stores
            .iter()
            .map(|store| format!("--- {}:\n{}\n", store.name, store.process.log_tail()))
            .collect()
    }

    /// Kills the leader, and starts it again.
    pub async fn lose_leader(&mut self) {
        let leader = self.wait("a leader", async || {
            let status = self
                .client
                .admin()
                .status(Consistency::Linearizable)
                .await
                .map_err(|why| why.to_string())?;
            status.leader.ok_or_else(String::new)
        });
        let at = usize::try_from(leader.await.0 - 1).expect("a small id");
        // The server of a restore has a new id.
        let is_listed = at < self.cluster.servers().len();
        let server = self.cluster.process(if is_listed { at } else { 0 });
        server.kill().expect("it ran until now");
        server.start().expect("it starts again");
    }

    /// Kills all servers, and restores the first from a backup.
    pub async fn restore(&mut self, backup: &str) {
        for server in self.cluster.processes() {
            server.kill().expect("it ran until now");
        }
        self.says(
            &["recover", backup, "--config", "server-1.toml", "--yes"],
            0,
        )
        .await;
        self.cluster.launch(0).expect("it starts again");
        self.wait("the restored server leads", async || {
            let status = self.client.admin().status(Consistency::Linearizable).await;
            status.map_err(|why| why.to_string())
        })
        .await;
    }

    /// A command of `tenure` that runs in the deployment's directory, as an admin.
    #[must_use]
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = self.program(self.cluster.program());
        command.args(["--deadline", "240s"]).args(args);
        command
    }

    /// A program that runs in the deployment's directory, without the settings of this machine.
    /// `tenure` finds the deployment from there.
    #[must_use]
    pub fn program(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = self.application.program_in(self.dir(), program);
        command.envs(self.cluster.environment(self.client.credentials()));
        command.env("TENURE", self.cluster.program());
        command
    }

    /// Starts `tenure` with these arguments in the background.
    #[must_use]
    pub fn begin(&self, args: &[&str]) -> JoinHandle<Output> {
        let mut command = self.command(args);
        tokio::spawn(async move { command.output().await.expect("it can be started") })
    }

    /// Runs `tenure`, checks its exit code, and returns all that it has printed.
    pub async fn says(&self, args: &[&str], code: i32) -> String {
        self.ended(&mut self.command(args), code).await
    }

    /// The same for a script. It ends at the first command that fails, and `tenure` is a function
    /// there.
    pub async fn shell(&self, script: &str, code: i32) -> String {
        self.ended(&mut self.script(script), code).await
    }

    /// Repeats such a script until it succeeds.
    pub async fn succeeds_soon(&self, script: &str) {
        let look = async || {
            let output = self.script(script).output().await.expect("a shell");
            output
                .status
                .success()
                .then_some(())
                .ok_or(format!("{output:?}"))
        };
        self.wait(script, look).await;
    }

    fn script(&self, script: &str) -> Command {
        let mut command = self.program("sh");
        command
            .arg("-ec")
            .arg(format!("tenure() {{ \"$TENURE\" \"$@\"; }}\n{script}"));
        command
    }

    async fn ended(&self, command: &mut Command, code: i32) -> String {
        let output = command.output().await.expect("it can be started");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(
            output.status.code(),
            Some(code),
            "{:?}: {said}\n{}",
            command.as_std().get_args(),
            self.story()
        );
        said
    }

    /// Starts the real sshd with the forced command of docs/guides/copies.md, or with none. It
    /// needs root. Returns the process, and the value for `GIT_SSH_COMMAND`.
    pub async fn sshd(&self, own: &str, is_forced: bool) -> (Process, String) {
        let (at, dir) = (
            Host::LOOPBACK.free_address().expect("a port"),
            self.dir().display(),
        );
        self.shell(
            &format!("mkdir -p /run/sshd; ssh-keygen -q -t ed25519 -N '' -f {own}.key"),
            0,
        )
        .await;
        let credentials = self
            .application
            .0
            .as_ref()
            .map(|credentials| format!("--credentials {}", credentials.path().display()))
            .unwrap_or_default();
        let forced = format!(
            "ForceCommand {} --server {} {credentials} copies git-shell --service git\n",
            self.cluster.program().display(),
            self.cluster.endpoints().join(",")
        );
        let text = format!(
            "ListenAddress {at}\nHostKey {dir}/{own}.key\nAuthorizedKeysFile {dir}/{own}.key.pub\nPidFile none\nStrictModes no\nAcceptEnv GIT_PROTOCOL\n{}",
            if is_forced { &forced } else { "" }
        );
        let program = tools::find("sshd").expect("sshd is installed");
        let sshd = self.cluster.launcher().start(
            &Host::LOOPBACK,
            &format!("{own}.conf"),
            &program,
            &["-D", "-e", "-f"],
            &text,
        );
        self.wait("sshd listens", async || {
            tokio::net::TcpStream::connect(at)
                .await
                .map_err(|why| why.to_string())
        })
        .await;
        let options = "-F none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error -o BatchMode=yes";
        (
            sshd.expect("it starts"),
            format!("ssh {options} -i {dir}/{own}.key -p {}", at.port()),
        )
    }

    /// Stops all processes, and checks that none had exited by itself.
    pub async fn stop(mut self) {
        let all = self
            .stores
            .iter_mut()
            .map(|store| &mut store.process)
            .chain(self.cluster.processes());
        let mut running = Vec::from_iter(all.filter(|process| process.pid().is_some()));
        running
            .iter_mut()
            .for_each(|process| process.check().expect("no process exits by itself"));
        process::stop_all(running).await.expect("they stop");
    }
}

fn name(service: &str) -> ServiceName {
    ServiceName::new(service).expect("a name")
}

/// An application that stores files and repositories. In a secure cluster it has a credentials file
/// with the role `service`.
#[derive(Clone, Debug, Default)]
pub struct Application(Option<Credentials>);

impl Application {
    /// The address of a storage node for `git` and `curl`.
    #[must_use]
    pub fn url(&self, at: SocketAddr) -> String {
        let scheme = if self.0.is_some() { "https" } else { "http" };
        format!("{scheme}://{at}")
    }

    /// The options that let `curl` into a storage node, even before its certificate has its names.
    #[must_use]
    pub fn curl_options(&self) -> String {
        let options = |credentials: &Credentials| {
            format!("--insecure --cert {}", credentials.path().display())
        };
        self.0.as_ref().map(options).unwrap_or_default()
    }

    /// A program that runs in `dir`, without the settings of this machine. A `git` below it uses
    /// the application's credentials file.
    #[must_use]
    pub fn program_in(&self, dir: &Path, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(program);
        command
            .current_dir(dir)
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.envs(
            ["GIT_AUTHOR_NAME", "GIT_COMMITTER_NAME", "EMAIL"].map(|variable| (variable, "test")),
        );
        if let Some(credentials) = &self.0 {
            command.envs(["GIT_SSL_CERT", "GIT_SSL_KEY"].map(|key| (key, credentials.path())));
            // A test must not have to wait for a new node's names. `copies::page` verifies them.
            command.env("GIT_SSL_NO_VERIFY", "1");
        }
        command
            .env("GIT_CONFIG_NOSYSTEM", "1")
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    /// Opens a connection to a storage node.
    ///
    /// # Errors
    /// Nothing listens there, or it is no node of this cluster.
    pub async fn connect(&self, at: SocketAddr) -> std::io::Result<Box<dyn Wire>> {
        let security = self.0.as_ref().map_or(Security::Plain, |credentials| {
            Security::Mutual(credentials.tls_identity().clone(), Arc::new(is_node))
        });
        security.open(&at.to_string()).await
    }

    /// One request to a storage node of files. Returns the status and the body.
    ///
    /// # Errors
    /// The connection fails, or the answer is cut short.
    pub async fn http(
        &self,
        at: SocketAddr,
        method: &str,
        item: &str,
        data: &[u8],
    ) -> Result<(u16, Vec<u8>), String> {
        // HTTP/1.0 needs no `Host` header.
        let request = Request::builder()
            .method(method)
            .uri(format!("/{item}"))
            .version(Version::HTTP_10)
            .header(header::CONTENT_LENGTH, data.len())
            .body(data.to_vec().into())
            .map_err(|why| why.to_string())?;
        let exchange = async { http::exchange(self.connect(at).await?, request).await };
        let answer = tokio::time::timeout(Duration::from_secs(30), exchange).await;
        let answer = answer
            .map_err(|why| why.to_string())?
            .map_err(|why| why.to_string())?;
        Ok((answer.status().as_u16(), answer.into_body().into()))
    }
}

fn is_node(peer: &Presented) -> Result<(), String> {
    if peer.vouched && matches!(peer.principal, Principal::Node(_)) {
        return Ok(());
    }
    Err(format!("{} is no node of this cluster", peer.principal))
}
