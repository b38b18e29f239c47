//! The checks that take too long for the full tier. They run its tests with more work, set
//! through environment variables.

use clap::Args;

use crate::packages::Package;
use crate::stage::{Cargo, Failure, new_seed, timed};
use crate::tools::{self, Need};

/// Kill, freeze and restart servers under load.
#[derive(Debug, Args)]
pub struct Chaos {
    /// Rounds of faults; the full tier runs a few.
    #[arg(long, default_value_t = 200)]
    steps: u32,
    /// Repeat the run that printed this seed.
    #[arg(long)]
    seed: Option<u64>,
}

impl Chaos {
    /// Runs `tests/cluster/chaos.rs` with `TENURE_CHAOS_STEPS` and `TENURE_CHAOS_SEED`. Without a
    /// seed, also runs `tests/cluster/membership.rs` with a server that is away for 100,000
    /// entries.
    ///
    /// # Errors
    /// When a round fails; its output names the seed.
    pub fn run(&self) -> Result<(), Failure> {
        timed("chaos", || self.command().stage("chaos"))?;
        if self.seed.is_some() {
            return Ok(());
        }
        let away = tests_of("membership").env("TENURE_AWAY_ENTRIES", "100000");
        timed("membership", || away.stage("membership"))
    }

    fn command(&self) -> Cargo {
        let command = tests_of("chaos").env("TENURE_CHAOS_STEPS", self.steps.to_string());
        command.env("TENURE_CHAOS_SEED", seed(self.seed))
    }
}

/// Run routine operator actions against real stores, chosen by a seed.
#[derive(Debug, Args)]
pub struct Operators {
    /// Actions on each store; the full tier runs a few.
    #[arg(long, default_value_t = 50)]
    steps: u32,
    /// Repeat the run that printed this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Run on this store only
    #[arg(long, value_name = "STORE")]
    only: Option<Store>,
}

/// A store to run the actions on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Store {
    Redis,
    Mariadb,
    Mysql,
    Postgres,
}

impl Operators {
    /// Runs the tests named `operators` with `TENURE_OPERATORS_STEPS` and `TENURE_OPERATORS_SEED`.
    ///
    /// # Errors
    /// When an acknowledged write is lost, or the primary moved without need; the output names the
    /// seed.
    pub fn run(&self) -> Result<(), Failure> {
        tools::ensure(Need::Tests)?;
        for store in [Store::Redis, Store::Mariadb, Store::Mysql, Store::Postgres] {
            if self.only.is_none_or(|only| only == store) {
                if store == Store::Mysql {
                    tools::ensure(Need::Mysql)?;
                }
                timed("operators", || self.command(store).stage("operators"))?;
            }
        }
        Ok(())
    }

    fn command(&self, store: Store) -> Cargo {
        let name = match store {
            Store::Redis => "redis::operators::",
            Store::Mariadb => "on_mariadb::ordinary_acts",
            Store::Mysql => "on_mysql::ordinary_acts",
            Store::Postgres => "postgres::operators::",
        };
        let command = tests_named(name).env("TENURE_OPERATORS_STEPS", self.steps.to_string());
        command.env("TENURE_OPERATORS_SEED", seed(self.seed))
    }
}

/// Aim a second fault at the recovery from the first, on real stores with a lagging replica.
#[derive(Debug, Args)]
pub struct Aimed {
    /// Second faults on each store; the full tier runs a few.
    #[arg(long, default_value_t = 150)]
    steps: u32,
    /// Choose the faults as the run that printed this seed did.
    #[arg(long)]
    seed: Option<u64>,
    /// Run on this store only
    #[arg(long, value_name = "STORE", value_parser = AIMED_AT.map(|(store, _)| store))]
    only: Option<String>,
}

/// The stores of `tests/databases/aimed.rs`, each with what its test needs beyond [`Need::Tests`].
const AIMED_AT: [(&str, Option<Need>); 5] = [
    ("redis", None),
    ("mariadb", None),
    ("mysql", Some(Need::Mysql)),
    ("postgres", None),
    ("postgres-18", Some(Need::Postgres)),
];

impl Aimed {
    /// Runs `tests/databases/aimed.rs` with `TENURE_AIMED_STEPS` and `TENURE_AIMED_SEED`.
    ///
    /// # Errors
    /// When an acknowledged write is lost, or the service does not recover; the output names the
    /// seed.
    pub fn run(&self) -> Result<(), Failure> {
        tools::ensure(Need::Tests)?;
        for (store, need) in AIMED_AT {
            if self.only.as_ref().is_some_and(|only| only != store) {
                continue;
            }
            need.into_iter().try_for_each(tools::ensure)?;
            let command = tests_named(&format!("aimed::on_{}", store.replace('-', "_")))
                .arg("--exact")
                .env("TENURE_AIMED_STEPS", self.steps.to_string())
                .env("TENURE_AIMED_SEED", seed(self.seed));
            timed("aimed faults", || command.stage("aimed faults"))?;
        }
        Ok(())
    }
}

