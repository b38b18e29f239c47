//! Mutants of the core's safety rules: cargo-mutants changes one expression at a time, and a test
//! has to fail.
//!
//! A surviving mutant needs a new test. If a change cannot matter, `core/tests/mutants.txt` says
//! why.

mod woven;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;

use clap::Args;

use crate::planted::checks::{QUICK, Search};
use crate::planted::weave::read;
use crate::stage::{Cargo, Failure, root, timed};

/// The files that hold the safety rules, below `core/src`.
pub const RULES: &[&str] = &[
    "failover/agent/changes.rs",
    "failover/agent/grant.rs",
    "failover/agent/identity.rs",
    "failover/agent/instance/mod.rs",
    "failover/agent/instance/parts.rs",
    "failover/agent/instance/request.rs",
    "failover/agent/mod.rs",
    "failover/agent/observation.rs",
    "failover/agent/pledges.rs",
    "failover/controller/cluster/detour.rs",
    "failover/controller/cluster/hearing.rs",
    "failover/controller/cluster/leader_lease.rs",
    "failover/controller/cluster/members.rs",
    "failover/controller/cluster/mod.rs",
    "failover/controller/context.rs",
    "failover/controller/leader.rs",
    "failover/controller/service/assessment.rs",
    "failover/controller/service/candidates.rs",
    "failover/controller/service/change.rs",
    "failover/controller/service/choice.rs",
    "failover/controller/service/directive.rs",
    "failover/controller/service/failover.rs",
    "failover/controller/service/first.rs",
    "failover/controller/service/flapping.rs",
    "failover/controller/service/leases.rs",
    "failover/controller/service/membership.rs",
    "failover/controller/service/mod.rs",
    "failover/controller/service/observed.rs",
    "failover/controller/service/proposal.rs",
    "failover/controller/service/restraint.rs",
    "failover/controller/service/start.rs",
    "failover/controller/service/switchover/mod.rs",
    "failover/controller/service/switchover/stateless.rs",
    "failover/controller/service/view.rs",
    "failover/lease.rs",
    "failover/planner/failover/mod.rs",
    "failover/planner/failover/restarted.rs",
    "failover/planner/members/mod.rs",
    "failover/store/intents.rs",
    "failover/store/plan.rs",
    "failover/store/proven.rs",
    "failover/store/report.rs",
    "records/assignment.rs",
    "state/apply/failover.rs",
];

/// The mutants that no test has to notice, each with its reason.
const ACCEPTED: &str = "core/tests/mutants.txt";

/// Mutate the core's safety rules, one expression at a time.
#[derive(Debug, Args)]
pub struct Mutants {
    /// Only this file below core/src, such as failover/lease.rs; may be given several times
    #[arg(long, value_name = "FILE")]
    file: Vec<String>,
    /// Only mutants whose name matches this expression
    #[arg(long, value_name = "REGEX")]
    only: Option<String>,
    /// Keep the copy and its build in this directory, for the next run
    #[arg(long)]
    directory: Option<PathBuf>,
    /// Only a part of the mutants, such as 1/8
    #[arg(long, value_name = "K/N")]
    shard: Option<String>,
}

impl Mutants {
    /// Runs the quick tests against each mutant, and compares the survivors with the accepted
    /// mutants.
    ///
    /// # Errors
    /// When cargo-mutants is missing, a mutant survives without a reason, or a reason is out of
    /// date.
    pub fn run(&self) -> Result<(), Failure> {
        if !Cargo::new(&["mutants", "--version"]).succeeds() {
            return Err(Failure {
                what: "cargo-mutants is not installed".to_owned(),
                repeat: "cargo install --locked cargo-mutants".to_owned(),
            });
        }
        timed("mutants", || {
            self.check().map_err(|what| Failure {
                what,
                repeat: "cargo xtask verify mutants".to_owned(),
            })
        })
    }

    fn check(&self) -> Result<(), String> {
        let accepted = accepted(&read(&root().join(ACCEPTED))?)?;
        let temporary = tempfile::tempdir().map_err(|why| format!("no directory: {why}"))?;
        let directory = self.directory.as_deref().unwrap_or(temporary.path());
        let mut mutants = woven::parse(&self.list()?, |file| read(&root().join(file)))?;
        let listed = mutants.len();
        println!("==> mutants: builds {listed} mutants");
        let checks = woven::build(directory, &mut mutants)?;
        let search = Search {
            kinds: QUICK,
            seeds: None,
            first: true,
        };
        checks.pass(&search)?;
        let mut survived = BTreeMap::new();
        // Most mutants fail a test that has found another one in the same file, so those few tests
        // run first.
        let mut finders: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
        for mutant in &mutants {
            let likely = finders.entry(mutant.name.split(':').next()).or_default();
            let by = match checks.first_failure(mutant.number, likely)? {
                Some(test) => Some(test),
                None => checks.run(mutant.number, &search)?.example,
            };
            likely.extend(by.clone());
            println!("{}: {}", mutant.name, by.as_deref().unwrap_or("SURVIVED"));
            *survived.entry(name(&mutant.name)).or_default() += usize::from(by.is_none());
        }
        let (viable, missed) = (mutants.len(), survived.values().sum::<usize>());
        println!("listed: {listed}, viable: {viable}, survived: {missed}");
        judge(
            &survived,
            &accepted,
            self.only.is_none() && self.shard.is_none(),
        )
    }

