//! All that a server keeps on disk. Log and image are opened together, to check that they fit
//! together.

use std::sync::Arc;

use tenure_core::state::State;
use thiserror::Error;

use crate::directory::DataDirectory;
use crate::error::OpenError;
use crate::image::{self, Image, ImageError, ImageProbe};
use crate::live::Shared;
use crate::log_store::LogStore;
use crate::snapshot::SnapshotInbox;
use crate::state_machine::{self, StateMachine};
use crate::state_reader::StateReader;
use crate::types::LogId;
use crate::wal;

/// How a store is opened.
#[derive(Debug, Clone)]
pub struct StorageOptions {
    /// How to test whether the image can be opened, in a process that may crash.
    pub probe: ImageProbe,
    /// Number of events that are kept for watchers. An event is one record that changed.
    pub events_max: usize,
    /// Sizes and times of the log.
    pub log: wal::WalOptions,
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self {
            probe: ImageProbe::None,
            events_max: 100_000,
            log: wal::WalOptions::default(),
        }
    }
}

/// Why a store was not opened. The inner errors say what to do. A retry helps only after
/// [`OpenError::InUse`].
#[derive(Debug, Clone, Error)]
pub enum StorageError {
    /// The log was not opened.
    #[error(transparent)]
    Log(#[from] OpenError),
    /// The image cannot be opened, or does not match the log.
    #[error(transparent)]
    Image(#[from] ImageError),
}

/// An open store.
#[derive(Debug)]
pub struct Storage {
    /// The log and the vote, for openraft.
    pub log: LogStore,
    /// The state machine, for openraft.
    pub machine: StateMachine,
    /// Reads the state.
    pub reader: StateReader,
    /// Takes snapshots from other servers.
    pub inbox: SnapshotInbox,
    /// Makes checkpoints.
    pub checkpoints: Checkpoints,
    /// Where a damaged image was put, when it had to be rebuilt from the log. Worth a warning.
    pub set_aside: Option<std::path::PathBuf>,
}

impl Storage {
    /// Opens the log and the image of `directory`, and loads the state. Blocks the thread for a
    /// second or more per million records.
    ///
    /// A damaged image is renamed to `image.damaged-N` if the log still has every entry. A new
    /// image then replaces it, and the state catches up as entries are applied.
    ///
    /// # Errors
    /// [`StorageError`] says what is wrong and what to do about it.
    pub fn open(directory: &DataDirectory, options: StorageOptions) -> Result<Self, StorageError> {
        let log = LogStore::open_with(directory, options.log)?;
        let purged = log.purged();
        let opened = open_image(directory, &options.probe, purged)?;
        check_meets_log(directory, &opened.image, purged)?;
        let image = Arc::new(opened.image);
        let shared = Arc::new(Shared::new(image.clone(), opened.state, options.events_max));
        Ok(Self {
            log,
            machine: StateMachine::new(shared.clone()),
            reader: StateReader::new(shared.clone()),
            inbox: SnapshotInbox::new(&image),
            checkpoints: Checkpoints { shared },
            set_aside: opened.set_aside,
        })
    }
}

/// Makes checkpoints outside of consensus. A checkpoint before a stop makes the next start faster.
#[derive(Debug, Clone)]
pub struct Checkpoints {
    shared: Arc<Shared>,
}

impl Checkpoints {
    /// Makes the image durable with everything that is applied now. Returns the last applied entry.
    /// Waits while a snapshot is being sent. Writes only what changed since the last checkpoint.
    ///
    /// # Errors
    /// After any error the image is closed, and the server should be stopped. Nothing is lost: the
    /// log still has every entry since the last good checkpoint.
    pub async fn make(&self) -> Result<Option<LogId>, ImageError> {
        let meta = state_machine::checkpoint(self.shared.clone()).await?;
        Ok(meta.applied)
    }
}

struct Opened {
    image: Image,
    state: State,
    set_aside: Option<std::path::PathBuf>,
}

fn open_image(
    directory: &DataDirectory,
    probe: &ImageProbe,
    purged: Option<LogId>,
) -> Result<Opened, ImageError> {
    let dir = directory.image_dir();
    if !dir.is_dir() {
        return rebuild(directory, purged, missing(directory));
    }
    match open_and_load(directory, probe) {
        Ok((image, state)) => Ok(Opened {
            image,
            state,
            set_aside: None,
        }),
        Err(damage) if damage.is_damage() => rebuild(directory, purged, damage),
        Err(error) => Err(error),
    }
}

fn open_and_load(
    directory: &DataDirectory,
    probe: &ImageProbe,
) -> Result<(Image, State), ImageError> {
    let image = Image::open(&directory.image_dir(), directory.directory_id(), probe)?;
    let state = image.load()?;
    Ok((image, state))
}

fn missing(directory: &DataDirectory) -> ImageError {
    ImageError::Damaged {
        path: directory.image_dir(),
        subject: "the directory".to_owned(),
        what: "it is missing".to_owned(),
    }
}

/// Begins with an empty image, if the log has every entry to fill it.
fn rebuild(
    directory: &DataDirectory,
    purged: Option<LogId>,
    damage: ImageError,
) -> Result<Opened, ImageError> {
    if let Some(purged) = purged {
        return Err(ImageError::CannotRebuild {
            damage: Box::new(damage),
            purged,
        });
    }
    let aside = image::set_aside(&directory.image_dir())?;
    let moved_to = aside.as_ref().map(|path| path.display().to_string());
    tracing::warn!(%damage, moved_to, "the state image is damaged or missing, so it is being rebuilt from the Raft \
        log. The image is only a checkpoint of that log, so nothing is lost");
    let (image, state) = open_and_load(directory, &ImageProbe::None)?;
    Ok(Opened {
        image,
        state,
        set_aside: aside,
    })
}

/// Checks that no entry is missing between the image and the log.
fn check_meets_log(
    directory: &DataDirectory,
    image: &Image,
    purged: Option<LogId>,
) -> Result<(), ImageError> {
    let applied = image.meta().and_then(|meta| meta.applied);
    match purged {
        Some(purged) if applied.is_none_or(|applied| applied.index < purged.index) => {
            Err(ImageError::BehindLog {
                path: directory.image_dir(),
                applied,
                purged,
            })
        }
        Some(_) | None => Ok(()),
    }
}
