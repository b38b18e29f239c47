//! What a server of Tenure keeps on disk.
//!
//! # What is durable after which call
//!
//! Durable means that `fdatasync` has returned, and the disk was told to keep the data. This is
//! durable when the call returns:
//!
//! - [`DataDirectory::open`](DataDirectory::open): the directory, its identity and an empty log.
//! - [`LogStore::open`](LogStore::open): everything that it found and reports, including what a
//!   crash had left in doubt.
//! - `save_vote`: the vote, and everything queued before it.
//! - `append`: nothing yet, but the entries can be read. When the callback gets `Ok`, they are
//!   durable, and everything queued before them.
//! - `truncate_after`, `purge`: nothing yet. They are durable with the next append or vote that is
//!   reported complete. Files are removed only after that.
//! - `save_committed`: nothing. The position is written with the next batch, or at the latest when
//!   the log is closed. After a crash the log may have an older position, but never one beyond the
//!   entries.
//! - Dropping the [`LogStore`]: everything that was queued.
//! - [`Storage::open`]: nothing new, except a checkpoint that a crash had interrupted: the
//!   call completes it.
//! - `apply`: nothing. The log has the applied entries, and a restart applies them again.
//! - `build_snapshot`, [`Checkpoints::make`]: the state as of the returned entry,
//!   read back and checked.
//! - [`SnapshotReceiver::finish`]: nothing: a crash discards a received
//!   snapshot that is not installed.
//! - `install_snapshot`: the received state, which replaces the earlier one.
//!
//! After any error of the disk every later call fails with that first error. Nothing is reported as
//! durable that is not.

mod backup;
mod directory;
mod error;
mod files;
pub mod format;
mod image;
mod live;
mod log_store;
mod restore;
mod snapshot;
mod state_machine;
mod state_reader;
mod store;
pub mod types;
mod wal;
pub mod work;

pub use backup::{Backup, BackupDigest, Label, NewBackup};
pub use directory::replacement::{restore_keeps_in, set_aside};
pub use directory::{
    DataDirectory, DirectoryHistory, DirectoryOwner, KEY_MARK, OUT_MARK, Reached, Seen,
    accept_directory,
};
pub use error::{Damage, DiskError, OpenError};
pub use image::{ImageError, ImageProbe, probe_image};
pub use live::Progress;
pub use log_store::{LogReader, LogStore};
pub use restore::{finish_restore, restore};
pub use snapshot::{SnapshotData, SnapshotError, SnapshotInbox, SnapshotReceiver};
pub use state_machine::StateMachine;
pub use state_reader::{StateDigest, StateReader};
pub use store::{Checkpoints, Storage, StorageError, StorageOptions};
pub use wal::{LogError, WalOptions as LogOptions};

/// The files of the log, for tests that damage them or cut the power.
#[doc(hidden)]
pub mod internals {
    pub use crate::wal::{disk, frame, record, segment};
}
