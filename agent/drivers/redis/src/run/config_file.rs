//! Writes the agent's own file. Redis's configuration changes only twice: it gets the line that
//! includes that file, and at a release it loses the line and gets the instance's present role.
//!
//! Redis names the file, and this may run as root. So a file is changed only if it is shown to be
//! Redis's own, and only with the rights of its owner.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use tenure_agent::driver::{StoreFile, process::pid};
use tenure_client::store::WriteAccess;
use tenure_host::pinned::Pinned;
use tokio::task::JoinHandle;

use crate::facts::account::PREFIX;
use crate::facts::notes::CHANGED;
use crate::read::config_file::{FileError, Place, directive, fence, last_value, quoted};

/// The file stays after a release, because Redis does not start if a template still includes it.
const UNMANAGED: &str = "# Tenure does not manage this Redis now. Delete this file only if no configuration includes it.\n";
/// Where distributions keep configurations of Redis, and of nothing else.
const USUAL_DIRECTORIES: [&str; 2] = ["/etc/redis", "/etc/valkey"];
const USUAL_FILE: &str = "/etc/redis.conf";

/// Which configuration a release may change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Editable {
    /// Any that an adoption would accept.
    RedisOwn,
    /// Only the one that the adoption has recorded, if any.
    Adopted(Option<StoreFile>),
}

/// What to do if Redis's configuration does not include the agent's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IncludeLine {
    Add,
    Leave,
}

/// Writes the fence in the background, so that a slow disk never delays the agent.
pub(super) fn begin_edit(
    place: Place,
    line: IncludeLine,
    access: &WriteAccess,
) -> JoinHandle<Result<(), FileError>> {
    let access = access.clone();
    tokio::task::spawn_blocking(move || {
        let configuration = Configuration::read(&place)?;
        configuration.require_redis_own()?;
        if !place.has_fence() {
            configuration.write_own(&fence(), &access)?;
        }
        if line == IncludeLine::Add {
            let _the_check_names_the_line = configuration.include(&access);
        }
        place.check()
    })
}

/// Makes the configuration include the agent's file, which has no fence before the agent manages
/// the instance. Returns the configuration, and whether anything has changed.
pub(crate) fn prepare(place: &Place, access: &WriteAccess) -> Result<(StoreFile, bool), FileError> {
    let configuration = Configuration::read(place)?;
    configuration.require_redis_own()?;
    let is_new = place.fence_file().symlink_metadata().is_err();
    if is_new {
        configuration.write_own(UNMANAGED, access)?;
    }
    let has_changed = configuration.include(access)? || is_new;
    Ok((configuration.as_store_file(), has_changed))
}

/// The file that Redis has named, as it was read.
struct Configuration<'a> {
    place: &'a Place,
    /// Keeps its directory open, so that the file that is changed is the one that was checked.
    pinned: Pinned,
    about: Metadata,
    bytes: Vec<u8>,
}

impl<'a> Configuration<'a> {
    fn read(place: &'a Place) -> Result<Self, FileError> {
        let bytes = place.read()?;
        let unreadable = |why| FileError::Unreadable(place.file.clone(), why);
        let pinned = Pinned::resolve(&place.file).map_err(unreadable)?;
        let about = pinned.path().symlink_metadata().map_err(unreadable)?;
        Ok(Self {
            place,
            pinned,
            about,
            bytes,
        })
    }

    fn as_store_file(&self) -> StoreFile {
        StoreFile {
            path: self.place.file.clone(),
            owner: self.about.uid(),
        }
    }

    fn has_include_line(&self) -> bool {
        let text = String::from_utf8_lossy(&self.bytes);
        text.lines().any(|line| self.place.is_include(line))
    }

    /// A hostile Redis must not get the file of another program changed. So the file must belong to
    /// Redis's user or lie in the usual place, unless its owner has put the line there.
    fn require_redis_own(&self) -> Result<(), FileError> {
        if self.has_include_line()
            || self.is_in_usual_place()
            || self.redis_user() == Some(self.about.uid())
        {
            return Ok(());
        }
        Err(FileError::Foreign(self.place.clone()))
    }

    fn is_in_usual_place(&self) -> bool {
        let (Ok(directory), path) = (self.pinned.directory().canonicalize(), self.pinned.path())
        else {
            return false;
        };
        let file = directory.join(path.file_name().unwrap_or_default());
        let is_usual = USUAL_DIRECTORIES
            .iter()
            .any(|usual| file.starts_with(usual));
        file == Path::new(USUAL_FILE)
            || (is_usual && file.extension().is_some_and(|ending| ending == "conf"))
    }

