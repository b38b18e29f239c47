//! Machines with a directory and a wall clock of their own, on which the command line runs.

use std::process::Command;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use tempfile::TempDir;
use testkit::ports::free_ports;
use testkit::process::{Process, ProcessError};

use super::identities::{WAIT, tenure};

pub const YEAR: i64 = 365 * 86_400;

pub struct Machine {
    pub daemon: Option<Process>,
    /// How many seconds its wall clock is ahead.
    pub ahead: i64,
    /// How many milliseconds its disk adds to each sync.
    pub sync_ms: u32,
    pub dir: Arc<TempDir>,
}

impl Machine {
    pub fn new() -> Self {
        Self {
            daemon: None,
            ahead: 0,
            sync_ms: 0,
            dir: tempfile::tempdir().expect("a directory").into(),
        }
    }

    /// The same machine, for one more process.
    pub fn sharing_files(&self) -> Self {
        Self {
            daemon: None,
            dir: self.dir.clone(),
            ..*self
        }
    }

    /// A machine whose clock shows this many seconds since 1970.
    pub fn at(seconds: i64) -> Self {
        let now = UNIX_EPOCH
            .elapsed()
            .expect("the time")
            .as_secs()
            .cast_signed();
        Self {
            ahead: seconds - now,
            ..Self::new()
        }
    }

    /// The whole environment of `tenure` on this machine.
    fn variables(&self) -> Vec<(&'static str, String)> {
        let mut variables = vec![("TENURE_DIR", self.dir.path().display().to_string())];
        if self.ahead != 0 || self.sync_ms != 0 {
            variables.push(("CLOCK_AHEAD", self.ahead.to_string()));
            variables.push(("SYNC_MS", self.sync_ms.to_string()));
            if !tenure_virtual_time::is_running() {
                variables.push(("LD_PRELOAD", self.clock_library()));
            }
        }
        variables
    }

    /// The library that gives a real process this machine's clock and disk.
    fn clock_library(&self) -> String {
        let library = self.dir.path().join("clock.so");
        if !library.exists() {
            let source = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/access/clock.c");
            let built = Command::new("cc")
                .args(["-shared", "-fPIC", source, "-o"])
                .arg(&library)
                .status();
            assert!(built.expect("a C compiler").success());
        }
        library.display().to_string()
    }

    /// The standard output of a command that succeeds, or all that it printed.
    pub async fn try_run(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new(tenure());
        command.env_clear().envs(self.variables());
        command.args(line.split_whitespace());
        let output = testkit::process::output(command).await;
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            return Ok(said);
        }
        Err(said + &String::from_utf8_lossy(&output.stderr))
    }

    pub async fn run(&self, line: &str) -> String {
        self.try_run(line)
            .await
            .unwrap_or_else(|said| panic!("tenure {line}: {said}"))
    }

    /// Waits until a command prints these words, whatever its exit code is.
    pub async fn until(&self, line: &str, words: &str) {
        let check = async || {
            let said = self.try_run(line).await.unwrap_or_else(|said| said);
            said.contains(words).then_some(()).ok_or(said)
        };
        let seen = WAIT
            .until(format!("{words:?} from tenure {line}"), check)
            .await;
        seen.unwrap_or_else(|why| {
            panic!("{why}\n{:?}", self.daemon.as_ref().map(Process::log_tail))
        });
    }

    /// Runs `init` or `join` with ports that are free.
    pub async fn set_up(&self, line: &str) -> String {
        // The command also uses `port + 1`, which is not reserved. A unique address, derived from
        // `port`, prevents a collision.
        let port = free_ports(1).expect("a port")[0];
        self.run(&format!(
            "{line} --address 127.77.{}.{} --port {port}",
            port / 250,
            port % 250 + 1
        ))
        .await
    }

    /// Starts `server` or `agent`, and replaces this machine's running process.
    pub fn start(&mut self, what: &str) {
        self.daemon = None;
        let config = self.dir.path().join(format!("{what}.toml"));
        let words = [what, "--config", &config.to_string_lossy()].map(str::to_owned);
        let mut daemon = Process::new(what, &tenure(), words.into(), self.dir.path().join("log"))
            .without_env("")
            .with_env(self.variables());
        daemon.start().expect("it starts");
        self.daemon = Some(daemon);
    }

    /// Starts the server, which must stop, and returns all that it has logged.
    pub async fn start_in_vain(&mut self) -> String {
        self.daemon = None;
        std::fs::write(self.dir.path().join("log"), "").expect("an empty log");
        self.start("server");
        self.wait_for_failure().await
    }

    /// Waits until the server has stopped with an error, and returns its log.
    pub async fn wait_for_failure(&mut self) -> String {
        let daemon = self.daemon.as_mut().expect("a server");
        let ended = WAIT.eventually("the end of the server", async || daemon.check().err());
        let ended = ended.await;
        assert!(matches!(ended, ProcessError::Ended { status, .. } if !status.success()));
        daemon.log()
    }

    /// Makes this machine a cluster of one.
    pub async fn found(mut self) -> Self {
        self.set_up("init prod-1").await;
        self.start("server");
        self.until("access who", " valid ").await;
        self
    }
}
