//! Builds a release and runs one benchmark on it.

use std::ffi::OsString;
use std::process::Command;

use clap::{Args, ValueEnum};

use crate::debian;
use crate::packages::Package;
use crate::stage::{Cargo, Failure, root, target};
use crate::tools::{self, Need};

/// Valkey comes from conda-forge, because Debian has no Valkey 9.
const VALKEY: Package = Package::Conda("valkey-server=9.1.0");

/// The benchmarks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Name {
    /// All that the performance page shows. It rewrites that page and its charts, and needs root.
    All,
    /// Failover of Redis beside Sentinel and Valkey, of PostgreSQL beside Patroni, or of MariaDB
    /// or MySQL.
    Failover,
    /// The servers beside etcd.
    Etcd,
    /// The local proxy beside a direct connection and HAProxy, or with pgbench or sysbench.
    Proxy,
    /// `tenure run` beside `etcdctl lock`. It needs root.
    Singleton,
    /// Consul's API beside Consul, and the memory of 5,000 watchers.
    Discovery,
    /// Files and repositories beside plain git and plain copies. It needs root.
    Copies,
    /// The comparison of MariaDB's rows beside `pt-table-checksum`, and its cost.
    Sameness,
    /// 10,000 agents, 10,000 watchers, 2,000 services and a million items.
    Size,
}

/// Runs one benchmark.
#[derive(Debug, Args)]
#[command(disable_help_flag = true, arg_required_else_help = true)]
pub struct Bench {
    /// The benchmark.
    name: Name,
    /// Passed on to the benchmark, for instance `--rounds 5` or `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl Bench {
    /// Builds `tenure` and the benchmark for release, and runs the benchmark.
    ///
    /// # Errors
    /// A program is missing, something does not build, or the benchmark fails.
    pub fn run(&self) -> Result<(), Failure> {
        self.needs().iter().copied().try_for_each(tools::ensure)?;
        if self.needs_valkey() {
            VALKEY.ensure()?;
        }
        // With `tenure` among the packages, the benchmarks get the same features, and so share its
        // compiled crates.
        let release = Cargo::new(&["build", "--release", "--locked", "--package", "tenure"]);
        release
            .clone()
            .arg("--package=tenure-benches")
            .stage("benchmarks")?;
        // This does nothing unless a benchmark has added a feature, which the measured program must
        // not have.
        release.stage("the release")?;
        let program = target().join("release").join(self.binary());
        let mut command = Command::new(&program);
        command.args(&self.arguments).current_dir(root());
        if self.needs_etcd() {
            let path = path_with_etcd().map_err(|why| Failure {
                what: format!("cannot unpack etcd from Debian's unstable release: {why}"),
                repeat: String::new(),
            })?;
            command.env("PATH", path);
        }
        let ended = match command.status() {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        Err(Failure {
            what: format!("the benchmark ({ended})"),
            repeat: format!("{} {}", program.display(), self.arguments.join(" ")),
        })
    }

    /// Whether an option is given, as `OPTION VALUE` or as `OPTION=VALUE`.
    fn has(&self, option: &str) -> bool {
        let is_it = |argument: &String| argument.split('=').next() == Some(option);
        self.arguments.iter().any(is_it)
    }

    fn needs(&self) -> &'static [Need] {
        if self.has("--help") {
            return &[];
        }
        match self.name {
            Name::All => &[Need::Bench, Need::Etcd, Need::Mysql, Need::Patroni],
            Name::Etcd if self.has("--etcd") => &[],
            Name::Etcd | Name::Singleton => &[Need::Etcd],
            Name::Failover if self.has("--clients") => &[Need::Tests],
            Name::Failover if self.is_of("mysql") => &[Need::Bench, Need::Mysql],
            Name::Failover if self.is_of("postgres") => &[Need::Patroni],
            Name::Failover | Name::Proxy | Name::Sameness => &[Need::Bench],
            Name::Discovery => &[Need::Consul],
            Name::Copies => &[Need::Copies],
            Name::Size => &[],
        }
    }

    fn is_of(&self, store: &str) -> bool {
        self.arguments
            .join("=")
            .contains(&format!("--store={store}"))
    }

    fn needs_etcd(&self) -> bool {
        let is_its_peer = |need: &Need| matches!(need, Need::Etcd | Need::Patroni);
        self.needs().iter().any(is_its_peer)
    }

    fn needs_valkey(&self) -> bool {
        // An argument that mentions Valkey skips it or names its program.
        let is_settled =
            |argument: &String| argument.contains("valkey") && !argument.contains("timeout");

        matches!(self.name, Name::All | Name::Failover)
            && !["--help", "--clients", "--soak-minutes"]
                .iter()
                .any(|option| self.has(option))
            && !self.is_of("mariadb")
            && !self.is_of("mysql")
            && !self.is_of("postgres")
            && !self.arguments.iter().any(is_settled)
    }

    fn binary(&self) -> &'static str {
        match self.name {
            Name::All => "all",
            Name::Failover => "failover",
            Name::Etcd => "versus-etcd",
            Name::Proxy => "proxy",
            Name::Singleton => "singleton",
            Name::Discovery => "discovery",
            Name::Copies => "copies",
            Name::Sameness => "sameness",
            Name::Size => "size",
        }
    }
}

/// A `PATH` that leads to the etcd of Debian's unstable release, which is unpacked on first use.
/// Debian 12 and conda-forge have only etcd 3.4, which its authors no longer maintain.
fn path_with_etcd() -> Result<OsString, String> {
    let tools = root().join("target/tools");
    let failed = |error: std::io::Error| format!("{}: {error}", tools.display());
    let etcd = tools.join("etcd");
    if !etcd.exists() {
        std::fs::create_dir_all(&tools).map_err(failed)?;
        let begun = tempfile::tempdir_in(&tools).map_err(failed)?;
        let [apt, unpacked] = ["apt", "etcd"].map(|name| begun.path().join(name));
        let packages = ["etcd-server", "etcd-client"];
        debian::unpack(debian::unstable(&apt)?, &packages, &unpacked)?;
        std::fs::rename(unpacked, &etcd).map_err(failed)?;
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::iter::once(etcd.join("usr/bin")).chain(std::env::split_paths(&path));
    std::env::join_paths(directories).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bench(name: Name, arguments: &[&str]) -> Bench {
        let arguments = arguments.iter().map(ToString::to_string).collect();
        Bench { name, arguments }
    }

    #[test]
    fn an_etcd_that_was_named_need_not_be_installed() {
        assert_eq!(bench(Name::Etcd, &["--seconds", "5"]).needs(), [Need::Etcd]);
        assert_eq!(bench(Name::Etcd, &["--etcd", "x"]).needs(), []);
        assert_eq!(bench(Name::Etcd, &["--etcd=x"]).needs(), []);
    }
}