    /// Redis names its process too, so it could name one of another user.
    fn redis_user(&self) -> Option<u32> {
        let is_redis = |program: &str| program.contains("redis") || program.contains("valkey");
        let user = pid::user_of(self.place.process?, is_redis)?;
        let sockets = pid::sockets_at(self.place.port);
        let is_other = |socket: &pid::ListeningSocket| socket.user != 0 && socket.user != user;
        (!sockets.iter().any(is_other)).then_some(user)
    }

    fn include(&self, access: &WriteAccess) -> Result<bool, FileError> {
        if self.place.is_included_in(&self.bytes) {
            return Ok(false);
        }
        let mut new = without(&self.bytes, |line| self.place.is_include(line));
        append(&mut new, &self.place.include_line());
        self.replace(&new, access).map(|()| true)
    }

    /// Writes in place, because the packaged agent may write this one file, and not its directory.
    fn write_own(&self, text: &str, _: &WriteAccess) -> Result<(), FileError> {
        let write = || {
            let pinned = Pinned::entry(&self.place.fence_file())?;
            let present = pinned.path().symlink_metadata();
            pinned.as_owner(present.as_ref().unwrap_or(&self.about), || {
                let mut file =
                    pinned.open(File::options().write(true).create(true).truncate(false))?;
                let found = file.metadata()?;
                if found.nlink() != 1 {
                    return Err(io::Error::other("it is a hard link to another file"));
                }
                file.set_len(0)?;
                // Redis does not start if it cannot read the file.
                if found.mode() & 0o044 != 0o044 {
                    file.set_permissions(Permissions::from_mode(0o644))?;
                }
                file.write_all(text.as_bytes())?;
                file.sync_all()
            })
        };
        write().map_err(|why| FileError::Unchangeable(self.place.fence_file(), why))
    }

    /// Takes the fence out of the agent's file. Root also takes the file from the agent's user, who
    /// may be deleted next. It makes a new one, because a change of owner would hit whatever has
    /// that name.
    fn retire_own(&self, access: &WriteAccess) -> Result<(), FileError> {
        let path = self.place.fence_file();
        let Ok(present) = path.symlink_metadata() else {
            return Ok(());
        };
        if present.uid() != self.about.uid() {
            let _only_root_can = Pinned::entry(&path).and_then(|pinned| {
                let readable = Permissions::from_mode(0o644);
                pinned.as_owner(&self.about, || {
                    self.put(&pinned, UNMANAGED.as_bytes(), readable)
                })
            });
        }
        if self.place.has_fence() {
            self.write_own(UNMANAGED, access)?;
        }
        Ok(())
    }

    /// Replaces the file as a whole. An append to a full disk would leave half a line, and Redis
    /// would not start again.
    fn replace(&self, content: &[u8], _: &WriteAccess) -> Result<(), FileError> {
        let replace = || {
            let (before, after) = (
                String::from_utf8_lossy(&self.bytes),
                String::from_utf8_lossy(content),
            );
            if self.about.mode() & 0o004 != 0
                && last_value(&after, "masterauth")
                    .is_some_and(|password| !before.contains(password))
            {
                return Err(io::Error::other(
                    "it needs masterauth but is world-readable; run chmod o-r on it",
                ));
            }
            // The right to write the directory must not replace the right to write the file.
            let mut present = self.pinned.open(File::options().read(true).append(true))?;
            let mut now = Vec::new();
            present.read_to_end(&mut now)?;
            if now != self.bytes || present.metadata()?.ino() != self.about.ino() {
                return Err(io::Error::other("another program has just changed it"));
            }
            self.put(&self.pinned, content, self.about.permissions())
        };
        let replaced = self.pinned.as_owner(&self.about, replace);
        replaced.map_err(|why| FileError::Unchangeable(self.place.file.clone(), why))
    }

    /// Puts a new file with this configuration's owner in the place of `at`.
    fn put(&self, at: &Pinned, content: &[u8], permissions: Permissions) -> io::Result<()> {
        let new = at.path().with_added_extension("tenure-new");
        let _missing = fs::remove_file(&new);
        let put = || {
            let mut file = File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&new)?;
            fchown(&file, Some(self.about.uid()), Some(self.about.gid()))?;
            file.set_permissions(permissions)?;
            file.write_all(content)?;
            tenure_host::durable::rename(&file, &new, &at.path())
        };
        put().inspect_err(|_| drop(fs::remove_file(&new)))
    }
}

/// The role and the settings with which a released instance must start.
pub(crate) struct Released<'a> {
    pub(crate) primary: Option<(&'a str, u16)>,
    pub(crate) settings: &'a BTreeMap<&'static str, String>,
}

