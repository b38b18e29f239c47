//! MariaDB for `dev`: its programs, its initial data, and the configuration of its instances.

use super::{Site, is_program, on_path};
use crate::exit::Failure;
use std::{
    fs::OpenOptions,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};
use tempfile::TempDir;

/// The account of the agents.
pub const AGENT: &str = "tenure";
/// The account of the writer. It has no privilege to write past a fence.
pub const WRITER: &str = "app";
/// The password of both accounts. The servers only listen on this machine and contain only test data.
pub const PASSWORD: &str = "tenure-dev";

/// The server program, under its current and its former name.
const SERVER: [&str; 2] = ["mariadbd", "mysqld"];
const INSTALL: &str = "mariadb-install-db";
/// The folder where distributions install servers. It is only on the PATH of root.
const SERVERS: &str = "/usr/sbin";

/// The programs of MariaDB.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mysql {
    /// The path of the server program.
    pub server: PathBuf,
    /// The program that creates the initial data.
    install: PathBuf,
}

impl Mysql {
    /// For tests: assumes that this server is installed.
    #[cfg(test)]
    pub fn of(server: &str) -> Self {
        let (server, install) = (server.into(), INSTALL.into());
        Self { server, install }
    }

    /// Finds the installed programs, or those next to the given server.
    ///
    /// # Errors
    /// The error says which program is missing and how to install it.
    pub fn find(named: Option<&Path>) -> Result<Self, Failure> {
        let usual = || {
            let beside = SERVER.map(|name| Path::new(SERVERS).join(name));
            let found = SERVER.iter().find_map(|name| on_path(name));
            found.or_else(|| beside.into_iter().find(|path| is_program(path)))
        };
        let server = match named {
            Some(path) => path.canonicalize().ok().filter(|path| is_program(path)),
            None => usual(),
        };
        let Some(server) = server else {
            let what = match named {
                Some(path) => format!("--mysql={}: there is no such program", path.display()),
                None => "--mysql: mariadbd is not installed".to_owned(),
            };
            return Err(Failure::invalid(format!(
                "{what}; install it (Debian, Ubuntu: apt-get install mariadb-server; its service need not run), \
                 or give its path with --mysql=PATH"
            )));
        };
        let beside = server
            .parent()
            .and_then(Path::parent)
            .map(|folder| folder.join("bin").join(INSTALL));
        let install = beside.filter(|path| is_program(path)).or(on_path(INSTALL));
        let install = install.ok_or_else(|| {
            Failure::invalid(format!(
                "--mysql: {} is installed, but {INSTALL}, which creates the initial data, is missing: \
                 install the complete package mariadb-server",
                server.display()
            ))
        })?;
        Ok(Self { server, install })
    }
}

impl Site<'_> {
    /// The configuration file of an instance.
    pub fn my_cnf(&self) -> PathBuf {
        self.folder.join("my.cnf")
    }

    /// The file with the agent's password.
    pub fn password(&self) -> PathBuf {
        self.folder.join("agent.password")
    }

    /// Writes the password file. Only this user can read it.
    ///
    /// # Errors
    /// The error of the system.
    pub fn write_password(&self) -> Result<(), Failure> {
        let path = self.password();
        let opened = OpenOptions::new()
            .create(true)
            .truncate(true)
            .write(true)
            .mode(0o600)
            .open(&path);
        let written = opened.and_then(|mut file| file.write_all(PASSWORD.as_bytes()));
        written.map_err(|why| Failure::local(format!("cannot write {}: {why}", path.display())))
    }

    /// The configuration of an instance with this server id. The agent sets the role at run time.
    pub fn mysql(&self, number: u64) -> String {
        let user = as_root().map_or_else(String::new, |user| format!("user = {user}\n"));
        let data = quoted(&data(&self.folder));
        let log = quoted(&self.folder.join("mariadbd.log"));
        // A starting server deletes all temporary tables in its `tmpdir`. Another server with the same one would crash.
        let own = quoted(&self.folder);
        // The path of a socket has a length limit. A relative path, in the data folder, always fits.
        format!(
            "# Written by `tenure dev` for {}; what the agent sets at run time is not here.\n\
             [mariadbd]\n{user}datadir = {data}\ntmpdir = {own}\nlog-error = {log}\nsocket = socket\npid-file = pid\n\
             bind-address = 127.0.0.1\nport = {}\nserver-id = {number}\nskip-name-resolve\n\
             log-bin = binlog\nbinlog-format = ROW\ngtid-strict-mode = 1\nlog-slave-updates = 1\nsync-binlog = 1\n\
             innodb-flush-log-at-trx-commit = 1\nread-only = 1\nskip-slave-start = 1\nslave-parallel-threads = 4\n\
             innodb-buffer-pool-size = 16M\ninnodb-log-file-size = 8M\nperformance-schema = 0\n",
            self.node, self.ports.store
        )
    }
}

