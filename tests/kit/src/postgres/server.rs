//! One PostgreSQL server as a child process. A thread plays the service manager: it collects the
//! postmaster when it has exited, and starts it when the agent asks.

use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};

use super::config::{self, ADMISSIONS, AGENT, Files, SERVICE, Version};
use super::link;
use super::template::{Template, initialize};
use crate::Error;
use crate::deployment::config::{LEAVE_ON_STOP, service};
use crate::process::{Process, ProcessError};
use crate::store::Store;

/// How often the service manager looks for an exit, and for a request to start.
const LOOK: Duration = Duration::from_millis(5);
/// How often [`Store::kill`] looks for processes that are left.
const KILL_ROUNDS: u32 = 1_000;

/// One server. Dropping it kills all its processes.
#[derive(Debug)]
pub struct Postgres {
    /// The address for clients and standbys.
    pub address: SocketAddr,
    /// The paths of the server's data and log.
    pub files: Files,
    /// Which programs it runs.
    pub version: Version,
    /// More lines for the agent's `[[services]]` table.
    pub service_keys: String,
    /// More lines for `postgresql.conf`.
    more: String,
    shared: Arc<Shared>,
    manager: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    process: Mutex<Process>,
    /// The test keeps the server down, so start requests are ignored.
    is_down: AtomicBool,
    is_over: AtomicBool,
}

/// The program and the arguments of a server with these files.
#[must_use]
pub fn command_line(version: Version, files: &Files) -> Vec<String> {
    let mut words = config::as_owner(&version.tool("postgres"));
    words.extend(["-D".to_owned(), files.data().display().to_string()]);
    words
}

/// The server's user may be unable to read the directory in which the library was built.
fn install_guard(directory: &Path) -> std::io::Result<()> {
    let library = directory.join("tenure_guard.so");
    std::fs::create_dir_all(directory)?;
    std::fs::copy(crate::cluster::binary::guard()?, &library)?;
    let for_workers = directory.join("libpqwalreceiver.so");
    std::fs::copy(crate::cluster::binary::guard_for_workers()?, for_workers)?;
    let lines = include_str!("../../../../packaging/tenure_guard.conf");
    let lines = lines.replace("/usr/lib/tenure", &directory.to_string_lossy());
    std::fs::write(directory.join("tenure_guard.conf"), lines)
}

impl Postgres {
    /// Writes the server's data and configuration, and does not start it. `process` must run
    /// [`command_line`].
    ///
    /// # Errors
    /// The files cannot be written. A retry is safe in an empty directory.
    pub fn new(
        template: &Template,
        files: Files,
        address: SocketAddr,
        process: Process,
        more: &str,
    ) -> Result<Self, Error> {
        template.copy_to(&files)?;
        install_guard(&files.guard()).map_err(Error::file("write", files.guard()))?;
        let mut options = std::fs::File::options();
        options.write(true).create_new(true).mode(0o600);
        let secret = options.open(files.password());
        let written = secret.and_then(|mut file| file.write_all(AGENT.password.as_bytes()));
        written.map_err(Error::file("write", files.password()))?;
        let shared = Arc::new(Shared {
            process: Mutex::new(process),
            is_down: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
        });
        let server = Self {
            manager: Some(manager(files.clone(), shared.clone())),
            version: template.version,
            service_keys: String::new(),
            more: more.to_owned(),
            address,
            files,
            shared,
        };
        server.configure()?;
        Ok(server)
    }

    /// Describes a process on this host that logs to [`Files::log`].
    #[must_use]
    pub fn process_of(version: Version, files: &Files, number: u64) -> Process {
        let (name, words) = (format!("postgres-{number}"), command_line(version, files));
        Process::new(name, Path::new("env"), words, files.log())
    }

    fn configure(&self) -> Result<(), Error> {
        let settings = config::settings(&self.files, self.address, &self.more);
        for (name, text) in [("postgresql.conf", &*settings), ("pg_hba.conf", ADMISSIONS)] {
            let path = self.files.data().join(name);
            std::fs::write(&path, text).map_err(Error::file("write", path))?;
        }
        Ok(())
    }

    /// Replaces the data with those of a new cluster, as after the change of a disk. The server
    /// must be down, and will start as a primary.
    ///
    /// # Errors
    /// The files cannot be written.
    pub fn empty(&self) -> Result<(), Error> {
        let data = self.files.data();
        // A disk goes all at once. The agent could write into a directory that is half removed.
        let gone = data.with_extension("gone");
        std::fs::rename(&data, &gone).map_err(Error::file("rename", &data))?;
        std::fs::remove_dir_all(&gone).map_err(Error::file("remove", &gone))?;
        initialize(self.version, &data)?;
        self.configure()
    }

