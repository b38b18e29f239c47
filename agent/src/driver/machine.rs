//! What `tenure adopt` and `tenure service leave` must know of a database on its machine.
//!
//! The driver describes what it needs, and edits the database's own files. The command line finds
//! the processes, writes Tenure's files and talks to systemd, in the same way for every database.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tenure_client::store::{StoreError, WriteAccess};

use super::helper::{HelperConfig, HelperOperations};
use super::{DriverFuture, Inspection, StoreFile};

/// The part of a [`DriverKind`](super::DriverKind) that concerns the machine.
#[derive(Debug)]
pub struct MachinePart {
    /// The names of the databases that the driver controls, for messages.
    pub products: &'static [&'static str],
    /// The names of their processes. The lowest port of such a process is taken for the database's.
    pub programs: &'static [&'static str],
    /// The users as which distributions run them. A process of another user gets no password.
    pub users: &'static [&'static str],
    /// Where the agent's account comes from.
    pub account: AgentAccount,
    /// What applications must do so that a failover keeps their writes, unless they use the durable
    /// proxy. It continues the sentence "Applications must". None if they need to do nothing.
    pub without_proxy: Option<&'static str>,
    /// The settings with which a power cut loses nothing, as the database's configuration has them.
    pub durable_settings: &'static str,
    /// The settings of a new service beyond the usual ones, as `tenure service add` takes them.
    pub policy: &'static [&'static str],
    /// None if the agent never needs root for this database.
    pub helper: Option<HelperPart>,
}

/// Where the agent's account in a database comes from.
#[derive(Debug, Clone, Copy)]
pub enum AgentAccount {
    /// The agent logs in as the applications do, which may need no password.
    Existing {
        /// Reads the passwords that the configuration files have for the database on a port.
        passwords: fn(u16) -> Vec<String>,
    },
    /// The account is made at the adoption, with a password that the operator chooses.
    Created {
        /// Writes a password as the statements of an inspection need it.
        escape: fn(&str) -> String,
        /// Gives the account what an inspection has found missing, if root can log in without a
        /// password. Returns whether it has changed anything.
        create: for<'a> fn(NewAccount<'a>) -> DriverFuture<'a, bool>,
    },
}

/// The arguments for making the agent's account.
pub struct NewAccount<'a> {
    /// Where the database listens.
    pub address: SocketAddr,
    /// Its latest inspection.
    pub found: &'a Inspection,
    /// The password, not yet escaped.
    pub password: &'a str,
}

impl NewAccount<'_> {
    /// The statements of the first finding that has one with this beginning. `escaped` is the
    /// password as a statement must have it.
    #[must_use]
    pub fn statements(&self, beginning: &str, escaped: &str) -> Option<String> {
        let mut all = self.found.lacks.iter().map(|finding| &finding.statements);
        let wanted = all.find(|statements| {
            let mut statements = statements.iter();
            statements.any(|statement| statement.starts_with(beginning))
        });
        Some(
            wanted?
                .join("\n")
                .replace(super::InspectionFinding::PASSWORD, escaped),
        )
    }
}

/// How a database gets [the helper](super::helper), and what its systemd unit needs.
#[derive(Debug, Clone, Copy)]
pub struct HelperPart {
    /// The helper's tasks.
    pub operations: HelperOperations,
    /// Whether a task connects to another instance. The helper has no network otherwise.
    pub needs_network: bool,
    /// How the name of the file with [`UnitSetup::login`] ends.
    pub login_file: &'static str,
    /// Says how to set up the server's unit. It changes nothing. The error names what the operator
    /// must install first.
    pub set_up: fn(&AdoptedServer<'_>) -> Result<UnitSetup, StoreError>,
    /// Prepares the server's files for the fence, as root, without changing how the server runs or
    /// starts. The error names what the operator must do, and a retry is safe.
    pub prepare_files: PrepareFiles,
    /// Undoes that, once no helper can be called any more. Returns sentences for the operator.
    pub release_files: fn(&ReleasedServer<'_>, &WriteAccess) -> Result<Vec<String>, StoreError>,
    /// The page with the steps for an operator who sets the unit up by hand.
    pub guide: &'static str,
}

/// A server that is being adopted, and runs in a unit of systemd.
pub struct AdoptedServer<'a> {
    /// Its version, as the inspection has it.
    pub version: &'a str,
    /// Where it listens.
    pub address: SocketAddr,
    /// The agent's password. None if the operator has set the login in `agent.toml`.
    pub password: Option<&'a str>,
    /// What the helper will know of it.
    pub helper: &'a HelperConfig,
    /// Where [`UnitSetup::login`] will be.
    pub login_file: &'a Path,
}

/// The type of [`HelperPart::prepare_files`].
pub type PrepareFiles = for<'a> fn(
    &'a HelperConfig,
    &'a WriteAccess,
) -> DriverFuture<'a, Result<PreparedFiles, StoreError>>;

/// What [`HelperPart::prepare_files`] has done.
#[derive(Debug, Default)]
pub struct PreparedFiles {
    /// A sentence on each change.
    pub changes: Vec<String>,
    /// The operator's file that has got a line from Tenure.
    pub configuration: Option<StoreFile>,
    /// The directories in which the helper must be able to write.
    pub writes_in: Vec<PathBuf>,
}

/// A server that Tenure no longer manages.
#[derive(Debug, Clone, Copy)]
pub struct ReleasedServer<'a> {
    /// What the helper knew of it.
    pub helper: &'a HelperConfig,
    /// [`PreparedFiles::configuration`], from root's record.
    pub configuration: Option<&'a StoreFile>,
    /// Whether it may be a replica that Tenure has managed, and so should go on starting read-only.
    pub may_follow: bool,
}

/// What a server's unit gets. It has no `Debug`, because it may hold a password.
pub struct UnitSetup {
    /// The port at which the agents send each other backups. It must come out the same on all
    /// nodes. None if the database copies its data by itself.
    pub copy_port: Option<u16>,
    /// The text of a file that only root can read, for the commands in `drop_in`.
    pub login: Option<String>,
    /// The text of a drop-in for the unit.
    pub drop_in: Option<String>,
    /// A sentence for the operator on what the drop-in does, or on what to do in its place.
    pub remark: &'static str,
}

/// Whether a program is in one of the directories of `PATH`.
#[must_use]
pub fn is_installed(program: &str) -> bool {
    which::which(program).is_ok()
}
