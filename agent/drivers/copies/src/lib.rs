//! The agent's drivers `files` and `git`: a storage node that stores items in a directory, and the
//! [`Gateway`] that reads and writes them.
//!
//! A write has four steps. The gateway *uploads* the data to all storage nodes. Each storage node
//! *stages* them durably under the next version. The gateway reports them to the catalog, and that
//! log entry decides. Then the storage nodes *commit*. Every later request names the catalog's
//! version, so a storage node that missed the last step makes up for it. A writer that loses a race
//! stages the same upload again.
//!
//! A repository is stored like a file whose content is its list of refs, with their log. Its
//! objects only grow, until an operator prunes them. The file `packed-refs` is derived from that
//! list, so a push changes all refs in one step. Verification checks only hashes and that no object
//! is missing, because any other complaint would be the same on all copies.
//!
//! The order of the steps follows GitHub's Spokes, with Raft in place of its three-phase commit.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `driver` | starts the storage node, and passes the agent's calls to it |
//! | `tasks` | opens the directory and the port, and runs the tasks of the storage node |
//! | `storage_node` | decides whether the directory may serve, carries out orders, and compares the disk with the catalog |
//! | `local_store` | the versions of items in one directory |
//! | `gateway` | reads and writes an item across its storage nodes |
//! | `port`, `peer` | the storage node's port, which checks the caller's right for each request, and the requests that gateways and other storage nodes send to it |
//! | `git` | refs, the calls of the program `git`, the hooks of a push, and the checks for damage |
//! | `undo` | the commands for the log of refs, the default branch and the trash |
//! | `repair` | the operator's commands that enter what the disks contain into the catalog |

mod disk;
mod driver;
mod error;
mod gateway;
mod git;
mod item;
mod local_store;
mod peer;
mod port;
mod repair;
mod storage_node;
mod stream;
mod tasks;
mod undo;

pub use error::{Error, ErrorKind};
pub use gateway::{Adopted, Adoption, Condition, Fetched, Gateway, KnownNodes, Written};
pub use git::{LoggedPush, ProtocolVersion, RefChange};
pub use item::ItemKind;
pub use peer::LossConsent;
pub use repair::Rebuilt;
pub use undo::{LeftRef, Trash, TrashedItem, Undone};

use tenure_agent::driver::{DriverKind, ProxyBarriers};

/// The driver `files`.
pub const FILES: DriverKind = DriverKind {
    name: "files",
    barriers: ProxyBarriers::None,
    tools: None,
    machine: None,
    needs_agent: false,
    connects_to_others: false,
    make: |at, table| driver::make(ItemKind::Files, at, table),
};

/// The driver `git`.
pub const GIT: DriverKind = DriverKind {
    name: "git",
    barriers: ProxyBarriers::None,
    tools: None,
    machine: None,
    needs_agent: false,
    connects_to_others: false,
    make: |at, table| driver::make(ItemKind::Git, at, table),
};

fn random() -> Result<u64, Error> {
    getrandom::u64().map_err(|source| {
        ErrorKind::Unavailable.error(format!(
            "the operating system provides no random numbers: {source}"
        ))
    })
}

/// Runs work that waits for a disk or for `git`. It runs to its end, also if the caller goes away.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|source| ErrorKind::Unavailable.caused_by(source))?
}
