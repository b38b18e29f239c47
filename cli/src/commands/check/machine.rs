//! Checks of this machine's files, ports and disks.

use super::Checked;
use crate::accounts::Daemon;
use crate::home::{ConfigUse, Home, SYSTEM_CONFIG};
use std::{
    fmt::Display,
    fs,
    io::{self, ErrorKind, Write},
    net::{SocketAddr, TcpListener},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Instant,
};
use tenure_agent::driver::process::pid;
use tenure_client::Credentials;
use tenure_core::health::Severity::{self, Critical, Unknown};
use tenure_core::health::{DiskUsage, Problem};
use tenure_core::values::grammar::size;
use tenure_core::values::{Millis, ServerId};
use tenure_host::pinned::is_roots_alone;

/// How deep the check of owners looks below the data directory. Deeper files are items, and may be
/// millions.
const DEPTH: usize = 3;

/// Reads a configuration. None if the file does not exist, or is invalid.
pub(super) fn config<T, E: Display>(
    file: &Path,
    load: fn(&Path) -> Result<T, E>,
    found: &mut Vec<Checked>,
) -> Option<T> {
    if file.try_exists().is_ok_and(|exists| !exists) {
        return None;
    }
    let loaded = load(file);
    found.push(match (&loaded, fs::File::open(file)) {
        (Ok(_), _) => Checked::new(Severity::Ok, file.display(), "valid"),
        (Err(_), Err(why)) => Checked::new(
            Unknown,
            file.display(),
            format!("cannot be read ({why}). Run `tenure check` as root, or as the file's owner"),
        ),
        (Err(why), Ok(_)) => Checked::new(Critical, "configuration", why),
    });
    loaded.ok()
}

/// Finds files that root relies on but others can change, and files that the user of the units
/// cannot use, as after a start by hand as root.
pub(super) fn owners(home: &Home) -> Vec<Checked> {
    if home.user_of(Daemon::Server).is_none() {
        return Vec::new();
    }
    let (files, mut found) = (home.config_files(), Vec::new());
    // A user who runs Tenure from a home directory owns the configuration too.
    let is_system = home.config == Path::new(SYSTEM_CONFIG);
    if is_system && !is_roots_alone(&home.config) {
        let what = format!(
            "users other than root can replace the files here, on which root acts. Run `chown root {0} && chmod \
             go-w {0}`",
            home.config.display()
        );
        found.push(Checked::new(Critical, home.config.display(), what));
    } else if is_system {
        found.extend(
            files
                .iter()
                .filter_map(|(file, used_by)| config_owner(home, file, *used_by)),
        );
    }
    let directories = home.owned_directories().into_iter();
    found.extend(
        directories.filter_map(|(directory, owner)| data_owner(home, &directory, owner.uid)),
    );
    found
}

fn config_owner(home: &Home, path: &Path, used_by: ConfigUse) -> Option<Checked> {
    let group = match used_by {
        ConfigUse::Unit(daemon) => home.user_of(daemon)?.gid,
        ConfigUse::Root => 0,
    };
    let (found, file) = (path.metadata().ok()?, path.display());
    let is_readable =
        found.mode() & 0o004 != 0 || (found.gid() == group && found.mode() & 0o040 != 0);
    let share = format!("`chown root:{group} {file} && chmod 640 {file}`");
    let what = match (used_by, is_roots_alone(path)) {
        (ConfigUse::Root, true) => return None,
        (ConfigUse::Root, false) => {
            "users other than root can change this file, on which root acts. Run `tenure adopt`, which writes it anew".to_owned()
        }
        (ConfigUse::Unit(_), true) if is_readable => return None,
        (ConfigUse::Unit(daemon), true) => format!("the {} needs this file, and should read it through its own group. Run {share}", daemon.name()),
        // Root's commands only send it, as the agent does.
        (ConfigUse::Unit(_), false) if path.extension()? == "password" => return None,
        (ConfigUse::Unit(_), false) => format!(
            "users other than root can change this file, on which root acts. Check its content, and run {share}"
        ),
    };
    Some(Checked::new(Critical, file, what))
}

/// The owner of the data chooses the names and links in there. So this follows no link, and the
/// advice contains no name.
fn data_owner(home: &Home, top: &Path, owner: u32) -> Option<Checked> {
    let inside = |directory: &PathBuf| {
        let is_real = directory == top || !directory.is_symlink();
        let entries = fs::read_dir(directory).ok().filter(|_| is_real);
        Vec::from_iter(
            entries
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path()),
        )
    };
    let is_closed = |path: &PathBuf| {
        let found = path.symlink_metadata();
        found.is_ok_and(|found| found.uid() != owner && found.mode() & 0o044 == 0)
    };
    let mut level = vec![top.to_owned()];
    let mut below = (0..DEPTH).flat_map(|_| {
        level = level.iter().flat_map(inside).collect();
        level.clone()
    });
    let path = below.find(|path| {
        is_closed(path) && *path != home.credentials() && !path.ends_with("lost+found")
    })?;
    let what = format!(
        "Tenure runs as the owner of {0}, who cannot read this file. Run `chown -R --reference={0} {0}/`",
        top.display()
    );
    Some(Checked::new(Critical, path.display(), what))
}

