//! The demo's three PostgreSQL servers. The demo starts each only once. After that its agent does,
//! because a server must stay stopped while it is rewound.

use crate::Error;
use crate::machines::{APP, FIRST, MACHINES, Port, Ports};
use crate::processes::{Processes, installed, output};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::{io, ops::RangeInclusive};
use tokio::process::Command;

/// The major versions that the driver supports.
const VERSIONS: RangeInclusive<u32> = 15..=19;
/// The directory of a machine that belongs to the servers' user. The agent keeps files beside the
/// data, so those are one level further down.
const DIRECTORY: &str = "postgres";
const SETTINGS: &str = "listen_addresses = '127.0.0.1'\nunix_socket_directories = ''\nshared_buffers = 16MB\n\
    dynamic_shared_memory_type = mmap\nwal_log_hints = on\nmax_slot_wal_keep_size = 256MB\n";

/// The user `postgres`.
#[derive(Debug, Clone, Copy)]
struct User {
    uid: u32,
    gid: u32,
}

impl User {
    fn find() -> Option<Self> {
        let id = |which| {
            printed(&["id", which, "postgres"].map(str::to_owned))?
                .trim()
                .parse()
                .ok()
        };
        Some(Self {
            uid: id("-u")?,
            gid: id("-g")?,
        })
    }

    /// Gives a machine's [`DIRECTORY`] to this user, and opens the way there.
    fn admit(self, directory: &Path) -> io::Result<()> {
        for above in directory.ancestors().skip(1).take(2) {
            chown(above, None, Some(self.gid))?;
            fs::set_permissions(above, Permissions::from_mode(0o710))?;
        }
        chown(directory, Some(self.uid), Some(self.gid))
    }
}

/// The programs of PostgreSQL, and how to log in.
pub struct Postgres {
    /// The directory of the server's programs.
    programs: PathBuf,
    client: PathBuf,
    /// None unless the demo runs as root, which PostgreSQL refuses to do.
    user: Option<User>,
    /// The password of all accounts.
    password: String,
}

impl Postgres {
    /// None unless a supported version is installed, and can run here.
    pub fn find(password: &str) -> Option<Self> {
        let client = installed("psql")?;
        let user = match rustix::process::geteuid().is_root() {
            true => Some(User::find()?),
            false => None,
        };
        let on_path = installed("pg_ctl").and_then(|found| Some(found.parent()?.to_owned()));
        let packaged = VERSIONS.rev().flat_map(|version| {
            [
                format!("/usr/lib/postgresql/{version}/bin"),
                format!("/usr/pgsql-{version}/bin"),
            ]
        });
        let candidate = |programs| Self {
            programs,
            client: client.clone(),
            user,
            password: password.to_owned(),
        };
        let directories = on_path.into_iter().chain(packaged.map(PathBuf::from));
        directories.map(candidate).find(Self::is_supported)
    }

    fn is_supported(&self) -> bool {
        let said = printed(&self.call("postgres", &["--version"])).unwrap_or_default();
        let major = said
            .split([' ', '.', '\n'])
            .find_map(|word| word.parse().ok());
        major.is_some_and(|major| VERSIONS.contains(&major))
    }

    /// The words that run one of the server's programs as the servers' user.
    fn call(&self, program: &str, arguments: &[&str]) -> Vec<String> {
        let as_user = self
            .user
            .map(|User { uid, gid }| format!("setpriv --reuid={uid} --regid={gid} --clear-groups"));
        let mut words = Vec::from_iter(
            as_user
                .iter()
                .flat_map(|line| line.split(' '))
                .map(str::to_owned),
        );
        words.push(self.programs.join(program).display().to_string());
        words.extend(arguments.iter().map(|argument| (*argument).to_owned()));
        words
    }

