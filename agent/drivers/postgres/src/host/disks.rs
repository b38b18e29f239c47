//! Moves the data of a stopped server out of its directories and back, and leaves all else in
//! place.
//!
//! The data lie in the data directory, in each tablespace, and perhaps on a disk for the WAL. Any
//! of these may be a mount point, and may hold files of the site. So no directory is replaced. Its
//! data move to a *shelf* on the same file system instead. The shelves with one ending form a data
//! directory of their own, such as the old data or a copy.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

use super::places::{near, parent};

pub(super) const WAL: &str = "pg_wal";
pub(super) const TABLESPACES: &str = "pg_tblspc";
/// The directory with the shelves of a disk. Backups skip its second name, and so does `pg_rewind`
/// below the top of a directory.
const SHELVES: &str = "tenure-copies/pgsql_tmp";
/// The entries of a data directory that are data. A site may have others whose names begin alike.
/// `pg_tde` has the keys of the extension of that name.
const DATA: [&str; 20] = [
    "PG_VERSION",
    "backup_label",
    "backup_manifest",
    "base",
    "global",
    "pg_commit_ts",
    "pg_dynshmem",
    "pg_logical",
    "pg_multixact",
    "pg_notify",
    "pg_replslot",
    "pg_serial",
    "pg_snapshots",
    "pg_stat",
    "pg_subtrans",
    "pg_tde",
    "pg_twophase",
    WAL,
    "pg_xact",
    "tablespace_map",
];
/// This file lies on the main shelf until all data have arrived.
const INCOMPLETE: &str = "tenure-incomplete";

/// The directories on other disks, each by its link's path within the data directory.
type Disks = BTreeMap<PathBuf, PathBuf>;

/// The shelves with one ending.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shelves<'a> {
    pub(super) datadir: &'a Path,
    pub(super) ending: &'a str,
}

/// Whether nothing can be renamed into or out of this directory, as with a subvolume of Btrfs.
fn is_mount_point(path: &Path) -> bool {
    let found = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let devices = device(path).zip(device(parent(path)));
    found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
        || devices.is_some_and(|(own, above)| own != above)
}

fn names_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(directory) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?
            .map(|entry| Ok(entry?.file_name().into()))
            .collect(),
    }
}

/// The other disks of a data directory, or of a main shelf.
pub(super) fn disks_of(directory: &Path) -> io::Result<Disks> {
    let tablespaces = names_in(&directory.join(TABLESPACES))?.into_iter();
    let mut links = Vec::from_iter(tablespaces.map(|id| Path::new(TABLESPACES).join(id)));
    let wal = directory.join(WAL);
    links.extend((wal.is_symlink() || is_mount_point(&wal)).then(|| WAL.into()));
    let place = |link: PathBuf| {
        let path = directory.join(&link);
        // The directory of a link may be gone, as after the change of a disk.
        let place = match path.is_symlink() {
            true => parent(&path).join(fs::read_link(&path)?),
            false => path,
        };
        Ok((link, place))
    };
    links.into_iter().map(place).collect()
}

/// Whether an entry of the data directory belongs to PostgreSQL's data, and not to the site.
fn is_data(name: &str) -> bool {
    ["backup_label.old", "tablespace_map.old"].contains(&name) || DATA.contains(&name)
}

fn is_wal(name: &str) -> bool {
    let (number, ending) = name.split_once('.').unwrap_or((name, ""));
    let digits = if ending == "history" { 8 } else { 24 };
    let is_numbered = number.len() == digits && number.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_numbered || ["archive_status", "summaries"].contains(&name)
}

/// Whether an entry of a tablespace is data of this major version. Others may share the directory.
pub(super) fn is_of_version(name: &str, major: &str) -> bool {
    name.starts_with(&format!("PG_{major}_"))
}

