//! Starts a site's child processes, with their configurations and logs in one folder.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tenure_client::Login;

use super::config::{self, AgentConfig};
use crate::Error;
use crate::failover::network::Host;
use crate::process::Process;
use crate::wait::Wait;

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
    /// Whether the site uses TLS and identities.
    pub secure: bool,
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
            secure: false,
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
        self.servers_with(tenure, hosts, &[])
    }

    /// As [`servers`](Self::servers). `tables` has more tables for each server's file.
    pub fn servers_with(
        &self,
        tenure: &Path,
        hosts: &[Host],
        tables: &[String],
    ) -> Result<(Vec<Process>, Vec<SocketAddr>), Error> {
        let (mut texts, apis) = config::servers(hosts, &self.dir)?;
        for (text, tables) in texts.iter_mut().zip(tables) {
            text.push_str(tables);
        }
        let args = ["server", "--log", self.log, "--config"];
        let authority = self.dir.join("authority.pem");
        let access = if self.secure {
            tenure_server::new_authority(&authority).map_err(Error::file("write", &authority))?;
            format!("access.authority_file = {authority:?}\n")
        } else {
            "access.open = true\n".to_owned()
        };
        let mut servers = Vec::new();
        for ((id, host), text) in (1..).zip(hosts).zip(texts) {
            let text = access.clone() + &text;
            servers.push(self.start(host, &format!("server-{id}.toml"), tenure, &args, &text)?);
        }
        Ok((servers, apis))
    }

    /// Waits for the login of server 1, which is an admin. None for an open site.
    pub async fn admin(&self) -> Result<Option<Login>, Error> {
        let file = tenure_server::Config::login_file_in(&self.dir.join("server-1"));
        let load = async || {
            self.secure
                .then(|| Login::load(&file))
                .transpose()
                .map_err(|it| it.to_string())
        };
        Wait::DEFAULT.until("the login of server 1", load).await
    }

    /// Every address at which a server or an agent of this site listens.
    pub fn ports(&self) -> Result<Vec<SocketAddr>, Error> {
        let mut ports = Vec::new();
        let files = std::fs::read_dir(&self.dir).map_err(Error::file("list", &self.dir))?;
        for file in files
            .flatten()
            .map(|it| it.path())
            .filter(|it| it.extension() == Some("toml".as_ref()))
        {
            let text = std::fs::read_to_string(&file).map_err(Error::file("read", &file))?;
            let values = text.lines().filter_map(|it| it.strip_prefix("listen = "));
            ports.extend(values.filter_map(|it| it.trim_matches('"').parse::<SocketAddr>().ok()));
        }
        Ok(ports)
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
