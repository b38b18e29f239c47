//! Keeps in a file what a driver must still know after an agent restart.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use tenure_core::ServiceName;

use crate::lock;

/// What the agent remembers of one kind of store.
pub(in super::super) trait Persisted:
    Clone + PartialEq + Send + Sized + 'static
{
    /// The extension of the file's name.
    const ENDING: &'static str;

    /// Reads the file's text. None if it is not valid.
    fn parse(text: &str) -> Option<Self>;

    /// The text of the file.
    fn text(&self) -> String;
}

fn read<M: Persisted>(path: &Path) -> Option<M> {
    M::parse(&std::fs::read_to_string(path).ok()?)
}

/// Replaces the file durably. Otherwise a crash of the machine could bring back an older role.
fn write<M: Persisted>(memory: &M, path: &Path) -> std::io::Result<()> {
    tenure_proto::durable::write(path, memory.text().as_bytes())
}

/// Writes the state to its file in the background, so that a promotion never waits for the disk.
#[derive(Debug)]
pub(in super::super) struct StateFile<M> {
    path: PathBuf,
    latest: Option<M>,
    unwritten: Arc<Mutex<Option<M>>>,
    /// Held during a write.
    writing: Arc<Mutex<()>>,
}

impl<M: Persisted> StateFile<M> {
    pub(in super::super) fn new(folder: &Path, service: &ServiceName) -> Self {
        let path = folder.join(format!("{service}.{}", M::ENDING));
        Self {
            latest: read(&path),
            path,
            unwritten: Arc::default(),
            writing: Arc::default(),
        }
    }

    pub(in super::super) fn latest(&self) -> Option<&M> {
        self.latest.as_ref()
    }

    /// Stores the state, and writes it to disk soon. Must be called within a tokio runtime.
    pub(in super::super) fn keep(&mut self, memory: M) {
        if self.latest.as_ref() == Some(&memory) {
            return;
        }
        self.latest = Some(memory.clone());
        *lock(&self.unwritten) = Some(memory);
        let (path, unwritten) = (self.path.clone(), Arc::clone(&self.unwritten));
        let writing = Arc::clone(&self.writing);
        let _writes = tokio::task::spawn_blocking(move || {
            // These tasks may run in any order. Each writes the latest state, so the last write is never an
            // old one.
            let _alone = lock(&writing);
            let memory = lock(&unwritten).take();
            // Without this file, a restarted agent would believe the instance's older role. So the operator
            // gets a warning.
            if let Some(Err(error)) = memory.map(|memory| write(&memory, &path)) {
                let path = path.display();
                tracing::warn!(%path, %error, "the instance's role cannot be saved: free space on the disk");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Clone, PartialEq)]
    struct Word(String);

    impl Persisted for Word {
        const ENDING: &'static str = "word";

        fn parse(text: &str) -> Option<Self> {
            Some(Self(text.strip_prefix("word ")?.to_owned()))
        }

        fn text(&self) -> String {
            format!("word {}", self.0)
        }
    }

    #[test]
    fn only_the_agents_user_may_enter_new_folders() {
        use std::os::unix::fs::MetadataExt as _;
        let folder = tempfile::tempdir().unwrap();
        write(&Word("a".to_owned()), &folder.path().join("a/b/s.word")).unwrap();
        for made in ["a", "a/b"] {
            let mode = folder.path().join(made).metadata().unwrap().mode();
            assert_eq!(mode & 0o777, 0o700, "{made}");
        }
    }

    #[test]
    fn saved_state_is_read_back_and_garbage_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let service = ServiceName::new("s").unwrap();
        let latest = || StateFile::<Word>::new(folder.path(), &service).latest;
        assert_eq!(latest(), None);
        let path = folder.path().join("s.word");
        write(&Word("a".to_owned()), &path).unwrap();
        assert_eq!(latest(), Some(Word("a".to_owned())));
        std::fs::write(&path, [0xff, 0xfe]).unwrap();
        assert_eq!(latest(), None);
    }
}
