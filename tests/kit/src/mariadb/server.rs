//! One `mariadbd` as a child process. A thread plays the service manager: it starts the server when
//! the agent asks.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use mysql_async::Row;
use parking_lot::{Mutex, MutexGuard};

use super::config::{AGENT, Files, OPERATOR, SERVICE, mariadbd, mysqld};
use super::dialect::Dialect;
pub use super::dialect::program;
use super::link;
use super::template::{Template, TemplateError};
use crate::deployment::config;
use crate::process::{Process, ProcessError};
use crate::store::Store;

/// The poll interval for start requests.
const LOOK: Duration = Duration::from_millis(20);

/// One `mariadbd`. Dropping it kills the process.
#[derive(Debug)]
pub struct Mariadb {
    /// The address for clients and replicas.
    pub address: SocketAddr,
    /// The paths of the server's configuration, data and log.
    pub files: Files,
    template: Template,
    shared: Arc<Shared>,
    starter: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    process: Mutex<Process>,
    /// The test keeps the server down, so start requests are ignored.
    is_down: AtomicBool,
    is_over: AtomicBool,
}

/// The arguments of a server with these files.
#[must_use]
pub fn arguments(files: &Files) -> Vec<String> {
    vec![format!("--defaults-file={}", files.config().display())]
}

impl Mariadb {
    /// Writes the server's data and configuration, and does not start it. `process` must have
    /// [`arguments`].
    ///
    /// # Errors
    /// [`TemplateError`]. A retry is safe in an empty directory.
    pub fn new(
        template: &Template,
        files: Files,
        address: SocketAddr,
        number: u64,
        process: Process,
        more: &str,
    ) -> Result<Self, TemplateError> {
        template.copy_to(&files)?;
        let text = match template.dialect {
            Dialect::MariaDb => mariadbd(&files, address, number, more),
            Dialect::MySql => mysqld(&files, address, number, more),
        };
        let path = files.config();
        std::fs::write(&path, text).map_err(|source| TemplateError::Write { path, source })?;
        let shared = Arc::new(Shared {
            process: Mutex::new(process),
            is_down: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
        });
        let starter = starter(files.wanted(), shared.clone());
        Ok(Self {
            address,
            files,
            template: template.clone(),
            shared,
            starter: Some(starter),
        })
    }

    /// Describes a process on this host that logs to [`Files::log`].
    #[must_use]
    pub fn process_of(dialect: Dialect, files: &Files, number: u64) -> Process {
        let name = format!("{}-{number}", dialect.program_name());
        let program = match dialect {
            Dialect::MariaDb => program(),
            Dialect::MySql => dialect.tool("mysqld"),
        };
        Process::new(name, &program, arguments(files), files.log())
    }

    fn lock(&self) -> MutexGuard<'_, Process> {
        self.shared.lock()
    }

    /// Starts the server, unless it runs already.
    ///
    /// # Errors
    /// The process cannot be started. A retry is safe.
    pub fn start(&self) -> Result<(), ProcessError> {
        self.shared.is_down.store(false, Ordering::Relaxed);
        self.shared.start()
    }

    /// Sends SIGKILL and waits for the exit. The server stays down until [`start`](Self::start).
    ///
    /// # Errors
    /// The system refused, or the server had exited by itself.
    pub fn kill(&self) -> Result<(), ProcessError> {
        self.shared.is_down.store(true, Ordering::Relaxed);
        self.lock().kill()
    }

    /// Resets the data to the template, like a replaced disk. The server must be down.
    ///
    /// # Errors
    /// [`TemplateError`].
    pub fn empty(&self) -> Result<(), TemplateError> {
        let path = self.files.data();
        std::fs::remove_dir_all(&path).map_err(|source| TemplateError::Write { path, source })?;
        self.template.copy_to(&self.files)
    }

    /// Ignores the agent's start requests until [`start`](Self::start).
    pub fn stay_away(&self) {
        self.shared.is_down.store(true, Ordering::Relaxed);
    }

    /// Sends SIGTERM without waiting. The server stays down until [`start`](Self::start).
    ///
    /// # Errors
    /// The system refused, or the server had exited by itself.
    pub fn terminate(&self) -> Result<(), ProcessError> {
        self.stay_away();
        self.lock().terminate()
    }

    /// Checks that the server still runs.
    ///
    /// # Errors
    /// The server has exited. The error has the end of its log.
    pub fn check(&self) -> Result<(), ProcessError> {
        self.lock().check()
    }

    /// The pid of the running server.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.lock().pid()
    }
}

