//! A disk that skips syncs. With this disk, the bench must find broken promises.

use std::{io, path::Path, sync::Arc};

use tenure_storage::internals::disk::{Disk, DiskFile, RealDisk};

/// The call that a disk skips.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lie {
    /// The disk skips no call.
    None,
    /// The sync of files.
    FileSync,
    /// The sync of directories.
    DirectorySync,
}

impl Lie {
    /// Every lie with its name on the command line.
    pub const ALL: [(&str, Self); 3] = [
        ("none", Self::None),
        ("file-sync", Self::FileSync),
        ("directory-sync", Self::DirectorySync),
    ];
}

/// The real file system, with one kind of call skipped.
#[derive(Debug)]
pub struct LyingDisk(pub Lie);

impl LyingDisk {
    fn file(&self, inner: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        match self.0 {
            Lie::FileSync => Arc::new(UnsyncedFile(inner)),
            Lie::None | Lie::DirectorySync => inner,
        }
    }
}

impl Disk for LyingDisk {
    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(directory)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.file(RealDisk.create(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.file(RealDisk.open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        match self.0 {
            Lie::DirectorySync => Ok(()),
            Lie::None | Lie::FileSync => RealDisk.sync_directory(directory),
        }
    }
}

#[derive(Debug)]
struct UnsyncedFile(Arc<dyn DiskFile>);

impl DiskFile for UnsyncedFile {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_at(bytes, offset)
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.0.set_size(size)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
