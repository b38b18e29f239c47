//! The servers' directories, and their state after a power cut.
//!
//! The recorder of the power-loss tests is preloaded, and traces every write and sync below one
//! directory. A model disk replays the trace, and so knows the durable state at any moment.

use std::env;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use tenure_dice::Dice;
use tenure_storage::accept_directory;
use testkit::power_loss::{Treatment, disk::Disk, image::Image, run, trace};

const DIRECTORY: &str = "TENURE_RECORDER_DIRECTORY";
const TRACE: &str = "TENURE_RECORDER_TRACE";

/// Whether this is the program that runs one seed, with the recorder preloaded.
pub fn is_recorded() -> bool {
    env::var_os(DIRECTORY).is_some()
}

/// A command that runs this program with `arguments` and the recorder preloaded. Also returns its
/// temporary directory.
///
/// # Errors
/// When the recorder cannot be built or the directories cannot be made.
pub fn recorded(arguments: &[String]) -> io::Result<(Command, TempDir)> {
    let place = run::scratch()?;
    let base = place.path().canonicalize()?;
    let directory = base.join("directory");
    fs::create_dir(&directory)?;
    let mut command = Command::new(env::current_exe()?);
    command
        .args(arguments)
        .env("LD_PRELOAD", testkit::cluster::binary::recorder()?)
        .env(DIRECTORY, &directory)
        .env(TRACE, base.join("trace"));
    Ok((command, place))
}

/// The directories of the simulation that this program runs.
pub struct Place {
    root: PathBuf,
    trace: File,
    unread: Vec<u8>,
    disk: Disk,
    lies: bool,
}

impl Place {
    /// Opens the place that [`recorded`] made. With `lies`, the disk ignores syncs of logs, which
    /// the checks must detect.
    ///
    /// # Errors
    /// When the program was started without the recorder.
    pub fn new(lies: bool) -> io::Result<Self> {
        let named = |name| {
            let value = env::var_os(name);
            value.ok_or_else(|| io::Error::other(format!("{name} is not set")))
        };
        Ok(Self {
            root: PathBuf::from(named(DIRECTORY)?),
            trace: File::open(named(TRACE)?)?,
            unread: Vec::new(),
            disk: Disk::default(),
            lies,
        })
    }

    /// The directory of a server.
    pub fn of(&self, server: &str) -> PathBuf {
        self.root.join(server)
    }

    /// A directory of this run that the recorder does not watch.
    pub fn unrecorded(&self) -> PathBuf {
        self.root.with_file_name("")
    }

    /// The directory of a server as it is found after a power cut now.
    ///
    /// # Errors
    /// When the trace cannot be read.
    pub fn after_cut(&mut self, server: &str, treatment: Treatment) -> io::Result<Image> {
        self.mark()?;
        Ok(self.below(server, treatment))
    }

    /// Sets the earliest point at which [`Place::after_cut_since`] may cut the power.
    ///
    /// # Errors
    /// When the trace cannot be read.
    pub fn mark(&mut self) -> io::Result<()> {
        for record in self.news()? {
            self.disk.apply(&record)?;
        }
        Ok(())
    }

    /// The servers' directories after a common power cut, between any two writes or syncs since the
    /// last mark.
    ///
    /// # Errors
    /// When the trace cannot be read.
    pub fn after_cut_since(
        &mut self,
        servers: &[String],
        treatment: Treatment,
        dice: &mut Dice,
    ) -> io::Result<Vec<Image>> {
        let is_theirs = |record: &trace::Record| {
            let mut theirs = servers.iter().map(String::as_bytes);
            theirs.any(|server| record.path.starts_with(server))
        };
        let news = self.news()?;
        let mut left = dice.up_to(news.iter().filter(|record| is_theirs(record)).count());
        let all = |place: &Self| {
            let image = |server: &String| place.below(server, treatment);
            servers.iter().map(image).collect::<Vec<Image>>()
        };
        let mut images = None;
        for record in news {
            if is_theirs(&record) {
                if left == 0 && images.is_none() {
                    images = Some(all(self));
                }
                left = left.saturating_sub(1);
            }
            self.disk.apply(&record)?;
        }
        Ok(images.unwrap_or_else(|| all(self)))
    }

    fn below(&self, server: &str, treatment: Treatment) -> Image {
        let whole = self.disk.after_cut(treatment);
        let own = whole.0.into_iter().filter_map(|(path, pages)| {
            let path = path.strip_prefix(server).ok()?.to_owned();
            (path != Path::new("")).then_some((path, pages))
        });
        Image(own.collect())
    }

    /// Replaces a server's directory with `image`, durably.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn restore(&self, server: &str, image: &Image) -> io::Result<()> {
        let directory = self.of(server);
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        fs::create_dir(&directory)?;
        image.write(&directory)?;
        for (path, pages) in &image.0 {
            if pages.is_some() {
                File::open(directory.join(path))?.sync_all()?;
            }
        }
        for (path, _) in image.0.iter().filter(|(_, pages)| pages.is_none()) {
            File::open(directory.join(path))?.sync_all()?;
        }
        File::open(&directory)?.sync_all()?;
        // The server would refuse the rewritten directory as a copy. After a real power cut, the
        // directory is the original.
        accept_directory(&directory).map_err(io::Error::other)?;
        File::open(&self.root)?.sync_all()
    }

    /// The trace records since the last call.
    fn news(&mut self) -> io::Result<Vec<trace::Record>> {
        self.trace.read_to_end(&mut self.unread)?;
        let bytes = std::mem::take(&mut self.unread);
        let (mut rest, mut news) = (bytes.as_slice(), Vec::new());
        loop {
            let mut next = rest;
            match trace::Record::decode(&mut next) {
                Ok(record) if self.lies && is_sync_of_log(&record) => {}
                Ok(record) => news.push(record),
                // The record is still incomplete.
                Err(_) => break,
            }
            rest = next;
        }
        self.unread = rest.to_vec();
        Ok(news)
    }
}

fn is_sync_of_log(record: &trace::Record) -> bool {
    record.kind == trace::Kind::SyncFile && record.path.ends_with(b".wal")
}
