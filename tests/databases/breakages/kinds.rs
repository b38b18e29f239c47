//! What can be broken.

use std::fmt;
use std::path::Path;

use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::mariadb::dialect::Dialect;

use crate::stores::deployment::Kind;

/// A machine of the deployment. At the start, `Node(0)` is the primary, and `Node(1)` would replace
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Machine {
    Node(usize),
    /// It has only a proxy, through which the writers write.
    Application,
    Server(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    Store(usize),
    Pledges(usize),
    Api(usize),
    Raft(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disk {
    Store(usize),
    Agent(usize),
    Server,
}

/// The instances at which a statement is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum At {
    Primary,
    /// Both, so that a failover cannot avoid the fault.
    Replicas,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Breakage {
    /// An operator runs `text`. A finding names the fault if it contains `thing`.
    Statement {
        at: At,
        text: String,
        thing: String,
    },
    ClosedPort {
        port: Port,
        to: Machine,
    },
    FullDisk(Disk),
}

impl fmt::Display for Breakage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Statement { at, text, .. } => write!(f, "{at:?} {text}"),
            Self::ClosedPort { port, to } => write!(f, "port {port:?} closed to {to:?}"),
            Self::FullDisk(disk) => write!(f, "full disk of {disk:?}"),
        }
    }
}

pub fn statement(at: At, text: impl Into<String>, thing: &str) -> Breakage {
    Breakage::Statement {
        at,
        text: text.into(),
        thing: thing.to_owned(),
    }
}

/// Each port in each direction, and each disk.
pub fn of_machines() -> Vec<Breakage> {
    let mut all = Vec::new();
    let mut close = |port, to| all.push(Breakage::ClosedPort { port, to });
    for (own, other) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
        close(Port::Store(own), Machine::Node(other));
    }
    for (own, other) in [(0, 1), (1, 0), (2, 1)] {
        close(Port::Pledges(own), Machine::Node(other));
    }
    for node in [0, 1] {
        close(Port::Store(node), Machine::Application);
        close(Port::Api(0), Machine::Node(node));
    }
    close(Port::Api(0), Machine::Application);
    close(Port::Api(1), Machine::Server(0));
    close(Port::Raft(0), Machine::Server(1));
    close(Port::Raft(1), Machine::Server(0));
    for node in [0, 1] {
        all.extend([Disk::Store(node), Disk::Agent(node)].map(Breakage::FullDisk));
    }
    all.push(Breakage::FullDisk(Disk::Server));
    all
}

pub trait Breakable: Kind {
    /// How an application writes. It waits for no replica itself.
    const THROUGH_PROXY: Self::Protocol;
    /// More lines for the service's table in an agent's file.
    const DRIVER_SETTINGS: &str;

    /// Prepares a store on a host, with its data in `directory`.
    fn on(host: &Host, launcher: &Launcher, dialect: Dialect, directory: &Path) -> Self;

    /// Runs statements that are separated by semicolons, as an administrator.
    async fn run(&self, statements: &str) -> Result<(), String>;

    fn statements(dialect: Dialect) -> Vec<Breakage>;
}

pub fn first_word(text: &str) -> &str {
    text.split(' ').next().unwrap_or_default()
}
