//! A cluster of server processes, real or [simulated](crate::simulator), which tests and benchmarks
//! can kill, freeze and restart. No process outlives it.
//!
//! Everything that runs `tenure server` or `tenure agent` as a child process starts here, so that
//! it is [secure](Access) and has [relaxed timing](Timing) unless it asks otherwise.

pub mod admin;
pub mod binary;
pub mod calls;
pub mod config;
mod digests;
mod faults;
mod group;
pub mod in_process;
pub mod load;
mod options;
pub mod pump;
pub mod registers;
pub mod server;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use tenure_client::{Client, Credentials};
use tenure_core::values::ServerId;

pub use crate::Error as ClusterError;
pub use crate::wait::until;
pub use admin::Admin;
pub use calls::{CallError, Calls};
pub use config::Listed;
pub use options::{Access, Elections, Keeping, Options, Timing};
pub use server::{Doing, Server};

use crate::deployment::config::AgentFile;
use crate::failover::network::Host;
use crate::launcher::Launcher;
use crate::process::Process;
use config::Layout;

/// How long a group may take to elect a leader, or a server to come back, on a machine that is
/// busy.
pub const SETTLE_BOUND: Duration = Duration::from_secs(30);

/// If this variable is set, a failed test keeps its directory and prints the path.
pub const KEEP: &str = "TENURE_TEST_KEEP";

/// How many lines of each log a failed test prints.
const LOG_LINES: usize = 20;

/// The servers of one cluster. Dropping it kills them and removes the cluster's directory. If the
/// test has panicked, the drop first prints the end of every log in that directory.
#[derive(Debug)]
pub struct Cluster {
    layout: Layout,
    program: PathBuf,
    launcher: Launcher,
    servers: Vec<Server>,
    admin: Admin,
    expected: Vec<String>,
    // Declared after the servers, so that the directory outlives them.
    dir: TempDir,
}

