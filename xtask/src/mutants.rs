//! Mutants of the core's safety rules: cargo-mutants changes one expression at a time, and a test has to fail.
//!
//! What no test notices needs a test. If a change cannot matter, `core/tests/mutants.txt` says why.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use clap::Args;

use crate::stage::{Cargo, Failure, root, timed};

/// The files that hold the safety rules, below `core/src`.
pub const RULES: &[&str] = &[
    "agent/acted.rs",
    "agent/granted.rs",
    "agent/instance.rs",
    "agent/mod.rs",
    "agent/news.rs",
    "agent/pledges.rs",
    "agent/shown.rs",
    "apply/failover.rs",
    "assignment.rs",
    "controller/cluster/hearing.rs",
    "controller/cluster/leader_lease.rs",
    "controller/cluster/members.rs",
    "controller/cluster/mod.rs",
    "controller/context.rs",
    "controller/leader.rs",
    "controller/service/change.rs",
    "controller/service/directive.rs",
    "controller/service/failover.rs",
    "controller/service/gate.rs",
    "controller/service/leases.rs",
    "controller/service/membership.rs",
    "controller/service/mod.rs",
    "controller/service/observed.rs",
    "controller/service/start.rs",
    "controller/service/verdict.rs",
    "controller/service/view.rs",
    "lease.rs",
    "planner/failover.rs",
];

/// The mutants that no test has to notice, each with its reason.
const ACCEPTED: &str = "core/tests/mutants.txt";

/// Every seed costs time for every mutant. These always are the same.
const SEEDS: &str = "60";

/// The core's safety rules, changed one expression at a time.
#[derive(Debug, Args)]
pub struct Mutants {
    /// Only this file below core/src, such as apply/failover.rs; may be given several times
    #[arg(long, value_name = "FILE")]
    file: Vec<String>,
    /// Only mutants whose name matches this expression
    #[arg(long, value_name = "REGEX")]
    only: Option<String>,
    /// How many seconds the tests may take for one mutant
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u32,
    /// How many mutants are tried at a time
    #[arg(long, default_value_t = 1)]
    jobs: u32,
    /// Only a part of the mutants, such as 1/8
    #[arg(long, value_name = "K/N")]
    shard: Option<String>,
}

impl Mutants {
    /// Runs cargo-mutants in a copy of the repository, and compares what survives with the accepted mutants.
    ///
    /// # Errors
    /// When cargo-mutants is missing, a mutant survives without a reason, or a reason is out of date.
    pub fn run(&self) -> Result<(), Failure> {
        if !Cargo::new(&["mutants", "--version"]).succeeds() {
            return Err(Failure {
                what: "cargo-mutants is not installed".to_owned(),
                repeat: "cargo install --locked cargo-mutants".to_owned(),
            });
        }
        timed("mutants", || self.check())
    }

    fn check(&self) -> Result<(), Failure> {
        let place = tempfile::tempdir().map_err(|why| failed(format!("no folder: {why}")))?;
        let files = self.files()?;
        let command = self.command(&files, place.path());
        // It also ends badly when a mutant survives: what it wrote down decides.
        let ended = command.stage("mutants");
        let written = place.path().join("mutants.out");
        let read = |name: &str| fs::read_to_string(written.join(name));
        let (Ok(missed), Ok(caught)) = (read("missed.txt"), read("caught.txt")) else {
            return ended;
        };
        if caught.is_empty() && missed.is_empty() {
            return ended;
        }
        println!(
            "caught: {}, survived: {}",
            caught.lines().count(),
            missed.lines().count()
        );
        let accepted = root().join(ACCEPTED);
        let accepted = fs::read_to_string(&accepted)
            .map_err(|why| failed(format!("{} cannot be read: {why}", accepted.display())))?;
        let verdict = judge(&missed, &caught, &reasons(&accepted).map_err(failed)?);
        verdict.map_err(|what| Failure {
            what,
            repeat: command.to_string(),
        })
    }

    fn files(&self) -> Result<Vec<String>, Failure> {
        let unknown = self
            .file
            .iter()
            .find(|file| !RULES.contains(&file.as_str()));
        if let Some(unknown) = unknown {
            let known = RULES.join(", ");
            return Err(failed(format!("--file {unknown}: is none of {known}")));
        }
        let all = || RULES.iter().map(|file| (*file).to_owned()).collect();
        Ok(if self.file.is_empty() {
            all()
        } else {
            self.file.clone()
        })
    }

