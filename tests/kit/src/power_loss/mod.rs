//! Simulates the state of a directory after a power cut.
//!
//! A program runs with the recorder preloaded ([`run`]). A model of a disk ([`disk`]) replays the
//! trace, operation by operation. After any operation, the model can give an [`image`]: the
//! directory after a power cut at that point. A [`Treatment`] decides which unsynced changes
//! survive.
//!
//! The model treats these as durable:
//! - A file's contents and length, up to its last completed `fsync` or `fdatasync`.
//!   `sync_file_range` does not count.
//! - A name, up to the last completed `fsync` of its directory.
//!
//! An unsynced page, or a 512-byte sector of a torn page, may survive in any version that it had.
//! Unsynced changes of names reach the disk in program order.

pub mod damage;
pub mod disk;
pub mod image;
pub mod loads;
pub mod marks;
pub mod names;
pub mod pages;
pub mod pending;
pub mod report;
pub mod run;
pub mod sweep;
pub mod trace;

/// Which unsynced changes survive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fate {
    /// No unsynced change survives.
    Dropped,
    /// All unsynced changes survive.
    Kept,
    /// The seed chooses which unsynced changes survive.
    Partial(u64),
}

/// One way in which a power cut can go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Treatment {
    /// The fate of file contents.
    pub contents: Fate,
    /// The fate of names.
    pub names: Fate,
}

impl Treatment {
    /// Nothing unsynced survives.
    pub const DROPPED: Self = Self {
        contents: Fate::Dropped,
        names: Fate::Dropped,
    };
    /// Everything unsynced survives, as after the death of the process alone.
    pub const KEPT: Self = Self {
        contents: Fate::Kept,
        names: Fate::Kept,
    };
    /// Names survive, but contents do not. ext4 does this to a rename without a sync.
    pub const EMPTY_FILES: Self = Self {
        contents: Fate::Dropped,
        names: Fate::Kept,
    };
    /// Contents survive, but names do not.
    pub const LOST_NAMES: Self = Self {
        contents: Fate::Kept,
        names: Fate::Dropped,
    };

    /// A part survives, chosen by `seed`.
    #[must_use]
    pub fn partial(seed: u64) -> Self {
        Self {
            contents: Fate::Partial(seed),
            names: Fate::Partial(seed ^ 0x6e61_6d65),
        }
    }
}
