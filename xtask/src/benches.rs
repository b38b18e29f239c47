//! The benches, with what they need installed and built.

use clap::Args;

use crate::packages::Package;
use crate::stage::{Cargo, Failure};
use crate::tools::{self, Need};

/// Valkey comes from conda-forge, because Debian has no Valkey 9.
const VALKEY: Package = Package::Conda("valkey-server=9.1.0");

/// Measure Tenure and etcd in turns on this machine.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct Bench {
    /// Passed on to the bench, for instance `--etcd PATH` or `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl Bench {
    /// Builds `tenure` and the bench for release, and runs the bench. Installs a missing etcd if
    /// permitted, unless `--etcd` names one.
    ///
    /// # Errors
    /// When etcd is missing, something does not build, or the bench fails.
    pub fn run(&self) -> Result<(), Failure> {
        if self.needs_etcd() {
            tools::ensure(Need::Bench)?;
        }
        run(&self.commands())
    }

    fn needs_etcd(&self) -> bool {
        !self.arguments.iter().any(|argument| {
            argument == "--etcd" || argument.starts_with("--etcd=") || argument == "--help"
        })
    }

    fn commands(&self) -> Vec<Cargo> {
        commands("versus-etcd", &self.arguments)
    }
}

/// Measure the local proxy beside HAProxy.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct BenchProxy {
    /// Passed on to the bench, for instance `--rounds 5` or `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl BenchProxy {
    /// Builds `tenure` and the bench for release and runs the bench. Installs the programs of the tests, if permitted.
    ///
    /// # Errors
    /// When a program is missing, something does not build, or the bench fails.
    pub fn run(&self) -> Result<(), Failure> {
        if !asks_for_help(&self.arguments) {
            tools::ensure(Need::Tests)?;
        }
        run(&commands("proxy", &self.arguments))
    }
}

/// Measure failover of a store under Tenure, and of Redis under Sentinel.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct BenchFailover {
    /// Passed on to the bench, for instance `--store mariadb`, `--rounds 5`, `--skip sentinel` or `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl BenchFailover {
    /// Builds `tenure` and the bench for release and runs the bench. Installs the store's missing programs, if permitted.
    ///
    /// # Errors
    /// When a program is missing, something does not build, or the bench fails.
    pub fn run(&self) -> Result<(), Failure> {
        if !asks_for_help(&self.arguments) {
            tools::ensure(self.need())?;
            // An argument that mentions Valkey may skip Valkey or name its program. No install is needed then.
            let is_settled = |it: &String| {
                it == "--clients" || (it.contains("valkey") && !it.contains("timeout"))
            };
            if self.need() == Need::BenchFailover && !self.arguments.iter().any(is_settled) {
                VALKEY.ensure()?;
            }
        }
        run(&self.commands())
    }

    fn need(&self) -> Need {
        if self.arguments.join("=").contains("--store=mariadb") {
            Need::BenchMysql
        } else if self.arguments.iter().any(|it| it == "--clients") {
            Need::Tests
        } else {
            Need::BenchFailover
        }
    }

    fn commands(&self) -> Vec<Cargo> {
        commands("failover", &self.arguments)
    }
}

/// Measure a large site: memory, CPU and failovers.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct BenchSize {
    /// Passed on to the bench, for instance `--agents 5000` or `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl BenchSize {
    /// Builds `tenure` and the bench for release, and runs the bench.
    ///
    /// # Errors
    /// When something does not build, or the bench fails.
    pub fn run(&self) -> Result<(), Failure> {
        run(&commands("size", &self.arguments))
    }
}

/// Measure the holders of files and repositories.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct BenchCopies {
    /// Passed on to the bench, for instance `--rounds 5` or `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl BenchCopies {
    /// Builds `tenure` and the bench for release, and runs the bench. It needs the tools of the tests.
    ///
    /// # Errors
    /// When something does not build, or the bench fails.
    pub fn run(&self) -> Result<(), Failure> {
        run(&commands("copies", &self.arguments))
    }
}

