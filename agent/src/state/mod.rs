//! The agent's files: its identity, and the state that must outlive its process.

mod directory;
mod envelope;
mod file;
#[cfg(test)]
mod garbage;
mod identity;
mod record;
mod writer;

pub(crate) use directory::Directory;
pub(crate) use file::StateFile;
pub(crate) use identity::{Identity, boot_id};
pub(crate) use writer::StateWriter;

use std::path::{Path, PathBuf};

/// Why the agent's directory cannot be used. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// The system returned an error.
    #[error("cannot {what} {}: {why}", path.display())]
    Disk {
        /// The operation that failed, such as "create the directory".
        what: &'static str,
        /// The file or directory on which the operation failed.
        path: PathBuf,
        /// The operating system's error.
        why: String,
    },
    /// Another agent uses the directory.
    #[error(
        "{} is in use by another agent. A node needs only one agent, and each agent needs its own state_dir", path.display()
    )]
    InUse {
        /// The `state_dir` that the other agent has locked.
        path: PathBuf,
    },
    /// Other users can read a file, and the agent has no right to change that.
    #[error(
        "other users can read {}, and the agent cannot change that, because another user owns it. Give the whole \
         state_dir to the user that runs the agent (`chown -R`)", path.display()
    )]
    Exposed {
        /// The file or directory that another user owns.
        path: PathBuf,
    },
    /// A file is damaged.
    #[error(
        "{} is damaged: {why}. Make sure that no other agent uses this node's name, then remove the file. The agent \
         then joins the cluster again", path.display()
    )]
    Damaged {
        /// The path of the file.
        path: PathBuf,
        /// What is wrong with the file.
        why: String,
    },
    /// A file was written by another version.
    #[error(
        "{} has format version {found}, but this program reads version {known}. Use the version of the agent that \
         wrote it, or a newer one", path.display()
    )]
    UnknownVersion {
        /// The path of the file.
        path: PathBuf,
        /// The format version of the file.
        found: u16,
        /// The format version that this build reads.
        known: u16,
    },
    /// The directory belongs to another cluster.
    #[error(
        "{} belongs to cluster {found:?}, but the configuration says {expected:?}. Correct `cluster` or `state_dir`", path.display()
    )]
    OtherCluster {
        /// The path of the file.
        path: PathBuf,
        /// The cluster that the file names.
        found: String,
        /// The cluster of the configuration.
        expected: String,
    },
    /// The directory belongs to another node.
    #[error(
        "{} belongs to node {found:?}, but the configuration says {expected:?}. Correct `node` or `state_dir`",
        path.display()
    )]
    OtherNode {
        /// The path of the file.
        path: PathBuf,
        /// The node that the file names.
        found: String,
        /// The node of the configuration.
        expected: String,
    },
}

impl StateError {
    fn disk(what: &'static str, path: &Path, why: impl std::fmt::Display) -> Self {
        Self::Disk {
            what,
            path: path.to_owned(),
            why: why.to_string(),
        }
    }
}
