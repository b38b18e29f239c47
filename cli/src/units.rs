//! The systemd units of the package, and the rights that `tenure adopt` gives them for one
//! database.

use crate::accounts::Daemon;
use crate::own_file::{PRIVATE, PUBLIC, write_own};
use crate::{
    drivers::{self, HELPER_FILE},
    exit::CommandError,
    home::{Home, SYSTEM_CONFIG},
};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::process::Command;
use tenure_agent::driver::helper::HelperConfig;
use tenure_agent::driver::machine::{HelperPart, UnitSetup};
use tenure_core::values::{ServiceName, grammar};
use tenure_host::pinned::{self, Pinned};

const DROP_INS: &str = "/etc/systemd/system";
/// What `ProtectSystem=full` makes read-only for the helper.
const PROTECTED: [&str; 4] = ["/boot", "/efi", "/etc", "/usr"];
const HEADING: &str = "# Written by `tenure adopt`, and removed by `tenure service leave`.";

/// Proof that this is root, on a machine where systemd runs the package.
#[derive(Debug, Clone, Copy)]
pub struct Units {
    /// The user as which the agent runs.
    user: u32,
}

impl Units {
    pub fn find(home: &Home) -> Option<Self> {
        let is_packaged = home.is_of_units()
            && home.config == Path::new(SYSTEM_CONFIG)
            && [
                "/run/systemd/system",
                "/usr/lib/systemd/system/tenure-agent.service",
            ]
            .iter()
            .all(|path| Path::new(path).exists());
        is_packaged.then_some(Self {
            user: home.user_of(Daemon::Agent)?.uid,
        })
    }

    pub fn systemctl(self, arguments: &[&str]) -> Result<(), CommandError> {
        let why = match Command::new("systemctl").args(arguments).output() {
            Ok(output) if output.status.success() => return Ok(()),
            Ok(output) => String::from_utf8_lossy(&output.stderr)
                .trim()
                .replace('\n', " "),
            Err(why) => why.to_string(),
        };
        Err(CommandError::local(format!(
            "`systemctl {}` failed: {why}",
            arguments.join(" ")
        )))
    }

    pub fn is_active(self, unit: &str) -> bool {
        self.systemctl(&["is-active", unit]).is_ok()
    }

    /// Whether anything makes a unit start at boot. `is-enabled` would miss one that another unit
    /// pulls in, as Debian does for each cluster of a database. None if systemd does not say.
    pub fn starts_at_boot(self, unit: &str) -> Option<bool> {
        let mut command = Command::new("systemctl");
        command.args([
            "list-dependencies",
            "--reverse",
            "--all",
            "--plain",
            "--",
            unit,
        ]);
        let output = command
            .output()
            .ok()
            .filter(|output| output.status.success())?;
        let listed = String::from_utf8_lossy(&output.stdout);
        let is_of_boot = |name| matches!(name, "multi-user.target" | "graphical.target");
        Some(listed.split_whitespace().any(is_of_boot))
    }

    /// Returns whether the unit had to be started.
    pub fn start(self, unit: &str) -> Result<bool, CommandError> {
        if self.is_active(unit) {
            return Ok(false);
        }
        self.systemctl(&["start", unit]).map(|()| true)
    }

    /// Lets the agent read one file of a store, and write another. Its sandbox keeps everything
    /// else read-only. Returns whether the agent needs a restart for that.
    pub fn grant_files(
        self,
        service: &ServiceName,
        reads: &Path,
        owns: &Path,
    ) -> Result<bool, CommandError> {
        let rights = || -> io::Result<(String, bool)> {
            let path = owns
                .to_str()
                .filter(is_plain)
                .ok_or(io::ErrorKind::InvalidFilename)?;
            let own = Pinned::entry(owns)?;
            let file = own.open(File::options().read(true))?;
            let found = file.metadata()?;
            // The store's user can give this name to a file of somebody else.
            if found.nlink() != 1 || found.mode() & 0o004 == 0 {
                return Err(io::Error::other(
                    "it is private or a hard link, so Tenure has not written it. Move it away",
                ));
            }
            let is_new = found.uid() != self.user;
            fchown(&file, Some(self.user), None)?;
            let needed = [
                (own.directory().metadata()?, 0o001),
                (pinned::open(reads)?.metadata()?, 0o004),
            ];
            let closed = needed
                .iter()
                .filter(|(metadata, for_others)| metadata.mode() & for_others == 0);
            let mut groups = Vec::from_iter(
                closed.map(|(metadata, _)| format!("SupplementaryGroups={}\n", metadata.gid())),
            );
            groups.dedup();
            Ok((
                format!("[Service]\n{}ReadWritePaths=-{path}\n", groups.concat()),
                is_new,
            ))
        };
        let (text, is_new) = rights().map_err(|why| {
            CommandError::local(format!(
                "cannot give {} to the agent: {why}",
                owns.display()
            ))
        })?;
        Ok(self.drop_in("tenure-agent.service", service, &text)? || is_new)
    }

