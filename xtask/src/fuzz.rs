//! Fuzzes every decoder for a given time. The gate tries only a few hundred cases of each.

use std::time::{Duration, Instant};

use clap::Args;

use crate::stage::{Cargo, Failure, timed};

/// The crates that read from a disk, a network or a person.
const PACKAGES: &[&str] = &[
    "tenure-proto",
    "tenure-storage",
    "tenure-server",
    "tenure-agent",
    "tenure",
];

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
        let test = Cargo::new(&["test", "--locked", "--quiet"])
            .env("PROPTEST_CASES", self.cases.to_string());
        let named = |test: Cargo, package: &&str| test.arg("--package").arg(*package);
        PACKAGES.iter().fold(test, named).only("garbage")
    }
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn every_decoder_is_among_those_that_are_tried() {
        let fuzz = Fuzz {
            minutes: 0,
            cases: 7,
        };
        let line = fuzz.command().to_string();
        assert!(line.starts_with("PROPTEST_CASES=7 cargo test"), "{line}");
        assert!(line.ends_with("--package tenure garbage --"), "{line}");
        for package in PACKAGES {
            let folder = match *package {
                "tenure" => "cli",
                package => package.trim_start_matches("tenure-"),
            };
            let folder = crate::stage::root().join(folder);
            let manifest = std::fs::read_to_string(folder.join("Cargo.toml")).unwrap();
            assert!(manifest.contains("tenure-garble"), "{package}");
        }
    }
}
