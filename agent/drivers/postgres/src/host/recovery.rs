//! Ends the recovery of a former primary that cannot open as a standby.
//!
//! A standby opens only once its WAL shows which transactions are running. If one of them had more
//! than 64 subtransactions at the latest checkpoint, the list there is incomplete, and the standby
//! waits for a later one. A standby of nobody never gets that. A shutdown checkpoint says that no
//! transaction is running, and a server in single-user mode writes one without admitting a client.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use tenure_agent::driver::datadir::remove;
use tenure_client::store::{StoreError, WriteAccess};

use super::places::near;
use super::replace::{Starts, run, set_starts};
use super::{Lock, SHUTS_DOWN_WITHIN, processes, reserved};
use crate::facts::Layout;

/// The ending of a directory with links to the server's files.
const LINKS: &str = "tenure-single";
/// A replay that is working is not asleep at this many looks in a row.
const LOOKS: u32 = 100;
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// More than any disk holds, so that the checkpoint removes no WAL that a standby, the archive or a
/// rewind may need.
const KEEPS_ALL_WAL: &str = "--wal_keep_size=1000TB";

/// Whether the server waits for more WAL before it opens, and has none beyond this timeline. It
/// also never opens if it looks for a timeline whose number is only reserved.
pub(super) fn is_stuck(datadir: &Path, timeline: u32) -> bool {
    if reserved::is_last(datadir) {
        return is_starting(datadir);
    }
    let Some(replay) = processes::replay(datadir) else {
        return false;
    };
    let waits = |_| {
        sleep(LOOK_EVERY);
        replay.stat().is_ok_and(|stat| stat.state == 'S') && is_starting(datadir)
    };
    // An operator may have restored other data meanwhile.
    newest_timeline(datadir) == Some(timeline) && (0..LOOKS).all(waits)
}

/// The eighth line of `postmaster.pid` has the state of the server.
fn is_starting(datadir: &Path) -> bool {
    let text = fs::read_to_string(datadir.join("postmaster.pid")).unwrap_or_default();
    text.lines().nth(7).map(str::trim) == Some("starting")
}

/// The highest timeline of which there is a segment or a history file.
fn newest_timeline(datadir: &Path) -> Option<u32> {
    let timeline =
        |entry: fs::DirEntry| u32::from_str_radix(entry.file_name().to_str()?.get(..8)?, 16).ok();
    let entries = fs::read_dir(datadir.join("pg_wal")).ok()?;
    entries.flatten().filter_map(timeline).max()
}

/// Stops the server, and ends its WAL with a shutdown checkpoint. The next start allows it to run
/// again, also if this is interrupted.
pub(super) fn end(layout: &Layout, access: &WriteAccess) -> Result<(), StoreError> {
    let datadir = &layout.datadir;
    // The next start removes that reservation, and is all that such a server needs.
    if reserved::is_last(datadir) {
        return processes::stop(datadir, None, access).map(drop);
    }
    let (links, options) = (near(datadir, LINKS), options_of(datadir)?);
    let lock = Lock::of_data(datadir)?;
    set_starts(datadir, Starts::Barred)?;
    processes::stop(datadir, Some(SHUTS_DOWN_WITHIN), access)?;
    remove(&links, access)?;
    link_files(datadir, &links).map_err(|why| StoreError::file("cannot create", &links, why))?;
    let in_links = format!("--data_directory={}", links.display());
    let mut arguments = vec![OsStr::new("--single"), "-D".as_ref(), datadir.as_os_str()];
    arguments.extend(arguments_in(&options).into_iter().map(OsStr::new));
    // With an archive, the shutdown would fill up the present segment.
    arguments.extend([&in_links, KEEPS_ALL_WAL, "--archive_mode=off", "postgres"].map(OsStr::new));
    run(layout, "postgres", &arguments, &lock)?;
    remove(&links, access)
}

/// Single-user mode refuses a directory with `standby.signal`. To remove that file instead would
/// let the server start as a primary after a power cut.
fn link_files(datadir: &Path, links: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(0o700).create(links)?;
    for entry in fs::read_dir(datadir)? {
        let name = entry?.file_name();
        if name != "standby.signal" && name != "postmaster.pid" {
            symlink(datadir.join(&name), links.join(&name))?;
        }
    }
    Ok(())
}

pub(super) fn options_of(datadir: &Path) -> Result<String, StoreError> {
    let file = datadir.join("postmaster.opts");
    fs::read_to_string(&file).map_err(|why| StoreError::file("cannot read", &file, why))
}

/// The arguments of the latest start, from the text of `postmaster.opts`. A relative `-D` is left
/// out, because nothing says what it is relative to.
pub(super) fn arguments_in(options: &str) -> Vec<&str> {
    let options = options.trim_end().strip_suffix('"').unwrap_or_default();
    let quoted = options.split_once(" \"").map(|(_program, quoted)| quoted);
    let mut arguments = Vec::new();
    for argument in quoted.into_iter().flat_map(|quoted| quoted.split("\" \"")) {
        match arguments.last() == Some(&"-D") && !argument.starts_with('/') {
            true => drop(arguments.pop()),
            false => arguments.push(argument),
        }
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::arguments_in;

    #[test]
    fn the_arguments_of_the_latest_start_are_repeated() {
        let debian = "/bin/postgres \"-D\" \"/a b\" \"-c\" \"config_file=/etc/c\"\n";
        assert_eq!(
            arguments_in(debian),
            ["-D", "/a b", "-c", "config_file=/etc/c"]
        );
        let relative = "/bin/postgres \"-D\" \"data\" \"--port=1\"\n";
        assert_eq!(arguments_in(relative), ["--port=1"]);
        assert!(arguments_in("/bin/postgres\n").is_empty());
    }
}
