//! The accounts, files and configuration of a `mariadbd` or `mysqld`.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::dialect::Dialect;
use super::page;

/// The service that is failed over.
pub const SERVICE: &str = "mysql-server";

/// A user name and its password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Login {
    /// The account's name, valid from every host.
    pub name: &'static str,
    /// The account's password.
    pub password: &'static str,
}

/// The account of the agents.
pub const AGENT: Login = Login {
    name: "tenure",
    password: "an agent's word",
};

/// The operators' account. It has all privileges, so a fence does not stop its writes.
pub const OPERATOR: Login = Login {
    name: "operator",
    password: "an operator's word",
};

/// The application's account. A fence stops all its writes.
pub const WRITER: Login = Login {
    name: "app",
    password: "a writer's word",
};

/// The account for backups. It may lock all tables and may not write.
pub const KEEPER: Login = Login {
    name: "keeper",
    password: "a keeper's word",
};

/// The files of one `mariadbd` in its directory.
#[derive(Clone, Debug)]
pub struct Files {
    /// The directory that holds all files of the server.
    pub directory: PathBuf,
}

impl Files {
    /// The path of the server's configuration file.
    #[must_use]
    pub fn config(&self) -> PathBuf {
        self.directory.join("my.cnf")
    }

    /// The path of the server's data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// The path of the server's log file.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.directory.join("mariadbd.log")
    }

    /// The agent creates this file to request a start.
    #[must_use]
    pub fn wanted(&self) -> PathBuf {
        self.directory.join("start")
    }

    /// The path of the file with the agent's password.
    #[must_use]
    pub fn password(&self) -> PathBuf {
        self.directory.join("agent.password")
    }
}

/// The configuration of a `mariadbd`, followed by `more`.
/// The server starts read-only and without replication, because the agent assigns its role.
#[must_use]
pub fn mariadbd(files: &Files, address: SocketAddr, number: u64, more: &str) -> String {
    let common = common(files, address, number);
    format!(
        "[mariadbd]\n{common}\
         log-bin = binlog\ngtid-strict-mode = 1\nlog-slave-updates = 1\nsync-binlog = 1\n\
         innodb-flush-log-at-trx-commit = 1\nread-only = 1\nskip-slave-start = 1\nslave-parallel-threads = 4\n\
         innodb-buffer-pool-size = 16M\ninnodb-log-file-size = 8M\nperformance-schema = 0\n{more}\n"
    )
}

/// The configuration of a `mysqld`. All settings that matter to the agent come from the
/// documentation.
#[must_use]
pub fn mysqld(files: &Files, address: SocketAddr, number: u64, more: &str) -> String {
    let common = common(files, address, number);
    let places = Dialect::MySql.own_settings();
    let from_page = page::block("```ini\n[mysqld]\n");
    let from_page: Vec<&str> = from_page
        .lines()
        .filter(|line| !line.starts_with("server-id"))
        .collect();
    let from_page = from_page.join("\n");
    format!(
        "[mysqld]\n{common}{places}{from_page}\n\
         innodb-buffer-pool-size = 64M\ninnodb-redo-log-capacity = 16M\n{more}\n"
    )
}

fn common(files: &Files, address: SocketAddr, number: u64) -> String {
    let (ip, port) = (address.ip(), address.port());
    let (data, directory) = (files.data(), &files.directory);
    let (data, directory) = (data.display(), directory.display());
    let user = if rustix::process::geteuid().is_root() {
        "user = root\n"
    } else {
        ""
    };
    // A starting server deletes all temporary tables in its `tmpdir`. Another MariaDB with the same
    // one would crash.
    format!(
        "{user}datadir = {data}\ntmpdir = {directory}\nsocket = {directory}/s\npid-file = {directory}/pid\n\
         bind-address = {ip}\nport = {port}\nserver-id = {number}\nskip-name-resolve\n"
    )
}
