//! The initial data directory of every server: system tables and accounts, with an empty binary
//! log. Making it takes seconds, so tests copy one template.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use super::config::{AGENT, Files, KEEPER, Login, OPERATOR, WRITER};
use super::dialect::Dialect;
use super::page::agents_account;

/// The version of the cached template. Change it whenever this file makes a different template.
const RECIPE: &str = "template-4";

/// The InnoDB sizes of the template. They match the servers' configuration, and keep the initial
/// files small.
const SIZES: [&str; 4] = [
    "--innodb-buffer-pool-size=16M",
    "--innodb-log-file-size=8M",
    "--innodb-data-file-path=ibdata1:12M:autoextend",
    "--innodb-autoextend-increment=1",
];

/// A failure to make or copy the template. A retry is safe.
#[derive(Debug, thiserror::Error)]
pub enum TemplateError {
    /// A program could not be run.
    #[error("cannot run {program}: {source}; is the package mariadb-server installed?")]
    Run {
        /// The program that could not be started.
        program: &'static str,
        /// The system's error.
        source: io::Error,
    },
    /// A program failed.
    #[error("{program} failed: {message}")]
    Failed {
        /// The program that failed.
        program: &'static str,
        /// The program's output.
        message: String,
    },
    /// A file could not be written.
    #[error("cannot write {path}: {source}", path = path.display())]
    Write {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

/// A data directory that is only copied.
#[derive(Clone, Debug)]
pub struct Template {
    data: PathBuf,
    /// MariaDB or MySQL.
    pub dialect: Dialect,
}

impl Template {
    /// The MariaDB template in `local_store`. The first caller makes it, while other callers wait.
    ///
    /// # Errors
    /// [`TemplateError`]. A half-made template is never used.
    pub fn on(local_store: &Path) -> Result<Self, TemplateError> {
        Self::of(Dialect::MariaDb, local_store)
    }

    /// Like [`Self::on`], for either dialect.
    ///
    /// # Errors
    /// See [`Self::on`].
    pub fn of(dialect: Dialect, local_store: &Path) -> Result<Self, TemplateError> {
        let failed = |path: &Path| {
            let path = path.to_path_buf();
            move |source| TemplateError::Write { path, source }
        };
        fs::create_dir_all(local_store).map_err(failed(local_store))?;
        let accounts = accounts(dialect);
        let mut digest = tenure_core::values::Digest::new();
        digest.update(accounts.as_bytes());
        digest.update(dialect.tool("mysqld").as_os_str().as_encoded_bytes());
        let recipe = format!("{}-{RECIPE}-{digest}", dialect.program_name());
        let lock = local_store.join(format!("{recipe}.lock"));
        let held = File::create(&lock).map_err(failed(&lock))?;
        #[expect(
            clippy::disallowed_methods,
            reason = "the others wait, so a late release does no harm"
        )]
        held.lock().map_err(failed(&lock))?;
        let data = local_store.join(recipe);
        if !data.exists() {
            let begun = tempfile::tempdir_in(local_store).map_err(failed(local_store))?;
            let fresh = begun.path().join("data");
            match dialect {
                Dialect::MariaDb => make(&fresh, &accounts)?,
                Dialect::MySql => make_mysql(&fresh, &accounts)?,
            }
            fs::rename(&fresh, &data).map_err(failed(&data))?;
        }
        Ok(Self { data, dialect })
    }

    /// Gives a `mariadbd` its data, and its agent the password.
    ///
    /// # Errors
    /// [`TemplateError`].
    pub fn copy_to(&self, files: &Files) -> Result<(), TemplateError> {
        let failed = |path: &Path| {
            let path = path.to_path_buf();
            move |source| TemplateError::Write { path, source }
        };
        fs::create_dir_all(&files.directory).map_err(failed(&files.directory))?;
        let mut copy = Command::new("cp");
        // A write into a hole would fail when a test fills the disk. So the copy has no holes.
        copy.args(["--archive", "--sparse=never"])
            .arg(&self.data)
            .arg(files.data());
        run("cp", copy.output())?;
        let path = files.password();
        let secret = fs::OpenOptions::new()
            .create(true)
            .truncate(true)
            .write(true)
            .mode_of_a_secret()
            .open(&path);
        let mut secret = secret.map_err(failed(&path))?;
        secret
            .write_all(AGENT.password.as_bytes())
            .map_err(failed(&path))
    }
}