    fn command(&self, files: &[String], output: &Path) -> Cargo {
        let mut command = Cargo::new(&["mutants", "--package", "tenure-core", "--no-shuffle"])
            .arg(format!("--jobs={}", self.jobs))
            .arg(format!("--timeout={}", self.timeout))
            .arg(format!("--output={}", output.display()))
            .arg("--profile=simulate")
            .env("TENURE_FAULTS_SEED", "1")
            .env("TENURE_FAULTS_SEEDS", SEEDS);
        for file in files {
            command = command.arg(format!("--file=core/src/{file}"));
        }
        if let Some(only) = &self.only {
            command = command.arg(format!("--re={only}"));
        }
        if let Some(shard) = &self.shard {
            command = command.arg(format!("--shard={shard}"));
        }
        command
    }
}

fn failed(what: String) -> Failure {
    Failure {
        what,
        repeat: String::new(),
    }
}

/// A mutant without its place: lines move with every change of a file.
fn name(line: &str) -> String {
    let mut parts = line.splitn(4, ':');
    let (file, change) = (parts.next().unwrap_or_default(), parts.nth(2));
    format!("{file}: {}", change.unwrap_or_default().trim())
}

/// Reads the accepted mutants: a line for each, then its reason, indented.
fn reasons(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut reasons: BTreeMap<String, String> = BTreeMap::new();
    let mut latest = None;
    for line in text
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'))
    {
        if let Some(reason) = line.strip_prefix("    ") {
            let mutant: &String = latest.as_ref().ok_or("a reason stands before any mutant")?;
            let told = reasons.entry(mutant.clone()).or_default();
            told.push_str(reason);
        } else {
            latest = Some(line.to_owned());
            reasons.insert(line.to_owned(), String::new());
        }
    }
    match reasons.iter().find(|(_, reason)| reason.is_empty()) {
        Some((mutant, _)) => Err(format!("{ACCEPTED}: no reason for: {mutant}")),
        None => Ok(reasons),
    }
}

/// Every survivor needs a reason, and no reason may stand for a mutant that a test notices.
fn judge(missed: &str, caught: &str, reasons: &BTreeMap<String, String>) -> Result<(), String> {
    let missed: BTreeSet<String> = missed.lines().map(name).collect();
    let caught: BTreeSet<String> = caught.lines().map(name).collect();
    let unexplained = missed.iter().filter(|it| !reasons.contains_key(*it));
    let unexplained = unexplained.map(|it| format!("no test notices: {it}"));
    let outdated = reasons.keys();
    let outdated = outdated.filter(|it| caught.contains(*it) && !missed.contains(*it));
    let outdated =
        outdated.map(|it| format!("a test notices it, so take it out of {ACCEPTED}: {it}"));
    let troubles: Vec<String> = unexplained.chain(outdated).collect();
    if troubles.is_empty() {
        Ok(())
    } else {
        Err(troubles.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MISSED: &str =
        "core/src/lease.rs:34:5: replace cautious -> Millis with Default::default()\n";

    #[test]
    fn every_file_of_the_rules_is_there() {
        for file in RULES {
            assert!(root().join("core/src").join(file).is_file(), "{file}");
        }
    }

    #[test]
    fn the_accepted_mutants_are_of_these_files_and_have_reasons() {
        let text = fs::read_to_string(root().join(ACCEPTED)).unwrap();
        for mutant in reasons(&text).unwrap().keys() {
            let file = mutant
                .strip_prefix("core/src/")
                .and_then(|it| it.split(':').next());
            assert!(file.is_some_and(|file| RULES.contains(&file)), "{mutant}");
        }
        assert!(reasons("core/src/lease.rs: a change\n").is_err());
        assert!(reasons("    a reason\n").is_err());
    }

    #[test]
    fn a_survivor_needs_a_reason_and_a_reason_a_survivor() {
        let mutant = "core/src/lease.rs: replace cautious -> Millis with Default::default()";
        let known = reasons(&format!("# all\n{mutant}\n    it is\n    so\n")).unwrap();
        assert_eq!(judge(MISSED, "", &known), Ok(()));
        assert!(
            judge(MISSED, "", &BTreeMap::new())
                .unwrap_err()
                .contains(mutant)
        );
        assert!(
            judge("", MISSED, &known)
                .unwrap_err()
                .contains("take it out")
        );
    }
}