    /// The words that start the server of a machine.
    pub fn start_call(&self, processes: &Processes, machine: &str) -> Vec<String> {
        let directory = processes.directory().join(machine).join(DIRECTORY);
        let data = format!("--pgdata={}/data", directory.display());
        let log = format!("--log={}/server.log", directory.display());
        self.call("pg_ctl", &["start", &data, &log])
    }

    /// Makes one empty database, and starts a server on a copy of it on each machine.
    pub async fn start(&self, processes: &Processes, ports: &Ports) -> Result<(), Error> {
        for machine in MACHINES {
            let directory = processes.directory().join(machine).join(DIRECTORY);
            let made = fs::create_dir(&directory)
                .and_then(|()| self.user.map_or(Ok(()), |user| user.admit(&directory)));
            made.map_err(Error::system("make a directory for PostgreSQL"))?;
        }
        let data = format!("{DIRECTORY}/data");
        self.create(processes, &data).await?;
        for machine in &MACHINES[1..] {
            let mut copy = processes.command(machine, "cp".as_ref());
            output(copy.args(["-a", &format!("../{FIRST}/{data}"), &data])).await?;
            // A copy that has started as a primary has WAL of its own, and could not follow.
            processes.write(machine, &format!("{data}/standby.signal"), "")?;
            let signal = processes
                .directory()
                .join(machine)
                .join(&data)
                .join("standby.signal");
            let given = chown(
                signal,
                self.user.map(|user| user.uid),
                self.user.map(|user| user.gid),
            );
            given.map_err(Error::system("give standby.signal to PostgreSQL's user"))?;
        }
        for machine in MACHINES {
            let port = ports.of(machine, Port::Postgres).port();
            let settings = format!("{SETTINGS}port = {port}\n");
            processes.write(machine, &format!("{data}/postgresql.conf"), &settings)?;
            output(&mut command(
                processes,
                machine,
                &self.start_call(processes, machine),
            ))
            .await?;
        }
        Ok(())
    }

    /// Makes the database of the first machine, with the agent's account and the application's.
    async fn create(&self, processes: &Processes, data: &str) -> Result<(), Error> {
        let options = "--username=tenure --auth-host=scram-sha-256 --auth-local=reject --wal-segsize=1 --no-locale --no-sync";
        let options = Vec::from_iter(options.split(' ').chain([data]));
        output(&mut command(
            processes,
            FIRST,
            &self.call("initdb", &options),
        ))
        .await?;
        let password = &self.password;
        let statements = format!(
            "ALTER ROLE tenure PASSWORD '{password}'; CREATE USER app PASSWORD '{password}'; \
             ALTER DATABASE postgres OWNER TO app\n"
        );
        let statements = File::open(processes.write(APP, "roles.sql", &statements)?);
        let single = self.call(
            "postgres",
            &["--single", "-D", data, "-c", "exit_on_error=on", "postgres"],
        );
        let mut single = command(processes, FIRST, &single);
        output(single.stdin(statements.map_err(Error::system("read roles.sql"))?))
            .await
            .map(drop)
    }

    /// The command that runs statements as the application, through the proxy.
    pub fn sql(&self, processes: &Processes, ports: &Ports, statements: &str) -> Command {
        let port = ports.of(APP, Port::Postgres).port();
        let mut client = processes.command(APP, &self.client);
        client
            .args([
                "--no-psqlrc",
                "--no-align",
                "--tuples-only",
                "--command",
                statements,
            ])
            .arg(format!("postgresql://app@127.0.0.1:{port}/postgres"))
            .env("PGPASSWORD", &self.password);
        client
    }
}

fn command(processes: &Processes, machine: &str, words: &[String]) -> Command {
    let mut command = processes.command(machine, words[0].as_ref());
    command.args(&words[1..]);
    command
}

/// The standard output of a program. None if it cannot be started.
fn printed(words: &[String]) -> Option<String> {
    let ran = std::process::Command::new(&words[0])
        .args(&words[1..])
        .output();
    String::from_utf8(ran.ok()?.stdout).ok()
}