    /// Ignores the agent's start requests until [`Store::start`].
    pub fn stay_away(&self) {
        self.shared.is_down.store(true, Ordering::Relaxed);
    }

    /// Begins a fast shutdown. The server stays down until [`Store::start`].
    pub fn terminate(&self) {
        self.stay_away();
        let postmaster = self.pid().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        let _may_be_gone = postmaster.map(|pid| kill_process(pid, Signal::INT));
    }

    /// The id of the postmaster, while it runs.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.shared.process.lock().pid()
    }

    /// All that the server has logged.
    #[must_use]
    pub fn log(&self) -> String {
        self.shared.process.lock().log()
    }

    /// Signals every process of the server, and returns how many there are.
    fn signal_all(&self, signal: Signal) -> usize {
        let data = self.files.data();
        let member = |entry: std::fs::DirEntry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
            (entry.path().join("cwd").read_link().ok()? == data).then_some(pid)
        };
        let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let members = all.filter_map(member);
        members
            .filter(|pid| kill_process(*pid, signal).is_ok())
            .count()
    }
}

impl Store for Postgres {
    const SERVICE: &str = SERVICE;
    // Every fence is a restart.
    const RESTARTED_BY_AGENT: bool = true;

    fn address(&self) -> SocketAddr {
        self.address
    }

    fn agent_config(&self, name: &str) -> String {
        let table = service(name, "postgres", self.address) + LEAVE_ON_STOP + &self.service_keys;
        let (password, start) = (self.files.password(), self.files.wanted());
        format!(
            "{table}\n[services.settings]\npassword_file = {password:?}\nstart = [\"touch\", {start:?}]\n"
        )
    }

    fn start(&mut self) -> Result<(), ProcessError> {
        self.shared.is_down.store(false, Ordering::Relaxed);
        let mut process = self.shared.process.lock();
        let _may_have_exited = process.check();
        process.start()
    }

    fn kill(&mut self) -> Result<(), ProcessError> {
        self.stay_away();
        let mut process = self.shared.process.lock();
        // The other processes would notice the postmaster's exit, and say goodbye to their clients.
        self.signal_all(Signal::STOP);
        let _may_have_exited = process.kill();
        for _ in 0..KILL_ROUNDS {
            if self.signal_all(Signal::KILL) == 0 {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    fn freeze(&self) -> Result<(), ProcessError> {
        self.shared.process.lock().freeze()?;
        self.signal_all(Signal::STOP);
        Ok(())
    }

    fn thaw(&self) -> Result<(), ProcessError> {
        self.signal_all(Signal::CONT);
        Ok(())
    }

    fn check(&mut self) -> Result<(), ProcessError> {
        self.shared.process.lock().check()
    }

    async fn is_up(&self) -> bool {
        link::ask(self.address, "SELECT 1").await.is_ok()
    }

    async fn replicates(&self, primary: SocketAddr) -> Result<(), String> {
        let query = "SELECT sender_host || ':' || sender_port FROM pg_stat_wal_receiver WHERE status = 'streaming'";
        let address = self.address;
        if address == primary {
            return Ok(());
        }
        match link::ask(address, query).await {
            Ok(source) if source == [primary.to_string()] => Ok(()),
            found => Err(format!(
                "{address} does not replicate from {primary}: {found:?}"
            )),
        }
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        if let Some(manager) = self.manager.take() {
            // A second panic during unwinding would abort the test, so ignore the result.
            let _over = manager.join();
        }
        if std::thread::panicking() {
            let tail = self.shared.process.lock().log_tail();
            eprintln!("the log of {} ends with:\n{tail}", self.address);
        }
        let _never_fails = self.kill();
    }
}

fn manager(files: Files, shared: Arc<Shared>) -> JoinHandle<()> {
    std::thread::spawn(move || {
        while !shared.is_over.load(Ordering::Relaxed) {
            let is_wanted = std::fs::remove_file(files.wanted()).is_ok();
            let mut process = shared.process.lock();
            let _may_have_exited = process.check();
            if is_wanted && !shared.is_down.load(Ordering::Relaxed) {
                // The agent repeats its request after a failure.
                let _failed = process.start();
            }
            drop(process);
            std::thread::sleep(LOOK);
        }
    })
}
