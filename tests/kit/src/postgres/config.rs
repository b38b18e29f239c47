//! The programs, accounts, files and configuration of a PostgreSQL server.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

pub use crate::mariadb::config::Login;

/// The service that is failed over.
pub const SERVICE: &str = "postgres-server";

/// The account of the agents. Only it and the proxies must give their passwords.
pub const AGENT: Login = Login {
    name: "tenure",
    password: "an agent's word",
};

/// The account of the durable proxies. It has no privileges.
pub const PROXY: Login = Login {
    name: "tenure_proxy",
    password: "a proxy's word",
};

/// The operators' account, a superuser.
pub const OPERATOR: Login = Login {
    name: "postgres",
    password: "",
};

/// The application's account.
pub const WRITER: Login = Login {
    name: "app",
    password: "",
};

/// The user and the group `nobody`. PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

/// Which PostgreSQL a test runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// The oldest that the driver supports, from Debian.
    #[default]
    V15,
    /// The newest, as `cargo xtask` installs it.
    V18,
}

impl Version {
    /// A program that comes with the server, such as `psql`. The variable `TENURE_POSTGRES` can
    /// name the programs' directory of any version, which then takes the place of both.
    #[must_use]
    pub fn tool(self, name: &str) -> PathBuf {
        let directory = match self {
            Self::V15 => PathBuf::from("/usr/lib/postgresql/15/bin"),
            Self::V18 => crate::tools::in_repository("target/stores/postgresql-18.6/bin"),
        };
        let directory = std::env::var_os("TENURE_POSTGRES").map_or(directory, PathBuf::from);
        directory.canonicalize().unwrap_or(directory).join(name)
    }
}

/// A program and its arguments, such that it runs as the servers' user.
#[must_use]
pub fn as_owner(program: &Path) -> Vec<String> {
    let mut words = Vec::new();
    if rustix::process::geteuid().is_root() {
        words.extend([
            "setpriv".to_owned(),
            format!("--reuid={NOBODY}"),
            format!("--regid={NOBODY}"),
            "--clear-groups".to_owned(),
        ]);
    }
    words.push(program.display().to_string());
    words
}

/// A command that runs a program as the servers' user.
#[must_use]
pub fn owners_command(program: &Path) -> Command {
    let mut command = Command::new("env");
    command.args(as_owner(program)).current_dir("/");
    command
}

/// Creates a directory that belongs to the servers' user, and lets that user through its parent.
///
/// # Errors
/// The system's error. A retry is safe.
pub fn create_owners_directory(directory: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::create_dir_all(directory)?;
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    if let Some(parent) = directory.parent() {
        let mode = parent.metadata()?.permissions().mode();
        std::fs::set_permissions(parent, std::fs::Permissions::from_mode(mode | 0o001))?;
    }
    std::os::unix::fs::chown(directory, Some(NOBODY), Some(NOBODY))
}

/// The files of one server in its directory.
#[derive(Clone, Debug)]
pub struct Files {
    /// The directory that holds all files of the server.
    pub directory: PathBuf,
}

impl Files {
    /// The server's data directory, which has its configuration too.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// The directory with the commit guard, as a package has it.
    #[must_use]
    pub fn guard(&self) -> PathBuf {
        self.directory.join("guard")
    }

    /// The server's log file.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.directory.join("postgres.log")
    }

    /// The agent creates this file to request a start.
    #[must_use]
    pub fn wanted(&self) -> PathBuf {
        self.directory.join("start")
    }

    /// The file with the agent's password.
    #[must_use]
    pub fn password(&self) -> PathBuf {
        self.directory.join("agent.password")
    }
}

/// A line for `postgresql.conf` with which the server does not load the commit guard.
pub const WITHOUT_GUARD: &str = "session_preload_libraries = ''";

/// The text of `postgresql.conf`, followed by `more`. It loads the commit guard from the start, so
/// that no test has a session from before the agent has added that line.
#[must_use]
pub fn settings(files: &Files, address: SocketAddr, more: &str) -> String {
    let (ip, port, directory) = (address.ip(), address.port(), files.directory.display());
    let guard = files.guard();
    format!(
        "include_if_exists = '{}/tenure_guard.conf'\n\
         listen_addresses = '{ip}'\nport = {port}\nunix_socket_directories = '{directory}'\n\
         external_pid_file = '{directory}/pid'\nshared_buffers = 16MB\n\
         dynamic_shared_memory_type = mmap\nmax_slot_wal_keep_size = 1GB\nmin_wal_size = 2MB\n{more}\n",
        guard.display()
    )
}

/// The text of `pg_hba.conf`.
pub const ADMISSIONS: &str = "\
local all all trust
local replication all trust
host all tenure,tenure_proxy,tenure_barrier all scram-sha-256
host replication tenure all scram-sha-256
host all all all trust
host replication all all trust
";