impl Store for Mariadb {
    const SERVICE: &str = SERVICE;
    // The agent restarts the server when it replaces the data.
    const RESTARTED_BY_AGENT: bool = true;

    fn address(&self) -> SocketAddr {
        self.address
    }

    fn agent_config(&self, service: &str) -> String {
        let table = config::service(service, "mysql", self.address) + config::LEAVE_ON_STOP;
        let (user, password, start) = (AGENT.name, self.files.password(), self.files.wanted());
        format!(
            "{table}\n[services.settings]\nusername = {user:?}\npassword_file = {password:?}\nstart = [\"touch\", {start:?}]\n\
             administrators = [{:?}]\n",
            OPERATOR.name
        )
    }

    fn start(&mut self) -> Result<(), ProcessError> {
        Mariadb::start(self)
    }

    fn kill(&mut self) -> Result<(), ProcessError> {
        Mariadb::kill(self)
    }

    fn freeze(&self) -> Result<(), ProcessError> {
        self.lock().freeze()
    }

    fn thaw(&self) -> Result<(), ProcessError> {
        self.lock().thaw()
    }

    fn check(&mut self) -> Result<(), ProcessError> {
        Mariadb::check(self)
    }

    async fn is_up(&self) -> bool {
        link::ask::<u64>(self.address, OPERATOR, "SELECT 1")
            .await
            .is_ok()
    }

    async fn replicates(&self, primary: SocketAddr) -> Result<(), String> {
        let address = self.address;
        if address == primary {
            return Ok(());
        }
        let (statement, threads, port) = match self.template.dialect {
            Dialect::MariaDb => (
                "SHOW ALL SLAVES STATUS",
                ["Slave_IO_Running", "Slave_SQL_Running"],
                "Master_Port",
            ),
            Dialect::MySql => (
                "SHOW REPLICA STATUS",
                ["Replica_IO_Running", "Replica_SQL_Running"],
                "Source_Port",
            ),
        };
        let rows = link::ask::<Row>(address, OPERATOR, statement).await;
        let rows = rows.map_err(|error| format!("{address}: {error}"))?;
        let runs = rows.iter().any(|row| {
            let text = |name: &str| row.get::<String, _>(name).unwrap_or_default();
            threads.map(text) == ["Yes", "Yes"] && row.get::<u16, _>(port) == Some(primary.port())
        });
        let reason = || format!("{address} does not replicate from {primary}: {rows:?}");
        runs.then_some(()).ok_or_else(reason)
    }
}

impl Drop for Mariadb {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        if let Some(starter) = self.starter.take() {
            starter.thread().unpark();
            // A second panic during unwinding would abort the test, so ignore the result.
            let _over = starter.join();
        }
        if let (true, Err(exited)) = (std::thread::panicking(), self.check()) {
            eprintln!("{exited}");
        }
        // An error means that the server has exited already.
        let _gone_already = self.kill();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Process> {
        self.process.lock()
    }

    /// Starts the server. If the previous process exited by itself, prints the end of its log
    /// first.
    fn start(&self) -> Result<(), ProcessError> {
        let mut process = self.lock();
        if let Err(ended) = process.check() {
            println!("{ended}");
        }
        process.start()
    }
}

fn starter(wanted: PathBuf, shared: Arc<Shared>) -> JoinHandle<()> {
    std::thread::spawn(move || {
        while !shared.is_over.load(Ordering::Relaxed) {
            let is_wanted = std::fs::remove_file(&wanted).is_ok();
            if is_wanted && !shared.is_down.load(Ordering::Relaxed) {
                // The agent repeats its request after a failure.
                let _failed = shared.start();
            }
            std::thread::park_timeout(LOOK);
        }
    })
}
