//! Server starts that must fail, and checks of the files afterwards.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use tenure_server::Server;
use tenure_virtual_time::Process;
use testkit::cluster::Listed;
use testkit::cluster::config::ServerConfig;
use testkit::ports::free_ports;

/// Why a server has refused to start.
#[derive(Debug)]
pub struct Refusal(String);

impl Refusal {
    /// Checks that the message has all of these texts.
    #[track_caller]
    pub fn check(&self, texts: &[&str]) {
        for text in texts {
            assert!(self.0.contains(text), "{text:?} is not in: {}", self.0);
        }
    }
}

/// Starts a server whose configuration is valid, and which must refuse to start all the same. It
/// runs in virtual time.
pub async fn attempt(config: &Path) -> Refusal {
    let config = tenure_server::ServerConfig::load(config).expect("a valid configuration");
    let started = Process::start(None).call(Server::start(config)).await;
    Refusal(started.err().expect("the server has started").to_string())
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
pub async fn refused(alone: &Alone, directory: &Path, texts: &[&str]) {
    let before = contents(directory);
    attempt(&alone.config(directory)).await.check(texts);
    let after = contents(directory);
    for path in before.keys().chain(after.keys()) {
        let same = before.get(path) == after.get(path);
        assert!(same, "{} was changed, created or removed", path.display());
    }
}