    /// Makes the agent stop before the units of a database, so that it can still hand the primary
    /// over. Returns whether anything has changed.
    pub fn stop_agent_before(
        self,
        service: &ServiceName,
        units: &[String],
    ) -> Result<bool, CommandError> {
        self.drop_in(
            "tenure-order.target",
            service,
            &format!("[Unit]\nAfter={}\n", units.join(" ")),
        )
    }

    /// Lets processes read files that the operator has named, through the groups of the files and
    /// of their directories. Returns whether they need a restart for that.
    pub fn grant_reading(
        self,
        service: &ServiceName,
        files: &[&Path],
        readers: &[Daemon],
    ) -> Result<bool, CommandError> {
        let mut groups = BTreeSet::new();
        // With one of these groups, a process could read the secrets of another.
        let own = [Daemon::Server, Daemon::Agent]
            .into_iter()
            .filter_map(Daemon::packaged_user);
        let closed = Vec::from_iter(own.map(|user| user.gid).chain([0]));
        for file in files {
            let path = file.canonicalize().map_err(CommandError::local)?;
            if ["/root", "/home", "/tmp"]
                .iter()
                .any(|hidden| path.starts_with(hidden))
            {
                return Err(CommandError::invalid(format!(
                    "Tenure's units cannot see {}. Move the file to a directory below /etc",
                    path.display()
                )));
            }
            for step in path.ancestors().chain(file.ancestors()) {
                let found = step.metadata().map_err(CommandError::local)?;
                let for_others = if found.is_dir() { 0o001 } else { 0o004 };
                if found.mode() & for_others != 0
                    || (found.uid() == self.user && readers == [Daemon::Agent])
                {
                    continue;
                }
                if closed.contains(&found.gid()) || found.mode() & (for_others << 3) == 0 {
                    return Err(CommandError::invalid(format!(
                        "the agent would be unable to read {0}. Give it the group of the database, and run `chmod g+rX {0}`",
                        step.display()
                    )));
                }
                groups.insert(found.gid());
            }
        }
        if groups.is_empty() {
            return Ok(false);
        }
        let text = format!(
            "[Service]\nSupplementaryGroups={}\n",
            grammar::join(&Vec::from_iter(groups), " ")
        );
        let mut changed = false;
        for reader in readers {
            let unit = format!("tenure-{}.service", reader.name());
            changed |= self.named_drop_in(&unit, &tls_drop_in_name(service), &text)?;
        }
        Ok(changed)
    }

    pub fn helper_socket(service: &ServiceName) -> String {
        format!("/run/tenure-helper/{service}")
    }

    /// The helper's configuration, from the path of the socket at which it was called.
    pub fn helper_config(socket: &Path) -> Option<PathBuf> {
        Some(own_file(
            &socket.file_name()?.to_str()?.parse().ok()?,
            HELPER_FILE,
        ))
    }

    /// Sets the helper up, and makes the server stop and start safely. Returns whether anything has
    /// changed.
    pub fn prepare_server(
        self,
        service: &ServiceName,
        part: HelperPart,
        helper: &HelperConfig,
        setup: &UnitSetup,
        writes_in: &[PathBuf],
    ) -> Result<bool, CommandError> {
        let unit = &helper.unit;
        let socket = format!("tenure-helper@{service}.socket");
        let text = toml::to_string(helper).map_err(CommandError::local)?;
        let mut changed = write(&own_file(service, HELPER_FILE), &text, PRIVATE)?;
        changed |= self.drop_in(
            "tenure-agent.service",
            service,
            &format!("[Unit]\nWants={socket}\n"),
        )?;
        changed |= self.start(&socket)?;
        if let Some(login) = &setup.login {
            changed |= write(&own_file(service, part.login_file), login, PRIVATE)?;
        }
        if let Some(drop_in) = &setup.drop_in {
            changed |= self.drop_in(unit, service, drop_in)?;
        }
        if let Some(text) = opening_sandbox(writes_in)? {
            changed |= self.drop_in("tenure-helper@.service", service, &text)?;
        }
        if part.needs_network {
            let text = "[Service]\nRestrictAddressFamilies=AF_INET AF_INET6 AF_NETLINK\n";
            let name = network_drop_in_name(service);
            changed |= self.named_drop_in("tenure-helper@.service", &name, text)?;
        }
        Ok(changed)
    }