/// Break one setting, right, port or disk at a time on real stores, and check that the health names
/// it.
#[derive(Debug, Args)]
pub struct Breakages {
    /// Try only the breakages whose name contains one of these comma-separated texts.
    #[arg(long, default_value = "")]
    matching: String,
    /// How many deployments run at the same time.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..))]
    at_once: u32,
    /// Run on this store only
    #[arg(long, value_name = "STORE")]
    only: Option<Store>,
}

impl Breakages {
    /// Runs `tests/databases/breakages.rs` with `TENURE_BREAKAGES` and `TENURE_BREAKAGES_AT_ONCE`.
    ///
    /// # Errors
    /// When a breakage is neither named nor harmless; the output names each such breakage.
    pub fn run(&self) -> Result<(), Failure> {
        tools::ensure(Need::Tests)?;
        if self.only.is_none_or(|only| only == Store::Mysql) {
            tools::ensure(Need::Mysql)?;
        }
        let store = match self.only {
            None => "",
            Some(Store::Redis) => "redis",
            Some(Store::Mariadb) => "mariadb",
            Some(Store::Mysql) => "mysql",
            Some(Store::Postgres) => "postgres",
        };
        let command = tests_named(&format!("breakages::in_namespaces_on_{store}"))
            .env("TENURE_BREAKAGES", self.matching.clone())
            .env("TENURE_BREAKAGES_AT_ONCE", self.at_once.to_string());
        timed("breakages", || command.stage("breakages"))
    }
}

/// Try the alert rules in a real Prometheus.
#[derive(Debug, Args)]
pub struct Alerts {
    /// Minutes of normal operation in which no alert may fire.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
    quiet_minutes: u64,
}

impl Alerts {
    /// Runs `tests/cluster/monitoring/trials.rs` with `TENURE_ALERTS_QUIET_S`.
    ///
    /// # Errors
    /// When an alert stays silent at its fault, or fires without one.
    pub fn run(&self) -> Result<(), Failure> {
        tools::ensure(Need::Tests)?;
        tools::ensure(Need::Alerts)?;
        let command = tests_of("monitoring::trials").env(
            "TENURE_ALERTS_QUIET_S",
            (self.quiet_minutes * 60).to_string(),
        );
        timed("alerts", || command.stage("alerts"))
    }
}

/// Cut the power at every write and sync of the storage, in every way that matters.
#[derive(Debug, Args)]
pub struct PowerLoss {}

impl PowerLoss {
    /// Runs `tests/cluster/power_loss.rs` with `TENURE_POWER_LOSS_FULL=1`.
    ///
    /// # Errors
    /// When an image of the disk lacks acknowledged data.
    pub fn run(&self) -> Result<(), Failure> {
        let command = Cargo::new(&["test", "--locked", "--test", "power_loss", "--"])
            .arg("--include-ignored")
            .arg("--nocapture")
            .env("TENURE_POWER_LOSS_FULL", "1");
        timed("power loss", || command.stage("power loss"))
    }
}

/// Partition, kill and stall machines in network namespaces.
/// Also repeat every fault of MariaDB and MySQL.
#[derive(Debug, Args)]
pub struct Trials {
    /// Keep all servers down for this many seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    away_s: u64,
    /// For how many seconds cores are kept busy while processes stall.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    stress_s: u64,
    /// Repeat the stalls of the run that printed this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Repeat each fault of MariaDB and MySQL this often; the full tier runs it once or twice. 0
    /// skips them.
    #[arg(long, value_name = "ROUNDS", default_value_t = 20)]
    mysql_rounds: u32,
    /// Run only the tests of MariaDB and MySQL.
    #[arg(long)]
    only_mysql: bool,
}

impl Trials {
    /// Runs `tests/cluster/namespaces.rs` with `TENURE_AWAY_S`, `TENURE_STRESS_S` and
    /// `TENURE_STRESS_SEED`, and `tests/databases/mysql.rs` with `TENURE_STORE_ROUNDS`.
    ///
    /// # Errors
    /// When there are no network namespaces here, redis-server, mariadb-server or MySQL is missing,
    /// or a trial fails.
    pub fn run(&self) -> Result<(), Failure> {
        tools::ensure(Need::Tests)?;
        if !self.only_mysql {
            self.in_namespaces()?;
        }
        if self.mysql_rounds == 0 {
            return Ok(());
        }

        tools::ensure(Need::Mysql)?;
        timed("mysql", || self.mysql().stage("mysql"))
    }

    fn in_namespaces(&self) -> Result<(), Failure> {
        tools::ensure_right("namespaces")?;
        timed("trials", || self.command().stage("trials"))
    }

    fn mysql(&self) -> Cargo {
        let rounds = self.mysql_rounds.to_string();
        tests_named("mysql::")
            .arg("stores::on_mariadb")
            .env("TENURE_STORE_ROUNDS", rounds)
    }