impl Cluster {
    /// Starts all servers and waits until they have a leader.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub async fn start(options: Options) -> Result<Self, ClusterError> {
        let mut cluster = Self::prepare(options)?;
        cluster.form().await?;
        Ok(cluster)
    }

    /// Writes the configurations of all servers and starts none. Call [`form`](Self::form) next.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn prepare(options: Options) -> Result<Self, ClusterError> {
        let program = options.program.clone().map_or_else(binary::tenure, Ok)?;
        let parent = &options.parent;
        let dir = TempDir::with_prefix_in("tenure-", &parent.dir);
        let dir = dir.map_err(ClusterError::file("make a directory in", &parent.dir))?;
        let layout = Layout::create(&options, dir.path())?;
        let forming = layout.forming.clone();
        let mut cluster = Self {
            admin: Admin::anonymous(&layout.apis(), dir.path(), options.timing)?,
            layout,
            program,
            launcher: Launcher::new(dir.path(), parent.group),
            servers: vec![],
            expected: vec![],
            dir,
        };
        for (own, host) in forming.iter().zip(&options.hosts) {
            cluster.add(host, own.clone(), &forming)?;
        }
        Ok(cluster)
    }

    /// Starts the prepared servers for the first time, gets the admin's credentials file, and waits
    /// for a leader.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub async fn form(&mut self) -> Result<(), ClusterError> {
        for at in 0..self.servers.len() {
            self.launch(at)?;
        }
        let admin = Admin::set_up(&self.apis(), self.dir(), &self.layout.options).await;
        // The exit of a server explains more than the timeout that follows from it.
        self.check()?;
        self.admin = admin?;
        let security = self.admin.security();
        for server in &mut self.servers {
            server.calls = Calls::new(ServerId(server.listed.id), &server.listed.api, &security);
        }
        self.wait_for_leader().await.map(drop)
    }

    /// Prepares one more server on loopback, which waits to be added to the group. Returns its
    /// index.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn extend(&mut self) -> Result<usize, ClusterError> {
        let highest = self.servers.iter().map(|server| server.listed.id).max();
        self.extend_as(highest.unwrap_or(0) + 1)
    }

    /// As [`Cluster::extend`], under an id of the caller's choice.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn extend_as(&mut self, id: u64) -> Result<usize, ClusterError> {
        self.add(&Host::LOOPBACK, Listed::on(&Host::LOOPBACK, id)?, &[])?;
        Ok(self.servers.len() - 1)
    }

    fn add(&mut self, host: &Host, own: Listed, servers: &[Listed]) -> Result<(), ClusterError> {
        let mut name = format!("server-{}", own.id);
        // A test may reuse an id for another server.
        while self.dir().join(format!("{name}.toml")).exists() {
            name.push_str("-again");
        }
        let data = self.dir().join(&name);
        let text = self.layout.text(&own, &data, servers);
        let process = self.daemon(host, "server", &name, &text)?;
        self.servers
            .push(Server::new(own, process, data, &self.admin.security()));
        Ok(())
    }

    /// Writes `NAME.toml`, and describes the server or agent that reads it.
    fn daemon(
        &self,
        host: &Host,
        verb: &str,
        name: &str,
        text: &str,
    ) -> Result<Process, ClusterError> {
        let file = self.dir().join(format!("{name}.toml"));
        std::fs::write(&file, text).map_err(ClusterError::file("write", &file))?;
        let file = file.display().to_string();
        let args = [verb, "--log", self.layout.options.log, "--config", &file];
        let args = args.map(str::to_owned).into();
        Ok(self.launcher.process(host, name, &self.program, args))
    }

    /// The configuration of the agent of node `db-NUMBER`, with free ports of its host.
    ///
    /// # Errors
    /// No ports are free.
    pub fn agent_config(&self, host: &Host, number: usize) -> Result<AgentFile, ClusterError> {
        Ok(AgentFile {
            checks: Some(host.free_address()?),
            pledges: host.free_address()?,
            ..AgentFile::new(number, &self.apis(), self.dir())
        })
    }

    /// Starts an agent with a credentials file for the services in `tables`. Its file and its log
    /// are named after its state directory.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub async fn start_agent(
        &self,
        host: &Host,
        config: &AgentFile,
        tables: &str,
    ) -> Result<Process, ClusterError> {
        self.admin.enrol_agent(config, tables).await?;
        let name = config.state_dir.file_name().unwrap_or_default();
        let mut agent =
            self.daemon(host, "agent", &name.to_string_lossy(), &config.text(tables))?;
        agent.start()?;
        Ok(agent)
    }

    /// The cluster's administrator.
    #[must_use]
    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    /// The administrator's client of all servers.
    #[must_use]
    pub fn client(&self) -> &Client {
        self.admin.client()
    }

    /// Connects another client as the administrator, as soon as a server answers.
    ///
    /// # Errors
    /// No server answers in time.
    pub async fn connect(&self, options: tenure_client::Options) -> Result<Client, ClusterError> {
        let options = options.with_credentials(self.admin.credentials());
        until("an answer from a server", SETTLE_BOUND, async || {
            let client = Client::connect(self.endpoints(), options.clone()).await;
            client.map_err(|error| error.to_string())
        })
        .await
    }

    /// The variables with which `tenure` and the client library find this cluster, and nothing else
    /// on this machine.
    #[must_use]
    pub fn environment(&self, credentials: Option<&Credentials>) -> Vec<(&'static str, OsString)> {
        let mut variables = vec![
            ("TENURE_SERVERS", self.endpoints().join(",").into()),
            ("TENURE_DIR", "/nonexistent".into()),
        ];
        variables.extend(
            credentials.map(|credentials| ("TENURE_CREDENTIALS", credentials.path().into())),
        );
        variables
    }

    /// The command `tenure`, for a caller with this credentials file.
    #[must_use]
    pub fn command(&self, credentials: Option<&Credentials>) -> Command {
        let mut command = Command::new(&self.program);
        command.env_clear().envs(self.environment(credentials));
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command
    }

    /// The program under test.
    #[must_use]
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Starts other programs, such as stores, with their files in the cluster's directory.
    #[must_use]
    pub fn launcher(&self) -> &Launcher {
        &self.launcher
    }

    /// The API addresses of all servers.
    #[must_use]
    pub fn apis(&self) -> Vec<SocketAddr> {
        let servers = self.servers.iter();
        servers.map(|server| server.listed.api_address()).collect()
    }

    /// Every address at which a server or an agent of this cluster listens.
    ///
    /// # Errors
    /// A configuration file cannot be read.
    pub fn ports(&self) -> Result<Vec<SocketAddr>, ClusterError> {
        let mut ports = Vec::new();
        for file in self.files_ending("toml") {
            let text = std::fs::read_to_string(&file).map_err(ClusterError::file("read", &file))?;
            let values = text
                .lines()
                .filter_map(|line| line.strip_prefix("listen = "));
            ports.extend(
                values.filter_map(|value| value.trim_matches('"').parse::<SocketAddr>().ok()),
            );
        }
        Ok(ports)
    }

    fn files_ending(&self, extension: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.dir())
            .into_iter()
            .flatten()
            .flatten();
        let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        files.retain(|file| file.extension() == Some(extension.as_ref()));
        files.sort();
        files
    }

    /// The servers, in the order in which they were prepared.
    #[must_use]
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// The servers that form the cluster, as each configuration lists them.
    #[must_use]
    pub fn forming(&self) -> &[Listed] {
        &self.layout.forming
    }

    /// The raw client for the server with this index.
    #[must_use]
    pub fn calls(&self, at: usize) -> &Calls {
        &self.servers[at].calls
    }

    /// A raw client for each server.
    #[must_use]
    pub fn all_calls(&self) -> Vec<Calls> {
        self.servers
            .iter()
            .map(|server| server.calls.clone())
            .collect()
    }

    /// Where clients reach the servers: `host:port` each.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.servers
            .iter()
            .map(|server| server.listed.api.clone())
            .collect()
    }

    /// The directory that holds configurations, logs and data of all servers.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Allows log lines that contain this text.
    pub fn expect_log(&mut self, text: impl Into<String>) {
        self.expected.push(text.into());
    }

    /// Stops all servers gracefully, then checks their logs.
    ///
    /// # Errors
    /// [`ClusterError::Logs`] when a log holds unexpected errors, or a server had exited by itself.
    pub async fn stop(mut self) -> Result<(), ClusterError> {
        for at in 0..self.servers.len() {
            if self.servers[at].doing() == Doing::Frozen {
                self.thaw(at)?;
            }
        }
        self.check()?;
        // Stop the leader last. Otherwise it would look for a successor among stopping servers.
        let leader = self.leader().await.ok();
        let (last, first): (Vec<usize>, Vec<usize>) = self
            .running()
            .into_iter()
            .partition(|at| Some(*at) == leader);
        for some in [first, last] {
            for at in &some {
                self.servers[*at].process.terminate()?;
            }
            for at in some {
                self.servers[at].process.finish().await?;
            }
        }
        self.check_logs()
    }

    /// Checks that the logs have no unexpected errors.
    ///
    /// # Errors
    /// [`ClusterError::Logs`].
    pub fn check_logs(&self) -> Result<(), ClusterError> {
        let mut lines = vec![];
        for server in &self.servers {
            lines.extend(server.error(&self.expected));
        }
        if lines.is_empty() {
            Ok(())
        } else {
            lines.truncate(50);
            Err(ClusterError::Logs(lines.join("\n")))
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A proxy outlives its agent, and ends once its socket is gone. The directory's removal
        // stops at a file that the proxy writes meanwhile, which would then slow down later tests.
        let entries = std::fs::read_dir(self.dir()).into_iter().flatten();
        for entry in entries.flatten() {
            let _may_be_missing = std::fs::remove_file(entry.path().join("proxies/proxy.sock"));
        }
        if !std::thread::panicking() {
            return;
        }
        for file in self.files_ending("log") {
            let bytes = std::fs::read(&file).unwrap_or_default();
            let text = String::from_utf8_lossy(&bytes);
            let lines: Vec<&str> = text.lines().collect();
            let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            eprintln!("--- the end of {}:\n{tail}", file.display());
        }
        if std::env::var_os(KEEP).is_some() {
            self.dir.disable_cleanup(true);
            eprintln!("--- everything is kept in {}", self.dir.path().display());
        }
    }
}