    /// Asks cargo-mutants for the mutants, each with its diff.
    fn list(&self) -> Result<String, String> {
        if let Some(unknown) = self
            .file
            .iter()
            .find(|file| !RULES.contains(&file.as_str()))
        {
            return Err(format!(
                "--file {unknown}: expected one of {}",
                RULES.join(", ")
            ));
        }
        let chosen =
            |file: &&&str| self.file.is_empty() || self.file.iter().any(|other| other == *file);
        let files = RULES.iter().filter(chosen);
        let output = Command::new("cargo")
            .args([
                "mutants",
                "--package=tenure-core",
                "--list",
                "--diff",
                "--colors=never",
            ])
            .args(files.map(|file| format!("--file=core/src/{file}")))
            .args(self.only.iter().map(|only| format!("--re={only}")))
            .args(self.shard.iter().map(|shard| format!("--shard={shard}")))
            .current_dir(root())
            .output()
            .map_err(|why| format!("cargo cannot be started: {why}"))?;
        if !output.status.success() || output.stdout.is_empty() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(format!("cargo-mutants lists no mutant:\n{said}"));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// A mutant's name without line and column, which change with every edit.
fn name(line: &str) -> String {
    let mut parts = line.splitn(4, ':');
    let (file, change) = (parts.next().unwrap_or_default(), parts.nth(2));
    format!("{file}: {}", change.unwrap_or_default().trim())
}

/// For each name of a mutant: in how many places it survives.
type Counts = BTreeMap<String, usize>;

/// Reads the accepted mutants: a line for each, then its reason, indented.
fn accepted(text: &str) -> Result<Counts, String> {
    let mut counts = Counts::new();
    let lines = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut lines = lines.peekable();
    let is_reason = |line: &&str| line.starts_with("    ");
    while let Some(mutant) = lines.next() {
        let reasons = std::iter::from_fn(|| lines.next_if(is_reason)).count();
        if is_reason(&mutant) || reasons == 0 {
            return Err(format!("{ACCEPTED}: not a mutant with a reason: {mutant}"));
        }
        *counts.entry(mutant.to_owned()).or_default() += 1;
    }
    Ok(counts)
}

/// Fails if a surviving mutant has no listed reason. With `whole`, also fails if a listed mutant no
/// longer survives.
fn judge(survived: &Counts, accepted: &Counts, whole: bool) -> Result<(), String> {
    let mut errors = Vec::new();
    for (name, &places) in survived {
        let reasons = accepted.get(name).copied().unwrap_or(0);
        if places > reasons {
            errors.push(format!("no quick test notices: {name}"));
        } else if whole && places < reasons {
            errors.push(format!(
                "a test notices it, so take it out of {ACCEPTED}: {name}"
            ));
        }
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(errors.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MISSED: &str =
        "core/src/failover/lease.rs:34:5: replace cautious -> Millis with Default::default()\n";

    #[test]
    fn every_file_of_the_rules_is_there() {
        for file in RULES {
            assert!(root().join("core/src").join(file).is_file(), "{file}");
        }
    }

    #[test]
    fn the_accepted_mutants_are_of_these_files_and_have_reasons() {
        let text = read(&root().join(ACCEPTED)).unwrap();
        for mutant in accepted(&text).unwrap().keys() {
            let file = mutant
                .strip_prefix("core/src/")
                .and_then(|rest| rest.split(':').next());
            assert!(file.is_some_and(|file| RULES.contains(&file)), "{mutant}");
        }
        assert!(accepted("core/src/failover/lease.rs: a change\n").is_err());
        assert!(accepted("    a reason\n").is_err());
    }

    #[test]
    fn a_survivor_needs_a_reason_and_a_reason_a_survivor() {
        let mutant =
            "core/src/failover/lease.rs: replace cautious -> Millis with Default::default()";
        let known = accepted(&format!("# all\n{mutant}\n    it is\n    so\n")).unwrap();
        let judged = |places, known, whole| judge(&[(name(MISSED), places)].into(), known, whole);
        let none = Counts::new();
        assert_eq!(judged(1, &known, true), Ok(()));
        assert!(judged(1, &none, true).unwrap_err().contains(mutant));
        assert!(judged(2, &known, true).unwrap_err().contains(mutant));
        assert!(judged(0, &known, true).unwrap_err().contains("take it out"));
        assert_eq!(judged(0, &known, false), Ok(()));
    }
}
