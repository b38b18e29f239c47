//! Keeps in a file what a driver must still know after an agent restart.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tenure_core::values::ServiceName;

use tenure_client::store::StoreError;

/// The format version. A change of the fields of any kept state needs a new one.
const VERSION: u32 = 3;

/// The JSON of a file.
#[derive(Serialize, Deserialize)]
struct Versioned<M> {
    version: u32,
    state: M,
}

/// Why a file that exists cannot be used.
#[derive(Debug, thiserror::Error)]
enum Unreadable {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the file has format version {0}, but this program reads version {VERSION}")]
    Version(u32),
}

/// None if there is no such file.
fn read<M: DeserializeOwned>(path: &Path) -> Result<Option<M>, Unreadable> {
    // Root reads the file for a release, and the agent's user can put anything in its place.
    let file = match tenure_host::pinned::open_guarded(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        file => std::io::BufReader::new(file?),
    };
    let found: Versioned<serde_json::Value> = serde_json::from_reader(file)?;
    if found.version != VERSION {
        return Err(Unreadable::Version(found.version));
    }
    Ok(Some(serde_json::from_value(found.state)?))
}

/// Replaces the file durably. Otherwise a crash of the machine could bring back an older role.
fn write(state: &impl Serialize, path: &Path) -> std::io::Result<()> {
    let version = VERSION;
    tenure_host::durable::write(path, &serde_json::to_vec(&Versioned { version, state })?)
}

/// Writes the state to its file in the background, so that a promotion never waits for the disk.
#[derive(Debug)]
pub struct StateFile<M> {
    path: PathBuf,
    latest: Option<M>,
    was_unreadable: bool,
    unwritten: Arc<Mutex<Option<M>>>,
    /// Held during a write.
    writing: Arc<Mutex<()>>,
}

impl<M: Serialize + DeserializeOwned + Clone + PartialEq + Send + 'static> StateFile<M> {
    /// Reads the file `SERVICE.ENDING`.
    #[must_use]
    pub fn new(directory: &Path, service: &ServiceName, ending: &str) -> Self {
        let path = directory.join(format!("{service}.{ending}"));
        let found = read(&path);
        if let Err(error) = &found {
            tracing::warn!(path = %path.display(), %error, "cannot read the state that the agent saved before its restart");
        }
        Self {
            was_unreadable: found.is_err(),
            latest: found.unwrap_or(None),
            path,
            unwritten: Arc::default(),
            writing: Arc::default(),
        }
    }

    /// Whether the file existed, but could not be read.
    #[must_use]
    pub fn was_unreadable(&self) -> bool {
        self.was_unreadable
    }

    /// The state as it was read or kept last.
    #[must_use]
    pub fn latest(&self) -> Option<&M> {
        self.latest.as_ref()
    }

    /// Waits until the latest state is on disk.
    ///
    /// # Errors
    /// [`StoreError::Local`]. A retry is safe.
    pub fn flush(&self) -> impl Future<Output = Result<(), StoreError>> + Send + use<M> {
        let (path, writing) = (self.path.clone(), Arc::clone(&self.writing));
        let (unwritten, latest) = (Arc::clone(&self.unwritten), self.latest.clone());
        let written = tokio::task::spawn_blocking(move || {
            let _alone = writing.lock();
            let state = unwritten.lock().take().or(latest);
            state.map_or(Ok(()), |state| write(&state, &path))
        });
        let path = self.path.clone();
        async move {
            let written = written.await.map_err(std::io::Error::other).flatten();
            written.map_err(|error| StoreError::file("cannot write", &path, error))
        }
    }

    /// Stores the state, and writes it to disk soon. Must be called within a tokio runtime.
    pub fn keep(&mut self, memory: M) {
        if self.latest.as_ref() == Some(&memory) {
            return;
        }
        self.latest = Some(memory.clone());
        *self.unwritten.lock() = Some(memory);
        let (path, unwritten) = (self.path.clone(), Arc::clone(&self.unwritten));
        let writing = Arc::clone(&self.writing);
        let _writes = tokio::task::spawn_blocking(move || {
            // These tasks may run in any order. Each writes the latest state, so the last write is
            // never an old one.
            let _alone = writing.lock();
            let memory = unwritten.lock().take();
            // Without this file, a restarted agent would believe the instance's older role. So the
            // operator gets a warning.
            if let Some(Err(error)) = memory.map(|memory| write(&memory, &path)) {
                let path = path.display();
                tracing::warn!(%path, %error, "cannot save the instance's role. Check that the disk has free space. \
                    Until a save succeeds, a restarted agent would remember an older role");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_agents_user_may_enter_new_directories() {
        use std::os::unix::fs::MetadataExt as _;
        let directory = tempfile::tempdir().unwrap();
        write(&"a".to_owned(), &directory.path().join("a/b/s.word")).unwrap();
        for made in ["a", "a/b"] {
            let mode = directory.path().join(made).metadata().unwrap().mode();
            assert_eq!(mode & 0o777, 0o700, "{made}");
        }
    }

    #[test]
    fn saved_state_is_read_back_and_garbage_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let service = ServiceName::new("s").unwrap();
        let latest = || {
            let file = StateFile::<String>::new(directory.path(), &service, "word");
            (file.latest, file.was_unreadable)
        };
        assert_eq!(latest(), (None, false));
        let path = directory.path().join("s.word");
        write(&"a".to_owned(), &path).unwrap();
        assert_eq!(latest(), (Some("a".to_owned()), false));
        let whole = std::fs::read(&path).unwrap();
        assert_eq!(whole, br#"{"version":3,"state":"a"}"#);
        let truncated = (0..whole.len()).map(|end| &whole[..end]);
        for garbage in truncated.chain([&[0xff, 0xfe][..], br#"{"version":1,"state":"a"}"#]) {
            std::fs::write(&path, garbage).unwrap();
            assert_eq!(latest(), (None, true), "{garbage:?}");
        }
    }
}