fn data(folder: &Path) -> PathBuf {
    folder.join("data")
}

/// Quotes a path for an option file.
fn quoted(path: &Path) -> String {
    let path = path.to_string_lossy();
    format!("\"{}\"", path.replace('\\', "\\\\").replace('"', "\\\""))
}

/// MariaDB does not start as root without the option `user`.
fn as_root() -> Option<&'static str> {
    rustix::process::geteuid().is_root().then_some("root")
}

/// The initial data of all instances: the accounts, and an empty binary log.
pub struct FirstData {
    place: TempDir,
}

impl FirstData {
    /// Creates the data in a temporary folder, because the install program fails with some paths.
    ///
    /// # Errors
    /// The output of the failed program.
    pub fn make(programs: &Mysql) -> Result<Self, Failure> {
        let place = tempfile::tempdir();
        let place = place.map_err(|why| Failure::local(format!("cannot make a folder: {why}")))?;
        let mut options = vec![
            "--no-defaults".to_owned(),
            format!("--datadir={}", data(place.path()).display()),
            format!("--tmpdir={}", place.path().display()),
            "--innodb-log-file-size=8M".to_owned(),
            "--innodb-autoextend-increment=1".to_owned(),
        ];
        options.extend(as_root().map(|user| format!("--user={user}")));
        let mut install = Command::new(&programs.install);
        install
            .args(&options)
            .args(["--skip-test-db", "--auth-root-authentication-method=socket"]);
        ran(&programs.install, install.output())?;
        let mut bootstrap = Command::new(&programs.server);
        bootstrap.args(&options).arg("--bootstrap");
        bootstrap.stdin(Stdio::piped()).stdout(Stdio::piped());
        let fed = bootstrap
            .stderr(Stdio::piped())
            .spawn()
            .and_then(|mut child| {
                if let Some(mut input) = child.stdin.take() {
                    input.write_all(accounts().as_bytes())?;
                }
                child.wait_with_output()
            });
        ran(&programs.server, fed)?;
        Ok(Self { place })
    }

    /// Copies the data to the instance in this folder.
    ///
    /// # Errors
    /// The error of the system.
    pub fn copy_to(&self, folder: &Path) -> Result<(), Failure> {
        let mut copy = Command::new("cp");
        copy.arg("--archive")
            .arg(data(self.place.path()))
            .arg(data(folder));
        ran(Path::new("cp"), copy.output())
    }
}

fn ran(program: &Path, output: std::io::Result<Output>) -> Result<(), Failure> {
    let name = program.display();
    let output = output.map_err(|why| Failure::local(format!("cannot run {name}: {why}")))?;
    if output.status.success() {
        return Ok(());
    }
    let said = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    let said = said.join("");
    Err(Failure::local(format!(
        "{name} failed, {}: {}",
        output.status,
        said.trim()
    )))
}

/// The statements that create the accounts. The bootstrap mode reads one statement per line.
fn accounts() -> String {
    let create = |name: &str| format!("CREATE USER '{name}'@'%' IDENTIFIED BY '{PASSWORD}';\n");
    format!(
        "FLUSH PRIVILEGES;\n{}GRANT ALL PRIVILEGES ON *.* TO '{AGENT}'@'%' WITH GRANT OPTION;\n\
         {}GRANT ALL PRIVILEGES ON tenure_dev.* TO '{WRITER}'@'%';\nFLUSH PRIVILEGES;\n",
        create(AGENT),
        create(WRITER)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_program_is_reported_with_how_to_install_it() {
        let why = Mysql::find(Some(Path::new("/nowhere/mariadbd"))).unwrap_err();
        let text = why.sentence;
        assert!(
            text.contains("--mysql=/nowhere/mariadbd: there is no"),
            "{text}"
        );
        assert!(text.contains("apt-get install mariadb-server"), "{text}");
    }
}
