//! Writes the agent's own file. Redis's configuration changes only twice: it gets the line that includes that file, and at
//! a release it loses the line and gets the instance's present role.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};

use tenure_client::store::WriteAccess;
use tenure_host::pinned::Pinned;
use tokio::task::JoinHandle;

use crate::facts::account::PREFIX;
use crate::facts::notes::CHANGED;
use crate::read::config_file::{FileError, Place, directive, fence, last_value, quoted};

/// The file stays after a release, because Redis does not start if a template still includes it.
const UNMANAGED: &str = "# Tenure does not manage this Redis now. Delete this file only if no configuration includes it.\n";
/// Any configuration of Redis has one of these, or says so in its name.
const USUAL: [&str; 7] = [
    "port",
    "bind",
    "dir",
    "dbfilename",
    "save",
    "appendonly",
    "requirepass",
];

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
        let configuration = read_own_kind(&place)?;
        if !place.has_fence() {
            write_own(&place, &fence(), &access)?;
        }
        if line == IncludeLine::Add {
            let _the_check_names_the_line = include(&place, &configuration, &access);
        }
        place.check()
    })
}

/// Makes the configuration include the agent's file, which has no fence before the agent manages the instance. Returns
/// whether anything has changed.
pub(crate) fn prepare(place: &Place, access: &WriteAccess) -> Result<bool, FileError> {
    let configuration = read_own_kind(place)?;
    let is_new = place.fence_file().symlink_metadata().is_err();
    if is_new {
        write_own(place, UNMANAGED, access)?;
    }
    Ok(include(place, &configuration, access)? || is_new)
}

/// Redis names the file. A hostile one must not make root change the configuration of another program.
fn read_own_kind(place: &Place) -> Result<Vec<u8>, FileError> {
    let configuration = place.read()?;
    let text = String::from_utf8_lossy(&configuration);
    let name = place.file.file_name().unwrap_or_default().to_string_lossy();
    let has_usual_line = text
        .lines()
        .filter_map(|it| it.split_whitespace().next())
        .any(|it| USUAL.contains(&it));
    let has_usual_name =
        name.ends_with(".conf") && (name.contains("redis") || name.contains("valkey"));
    if (has_usual_line || has_usual_name) && !text.starts_with("#!") {
        return Ok(configuration);
    }
    let why = io::Error::other("it does not look like a configuration of Redis");
    Err(FileError::Unchangeable(place.file.clone(), why))
}

fn include(place: &Place, old: &[u8], access: &WriteAccess) -> Result<bool, FileError> {
    if place.is_included_in(old) {
        return Ok(false);
    }
    let mut new = without(old, |line| place.is_include(line));
    append(&mut new, &place.include_line());
    replace(place, old, &new, access).map(|()| true)
}

/// Writes in place, because the packaged agent may write this one file, and not its directory.
fn write_own(place: &Place, text: &str, _: &WriteAccess) -> Result<(), FileError> {
    let write = || {
        let pinned = Pinned::resolve(&place.fence_file())?;
        let mut file = pinned.open(File::options().write(true).create(true).truncate(true))?;
        // Redis does not start if it cannot read the file.
        if file.metadata()?.mode() & 0o044 != 0o044 {
            file.set_permissions(Permissions::from_mode(0o644))?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    write().map_err(|why| FileError::Unchangeable(place.fence_file(), why))
}

/// The role and the settings with which a released instance must start.
pub(crate) struct Released<'a> {
    pub(crate) primary: Option<(&'a str, u16)>,
    pub(crate) settings: &'a BTreeMap<&'static str, String>,
}

/// Takes the agent's file out of the configuration. Returns whether any other line had to change.
pub(crate) fn clean(
    place: &Place,
    released: Option<&Released<'_>>,
    access: &WriteAccess,
) -> Result<bool, FileError> {
    let old = read_own_kind(place)?;
    let plain = without(&old, |line| place.is_include(line));
    let new = released.map_or(plain.clone(), |it| with_role(&plain, it));
    if new != old {
        replace(place, &old, &new, access)?;
    }
    if place.has_fence() {
        write_own(place, UNMANAGED, access)?;
    }
    // The agent's user may be deleted next, and another could get its number.
    let _only_root_can = Pinned::entry(&place.fence_file())
        .and_then(|it| std::os::unix::fs::lchown(it.path(), Some(0), None));
    Ok(new != plain)
}

fn with_role(old: &[u8], released: &Released<'_>) -> Vec<u8> {
    // An operator's `CONFIG REWRITE` saves the agent's settings, and the replicas' accounts.
    let mut new = without(old, |line| {
        directive(line).is_some_and(|(key, value)| key == "user" && value.starts_with(PREFIX))
    });
    let mut set = |name: &str, wanted: Option<String>, default: &str| {
        let text = String::from_utf8_lossy(&new).into_owned();
        let bare = wanted.as_deref().map_or(default, |it| it.trim_matches('"'));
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
        let value = released.settings.get(name).filter(|it| *it != default);
        set(name, value.map(|it| quoted(it)), default);
    }
    new
}

fn without(text: &[u8], is_unwanted: impl Fn(&str) -> bool) -> Vec<u8> {
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    lines
        .filter(|it| !is_unwanted(&String::from_utf8_lossy(it)))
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

/// Replaces the file as a whole. An append to a full disk would leave half a line, and Redis would not start again.
fn replace(place: &Place, old: &[u8], content: &[u8], _: &WriteAccess) -> Result<(), FileError> {
    let failed = |why| FileError::Unchangeable(place.file.clone(), why);
    let pinned = Pinned::resolve(&place.file).map_err(failed)?;
    let new = pinned.path().with_added_extension("tenure-new");
    let _missing = fs::remove_file(&new);
    let replace = || {
        // The right to write the directory must not replace the right to write the file.
        let mut present = pinned.open(File::options().read(true).append(true))?;
        let about = present.metadata()?;
        let (before, after) = (
            String::from_utf8_lossy(old),
            String::from_utf8_lossy(content),
        );
        if about.mode() & 0o004 != 0
            && last_value(&after, "masterauth").is_some_and(|it| !before.contains(it))
        {
            return Err(io::Error::other(
                "it needs masterauth but is world-readable; run chmod o-r on it",
            ));
        }
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&new)?;
        fchown(&file, Some(about.uid()), Some(about.gid()))?;
        file.set_permissions(about.permissions())?;
        let mut now = Vec::new();
        present.read_to_end(&mut now)?;
        if now != old {
            return Err(io::Error::other("another program has just changed it"));
        }
        file.write_all(content)?;
        tenure_host::durable::rename(&file, &new, &pinned.path())
    };
    replace()
        .inspect_err(|_| drop(fs::remove_file(&new)))
        .map_err(failed)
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
        };
        let edit = async |line| begin_edit(place.clone(), line, access).await.unwrap();
        fs::write(directory.path().join("real"), OWN).unwrap();
        std::os::unix::fs::symlink("real", &place.file).unwrap();

        assert!(prepare(&place, access).unwrap() && !prepare(&place, access).unwrap());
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
        assert!(!clean(&place, Some(&released), access).unwrap());
        assert_eq!(place.read().unwrap(), OWN);
        assert!(!place.has_fence());
    }
}