/// Makes a file readable only by its owner.
trait ModeOfASecret {
    fn mode_of_a_secret(&mut self) -> &mut Self;
}

impl ModeOfASecret for fs::OpenOptions {
    fn mode_of_a_secret(&mut self) -> &mut Self {
        use std::os::unix::fs::OpenOptionsExt as _;
        self.mode(0o600)
    }
}

fn run(program: &'static str, ran: io::Result<Output>) -> Result<(), TemplateError> {
    let output = ran.map_err(|source| TemplateError::Run { program, source })?;
    if output.status.success() {
        return Ok(());
    }
    let message = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    Err(TemplateError::Failed {
        program,
        message: format!("{}: {}", output.status, message.join(" ")),
    })
}

fn make(data: &Path, accounts: &str) -> Result<(), TemplateError> {
    let datadir = format!("--datadir={}", data.display());
    let tmpdir = format!("--tmpdir={}", data.parent().unwrap_or(data).display());
    let own = || {
        let mut own = vec!["--no-defaults", datadir.as_str(), tmpdir.as_str()];
        own.extend(SIZES);
        // The server refuses to run as root without this option.
        if rustix::process::geteuid().is_root() {
            own.push("--user=root");
        }
        own
    };
    let mut install = Command::new("mariadb-install-db");
    install
        .args(own())
        .args(["--skip-test-db", "--auth-root-authentication-method=socket"]);
    run("mariadb-install-db", install.output())?;
    let mut bootstrap = Command::new(super::dialect::program());
    bootstrap
        .args(own())
        .arg("--bootstrap")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let fed = bootstrap.spawn().and_then(|mut child| {
        if let Some(mut input) = child.stdin.take() {
            input.write_all(accounts.as_bytes())?;
        }
        child.wait_with_output()
    });
    run("mariadbd", fed)
}

fn make_mysql(data: &Path, accounts: &str) -> Result<(), TemplateError> {
    let failed = |path: &Path| {
        let path = path.to_path_buf();
        move |source| TemplateError::Write { path, source }
    };
    let directory = data.parent().unwrap_or(Path::new("."));
    let (config, init) = (directory.join("my.cnf"), directory.join("accounts.sql"));
    fs::write(&init, accounts).map_err(failed(&init))?;
    let text = format!(
        "[mysqld]\n{}datadir = {}\ntmpdir = {}\ninit-file = {}\n",
        Dialect::MySql.own_settings(),
        data.display(),
        directory.display(),
        init.display()
    );
    fs::write(&config, text).map_err(failed(&config))?;
    let mut initialize = Command::new(Dialect::MySql.tool("mysqld"));
    initialize.arg(format!("--defaults-file={}", config.display()));
    if rustix::process::geteuid().is_root() {
        initialize.arg("--user=root");
    }
    run("mysqld", initialize.arg("--initialize-insecure").output())?;
    // Each copy gets an identity of its own.
    let identity = data.join("auto.cnf");
    fs::remove_file(&identity).map_err(failed(&identity))
}

/// The statements that create the accounts. Bootstrap mode needs one statement on each line.
fn accounts(dialect: Dialect) -> String {
    let create = |login: Login| {
        format!(
            "CREATE USER '{}'@'%' IDENTIFIED BY '{}'",
            login.name,
            login.password.replace('\'', "''")
        )
    };
    let grant = |rights: &str, login: Login| format!("GRANT {rights} TO '{}'@'%'", login.name);
    let mut all = vec!["FLUSH PRIVILEGES".to_owned()];
    all.extend(agents_account(dialect, AGENT.password));
    all.extend([
        create(OPERATOR),
        grant("ALL PRIVILEGES ON *.*", OPERATOR) + " WITH GRANT OPTION",
        create(WRITER),
        grant("ALL PRIVILEGES ON app.*", WRITER),
        create(KEEPER),
        grant("SELECT, RELOAD, LOCK TABLES, PROCESS ON *.*", KEEPER),
        "FLUSH PRIVILEGES".to_owned(),
    ]);
    all.iter()
        .map(|statement| format!("{statement};\n"))
        .collect()
}
