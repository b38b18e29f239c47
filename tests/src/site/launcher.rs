//! Starts a site's child processes, with their configurations and logs in one folder.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::config::{self, AgentConfig};
use crate::Error;
use crate::failover::network::Host;
use crate::process::Process;

/// The settings that all processes of a site share.
#[derive(Clone, Debug)]
pub struct Launcher {
    /// The folder for configurations, logs and data.
    pub dir: PathBuf,
    /// The folder for the agents' state.
    pub agents_dir: PathBuf,
    /// The process group that all processes join.
    pub group: Option<i32>,
    /// The log level of servers and agents.
    pub log: &'static str,
}

impl Launcher {
    /// Keeps all files in `dir`, and logs only warnings and errors.
    #[must_use]
    pub fn new(dir: &Path, group: Option<i32>) -> Self {
        Self {
            dir: dir.to_path_buf(),
            agents_dir: dir.to_path_buf(),
            group,
            log: "warn",
        }
    }

    /// Describes a process that logs to `NAME.log`, and does not start it.
    #[must_use]
    pub fn process(&self, host: &Host, name: &str, program: &Path, args: Vec<String>) -> Process {
        let log = self.dir.join(format!("{name}.log"));
        let process = host.process(name.to_owned(), program, args, &log);
        let process = process.without_env("TENURE_");
        match self.group {
            Some(group) => process.in_group(group),
            None => process,
        }
    }

    /// Writes `config` to the file `name`, and starts the program with that file as its last argument.
    pub fn start(
        &self,
        host: &Host,
        name: &str,
        program: &Path,
        args: &[&str],
        config: &str,
    ) -> Result<Process, Error> {
        let file = self.dir.join(name);
        std::fs::write(&file, config).map_err(Error::file("write", &file))?;
        let mut args: Vec<String> = args.iter().map(ToString::to_string).collect();
        args.push(file.display().to_string());
        let stem = name.split_once('.').map_or(name, |(stem, _)| stem);
        let mut process = self.process(host, stem, program, args);
        process.start()?;
        Ok(process)
    }

    /// Starts one server on each host, with ids from 1. Returns the processes and their API addresses.
    pub fn servers(
        &self,
        tenure: &Path,
        hosts: &[Host],
    ) -> Result<(Vec<Process>, Vec<SocketAddr>), Error> {
        let (texts, apis) = config::servers(hosts, &self.dir)?;
        let args = ["server", "--log", self.log, "--config"];
        let mut servers = Vec::new();
        for ((id, host), text) in (1..).zip(hosts).zip(texts) {
            servers.push(self.start(host, &format!("server-{id}.toml"), tenure, &args, &text)?);
        }
        Ok((servers, apis))
    }

    /// Starts the agent of the node with this number. `services` are its `[[services]]` tables.
    pub fn agent(
        &self,
        tenure: &Path,
        host: &Host,
        number: usize,
        servers: &[SocketAddr],
        services: &str,
    ) -> Result<Process, Error> {
        let config = AgentConfig {
            checks: Some(host.free_address()?),
            pledges: host.free_address()?,
            ..AgentConfig::new(number, servers, &self.agents_dir)
        };
        let args = ["agent", "--log", self.log, "--config"];
        let name = format!("agent-{number}.toml");
        self.start(host, &name, tenure, &args, &config.text(services))
    }
}
