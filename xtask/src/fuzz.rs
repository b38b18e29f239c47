//! Fuzzes every decoder for a given time. The full tier tries only a few hundred cases of each.

use std::time::{Duration, Instant};

use clap::Args;

use crate::stage::{Cargo, Failure, new_seed, timed};

/// Feed garbled bytes to every decoder.
#[derive(Debug, Args)]
pub struct Fuzz {
    /// Start new rounds for this many minutes; at least one round runs.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// How many cases each test tries in a round.
    #[arg(long, default_value_t = 5_000)]
    cases: u32,
}

impl Fuzz {
    /// Runs the tests whose names contain `garbage`, in rounds with new cases.
    ///
    /// # Errors
    /// When a decoder panics, takes too much memory, or accepts a value that does not round-trip.
    /// The output has the shortest case found.
    pub fn run(&self) -> Result<(), Failure> {
        let until = Instant::now() + Duration::from_secs(60 * self.minutes);
        let mut round = 0;
        loop {
            round += 1;
            timed(&format!("garbage, round {round}"), || {
                self.command().stage("garbage")
            })?;
            if Instant::now() >= until {
                return Ok(());
            }
        }
    }

    fn command(&self) -> Cargo {
        Cargo::new(&["test", "--locked", "--quiet", "--tests"])
            .env("PROPTEST_CASES", self.cases.to_string())
            .env("PROPTEST_RNG_SEED", new_seed().to_string())
            .only("garbage")
            .arg("--include-ignored")
    }
}
