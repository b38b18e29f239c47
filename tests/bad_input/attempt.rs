//! Server starts that must fail, and checks of the files afterwards.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use testkit::cluster::Listed;
use testkit::cluster::binary::tenure;
use testkit::cluster::config::ServerConfig;
use testkit::ports::free_ports;

/// How long a server may take to refuse.
const BOUND: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(10);

/// Exit code for an invalid configuration.
pub const INVALID: i32 = 3;
/// Exit code for a server that cannot start.
pub const CRITICAL: i32 = 2;

/// The exit of a server that refused to start.
#[derive(Debug)]
pub struct Refusal {
    /// The exit code. None if a signal ended the server.
    pub code: Option<i32>,
    /// The server's whole output.
    pub said: String,
}

impl Refusal {
    /// Checks the exit code and that all of these texts were printed, without a panic.
    #[track_caller]
    pub fn check(&self, code: i32, texts: &[&str]) {
        assert_eq!(self.code, Some(code), "{}", self.said);
        assert!(!self.said.contains("panicked"), "{}", self.said);
        for text in texts {
            assert!(
                self.said.contains(text),
                "{text:?} is not in: {}",
                self.said
            );
        }
    }
}

/// Kills the process when the test ends.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // The process has exited already unless the test failed.
        let _ended = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// Runs a server that must refuse to start, until it exits.
pub fn attempt(config: &Path) -> Refusal {
    let log = config.with_extension("attempt.log");
    let output = File::create(&log).expect("a file for the output");
    let errors = output.try_clone().expect("the same file again");
    let mut command = Command::new(tenure().expect("the program tenure"));
    command.arg("server").arg("--config").arg(config);
    command.stdin(Stdio::null()).stdout(output).stderr(errors);
    let mut running = Running(command.spawn().expect("tenure can be run"));
    let began = Instant::now();
    let status = loop {
        if let Some(status) = running.0.try_wait().expect("its status") {
            break status;
        }
        assert!(began.elapsed() < BOUND, "it runs: {}", said(&log));
        std::thread::sleep(POLL);
    };
    Refusal {
        code: status.code(),
        said: said(&log),
    }
}

fn said(log: &Path) -> String {
    String::from_utf8_lossy(&fs::read(log).expect("the output")).into_owned()
}

/// A single server on its own ports. The caller supplies the data directory.
pub struct Alone {
    /// The name of the server's cluster.
    pub cluster: String,
    /// The server's id and addresses.
    pub own: Listed,
}

impl Alone {
    /// Server `id` of the cluster that the harness makes.
    pub fn new(id: u64) -> Self {
        let ports = free_ports(2).expect("two ports");
        let [raft, api] = [ports[0], ports[1]].map(|port| format!("127.0.0.1:{port}"));
        Self {
            cluster: "test".to_owned(),
            own: Listed { id, raft, api },
        }
    }

    /// Writes the server's configuration file beside the data directory, and returns its path.
    pub fn config(&self, data_dir: &Path) -> PathBuf {
        let path = data_dir.with_extension("alone.toml");
        fs::write(&path, self.text(data_dir)).expect("the configuration is written");
        path
    }

    /// The text of the server's configuration file.
    pub fn text(&self, data_dir: &Path) -> String {
        ServerConfig {
            cluster: &self.cluster,
            own: &self.own,
            data_dir,
            servers: std::slice::from_ref(&self.own),
            timing: None,
            keeping: None,
        }
        .text()
    }
}

/// All files under a directory with their bytes.
pub fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).expect("a directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                directories.push(path);
            } else {
                files.insert(path.clone(), fs::read(&path).expect("a file"));
            }
        }
    }
    files
}

/// Copies a directory with all that is in it.
pub fn copy(from: &Path, to: &Path) {
    for (path, bytes) in contents(from) {
        let path = to.join(path.strip_prefix(from).expect("it lies in the directory"));
        fs::create_dir_all(path.parent().expect("a file lies in a directory"))
            .expect("a directory");
        fs::write(path, bytes).expect("a file");
    }
}

/// Starts a server on `directory`. The server must refuse to start, and must change no file.
#[track_caller]
pub fn refused(alone: &Alone, directory: &Path, texts: &[&str]) {
    let before = contents(directory);
    attempt(&alone.config(directory)).check(CRITICAL, texts);
    let after = contents(directory);
    for path in before.keys().chain(after.keys()) {
        let same = before.get(path) == after.get(path);
        assert!(same, "{} was changed, created or removed", path.display());
    }
}