    /// systemd would keep the port of a dead server open, which delays a failover by seconds.
    /// Returns whether anything has changed.
    pub fn end_socket_activation(self, unit: &str) -> Result<bool, CommandError> {
        let activation = unit.replace(".service", ".socket");
        if self.systemctl(&["is-enabled", &activation]).is_err() {
            return Ok(false);
        }
        self.systemctl(&["enable", unit])?;
        self.systemctl(&["disable", "--now", &activation])
            .map(|()| true)
    }

    /// Takes back all that was set up for a service. Returns what its helper knew, if it had one.
    pub fn revoke(self, service: &ServiceName) -> Result<Option<HelperConfig>, CommandError> {
        let helper = fs::read_to_string(own_file(service, HELPER_FILE)).ok();
        if helper.is_some() {
            self.systemctl(&["stop", &format!("tenure-helper@{service}.socket")])?;
        }
        for directory in fs::read_dir(DROP_INS)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
        {
            let names = [
                drop_in_name(service),
                tls_drop_in_name(service),
                network_drop_in_name(service),
            ];
            let removed = names.map(|name| fs::remove_file(directory.join(name)).is_ok());
            if removed.contains(&true) {
                let _has_others = fs::remove_dir(directory);
            }
        }
        for ending in drivers::root_files() {
            let _never_written = fs::remove_file(own_file(service, ending));
        }
        self.systemctl(&["daemon-reload"])?;
        Ok(helper.and_then(|text| toml::from_str(&text).ok()))
    }

    fn drop_in(self, unit: &str, service: &ServiceName, text: &str) -> Result<bool, CommandError> {
        self.named_drop_in(unit, &drop_in_name(service), text)
    }

    fn named_drop_in(self, unit: &str, name: &str, text: &str) -> Result<bool, CommandError> {
        let file = Path::new(DROP_INS).join(format!("{unit}.d")).join(name);
        let changed = write(&file, text, PUBLIC)?;
        if changed {
            self.systemctl(&["daemon-reload"])?;
        }
        Ok(changed)
    }
}

impl Home {
    /// Refuses to run a process by hand as root with the file of its unit.
    pub fn refuse_root(&self, process: &str, file: &Path) -> Result<(), CommandError> {
        let is_by_hand = std::env::var_os("NOTIFY_SOCKET").is_none();
        if Units::find(self).is_none() || !is_by_hand || !file.starts_with(&self.config) {
            return Ok(());
        }
        Err(CommandError::invalid(format!(
            "as root, the {process} would write files that its unit cannot read. Start it with `{}`",
            self.start(process)
        )))
    }
}

/// How the name of each drop-in begins that an adoption writes.
pub const DROP_IN_PREFIX: &str = "tenure-adopt-";

fn drop_in_name(service: &ServiceName) -> String {
    format!("{DROP_IN_PREFIX}{service}.conf")
}

fn tls_drop_in_name(service: &ServiceName) -> String {
    format!("{DROP_IN_PREFIX}{service}.tls.conf")
}

fn network_drop_in_name(service: &ServiceName) -> String {
    format!("{DROP_IN_PREFIX}{service}.network.conf")
}

/// A file of a service in the directory of the configuration.
pub fn own_file(service: &ServiceName, ending: &str) -> PathBuf {
    Path::new(SYSTEM_CONFIG).join(format!("{service}.{ending}"))
}

/// Whether a path that a store has named may go into a file that systemd obeys.
fn is_plain(path: &&str) -> bool {
    path.chars()
        .all(|character| character.is_ascii_alphanumeric() || "/._-@".contains(character))
}

/// The drop-in that lets the helper write in these directories. None if its sandbox allows that.
fn opening_sandbox(directories: &[PathBuf]) -> Result<Option<String>, CommandError> {
    let mut lines = String::new();
    for directory in directories {
        if !PROTECTED.iter().any(|top| directory.starts_with(top)) {
            continue;
        }
        let path = directory.to_str().filter(is_plain).ok_or_else(|| {
            CommandError::invalid(format!(
                "the path {directory:?} has characters that cannot stand in a unit's file. Move that directory"
            ))
        })?;
        lines += &format!("ReadWritePaths=-{path}\n");
    }
    Ok((!lines.is_empty()).then(|| format!("[Service]\n{lines}")))
}

/// Returns whether the file had to change.
fn write(path: &Path, text: &str, mode: u32) -> Result<bool, CommandError> {
    write_own(path, &format!("{HEADING}\n{text}"), mode)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sandbox_opens_only_for_a_plain_path_that_it_protects() {
        let opening = |path: &str| opening_sandbox(&["/srv".into(), path.into()]);
        let text = opening("/usr/local/pgsql").unwrap().unwrap();
        assert_eq!(text, "[Service]\nReadWritePaths=-/usr/local/pgsql\n");
        assert_eq!(opening("/home/postgres").unwrap(), None);
        assert!(opening("/usr/a\nExecStartPre=/bin/sh").is_err());
    }
}
