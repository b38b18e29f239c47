//! The systemd units of the package, and the rights that `tenure adopt` gives them for one
//! database.

use crate::own_file::{PRIVATE, PUBLIC, write_own};
use crate::{
    exit::CommandError,
    home::{Home, SYSTEM_CONFIG},
};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::process::Command;
use tenure_core::ServiceName;
use tenure_host::pinned::{self, Pinned};

const DROP_INS: &str = "/etc/systemd/system";
/// Where distributions keep further option files of MariaDB and MySQL. The server reads the first
/// of these last.
const OPTION_DIRECTORIES: [&str; 3] = [
    "/etc/mysql/mariadb.conf.d",
    "/etc/mysql/mysql.conf.d",
    "/etc/my.cnf.d",
];
const OPTION_FILE: &str = "zz-tenure.cnf";
const HEADING: &str = "# Written by `tenure adopt`, and removed by `tenure service leave`.";

/// Proof that this is root, on a machine where systemd runs the package.
#[derive(Debug, Clone, Copy)]
pub struct Units {
    /// The user as which the units run.
    user: u32,
}

/// Which of the two servers the driver `mysql` has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SqlServer {
    MariaDb,
    MySql,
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
            user: home.owner()?,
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
            // The store has named the path, and it goes into a file that systemd obeys.
            let is_plain = |path: &&str| {
                path.chars().all(|character| {
                    character.is_ascii_alphanumeric() || "/._-@".contains(character)
                })
            };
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

    pub fn helper_socket(service: &ServiceName) -> String {
        format!("/run/tenure-helper/{service}")
    }

    /// The helper's configuration, from the path of the socket at which it was called.
    pub fn helper_config(socket: &Path) -> Option<PathBuf> {
        Some(own_file(
            &socket.file_name()?.to_str()?.parse().ok()?,
            "helper.toml",
        ))
    }

    /// Sets the helper up, and makes the server stop and start safely. Returns whether anything has
    /// changed.
    pub fn prepare_sql(
        self,
        service: &ServiceName,
        address: std::net::SocketAddr,
        server: SqlServer,
        helper: &toml::Table,
        password: Option<&str>,
    ) -> Result<bool, CommandError> {
        let unit = helper
            .get("unit")
            .and_then(toml::Value::as_str)
            .unwrap_or_default();
        let socket = format!("tenure-helper@{service}.socket");
        let mut changed = write(
            &own_file(service, "helper.toml"),
            &helper.to_string(),
            PRIVATE,
        )?;
        changed |= self.drop_in(
            "tenure-agent.service",
            service,
            &format!("[Unit]\nWants={socket}\nAfter={unit}\n"),
        )?;
        changed |= self.start(&socket)?;
        if let Some(password) = password {
            let (login, quoted) = (own_file(service, "stop.cnf"), |text: &str| {
                format!("\"{}\"", text.escape_debug())
            });
            let options = format!(
                "[client]\nuser=tenure\npassword={}\nprotocol=tcp\nhost={}\nport={}\n",
                quoted(password),
                address.ip(),
                address.port()
            );
            changed |= write(&login, &options, PRIVATE)?;
            changed |= self.drop_in(unit, service, &stop_command(server, &login))?;
        }
        // Several servers on one machine would all read the file.
        if let Some(file) = option_file().filter(|_| !unit.contains('@')) {
            changed |= write(&file, "[mysqld]\nread-only = 1\n", PUBLIC)?;
        }
        // systemd would keep the port of a dead server open, which delays a failover by seconds.
        let activation = unit.replace(".service", ".socket");
        if self.systemctl(&["is-enabled", &activation]).is_ok() {
            self.systemctl(&["enable", unit])?;
            self.systemctl(&["disable", "--now", &activation])?;
            changed = true;
        }
        Ok(changed)
    }

    /// Takes back all that was set up for a service. Returns the file that makes its server start
    /// read-only, which stays.
    pub fn revoke(self, service: &ServiceName) -> Result<Option<PathBuf>, CommandError> {
        let helper = fs::read_to_string(own_file(service, "helper.toml")).ok();
        if helper.is_some() {
            self.systemctl(&["stop", &format!("tenure-helper@{service}.socket")])?;
        }
        for directory in fs::read_dir(DROP_INS)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
        {
            if fs::remove_file(directory.join(drop_in_name(service))).is_ok() {
                let _has_others = fs::remove_dir(directory);
            }
        }
        for ending in ["helper.toml", "stop.cnf"] {
            let _never_written = fs::remove_file(own_file(service, ending));
        }
        self.systemctl(&["daemon-reload"])?;
        // For a unit such as `mariadb@second`, the file is that of another server.
        let is_own = helper.is_some_and(|helper| {
            !helper
                .lines()
                .any(|line| line.starts_with("unit") && line.contains('@'))
        });
        Ok(option_file().filter(|file| is_own && file.exists()))
    }

    fn drop_in(self, unit: &str, service: &ServiceName, text: &str) -> Result<bool, CommandError> {
        let file = Path::new(DROP_INS)
            .join(format!("{unit}.d"))
            .join(drop_in_name(service));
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

/// While it shuts down, a server can report success for commits that no replica has.
/// `docs/guides/mysql.md` explains both.
fn stop_command(server: SqlServer, login: &Path) -> String {
    let (client, statements) = match server {
        SqlServer::MariaDb => ("mariadb", "SET GLOBAL read_only = 1"),
        SqlServer::MySql => (
            "mysql",
            "SET GLOBAL offline_mode = 1; SET GLOBAL rpl_semi_sync_source_enabled = 0; SET GLOBAL super_read_only = 1",
        ),
    };
    // Only root can read the login. So the client uses TCP, where no link leads it astray, and
    // sends the server no file.
    format!(
        "[Service]\nExecStop=-+/bin/sh -c '[ -z \"$$MAINPID\" ] || timeout 10 {client} --defaults-file={} --local-infile=0 \
         --execute=\"{statements}\" || [ $$? != 124 ] || kill -9 $$MAINPID'\n",
        login.display()
    )
}

fn drop_in_name(service: &ServiceName) -> String {
    format!("tenure-adopt-{service}.conf")
}

fn own_file(service: &ServiceName, ending: &str) -> PathBuf {
    Path::new(SYSTEM_CONFIG).join(format!("{service}.{ending}"))
}

fn option_file() -> Option<PathBuf> {
    Some(
        OPTION_DIRECTORIES
            .iter()
            .map(Path::new)
            .find(|directory| directory.is_dir())?
            .join(OPTION_FILE),
    )
}

/// Returns whether the file had to change.
fn write(path: &Path, text: &str, mode: u32) -> Result<bool, CommandError> {
    write_own(path, &format!("{HEADING}\n{text}"), mode)
}
