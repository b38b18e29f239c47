//! Works on a database's files for an agent that has no right to them.
//!
//! systemd starts `tenure helper` as root for each connection to a socket that only the agent can
//! open. The helper takes one task. Its own configuration, which only root can write, says which
//! driver, which directory and which unit that concerns. So an attacker who controls the agent gets
//! what the database's user has, and not root.
//!
//! [`HelperTasks`] are a driver's own. With [`BackupTasks`] it also gets those for reading a file,
//! sending and receiving a backup, and swapping the data directory. Its [`DataLayout`] names the
//! files and the programs for them.
//!
//! [`DataLayout`]: super::datadir::DataLayout

mod client;
mod frames;
mod serve;
mod transfer;

pub use client::{ANSWER_WITHIN, Helper, open};
pub use serve::{
    BackupTasks, HelperCall, HelperConfig, HelperOperations, HelperTasks, serve_helper,
};
pub use transfer::{CopyLogin, Donor};
