//! Which of the two stores a test runs, and where its programs are.

use std::path::{Path, PathBuf};

/// MariaDB from the distribution's packages, or MySQL as `cargo xtask install mysql` installs it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// `mariadbd`, found in the path.
    #[default]
    MariaDb,
    /// `mysqld`, found by [`mysql_directory`].
    MySql,
}

/// Names the directory of an unpacked MySQL, in place of the one that `cargo xtask` makes.
pub const DIRECTORY_KEY: &str = "TENURE_MYSQL";

/// The directory that holds `bin/mysqld`; None when there is no MySQL on this machine.
#[must_use]
pub fn mysql_directory() -> Option<PathBuf> {
    let named = std::env::var_os(DIRECTORY_KEY).map(PathBuf::from);
    // The crate of the driver includes this file too, and lies deeper in the workspace.
    let above = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let usual = above
        .map(|directory| directory.join("target/stores/mysql-9.6.0"))
        .find(|directory| directory.is_dir());
    let directory = named.or(usual)?.canonicalize().ok()?;
    directory.join("bin/mysqld").is_file().then_some(directory)
}

impl Dialect {
    /// The name of the server program.
    #[must_use]
    pub fn program_name(self) -> &'static str {
        match self {
            Self::MariaDb => "mariadbd",
            Self::MySql => "mysqld",
        }
    }

    /// A program that comes with the store, by its name in MySQL. MariaDB has `mariadb` in the
    /// place of `mysql`.
    #[must_use]
    pub fn tool(self, name: &str) -> PathBuf {
        match (self, mysql_directory()) {
            (Self::MySql, Some(directory)) => directory.join("bin").join(name),
            (Self::MySql, None) => name.into(),
            (Self::MariaDb, _) => name.replacen("mysql", "mariadb-", 1).into(),
        }
    }

    /// The lines of a configuration that only this store needs.
    #[must_use]
    pub fn own_settings(self) -> &'static str {
        match self {
            Self::MariaDb => "",
            Self::MySql => "secure-file-priv =\nmysqlx = 0\n",
        }
    }

    /// The name of a state or variable of a primary's semi-synchronous replication.
    #[must_use]
    pub fn semi_sync(self, what: &str) -> String {
        match self {
            Self::MariaDb => format!("rpl_semi_sync_master_{what}"),
            Self::MySql => format!("rpl_semi_sync_source_{what}"),
        }
    }
}

/// Finds `mariadbd` in `PATH` or in `/usr/sbin`.
#[must_use]
pub fn program() -> PathBuf {
    which::which("mariadbd").unwrap_or_else(|_| "/usr/sbin/mariadbd".into())
}
