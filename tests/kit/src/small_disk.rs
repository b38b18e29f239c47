//! A small file system for one process's data, for tests of a full disk.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A file system in memory. Dropping it unmounts it.
#[derive(Debug)]
pub struct SmallDisk {
    at: PathBuf,
}

impl SmallDisk {
    /// Mounts `mib` MiB.
    ///
    /// # Panics
    /// When the mount fails. It needs root.
    #[must_use]
    pub fn mount(at: &Path, mib: u32) -> Self {
        fs::create_dir_all(at).expect("a directory to mount on");
        let options = format!("size={mib}m");
        let mut mounting = Command::new("mount");
        mounting
            .args(["-t", "tmpfs", "-o", &options, "tmpfs"])
            .arg(at);
        let output = mounting.output().expect("mount can be run");
        assert!(output.status.success(), "{mounting:?}: {output:?}");
        Self { at: at.to_owned() }
    }

    /// Fills the disk, except for `left` bytes. Returns the filler file.
    ///
    /// # Panics
    /// When nothing can be written there at all.
    pub fn fill(&self, left: usize) -> PathBuf {
        let path = self.at.join("filler");
        let mut file = File::create(&path).expect("a file");
        let block = vec![1; 64 << 10];
        let mut written = 0;
        while file.write_all(&block).is_ok() {
            written += block.len() as u64;
        }
        file.set_len(written.saturating_sub(left as u64))
            .expect("some room is left");
        path
    }

    /// Resizes the disk to `mib` MiB.
    ///
    /// # Panics
    /// When that is refused.
    pub fn enlarge(&self, mib: u32) {
        let options = format!("remount,size={mib}m");
        let status = Command::new("mount")
            .args(["-o", &options])
            .arg(&self.at)
            .status();
        assert!(
            status.expect("mount can be run").success(),
            "the file system is made larger"
        );
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because a failed test may have left a server running.
        let unmounted = Command::new("umount").arg("--lazy").arg(&self.at).status();
        assert!(unmounted.is_ok_and(|status| status.success()) || std::thread::panicking());
        // The mount kept the cluster from removing its directory. If the cluster still exists, it
        // removes the rest itself.
        for emptied in self.at.ancestors().take(2) {
            let _not_empty = fs::remove_dir(emptied);
        }
    }
}
