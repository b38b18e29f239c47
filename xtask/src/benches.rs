//! Builds a release and runs one benchmark on it.

use clap::{Args, ValueEnum};

use crate::packages::Package;
use crate::stage::{Cargo, Failure};
use crate::tools::{self, Need};

/// Valkey comes from conda-forge, because Debian has no Valkey 9.
const VALKEY: Package = Package::Conda("valkey-server=9.1.0");

/// The benchmarks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Name {
    /// Failover of Redis beside Sentinel and Valkey, or of MariaDB.
    Failover,
    /// The servers beside etcd.
    Etcd,
    /// The local proxy beside a direct connection and HAProxy.
    Proxy,
    /// `tenure run` beside `etcdctl lock`. It needs root.
    Singleton,
    /// Files and repositories beside plain git and plain copies. It needs root.
    Copies,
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
        self.need().map_or(Ok(()), tools::ensure)?;
        if self.needs_valkey() {
            VALKEY.ensure()?;
        }
        let commands = self.commands();
        commands
            .iter()
            .try_for_each(|command| command.stage("bench"))
    }

    /// Whether an option is given, as `OPTION VALUE` or as `OPTION=VALUE`.
    fn has(&self, option: &str) -> bool {
        let is_it = |argument: &String| argument.split('=').next() == Some(option);
        self.arguments.iter().any(is_it)
    }

    fn need(&self) -> Option<Need> {
        if self.has("--help") {
            return None;
        }
        match self.name {
            Name::Etcd if self.has("--etcd") => None,
            Name::Etcd | Name::Singleton => Some(Need::Etcd),
            Name::Failover if self.has("--clients") || self.is_of_mariadb() => Some(Need::Tests),
            Name::Failover => Some(Need::Bench),
            Name::Proxy => Some(Need::Tests),
            Name::Copies => Some(Need::Copies),
            Name::Size => None,
        }
    }

    fn is_of_mariadb(&self) -> bool {
        self.arguments.join("=").contains("--store=mariadb")
    }

    fn needs_valkey(&self) -> bool {
        // An argument that mentions Valkey skips it or names its program.
        let is_settled =
            |argument: &String| argument.contains("valkey") && !argument.contains("timeout");

        self.name == Name::Failover
            && !["--help", "--clients", "--soak-minutes"]
                .iter()
                .any(|option| self.has(option))
            && !self.is_of_mariadb()
            && !self.arguments.iter().any(is_settled)
    }

    /// Without the first command, the benchmark could measure an old `tenure`.
    fn commands(&self) -> Vec<Cargo> {
        let binary = match self.name {
            Name::Failover => "failover",
            Name::Etcd => "versus-etcd",
            Name::Proxy => "proxy",
            Name::Singleton => "singleton",
            Name::Copies => "copies",
            Name::Size => "size",
        };
        let run = Cargo::new(&[
            "run",
            "--release",
            "--locked",
            "--package",
            "tenure-benches",
            "--bin",
            binary,
            "--",
        ]);
        let run = self.arguments.iter().fold(run, Cargo::arg);
        if self.has("--help") {
            return vec![run];
        }
        vec![
            Cargo::new(&["build", "--release", "--locked", "--package", "tenure"]),
            run,
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bench(name: Name, arguments: &[&str]) -> Bench {
        let arguments = arguments.iter().map(ToString::to_string).collect();
        Bench { name, arguments }
    }

    #[test]
    fn a_bench_builds_the_program_that_it_measures_and_gets_its_arguments() {
        let commands = bench(Name::Failover, &["--rounds", "5"]).commands();
        let lines: Vec<String> = commands.iter().map(Cargo::to_string).collect();
        assert!(lines[0].ends_with("--package tenure"), "{lines:?}");
        assert!(
            lines[1].ends_with("--bin failover -- --rounds 5"),
            "{lines:?}"
        );
        assert_eq!(bench(Name::Etcd, &["--help"]).commands().len(), 1);
    }

    #[test]
    fn an_etcd_that_was_named_need_not_be_installed() {
        assert_eq!(
            bench(Name::Etcd, &["--seconds", "5"]).need(),
            Some(Need::Etcd)
        );
        assert_eq!(bench(Name::Etcd, &["--etcd", "x"]).need(), None);
        assert_eq!(bench(Name::Etcd, &["--etcd=x"]).need(), None);
    }
}