/// Takes the agent's file out of the configuration. Returns whether any other line had to change.
pub(crate) fn clean(
    place: &Place,
    editable: &Editable,
    released: Option<&Released<'_>>,
    access: &WriteAccess,
) -> Result<bool, FileError> {
    let old = Configuration::read(place)?;
    match editable {
        Editable::Adopted(Some(adopted)) if *adopted == old.as_store_file() => {}
        // Redis would start fenced if the release went on without its file.
        Editable::Adopted(_) if old.has_include_line() => {
            return Err(FileError::NotAdopted(place.file.clone()));
        }
        Editable::Adopted(_) => return Err(FileError::Foreign(place.clone())),
        Editable::RedisOwn => {}
    }
    old.require_redis_own()?;
    let plain = without(&old.bytes, |line| place.is_include(line));
    let new = released.map_or(plain.clone(), |role| with_role(&plain, role));
    if new != old.bytes {
        old.replace(&new, access)?;
    }
    old.retire_own(access)?;
    Ok(new != plain)
}

fn with_role(old: &[u8], released: &Released<'_>) -> Vec<u8> {
    // An operator's `CONFIG REWRITE` saves the agent's settings, and the replicas' accounts.
    let mut new = without(old, |line| {
        directive(line).is_some_and(|(key, value)| key == "user" && value.starts_with(PREFIX))
    });
    let mut set = |name: &str, wanted: Option<String>, default: &str| {
        let text = String::from_utf8_lossy(&new).into_owned();
        let bare = wanted
            .as_deref()
            .map_or(default, |value| value.trim_matches('"'));
        if last_value(&text, name).unwrap_or(default) != bare {
            new = without(&new, |line| {
                directive(line).is_some_and(|(key, _)| key == name)
            });
            wanted
                .iter()
                .for_each(|value| append(&mut new, &format!("{name} {value}")));
        }
    };
    set(
        "replicaof",
        released
            .primary
            .map(|(host, port)| format!("{} {port}", quoted(host))),
        "",
    );
    for (name, default) in CHANGED {
        let value = released
            .settings
            .get(name)
            .filter(|value| *value != default);
        set(name, value.map(|value| quoted(value)), default);
    }
    new
}

fn without(text: &[u8], is_unwanted: impl Fn(&str) -> bool) -> Vec<u8> {
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    lines
        .filter(|line| !is_unwanted(&String::from_utf8_lossy(line)))
        .flatten()
        .copied()
        .collect()
}

fn append(text: &mut Vec<u8>, line: &str) {
    let gap = if text.is_empty() || text.ends_with(b"\n") {
        ""
    } else {
        "\n"
    };
    text.extend(format!("{gap}{line}\n").bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &[u8] =
        b"port 6379\n# f\xfcr die G\xe4ste\nSlaveOf 10.0.0.1 6379\nmasterauth 'a b'\n";

    #[tokio::test]
    async fn the_configuration_gets_one_line_and_loses_it_again() {
        let (directory, access) = (tempfile::tempdir().unwrap(), &WriteAccess::for_operator());
        let place = Place {
            file: directory.path().join("redis.conf"),
            process: Some(std::process::id().cast_signed()),
            port: 0,
        };
        let edit = async |line| begin_edit(place.clone(), line, access).await.unwrap();
        fs::write(directory.path().join("real"), OWN).unwrap();
        std::os::unix::fs::symlink("real", &place.file).unwrap();

        assert!(prepare(&place, access).unwrap().1 && !prepare(&place, access).unwrap().1);
        assert!(!place.has_fence() && place.file.is_symlink());
        let included = [OWN, place.include_line().as_bytes(), b"\n"].concat();
        assert_eq!(place.read().unwrap(), included);
        edit(IncludeLine::Leave).await.unwrap();

        for changed in [
            OWN.to_vec(),
            [&included, OWN].concat(),
            [&included, &b"include other"[..]].concat(),
        ] {
            fs::write(&place.file, &changed).unwrap();
            assert!(matches!(
                edit(IncludeLine::Leave).await,
                Err(FileError::NotIncluded(_))
            ));
            assert_eq!(place.read().unwrap(), changed);
        }

        fs::write(&place.file, included).unwrap();
        let settings = &[("masterauth", "a b".to_owned())].into();
        let released = Released {
            primary: Some(("10.0.0.1", 6379)),
            settings,
        };
        assert!(!clean(&place, &Editable::RedisOwn, Some(&released), access).unwrap());
        assert_eq!(place.read().unwrap(), OWN);
        assert!(!place.has_fence());
    }
}