/// Measure how soon a standby's program starts, beside `etcdctl lock`.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct BenchSingleton {
    /// Passed on to the bench, for instance `--rounds 5` or `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl BenchSingleton {
    /// Builds `tenure` and the bench for release, and runs the bench. Installs etcd, if permitted.
    ///
    /// # Errors
    /// When a program is missing, something does not build, or the bench fails.
    pub fn run(&self) -> Result<(), Failure> {
        if !asks_for_help(&self.arguments) {
            tools::ensure(Need::Bench)?;
        }
        run(&commands("singleton", &self.arguments))
    }
}

/// Run Redis under short leases while all cores are busy.
#[derive(Debug, Args)]
pub struct Soak {
    /// Keep the cores busy for this long.
    #[arg(long, default_value_t = 60)]
    minutes: u32,
    /// The outage objective of the service.
    #[arg(long, default_value_t = 350)]
    outage_ms: u64,
}

impl Soak {
    /// Builds `tenure` and the failover bench for release, and runs the soak.
    ///
    /// # Errors
    /// When Redis is missing, something does not build, or the primary moves.
    pub fn run(&self) -> Result<(), Failure> {
        tools::ensure(Need::BenchFailover)?;
        let arguments = [
            format!("--soak-minutes={}", self.minutes),
            format!("--outage-ms={}", self.outage_ms),
        ];
        run(&commands("failover", &arguments))
    }
}

fn asks_for_help(arguments: &[String]) -> bool {
    arguments.iter().any(|argument| argument == "--help")
}

/// The commands that build `tenure` and run a bench. Without the build, the bench could measure an old `tenure`.
fn commands(binary: &str, arguments: &[String]) -> Vec<Cargo> {
    let bench = bench(binary, arguments);
    if asks_for_help(arguments) {
        return vec![bench];
    }
    vec![tenure(), bench]
}

fn run(commands: &[Cargo]) -> Result<(), Failure> {
    commands
        .iter()
        .try_for_each(|command| command.stage("bench"))
}

/// The command that builds `tenure` for release. The bench looks for that binary in its own folder.
fn tenure() -> Cargo {
    Cargo::new(&["build", "--release", "--locked", "--package", "tenure"])
}

fn bench(binary: &str, arguments: &[String]) -> Cargo {
    let run = Cargo::new(&["run", "--release", "--locked"])
        .arg("--package")
        .arg("tenure-benches")
        .arg("--bin")
        .arg(binary)
        .arg("--");
    arguments.iter().cloned().fold(run, Cargo::arg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_reach_the_bench() {
        let arguments = vec!["--rounds".to_owned(), "5".to_owned()];
        let commands = BenchFailover { arguments }.commands();
        let line = commands[1].to_string();
        assert!(line.ends_with("--bin failover -- --rounds 5"), "{line}");
    }

    #[test]
    fn a_bench_builds_the_program_that_it_measures() {
        let lines = |arguments: &[&str]| {
            let arguments = arguments.iter().map(|a| (*a).to_owned()).collect();
            let commands = Bench { arguments }.commands();
            commands.iter().map(Cargo::to_string).collect::<Vec<_>>()
        };
        let all = lines(&[]);
        assert_eq!(all.len(), 2);
        assert!(all[0].ends_with("--package tenure"), "{}", all[0]);
        assert!(all[1].contains("--bin versus-etcd"), "{}", all[1]);
        assert_eq!(lines(&["--help"]).len(), 1);
    }

    #[test]
    fn an_etcd_that_was_named_is_not_installed() {
        let bench = |arguments: &[&str]| Bench {
            arguments: arguments.iter().map(|a| (*a).to_owned()).collect(),
        };
        assert!(bench(&[]).needs_etcd());
        assert!(bench(&["--seconds", "5"]).needs_etcd());
        assert!(!bench(&["--etcd", "x"]).needs_etcd());
        assert!(!bench(&["--etcd=x"]).needs_etcd());
    }
}