/// What a server or an agent needs: its identity, its disk and its ports.
pub(super) fn process(
    directory: &Path,
    credentials: &Path,
    listens: &[(&str, SocketAddr)],
) -> Vec<Checked> {
    // An open cluster has no credentials files, and a first server writes its own when it starts.
    let identity = credentials
        .exists()
        .then(|| match Credentials::load(credentials) {
            Ok(loaded) => Checked::new(
                Severity::Ok,
                credentials.display(),
                format!(
                    "valid credentials for {} of {}",
                    loaded.principal(),
                    loaded.cluster()
                ),
            ),
            Err(why) => Checked::new(Critical, "credentials", why),
        });
    let listeners = pid::listeners();
    let ports = listens
        .iter()
        .map(|(key, address)| port(key, *address, &listeners));
    identity
        .into_iter()
        .chain(disk(directory))
        .chain(ports)
        .collect()
}

fn port(key: &str, address: SocketAddr, listeners: &[pid::Listening]) -> Checked {
    let covers = |bound: &SocketAddr| {
        bound.port() == address.port()
            && (bound.ip() == address.ip()
                || bound.ip().is_unspecified()
                || address.ip().is_unspecified())
    };
    let listener = listeners
        .iter()
        .find(|listener| listener.addresses.iter().any(covers));
    let (severity, what) = match (TcpListener::bind(address), listener) {
        (_, Some(listener)) if listener.program.starts_with("tenure") => {
            (Severity::Ok, "Tenure listens there".to_owned())
        }
        (Ok(_), _) => (Severity::Ok, "the port is free".to_owned()),
        (Err(_), Some(listener)) => (
            Critical,
            format!(
                "the port is in use by {}. Stop that program, or choose another port",
                listener.program
            ),
        ),
        (Err(why), None) if why.kind() == ErrorKind::AddrInUse => (
            Unknown,
            "the port is in use by a process of another user. Run `tenure check` as root to see which".to_owned(),
        ),
        (Err(why), None) => (
            Critical,
            format!("cannot listen there ({why}). Use one of this machine's own addresses"),
        ),
    };
    Checked::new(severity, format!("{key} {address}"), what)
}

fn disk(directory: &Path) -> Vec<Checked> {
    let subject = format!("disk of {}", directory.display());
    let existing = directory
        .ancestors()
        .find(|ancestor| ancestor.is_dir())
        .unwrap_or(Path::new("."));
    let disk = match measure(existing) {
        Ok(disk) => disk,
        Err(why) => {
            return vec![Checked::new(
                Critical,
                subject,
                format!(
                    "a test write failed ({why}). Free some space, or fix the directory's permissions"
                ),
            )];
        }
    };
    let fine = format!("{} free, and an fsync takes {}", size(disk.free), disk.sync);
    // Only the thresholds are those of a server's findings. This disk may be an agent's, so the
    // words are our own.
    let found = Vec::from_iter(disk.findings(ServerId(0)).map(|finding| {
        Checked::new(
            finding.severity,
            &subject,
            disk_problem(&finding.what, &disk),
        )
    }));
    if found.is_empty() {
        vec![Checked::new(Severity::Ok, subject, fine)]
    } else {
        found
    }
}

/// The message for one of the problems that [`DiskUsage::findings`] returns.
fn disk_problem(problem: &Problem, disk: &DiskUsage) -> String {
    if let Problem::DiskSlow(sync) = problem {
        return format!(
            "an fsync takes at least {sync}, which delays elections and failovers. Move the directory to a faster \
             or less busy disk"
        );
    }
    let state = if matches!(problem, Problem::DiskFull { .. }) {
        "full"
    } else {
        "nearly full"
    };
    format!(
        "{state}, with {} of {} free. Free some space",
        size(disk.free),
        size(disk.total)
    )
}

/// The file has no name, so a running server never sees it, and nothing is left after a kill.
fn measure(directory: &Path) -> io::Result<DiskUsage> {
    let (free, total) = tenure_host::space::free_and_total(directory)?;
    let (mut file, mut sync) = (tempfile::tempfile_in(directory)?, Millis(u64::MAX));
    for _ in 0..3 {
        let began = Instant::now();
        file.write_all(&[0; 4096])?;
        file.sync_data()?;
        sync = sync.min(began.elapsed().into());
    }
    Ok(DiskUsage { free, total, sync })
}
