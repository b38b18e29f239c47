//! Planted safety bugs: each goes into a copy of the core, and some check must find it. An
//! undetected bug means that a check is missing.
//!
//! Only tests that plain `cargo test` runs take part, with the same seeds: an ignored test finds
//! nothing here.

pub mod bug;
pub mod checks;
pub mod weave;

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;

use crate::stage::{Failure, root};
use bug::Bug;
use checks::{Checks, Found, QUICK, SLOW, Search};

/// Plant bugs in a copy of the core, and show which check finds each.
#[derive(Debug, Args)]
pub struct Planted {
    /// Try random faults with this many seeds, instead of those that plain `cargo test` tries.
    #[arg(long)]
    seeds: Option<u64>,
    /// Stop at the first test that finds a bug; the quick tests run first.
    #[arg(long)]
    first: bool,
    /// A directory for the copy and its build, kept for the next time; otherwise a temporary one.
    #[arg(long)]
    directory: Option<PathBuf>,
    /// Only these bugs; all when none is named.
    names: Vec<String>,
}

impl Planted {
    /// Builds the copy with every bug behind a switch. Checks that all tests pass with no bug
    /// active, then shows which check finds each bug.
    ///
    /// # Errors
    /// When a bug no longer applies, the core fails without a bug, or no check finds a bug.
    pub fn run(&self) -> Result<(), Failure> {
        self.all().map_err(|what| Failure {
            what,
            repeat: "cargo xtask verify planted".to_owned(),
        })
    }

    fn all(&self) -> Result<(), String> {
        let bugs = bug::read_all(&root().join("core/tests/planted"))?;
        self.are_known(&bugs)?;
        let temporary = tempfile::tempdir()
            .map_err(|error| format!("there is no temporary directory: {error}"))?;
        let directory = self.directory.as_deref().unwrap_or(temporary.path());
        weave::copy(&root(), directory, &bugs)?;
        let began = Instant::now();
        println!("==> planted: builds {} bugs", bugs.len());
        let checks = Checks::build(directory)?;
        println!("    in {:.1} s", began.elapsed().as_secs_f64());
        let search = Search {
            kinds: &[QUICK, SLOW].concat(),
            seeds: self.seeds,
            first: self.first,
        };
        checks.pass(&search)?;
        let mut missed = Vec::new();
        println!("{}", heading());
        for (number, bug) in (1..).zip(&bugs) {
            if !self.names.is_empty() && !self.names.contains(&bug.name) {
                continue;
            }
            let found = checks.run(number, &search)?;
            println!("{}", row(bug, &found));
            if !found.is_found() {
                missed.push(format!("{} ({})", bug.name, bug.breaks));
            }
        }
        if missed.is_empty() {
            return Ok(());
        }
        Err(format!(
            "no check finds {} of the bugs; add a check for each:\n  {}",
            missed.len(),
            missed.join("\n  ")
        ))
    }

    fn are_known(&self, bugs: &[Bug]) -> Result<(), String> {
        let known = |name: &&String| !bugs.iter().any(|bug| bug.name == **name);
        match self.names.iter().find(known) {
            None => Ok(()),
            Some(name) => Err(format!(
                "there is no planted bug {name}; each is a file of core/tests/planted"
            )),
        }
    }
}

fn heading() -> String {
    format!(
        "{:32} {:>6} {:>7} {:>7}  {}",
        "bug", "seeds", "faults", "seconds", "checks that find it"
    )
}

fn row(bug: &Bug, found: &Found) -> String {
    let seeds = found
        .seeds
        .map_or("-".to_owned(), |seeds| seeds.to_string());
    let by: Vec<String> = found
        .by
        .iter()
        .map(|(kind, count)| format!("{kind} {count}"))
        .collect();
    let took = found.took.as_secs_f64();
    let faults = found
        .faults
        .map_or("-".to_owned(), |faults| faults.to_string());
    format!(
        "{:32} {seeds:>6} {faults:>7} {took:>7.2}  {}: {}",
        bug.name,
        by.join(", "),
        found.example.as_deref().unwrap_or("not found")
    )
}