    fn command(&self) -> Cargo {
        let command = tests_of("namespaces")
            .env("TENURE_AWAY_S", self.away_s.to_string())
            .env("TENURE_STRESS_S", self.stress_s.to_string());
        command.env("TENURE_STRESS_SEED", seed(self.seed))
    }
}

/// Run each version of each store through its tests, with every request corrupted in turn.
#[derive(Debug, Args)]
pub struct Stores {
    /// Run only these versions.
    #[arg(value_parser = VERSIONS.map(|version| version.0))]
    versions: Vec<String>,
}

/// Each version with the package of conda-forge that has it, unless the full tier has it, and with
/// its store's name in tests.
const VERSIONS: [(&str, Option<&str>, &str); 9] = [
    ("redis", None, "redis"),
    ("redis-8", Some("redis-server=8.8.0"), "redis"),
    ("valkey", Some("valkey-server=9.1.0"), "redis"),
    ("mariadb", None, "mariadb"),
    ("mysql-8.0", Some("mysql-server=8.0.33"), "mysql"),
    ("mysql-8.4", Some("mysql-server=8.4.2"), "mysql"),
    ("mysql", None, "mysql"),
    ("postgres", None, "postgres"),
    ("postgres-18", None, "postgres_18"),
];

impl Stores {
    /// Runs the tests named `on_STORE` with `TENURE_CONFORMANCE`, and for Redis those of its crate.
    ///
    /// # Errors
    /// When a version cannot be installed, or a test fails.
    pub fn run(&self) -> Result<(), Failure> {
        tools::ensure(Need::Tests)?;
        let is_wanted = |name: &str| {
            self.versions.is_empty() || self.versions.iter().any(|version| version == name)
        };
        for (name, package, store) in VERSIONS.into_iter().filter(|version| is_wanted(version.0)) {
            match name {
                "mysql" => tools::ensure(Need::Mysql)?,
                "postgres-18" => tools::ensure(Need::Postgres)?,
                _ => {}
            }
            let mut commands =
                vec![tests_named(&format!("on_{store}::")).env("TENURE_CONFORMANCE", "all")];
            if store == "redis" {
                commands.push(Cargo::new(&[
                    "test",
                    "--locked",
                    "--test",
                    "redis",
                    "--",
                    "--ignored",
                ]));
            }
            for mut command in commands {
                if let Some(package) = package.map(Package::Apart) {
                    package.ensure()?;
                    let directory = package.prefix().display().to_string();
                    let path = std::env::var("PATH").unwrap_or_default();
                    command = match store {
                        "mysql" => command.env("TENURE_MYSQL", directory),
                        _ => command.env("PATH", format!("{directory}/bin:{path}")),
                    };
                }
                timed(name, || command.stage(name))?;
            }
        }
        Ok(())
    }
}

/// Lose, drain, remove and join storage nodes under load. The test `faults` also cuts, rots and
/// restores them.
#[derive(Debug, Args)]
pub struct Copies {
    /// Items in the store; the full tier has 50.
    #[arg(long, default_value_t = 3_000)]
    items: u32,
    /// Faults in the test `faults`; the full tier has one of each kind.
    #[arg(long, default_value_t = 300)]
    steps: u32,
    /// Repeat the faults that printed this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Run only the tests whose names begin with this, such as `operators` or `a_zone`.
    #[arg(value_name = "TEST")]
    only: Option<String>,
}

impl Copies {
    /// Runs `tests/cluster/copies.rs` with `TENURE_COPIES_ITEMS`.
    ///
    /// # Errors
    /// When an item ends without three fresh copies, a copy lacks an acknowledged write, or a
    /// reader got wrong data.
    pub fn run(&self) -> Result<(), Failure> {
        timed("copies", || self.command().stage("copies"))
    }

    fn command(&self) -> Cargo {
        let only = self.only.as_deref().unwrap_or_default();
        tests_named(&format!("copies::{only}"))
            .env("TENURE_COPIES_ITEMS", self.items.to_string())
            .env("TENURE_STORAGE_NODES_STEPS", self.steps.to_string())
            .env("TENURE_STORAGE_NODES_SEED", seed(self.seed))
    }
}

fn seed(given: Option<u64>) -> String {
    given.unwrap_or_else(new_seed).to_string()
}

/// The tests of a module of `tests`, one at a time.
pub(crate) fn tests_of(module: &str) -> Cargo {
    tests_named(&format!("{module}::"))
}

fn tests_named(start: &str) -> Cargo {
    // `--package` would select other features than the full tier, and cargo would compile
    // everything again.
    let all = Cargo::new(&["test", "--locked", "--workspace", "--test", "e2e"]);
    crate::ci::without_tools(all)
        .only(start)
        .arg("--include-ignored")
        .arg("--nocapture")
        .arg("--test-threads=1")
}