pub(super) fn has_entry(directory: &Path, is_meant: impl Fn(&str) -> bool) -> io::Result<bool> {
    Ok(names_in(directory)?
        .iter()
        .filter_map(|name| name.to_str())
        .any(is_meant))
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

pub(super) fn make_directory(directory: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
}

fn remove_directory(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn move_entries(from: &Path, to: &Path, is_meant: impl Fn(&str) -> bool) -> io::Result<()> {
    let mut names = names_in(from)?;
    names.retain(|name| name.to_str().is_some_and(&is_meant));
    make_directory(to)?;
    for name in &names {
        fs::rename(from.join(name), to.join(name))?;
    }
    // The directories above a shelf may be new as well.
    let levels = if parent(to).ends_with(SHELVES) { 4 } else { 2 };
    to.ancestors().take(levels).try_for_each(sync)?;
    names.first().map_or(Ok(()), |_| sync(from))
}

/// Moves the data of a data directory, or of one of its other disks.
fn move_data(link: &Path, from: &Path, to: &Path, major: &str) -> io::Result<()> {
    match link == Path::new(WAL) {
        true => move_entries(from, to, is_wal),
        false => move_entries(from, to, |name| is_of_version(name, major)),
    }
}

impl Shelves<'_> {
    /// The shelf on the disk with this directory.
    pub(super) fn on(self, place: &Path) -> PathBuf {
        place.join(SHELVES).join(self.ending)
    }

    /// The shelf of the data directory itself, which has the links to the others.
    pub(super) fn main(self) -> PathBuf {
        match is_mount_point(self.datadir) {
            true => self.on(self.datadir),
            false => near(self.datadir, self.ending),
        }
    }

    /// The major version of the data, wherever they are.
    pub(super) fn major(self) -> io::Result<String> {
        let read = |directory: &Path| fs::read_to_string(directory.join("PG_VERSION"));
        let text = read(self.datadir).or_else(|_| read(&self.main()))?;
        Ok(text.trim().to_owned())
    }

    /// The directory that has this shelf. `pg_rewind` puts a new tablespace in its place at once.
    fn place_of(shelf: &Path) -> &Path {
        match parent(shelf).ends_with(SHELVES) {
            true => parent(parent(parent(shelf))),
            false => shelf,
        }
    }

    pub(super) fn is_half_filled(self) -> bool {
        self.main().join(INCOMPLETE).exists()
    }

    /// Makes the main shelf with all its links, in one step.
    fn make(self, disks: &Disks) -> io::Result<()> {
        let (main, new) = (self.main(), self.main().with_added_extension("new"));
        remove_directory(&new)?;
        make_directory(&new.join(TABLESPACES))?;
        // `pg_rewind` gives its files the group's rights only if this directory has them.
        let mode = self.datadir.metadata()?.permissions().mode() & 0o750;
        fs::set_permissions(&new, fs::Permissions::from_mode(mode))?;
        for (link, place) in disks {
            symlink(self.on(place), new.join(link))?;
        }
        File::create(new.join(INCOMPLETE))?;
        sync(&new.join(TABLESPACES))?;
        sync(&new)?;
        fs::rename(&new, &main)?;
        sync(parent(&main))
    }

    /// Moves the server's data onto the shelves. After an interruption it goes on where it was.
    pub(super) fn fill(self) -> io::Result<()> {
        let (main, disks) = (self.main(), disks_of(self.datadir)?);
        if !main.exists() {
            self.make(&disks)?;
        }
        // Half a copy may have no version yet, and then has nothing on other disks.
        let major = self.major().unwrap_or_default();
        for (link, place) in &disks {
            move_data(link, place, &self.on(place), &major)?;
        }
        let stays = |name: &str| disks.contains_key(Path::new(name));
        move_entries(self.datadir, &main, |name| is_data(name) && !stays(name))?;
        fs::remove_file(main.join(INCOMPLETE))?;
        sync(&main)
    }

    /// Makes the data on the shelves those of the server, and removes the rest of the shelves.
    /// After an interruption it goes on where it was.
    pub(super) fn put_back(self) -> io::Result<()> {
        let (main, links) = (self.main(), self.datadir.join(TABLESPACES));
        if !main.exists() {
            return Ok(());
        }
        let (shelved, major) = (disks_of(&main)?, self.major()?);
        // Once the version has moved, the shelves may have lost their links.
        if main.join("PG_VERSION").exists() {
            let own = disks_of(self.datadir)?.into_keys();
            for dropped in
                own.filter(|link| link.starts_with(TABLESPACES) && !shelved.contains_key(link))
            {
                fs::remove_file(self.datadir.join(dropped))?;
            }
        }
        make_directory(&links)?;
        for (link, shelf) in &shelved {
            let (place, own) = (Self::place_of(shelf), self.datadir.join(link));
            if own.symlink_metadata().is_err() {
                symlink(place, own)?;
            }
            if place != shelf {
                move_data(link, shelf, place, &major)?;
            }
        }
        sync(&links)?;
        let stays = |name: &str| shelved.contains_key(Path::new(name));
        move_entries(&main, self.datadir, |name| is_data(name) && !stays(name))?;
        self.remove()
    }

    /// Removes the shelves with all that is on them.
    pub(super) fn remove(self) -> io::Result<()> {
        let (own, shelved) = (disks_of(self.datadir)?, disks_of(&self.main())?);
        let shelved = shelved.values().map(|shelf| Self::place_of(shelf));
        let places = own.values().map(PathBuf::as_path).chain(shelved);
        for place in places.chain([self.datadir]) {
            self.remove_from(place)?;
        }
        remove_directory(&self.main())
    }

    /// Removes the shelf on one disk, to which no link may lead yet.
    pub(super) fn remove_from(self, place: &Path) -> io::Result<()> {
        let shelf = self.on(place);
        remove_directory(&shelf)?;
        let _may_have_others = shelf
            .ancestors()
            .skip(1)
            .take(2)
            .try_for_each(fs::remove_dir);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(file: PathBuf, text: &str) {
        fs::create_dir_all(parent(&file)).unwrap();
        fs::write(file, text).unwrap();
    }

    const FILES: [&str; 4] = [
        "base/1/1",
        "global/pg_control",
        "pg_wal/000000010000000000000001",
        "pg_tblspc/7/PG_15_1/1/2",
    ];
    const OF_SITE: [&str; 8] = [
        "data/pg_hba.conf",
        "data/log/today",
        "data/pg_log/old",
        "data/notes.txt",
        "data/pg_backups/only.dump",
        "wal/20270101.dump",
        "wal/lost+found/1",
        "fast/PG_14_1/1/2",
    ];

    /// A server with a disk for its WAL, a tablespace, and files of the site everywhere.
    fn site() -> (tempfile::TempDir, PathBuf) {
        let top = tempfile::tempdir().unwrap();
        let datadir = top.path().join("data");
        OF_SITE
            .iter()
            .for_each(|file| write(top.path().join(file), "site"));
        fs::create_dir(datadir.join(TABLESPACES)).unwrap();
        symlink("../wal", datadir.join(WAL)).unwrap();
        symlink(top.path().join("fast"), datadir.join("pg_tblspc/7")).unwrap();
        write(datadir.join("PG_VERSION"), "15\n");
        FILES
            .iter()
            .for_each(|file| write(datadir.join(file), "old"));
        (top, datadir)
    }

    fn texts(directory: &Path, files: &[&str]) -> Vec<String> {
        let read = |file: &&str| fs::read_to_string(directory.join(file)).unwrap_or_default();
        files.iter().map(read).collect()
    }

    #[test]
    fn only_the_data_move_and_each_part_stays_on_its_disk() {
        let (top, datadir) = site();
        let shelves = Shelves {
            datadir: &datadir,
            ending: "tenure-old",
        };
        shelves.fill().unwrap();
        assert_eq!(texts(&datadir, &FILES), [""; 4]);
        assert_eq!(texts(&shelves.main(), &FILES), ["old"; 4]);
        assert_eq!(texts(top.path(), &OF_SITE), ["site"; 8]);
        let wal = shelves.main().join(WAL).canonicalize().unwrap();
        assert!(wal.starts_with(top.path().join("wal")));

        write(shelves.main().join("pg_hba.conf"), "of the primary");
        shelves.put_back().unwrap();
        assert_eq!(texts(&datadir, &FILES), ["old"; 4]);
        assert_eq!(texts(top.path(), &OF_SITE), ["site"; 8]);
        assert!(datadir.join(WAL).is_symlink() && !shelves.main().exists());
        assert!(!top.path().join("wal").join("tenure-copies").exists());
    }

    #[test]
    fn an_interrupted_move_is_finished_or_undone_without_a_loss() {
        for is_undone in [false, true] {
            let (_top, datadir) = site();
            let shelves = Shelves {
                datadir: &datadir,
                ending: "tenure-old",
            };
            shelves.make(&disks_of(&datadir).unwrap()).unwrap();
            move_entries(&datadir, &shelves.main(), |name| {
                name == "base" || name == "PG_VERSION"
            })
            .unwrap();
            assert!(shelves.is_half_filled());
            let (moved, place) = match is_undone {
                true => (shelves.put_back(), datadir.clone()),
                false => (shelves.fill(), shelves.main()),
            };
            moved.unwrap();
            assert_eq!(texts(&place, &FILES), ["old"; 4]);
        }
    }
}
