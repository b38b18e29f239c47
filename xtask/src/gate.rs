//! The gate: what must pass before a commit, cheapest first.
//!
//! Plain `cargo test` ignores each test that needs more than Rust, or much time. The reason in its `#[ignore]` tells
//! the gate whether the test can run here.

use std::collections::BTreeMap;

use clap::Args;

use crate::stage::{Cargo, Failure, timed};
use crate::tools::{self, Lack, Need};

/// The workspace's members that are not default members. Plain `cargo test` does not build them.
pub const TOOLS: [&str; 3] = ["xtask", "tenure-benches", "tenure-generate"];

/// Which tests to run.
#[derive(Debug, Default, Args)]
pub struct Gate {
    /// Run only the tests whose paths contain this text, such as `redis::`, and no lints.
    name: Option<String>,
    /// Install the missing programs first. Packages of the distribution need root and apt-get.
    #[arg(long)]
    install: bool,
    /// Skip the tests whose programs are missing, instead of stopping.
    #[arg(long)]
    skip_missing: bool,
    /// Leave out what plain `cargo test` runs.
    #[arg(long, conflicts_with = "name")]
    rest: bool,
    /// Add the tests of the nightly run.
    #[arg(long)]
    nightly: bool,
}

impl Gate {
    /// Runs every stage and stops at the first that fails. The last lines are the test runner's own summary.
    ///
    /// # Errors
    /// A missing program, before anything is built. Or the first stage that failed, with the command to repeat it.
    pub fn run(&self) -> Result<(), Failure> {
        let lacks = self.check_machine()?;
        let (tests, mut filter) = match &self.name {
            Some(name) => (nextest("all"), format!("test({name})")),
            None => {
                self.before_the_ignored_tests()?;
                (nextest("only"), "all()".to_owned())
            }
        };
        timed("build", || build().stage("build"))?;
        let named = |test: &str| self.name.as_ref().is_none_or(|name| test.contains(name));
        for (test, reason) in ignored()?.into_iter().filter(|(test, _)| named(test)) {
            if !runs(&reason, &lacks, self.nightly) {
                println!("SKIPPED {test} ({reason})");
                filter += &format!(" - test(={test})");
            }
        }
        let tests = tests.arg(format!("--filterset={filter}"));
        // Without this variable, each test's process asks cargo for the programs.
        let passed = tests.env("TENURE_BUILT", "1").run("tests");
        let repeat = "cargo xtask test NAME".to_owned();
        passed.map_err(|failure| Failure { repeat, ..failure })
    }

    /// Returns what the machine lacks, if the gate may run without it.
    fn check_machine(&self) -> Result<Vec<Lack>, Failure> {
        if self.install {
            tools::install(Need::Tests)?;
        }
        if !Cargo::new(&["nextest", "--version"]).succeeds() {
            return Err(Failure {
                what: "cargo-nextest is missing: `cargo install --locked cargo-nextest`".to_owned(),
                repeat: String::new(),
            });
        }
        if !self.skip_missing && self.name.is_none() {
            tools::ensure(Need::Tests).map_err(|failure| Failure {
                what: format!("{}\nOr add --skip-missing.", failure.what),
                ..failure
            })?;
        }
        let mut lacks = tools::missing(Need::Tests);
        lacks.extend(tools::missing_extras());
        for lack in &lacks {
            println!("==> less is checked: this machine lacks {}", lack.what);
        }
        Ok(lacks)
    }

    fn before_the_ignored_tests(&self) -> Result<(), Failure> {
        let format = Cargo::new(&["fmt", "--all", "--check"]);
        // With clippy as the compiler of both stages, `cargo doc` reuses what the lints have checked.
        let lints = Cargo::linted(&["check", "--workspace", "--locked", "--all-targets"]);
        let docs = Cargo::linted(&["doc", "--workspace", "--locked", "--no-deps", "--lib"]);
        let tools = TOOLS.map(|tool| format!("package({tool})")).join("|");
        let mut stages = vec![
            ("format (`cargo xtask fix` repairs it)", format),
            ("lints", lints),
            ("docs", docs.env("RUSTDOCFLAGS", "-Dwarnings")),
            ("tools' tests", nextest("default").arg("-E").arg(tools)),
        ];
        if !self.rest {
            stages.push(("plain tests", Cargo::new(&["test", "--locked"])));
        }
        let mut stages = stages.into_iter();
        stages.try_for_each(|(name, command)| timed(name, || command.stage(name)))
    }
}

/// Formats every crate.
///
/// # Errors
/// When a file cannot be parsed.
pub fn fix() -> Result<(), Failure> {
    Cargo::new(&["fmt", "--all"]).stage("format")
}

/// Builds the programs and the library that tests start.
fn build() -> Cargo {
    Cargo::new(&["build", "--locked", "--lib", "--bins", "--examples"])
}

/// `--package` would select other features, and cargo would compile the dependencies again.
fn nextest(ignored: &str) -> Cargo {
    Cargo::new(&["nextest", "run", "--workspace", "--locked", "--run-ignored"]).arg(ignored)
}

/// The reason of each ignored test, by the test's path. A test binary says a reason only when it is asked to run the test.
fn ignored() -> Result<BTreeMap<String, String>, Failure> {
    let all = Cargo::new(&["test", "--workspace", "--locked", "--tests", "--"]);
    let listed = all.clone().arg("--list").arg("--ignored").output()?;
    let names = listed.lines().filter_map(|it| it.strip_suffix(": test"));
    let asked = names.fold(all.arg("--exact").arg("no test"), Cargo::arg);
    Ok(reasons(&asked.output()?))
}

fn reasons(output: &str) -> BTreeMap<String, String> {
    let lines = output.lines().filter_map(|it| it.strip_prefix("test "));
    let pairs = lines.filter_map(|it| it.split_once(" ... ignored, "));
    pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect()
}

/// Whether the gate runs a test that is ignored for `reason`. CONTRIBUTING.md lists the forms of a reason.
fn runs(reason: &str, lacks: &[Lack], nightly: bool) -> bool {
    let has_own_command = reason.contains("cargo xtask");
    let is_due = nightly || !reason.starts_with("nightly");
    is_due && !has_own_command && !lacks.iter().any(|lack| reason.contains(lack.word))
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn the_reason_of_a_test_decides_whether_it_runs() {
        let output = "test a ... ignored, slow\ntest b ... ignored, needs redis-server, mysqld\n\
                      test c ... ignored, nightly; needs redis-server\ntest d ... ok\n\
                      test e ... ignored, cargo xtask alerts\ntest result: ok. 4 ignored";
        let run = |lacks: &[Lack], nightly| -> String {
            let all = reasons(output).into_iter();
            let running = all.filter(|(_, reason)| runs(reason, lacks, nightly));
            running.map(|(test, _)| test).collect()
        };
        let (word, what) = ("mysqld", String::new());
        assert_eq!(run(&[], false), "ab");
        assert_eq!(run(&[], true), "abc");
        assert_eq!(run(&[Lack { word, what }], true), "ac");
    }
}
