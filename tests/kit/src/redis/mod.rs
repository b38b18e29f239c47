//! One `redis-server` as a child process, and its clients.

pub mod apps;
pub mod link;
pub mod writer;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use crate::Error;
use crate::deployment::{NODES, config};
use crate::failover::network::Host;
use crate::launcher::Launcher;
use crate::process::{Process, ProcessError};
use crate::store::Store;
use crate::wait::Wait;
use link::Info;

/// The name of the Redis server program, from the distribution's package.
pub const PROGRAM: &str = "redis-server";

/// Lets a replica return after seconds of writes without a full resync.
const LARGE_BACKLOG: &str = "repl-diskless-sync yes\nrepl-backlog-size 16mb\n";

/// One `redis-server`. By default it has neither snapshots nor an append-only file.
#[derive(Debug)]
pub struct Redis {
    /// The child process.
    pub process: Process,
    address: SocketAddr,
    file: PathBuf,
    config: String,
}

impl Redis {
    /// Prepares an instance with its data in `directory`, and does not start it. `settings`
    /// override the defaults.
    pub fn new(
        launcher: &Launcher,
        program: &Path,
        host: &Host,
        directory: &Path,
        settings: &str,
    ) -> Result<Self, Error> {
        std::fs::create_dir_all(directory).map_err(Error::file("create", directory))?;
        let address = host.free_address()?;
        let (ip, port) = (address.ip(), address.port());
        let config = format!(
            "bind {ip}\nport {port}\nprotected-mode no\ndir {directory:?}\n\
             save \"\"\nappendonly no\nrepl-diskless-sync-delay 0\n{settings}\n"
        );
        let file = directory.join("redis.conf");
        let args = vec![file.display().to_string()];
        let process = launcher.process(host, &format!("redis-{port}"), program, args);
        let redis = Self {
            process,
            address,
            file,
            config,
        };
        redis.reset_config("")?;
        Ok(redis)
    }

    /// Starts the instances of one service, one on each host, and waits until they answer.
    pub async fn start_on(
        launcher: &Launcher,
        program: &Path,
        hosts: &[Host],
        service: &str,
        settings: &str,
    ) -> Result<Vec<Self>, Error> {
        let settings = format!("{LARGE_BACKLOG}{settings}");
        let mut all = Vec::new();
        for (at, host) in hosts.iter().enumerate() {
            let directory = launcher.dir.join(format!("{service}-on-{at}"));
            let mut redis = Self::new(launcher, program, host, &directory, &settings)?;
            redis.start()?;
            all.push(redis);
        }
        for redis in &mut all {
            redis.wait_until_up(Wait::seconds(20)).await?;
        }
        Ok(all)
    }

    /// Writes the original configuration file, followed by `more`. This undoes any
    /// `CONFIG REWRITE`.
    pub fn reset_config(&self, more: &str) -> Result<(), Error> {
        let text = format!("{}{more}", self.config);
        std::fs::write(&self.file, text).map_err(Error::file("write", &self.file))
    }

    /// The TCP port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Sends SIGTERM until Redis exits. It ignores the signal while it writes its first append-only
    /// file.
    ///
    /// # Panics
    /// It does not exit.
    pub async fn shut_down(&mut self) {
        let has_exited = async || {
            self.process.terminate().expect("signalled");
            self.process.check().err()
        };
        Wait::seconds(30)
            .eventually("the exit of Redis", has_exited)
            .await;
    }
}

impl Store for Redis {
    const SERVICE: &str = "redis-server";
    const RESTARTED_BY_AGENT: bool = false;

    fn address(&self) -> SocketAddr {
        self.address
    }

    fn agent_config(&self, service: &str) -> String {
        config::service(service, "redis", self.address) + config::LEAVE_ON_STOP
    }

    fn start(&mut self) -> Result<(), ProcessError> {
        self.process.start()
    }

    fn kill(&mut self) -> Result<(), ProcessError> {
        self.process.kill()
    }

    fn freeze(&self) -> Result<(), ProcessError> {
        self.process.freeze()
    }

    fn thaw(&self) -> Result<(), ProcessError> {
        self.process.thaw()
    }

    fn check(&mut self) -> Result<(), ProcessError> {
        self.process.check()
    }

    async fn is_up(&self) -> bool {
        link::ask::<String>(self.address, &["PING"]).await.is_ok()
    }

    async fn replicates(&self, primary: SocketAddr) -> Result<(), String> {
        let address = self.address;
        let info = Info::of(address, "replication").await;
        let info = info.map_err(|error| format!("{address}: {error}"))?;
        let runs = if address == primary {
            info.get("role") == "master" && info.replicas_online() == NODES - 1
        } else {
            let link = ["role", "master_link_status", "master_port"].map(|field| info.get(field));
            link == ["slave", "up", primary.port().to_string().as_str()]
        };
        let reason = || format!("{address} does not replicate from {primary}: {info:?}");
        runs.then_some(()).ok_or_else(reason)
    }
}
