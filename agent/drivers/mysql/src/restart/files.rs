//! Tenure's own option file, and the one line that an operator's option file may need for it.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use tenure_agent::driver::StoreFile;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_host::pinned::{self, Pinned};

use super::options::PLACEHOLDER;

/// Where distributions keep further option files. The server reads the first of these last.
const DIRECTORIES: [&str; 3] = [
    "/etc/mysql/mariadb.conf.d",
    "/etc/mysql/mysql.conf.d",
    "/etc/my.cnf.d",
];
/// Where no other program has option files.
const USUAL_PLACES: [&str; 3] = ["/etc/mysql", "/etc/my.cnf", "/etc/my.cnf.d"];
const ARMED: &str = "read-only = 1";

/// A command for an operator, in backticks. `lines` is in the notation of `printf`.
pub(super) fn command_to_append(lines: &str, file: &Path) -> String {
    let quoted = file.to_string_lossy().replace('\'', r"'\''");
    format!("`printf '\\n{lines}\\n' >> '{quoted}'`")
}

/// It belongs to root, and only the name of the server's unit decides where it is.
pub(super) struct OwnFile(PathBuf);

impl OwnFile {
    pub(super) fn of(unit: &str) -> Self {
        // AppArmor lets Ubuntu's server read only below /etc/mysql.
        let new = DIRECTORIES[if Path::new(USUAL_PLACES[0]).is_dir() {
            1
        } else {
            2
        }];
        let mut directories = DIRECTORIES.into_iter();
        let directory = directories.find(|directory| Path::new(directory).is_dir());
        // With the ending `.cnf`, the other servers beside `mariadb@second` would read it too.
        let name = match unit.trim_end_matches(".service").split_once('@') {
            Some((_, instance)) => format!("zz-tenure-{}.include", instance.replace('\\', "")),
            None => "zz-tenure.cnf".to_owned(),
        };
        Self(Path::new(directory.unwrap_or(new)).join(name))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn directory(&self) -> &Path {
        self.0.parent().unwrap_or(&self.0)
    }

    pub(super) fn include_line(&self) -> String {
        format!("!include {}", self.0.display())
    }

    fn text(&self) -> String {
        pinned::read_text(&self.0, 1 << 20).unwrap_or_default()
    }

    pub(super) fn is_armed(&self) -> bool {
        self.text().lines().any(|line| line == ARMED)
    }

    /// Before the instance has a role, a restart would leave a primary read-only for good.
    pub(super) fn prepare(&self, group: &str, access: &WriteAccess) -> Result<(), StoreError> {
        if self.is_armed() {
            return self.arm(group, access);
        }
        let text = format!(
            "# Written by `tenure adopt`. It has no effect until the service starts.\n[{group}]\n{PLACEHOLDER}\n"
        );
        self.write(&text, access)
    }

    pub(super) fn arm(&self, group: &str, access: &WriteAccess) -> Result<(), StoreError> {
        let text = format!(
            "# Written by Tenure when the service started. See `tenure service leave`.\n[{group}]\n{ARMED}\n"
        );
        self.write(&text, access)
    }

    fn write(&self, text: &str, _: &WriteAccess) -> Result<(), StoreError> {
        // The server skips a file that it cannot read, or that anybody can write.
        let is_readable = self
            .0
            .metadata()
            .is_ok_and(|found| found.mode() & 0o006 == 0o004);
        if is_readable && self.text() == text {
            return Ok(());
        }
        let write = || {
            if !self.directory().is_dir() {
                fs::create_dir(self.directory())?;
                fs::set_permissions(self.directory(), Permissions::from_mode(0o755))?;
            }
            put(&Pinned::entry(&self.0)?, text.as_bytes(), None)
        };
        write().map_err(|why| {
            StoreError::Blocked(format!(
                "after a restart the server would take writes, because {} cannot be written ({why}). Fix that, and run \
                 `tenure adopt` as root",
                self.0.display()
            ))
        })
    }

    pub(super) fn remove(&self, _: &WriteAccess) -> Result<(), StoreError> {
        match Pinned::entry(&self.0).and_then(|own| fs::remove_file(own.path())) {
            Err(why) if why.kind() != io::ErrorKind::NotFound => {
                Err(StoreError::file("cannot remove", &self.0, why))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// Replaces a file as a whole, because a server does not start with half a line. The new one has
/// the owner and the mode of `like`, or else anybody may read it.
fn put(at: &Pinned, content: &[u8], like: Option<&Metadata>) -> io::Result<()> {
    let new = at.path().with_added_extension("tenure-new");
    let _missing = fs::remove_file(&new);
    let mut options = File::options();
    let put = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&new)
        .and_then(|mut file| {
            fchown(&file, like.map(Metadata::uid), like.map(Metadata::gid))?;
            file.set_permissions(
                like.map_or(Permissions::from_mode(0o644), Metadata::permissions),
            )?;
            file.write_all(content)?;
            tenure_host::durable::rename(&file, &new, &at.path())
        });
    put.inspect_err(|_| drop(fs::remove_file(&new)))
}

/// An option file of the operator, as it was read.
pub(super) struct OperatorFile {
    path: PathBuf,
    /// Keeps its directory open, so that the file that is changed is the one that was checked.
    pinned: Pinned,
    about: Metadata,
    /// Its comments may be in any encoding.
    bytes: Vec<u8>,
}

impl OperatorFile {
    /// The server has named the path, and must not get the file of another program changed. So the
    /// file must belong to the server's `user`, or be an option file in a usual place.
    pub(super) fn read(path: &Path, user: u32) -> Result<Self, StoreError> {
        let read = || {
            let pinned = Pinned::resolve(path)?;
            let (mut file, mut bytes) = (pinned.open(File::options().read(true))?, Vec::new());
            let about = file.metadata()?;
            let name = pinned.path().file_name().unwrap_or_default().to_owned();
            let real = pinned.directory().canonicalize()?.join(name);
            let is_usual = USUAL_PLACES.iter().any(|place| real.starts_with(place))
                && real
                    .extension()
                    .is_some_and(|ending| ending == "cnf" || ending == "fallback");
            if about.uid() != user && !is_usual {
                return Err(io::Error::other(
                    "it is neither the server's own nor in /etc/mysql",
                ));
            }
            file.read_to_end(&mut bytes)?;
            Ok(Self {
                path: path.to_owned(),
                pinned,
                about,
                bytes,
            })
        };
        read().map_err(|why| StoreError::file("cannot change", path, why))
    }

    pub(super) fn as_store_file(&self) -> StoreFile {
        StoreFile {
            path: self.path.clone(),
            owner: self.about.uid(),
        }
    }

    fn without(&self, line: &str) -> Vec<u8> {
        let lines = self.bytes.split_inclusive(|byte| *byte == b'\n');
        let others = lines.filter(|other| other.trim_ascii() != line.as_bytes());
        others.flatten().copied().collect()
    }

    pub(super) fn has(&self, line: &str) -> bool {
        self.without(line) != self.bytes
    }

    /// Adds the line, or moves it to the end.
    pub(super) fn end_with(&self, line: &str, access: &WriteAccess) -> Result<(), StoreError> {
        let mut new = self.without(line);
        if new.last().is_some_and(|byte| *byte != b'\n') {
            new.push(b'\n');
        }
        new.extend(format!("{line}\n").bytes());
        self.replace(&new, access)
    }

    pub(super) fn remove(&self, line: &str, access: &WriteAccess) -> Result<(), StoreError> {
        match self.has(line) {
            true => self.replace(&self.without(line), access),
            false => Ok(()),
        }
    }

    /// Gives the file the text back that was read.
    pub(super) fn restore(&self, access: &WriteAccess) -> Result<(), StoreError> {
        self.replace(&self.bytes, access)
    }

    fn replace(&self, content: &[u8], _: &WriteAccess) -> Result<(), StoreError> {
        let replace = || put(&self.pinned, content, Some(&self.about));
        let replaced = self.pinned.as_owner(&self.about, replace);
        replaced.map_err(|why| StoreError::file("cannot change", &self.path, why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_file_gets_one_line_at_its_end_and_loses_it_again() {
        let (directory, access) = (tempfile::tempdir().unwrap(), &WriteAccess::for_operator());
        let (path, line) = (directory.path().join("my.cnf"), "!include /etc/own.cnf");
        let own: &[u8] = b"# f\xfcr alle\r\n[mysqld]\r\nread_only = OFF\r\n";
        fs::write(directory.path().join("real"), own).unwrap();
        std::os::unix::fs::symlink("real", &path).unwrap();
        let user = rustix::process::geteuid().as_raw();
        let file = || OperatorFile::read(&path, user).unwrap();

        file().end_with(line, access).unwrap();
        let included = [own, line.as_bytes(), b"\n"].concat();
        assert_eq!(fs::read(&path).unwrap(), included);
        file().remove(line, access).unwrap();
        assert!(fs::read(&path).unwrap() == own && path.is_symlink());

        fs::write(&path, [&included[..], b"read_only = 0"].concat()).unwrap();
        file().end_with(line, access).unwrap();
        let moved = [own, b"read_only = 0\n", line.as_bytes(), b"\n"].concat();
        assert_eq!(fs::read(&path).unwrap(), moved);
    }

    #[test]
    fn a_server_cannot_name_the_file_of_another_user() {
        let file = tempfile::Builder::new().suffix(".cnf").tempfile().unwrap();
        let other = rustix::process::geteuid().as_raw() + 1;
        assert!(OperatorFile::read(file.path(), other).is_err());
    }

    #[test]
    fn the_file_of_one_of_several_servers_is_not_read_by_the_others() {
        let file = OwnFile::of("mariadb@second.service");
        assert!(file.path().ends_with("zz-tenure-second.include"));
    }
}
