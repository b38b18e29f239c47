//! Simulates the core under random faults: more seeds than the full tier tries, or one seed step by
//! step.

use clap::{Args, ValueEnum};

use crate::stage::{Cargo, Failure, new_seed, timed};

/// The default number of seeds.
const SEEDS: u64 = 10_000;

/// A store whose real plan runs in the simulation.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Store {
    Redis,
    Mysql,
    Postgres,
}

/// Simulate controllers and agents in the model world, under random faults.
#[derive(Debug, Args)]
pub struct Simulate {
    /// Run this store's real plan against its model. Only the seeds whose worlds imitate that store
    /// are run: a half of them for Redis, and a third for MySQL or PostgreSQL.
    #[arg(long, conflicts_with = "exhaustive")]
    store: Option<Store>,
    /// Try this many seeds, one per core at a time. The default is 10,000, or 1 with `--seed`.
    #[arg(long)]
    seeds: Option<u64>,
    /// Start new seeds for this many minutes instead.
    #[arg(long)]
    minutes: Option<u64>,
    /// Start at this seed instead of a new one. Without a number of seeds, run only this one.
    #[arg(long)]
    seed: Option<u64>,
    /// Try every sequence of this many faults in small worlds instead, and count the states. 2
    /// takes seconds, 3 about a quarter of an hour.
    #[arg(long, value_name = "FAULTS")]
    exhaustive: Option<u64>,
    /// How many faults a run has.
    #[arg(long)]
    faults: Option<u64>,
    /// Keep only these faults, as a failure names them: `3,7,9`.
    #[arg(long)]
    steps: Option<String>,
    /// Show each step, its events, and the state of every node and server after it.
    #[arg(long)]
    trace: bool,
    /// The first step that is shown.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// The last step that is shown.
    #[arg(long)]
    to: Option<u64>,
}

impl Simulate {
    /// Runs the test of random faults, built to run fast.
    ///
    /// # Errors
    /// When a promise is broken; its output has the seed, the shortest list of faults that was
    /// found, and the command that replays it.
    pub fn run(&self) -> Result<(), Failure> {
        timed("simulation", || self.command().stage("simulation"))
    }

    fn command(&self) -> Cargo {
        if let Some(length) = self.exhaustive {
            return test("failover::exhaustive").env("TENURE_EXHAUSTIVE", length.to_string());
        }
        let command = match self.store {
            None => test("failover::faults::random_faults"),
            Some(Store::Redis) => with_real_plan("tenure-redis"),
            Some(Store::Mysql) => with_real_plan("tenure-mysql"),
            Some(Store::Postgres) => with_real_plan("tenure-postgres"),
        };
        let mut command = command.env("TENURE_FAULTS_SHRINK", "1");
        let usual = if self.seed.is_some() { 1 } else { SEEDS };
        let seeds = self.seeds.unwrap_or(usual);
        let numbers = [
            (
                "TENURE_FAULTS_SEED",
                Some(self.seed.unwrap_or_else(new_seed)),
            ),
            ("TENURE_FAULTS_MINUTES", self.minutes),
            (
                "TENURE_FAULTS_SEEDS",
                self.minutes.is_none().then_some(seeds),
            ),
            ("TENURE_FAULTS", self.faults),
        ];
        for (name, value) in numbers {
            if let Some(value) = value {
                command = command.env(name, value.to_string());
            }
        }
        if let Some(steps) = &self.steps {
            command = command.env("TENURE_FAULTS_STEPS", steps);
        }
        if self.trace {
            let to = self.to.map(|to| to.to_string()).unwrap_or_default();
            command = command.env("TENURE_FAULTS_TRACE", format!("{}..{to}", self.from));
        }
        command
    }
}

/// The test of random faults in the crate of a store, built to run fast.
fn with_real_plan(package: &str) -> Cargo {
    Cargo::new(&["test", "--locked", "--profile", "simulate", "--lib"])
        .arg("--package")
        .arg(package)
        .only("model::simulation::random_faults")
        .arg("--nocapture")
}

/// Tests of the core, built to run fast.
fn test(named: &str) -> Cargo {
    Cargo::new(&["test", "--locked", "--profile", "simulate"])
        .arg("--package")
        .arg("tenure-core-tests")
        .arg("--test")
        .arg("integration")
        .only(named)
        .arg("--include-ignored")
        .arg("--nocapture")
}
