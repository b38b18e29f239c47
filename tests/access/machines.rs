//! Machines with a directory and a wall clock of their own, on which the command line runs.

use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

use tempfile::TempDir;
use testkit::ports::free_ports;
use testkit::process::Process;

use super::identities::{WAIT, tenure};

pub const YEAR: i64 = 365 * 86_400;

pub struct Machine {
    pub daemon: Option<Process>,
    /// How many seconds its wall clock is ahead.
    pub ahead: i64,
    /// How many milliseconds its disk adds to each sync.
    pub sync_ms: u32,
    pub dir: TempDir,
}

impl Machine {
    pub fn new() -> Self {
        Self {
            daemon: None,
            ahead: 0,
            sync_ms: 0,
            dir: tempfile::tempdir().expect("a directory"),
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

    /// The arguments for the program `env` that run `tenure` with this command line on this
    /// machine.
    fn command(&self, line: &str) -> Vec<String> {
        let mut words = vec![
            "-i".to_owned(),
            format!("TENURE_DIR={}", self.dir.path().display()),
        ];
        if self.ahead != 0 || self.sync_ms != 0 {
            let library = self.dir.path().join("clock.so");
            if !library.exists() {
                let source = concat!(env!("CARGO_MANIFEST_DIR"), "/access/clock.c");
                let built = Command::new("cc")
                    .args(["-shared", "-fPIC", source, "-o"])
                    .arg(&library)
                    .status();
                assert!(built.expect("a C compiler").success());
            }
            words.push(format!("CLOCK_AHEAD={}", self.ahead));
            words.push(format!("SYNC_MS={}", self.sync_ms));
            words.push(format!("LD_PRELOAD={}", library.display()));
        }
        words.push(tenure().display().to_string());
        words.extend(line.split_whitespace().map(str::to_owned));
        words
    }

    /// The standard output of a command that succeeds, or all that it printed.
    pub fn try_run(&self, line: &str) -> Result<String, String> {
        let output = Command::new("env")
            .args(self.command(line))
            .output()
            .expect("it runs");
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            return Ok(said);
        }
        Err(said + &String::from_utf8_lossy(&output.stderr))
    }

    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.try_run(line)
            .unwrap_or_else(|said| panic!("tenure {line}: {said}"))
    }

    /// Waits until a command prints these words, whatever its exit code is.
    pub async fn until(&self, line: &str, words: &str) {
        let check = async || {
            let said = self.try_run(line).unwrap_or_else(|said| said);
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
    pub fn set_up(&self, line: &str) -> String {
        // The command also uses `port + 1`, which is not reserved. A unique address, derived from
        // `port`, prevents a collision.
        let port = free_ports(1).expect("a port")[0];
        self.run(&format!(
            "{line} --address 127.77.{}.{} --port {port}",
            port / 250,
            port % 250 + 1
        ))
    }

    /// Starts `server` or `agent`, and replaces this machine's running process.
    pub fn start(&mut self, what: &str) {
        self.daemon = None;
        let line = format!("{what} --config {}/{what}.toml", self.dir.path().display());
        let mut daemon = Process::new(
            what,
            Path::new("env"),
            self.command(&line),
            self.dir.path().join("log"),
        );
        daemon.start().expect("it starts");
        self.daemon = Some(daemon);
    }

    /// Makes this machine a cluster of one.
    pub async fn found(mut self) -> Self {
        self.set_up("init prod-1");
        self.start("server");
        self.until("access who", " valid ").await;
        self
    }
}
