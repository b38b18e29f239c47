//! The real service of the demo: its program and its nodes.

pub mod builtin;
mod exec;
mod files;
mod line;
mod mysql;
mod processes;
mod rows;
mod session;
pub mod traffic;

pub use exec::{ExecArgs, run as exec};
pub use files::{Site, topology};
pub use mysql::{FirstData, Mysql};
pub use processes::Processes;
pub use rows::{lines, primary};

use super::kind::Kind;
use crate::exit::Failure;
use std::{
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};
use tenure_core::NodeName;

/// The nodes with an instance of the service and an agent.
pub const NODES: [&str; 3] = ["db-1", "db-2", "db-3"];

/// The program from the package of a distribution.
const PROGRAM: &str = "redis-server";

/// Whether a node has a real agent.
pub fn has_agent(node: &NodeName) -> bool {
    NODES.contains(&node.as_str())
}

/// The program that runs the service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Store {
    /// `redis-server` at this path.
    Redis(PathBuf),
    /// The programs of MariaDB.
    Mysql(Mysql),
    /// The built-in service, which keeps its data in memory.
    BuiltIn,
}

/// The program that the options ask for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wanted {
    /// `redis-server` if it is installed, or else the built-in service.
    Whatever,
    /// `redis-server` at this path.
    Redis(PathBuf),
    /// MariaDB at this path, or the installed one.
    Mysql(Option<PathBuf>),
    /// The built-in service.
    BuiltIn,
}

impl Store {
    /// Chooses the program. `before` is the kind of an existing data folder.
    ///
    /// # Errors
    /// When the options contradict the data folder, or the program is not executable.
    pub fn choose(wanted: &Wanted, before: Option<Kind>) -> Result<Self, Failure> {
        let other = |made: &str, instead: &str| {
            Err(Failure::invalid(format!(
                "the folder was made for {made}: {instead}, or name another folder"
            )))
        };
        match (wanted, before) {
            (Wanted::Redis(_), Some(Kind::BuiltIn)) => {
                other("the built-in service", "leave --redis out")
            }
            (Wanted::BuiltIn, Some(Kind::Redis)) => other(PROGRAM, "leave --no-redis out"),
            (Wanted::Redis(_) | Wanted::BuiltIn, Some(Kind::Mysql)) => {
                other("MariaDB", "start it with --mysql")
            }
            (Wanted::Mysql(_), Some(Kind::Redis | Kind::BuiltIn)) => {
                other("redis-server", "leave --mysql out")
            }
            (Wanted::Mysql(named), None | Some(Kind::Mysql)) => {
                Mysql::find(named.as_deref()).map(Self::Mysql)
            }
            (Wanted::Whatever, Some(Kind::Mysql)) => Mysql::find(None).map(Self::Mysql),
            (Wanted::Redis(path), None | Some(Kind::Redis)) => program(path).map(Self::Redis),
            (Wanted::BuiltIn, None | Some(Kind::BuiltIn))
            | (Wanted::Whatever, Some(Kind::BuiltIn)) => Ok(Self::BuiltIn),
            (Wanted::Whatever, Some(Kind::Redis)) => match installed() {
                Some(path) => Ok(Self::Redis(path)),
                None => other(
                    "redis-server, which is no longer on PATH",
                    "name it with --redis PATH",
                ),
            },
            (Wanted::Whatever, None) => Ok(installed().map_or(Self::BuiltIn, Self::Redis)),
        }
    }

    /// The kind of this program.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Redis(_) => Kind::Redis,
            Self::Mysql(_) => Kind::Mysql,
            Self::BuiltIn => Kind::BuiltIn,
        }
    }
}

fn is_program(path: &Path) -> bool {
    let found = std::fs::metadata(path);
    found.is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
}

fn program(path: &Path) -> Result<PathBuf, Failure> {
    let found = path.canonicalize().ok().filter(|path| is_program(path));
    found.ok_or_else(|| {
        Failure::invalid(format!(
            "--redis {}: there is no such program; name the file of redis-server, or leave --redis out",
            path.display()
        ))
    })
}

fn installed() -> Option<PathBuf> {
    on_path(PROGRAM)
}

fn on_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let folders = std::env::split_paths(&path).filter(|folder| folder.is_absolute());
    let mut programs = folders.map(|folder| folder.join(name));
    programs.find(|program| is_program(program))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_keeps_its_kind_of_store() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("redis");
        std::fs::write(&path, "").unwrap();
        let named = Wanted::Redis(path.clone());
        let refused = Store::choose(&named, None).unwrap_err();
        assert!(
            refused.sentence.contains("there is no such program"),
            "{refused}"
        );
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o700)).unwrap();
        let redis = Store::choose(&named, None).unwrap();
        assert_eq!(redis.kind(), Kind::Redis);
        assert_eq!(Store::choose(&named, Some(Kind::Redis)).unwrap(), redis);

        let built_in = Some(Kind::BuiltIn);
        assert_eq!(
            Store::choose(&Wanted::Whatever, built_in).unwrap(),
            Store::BuiltIn
        );
        let refused = Store::choose(&named, built_in).unwrap_err();
        assert!(
            refused.sentence.contains("for the built-in service"),
            "{refused}"
        );
        let refused = Store::choose(&Wanted::BuiltIn, Some(Kind::Redis)).unwrap_err();
        assert!(
            refused.sentence.contains("leave --no-redis out"),
            "{refused}"
        );
    }
}
