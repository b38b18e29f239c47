//! The two tiers of tests. CI runs before each commit, cheapest stage first. The full tier runs
//! every test.
//!
//! Plain `cargo test` ignores each test that needs more than Rust, or much time. The reason in its
//! `#[ignore]` says what it needs, and `.config/smoke-tests.txt` lists those that CI runs.

use std::collections::BTreeMap;

use clap::Args;

use crate::features;
use crate::stage::{Cargo, Failure, timed};
use crate::tools::{self, Lack, Need};

/// The workspace's members that are neither the product nor its tests.
pub const TOOLS: [&str; 3] = ["xtask", "tenure-benches", "tenure-generate"];
/// The package that plain `cargo test` leaves out beside the tools.
pub const DATABASE_TESTS: &str = "tenure-database-tests";

const SMOKE_TESTS: &str = include_str!("../../.config/smoke-tests.txt");

/// Which tests to run.
#[derive(Debug, Default, Args)]
pub struct Ci {
    /// Run every test, not only `cargo test` and the smoke tier.
    #[arg(long)]
    full: bool,
    /// Run only one area of the full tier, and no lints: the tests whose crate or path contains
    /// this text, such as `redis`, `mysql`, `copies`, `access`, `namespaces`, or the name of one
    /// test.
    area: Option<String>,
    /// Install the missing programs. Packages of the distribution need root and apt-get.
    #[arg(long)]
    install: bool,
    /// Skip the tests for which the machine lacks a program or root's rights, instead of failing.
    #[arg(long)]
    skip_missing: bool,
}

impl Ci {
    /// Runs every stage and stops at the first that fails. The last lines are the test runner's own
    /// summary.
    ///
    /// # Errors
    /// The first stage that failed, with the command to repeat it.
    pub fn run(&self) -> Result<(), Failure> {
        if !Cargo::new(&["nextest", "--version"]).succeeds() {
            return Err(refusal(
                "cargo-nextest is missing: `cargo install --locked cargo-nextest`".to_owned(),
            ));
        }
        if self.area.is_none() {
            lint()?;
            // On a new machine nothing is installed yet, so this also shows that README's command
            // needs nothing.
            stage("README's tests", &Cargo::new(&["test", "--locked"]))?;
        }
        if self.full && self.area.is_none() {
            features::check()?;
        }
        let programs = Cargo::new(&["build", "--locked", "--lib", "--bins", "--examples"]);
        stage("programs that tests start", &programs)?;
        let ignored = ignored()?;
        let mut tests = match &self.area {
            Some(area) => of_area(area, &ignored)?,
            None if self.full => ignored,
            None => smoke(SMOKE_TESTS, &ignored)?,
        };
        tests.retain(|_, reason| !reason.contains("cargo xtask"));
        let lacks = self.check_machine(&tests)?;
        let mut chosen = runnable(tests, &lacks, self.skip_missing)?;
        if self.area.is_none() {
            chosen.extend(left_out_by_readme()?);
        }
        let mut filters = any_of(&chosen);
        let mut run = nextest("run");
        if self.full && self.area.is_none() {
            filters.extend(TOOLS.map(|tool| format!("package(={tool})")));
        } else {
            run = without_tools(run);
        }
        for filter in filters {
            run = run.arg(format!("--filterset={filter}"));
        }
        // Without this variable, each test's process asks cargo for the programs.
        let run = run.env("TENURE_BUILT", "1");
        let repeat = "cargo xtask test --full NAME".to_owned();
        run.run("tests")
            .map_err(|failure| Failure { repeat, ..failure })
    }

    /// Installs what these tests need, if asked to. Returns what the machine then lacks.
    fn check_machine(&self, tests: &Tests) -> Result<Vec<Lack>, Failure> {
        let is_needed = |word: &str| tests.values().any(|reason| reason.contains(word));
        let mut lacks = tools::missing_rights();
        for need in [Need::Tests, Need::Mysql, Need::Postgres] {
            if self.install {
                tools::install_some(need, is_needed)?;
            }
            lacks.extend(tools::missing(need));
        }
        Ok(lacks)
    }
}

/// Checks all that needs no build of the product, so that a slip is reported before any test is
/// compiled.
fn lint() -> Result<(), Failure> {
    let format = Cargo::new(&["fmt", "--all", "--check"]);
    stage("format (`cargo fmt --all` repairs it)", &format)?;
    // With clippy as the compiler of both stages, `cargo doc` reuses what the lints have checked.
    let lints = Cargo::linted(&["check", "--workspace", "--locked", "--all-targets"]);
    stage("lints", &lints)?;
    // In a build of the workspace, other crates turn on features that a user of the library does
    // not get.
    let client = Cargo::new(&["check", "--locked", "--package", "tenure-client"]);
    stage("the client library alone", &client)?;
    stage(
        "the client library without TLS",
        &client.arg("--no-default-features"),
    )?;
    let docs = Cargo::linted(&["doc", "--workspace", "--locked", "--no-deps", "--lib"]);
    stage("API documentation", &docs.env("RUSTDOCFLAGS", "-Dwarnings"))?;
    let repository = Cargo::new(&["test", "--locked", "--quiet", "--package", "xtask"]);
    stage("links and layers", &repository)
}

fn stage(name: &str, command: &Cargo) -> Result<(), Failure> {
    timed(name, || command.stage(name))
}

fn refusal(what: String) -> Failure {
    Failure {
        what,
        repeat: String::new(),
    }
}

/// `--package` would select other features, and cargo would compile the dependencies again.
fn nextest(verb: &str) -> Cargo {
    Cargo::new(&[
        "nextest",
        verb,
        "--locked",
        "--workspace",
        "--run-ignored",
        "all",
    ])
}

/// Narrows a command for the whole workspace to the product and its tests.
#[must_use]
pub fn without_tools(command: Cargo) -> Cargo {
    let exclusions = TOOLS.map(|tool| format!("--exclude={tool}"));
    exclusions.into_iter().fold(command, Cargo::arg)
}

/// The tests of [`DATABASE_TESTS`] that need nothing, and so are not ignored.
fn left_out_by_readme() -> Result<Vec<String>, Failure> {
    let list = Cargo::new(&["nextest", "list", "--locked", "--workspace"]);
    let list = without_tools(list).arg("--message-format=oneline");
    let listed = list.arg(format!("--filterset=package(={DATABASE_TESTS})"));
    let listed = listed.output()?;
    let names = listed.lines().filter_map(|line| line.rsplit(' ').next());
    Ok(names.map(str::to_owned).collect())
}

/// Tests by their paths, each with the reason of its `#[ignore]`. The reason is empty for a test
/// that is not ignored.
type Tests = BTreeMap<String, String>;

/// The tests that `list` names. An unknown name is an error, because a renamed test would leave the
/// tier in silence.
fn smoke(list: &str, ignored: &Tests) -> Result<Tests, Failure> {
    let mut tests = Tests::new();
    for test in list
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let unknown = || {
            refusal(format!(
                ".config/smoke-tests.txt names {test}, which is no ignored test: correct the line"
            ))
        };
        tests.insert(
            test.to_owned(),
            ignored.get(test).ok_or_else(unknown)?.clone(),
        );
    }
    Ok(tests)
}

/// The tests whose crate, binary or path contains `area`.
fn of_area(area: &str, ignored: &Tests) -> Result<Tests, Failure> {
    let list = without_tools(nextest("list"));
    let listed = list.arg("--message-format=oneline").output()?;
    let mut tests = Tests::new();
    for line in listed.lines().filter(|line| is_in_area(line, area)) {
        let test = line.rsplit(' ').next().unwrap_or(line);
        tests.insert(
            test.to_owned(),
            ignored.get(test).cloned().unwrap_or_default(),
        );
    }
    if tests.is_empty() {
        return Err(refusal(format!(
            "no test has `{area}` in its crate or its path: correct the name"
        )));
    }
    Ok(tests)
}

/// `line` is nextest's `CRATE::BINARY PATH`. One driver serves MySQL and MariaDB, so they are one
/// area.
fn is_in_area(line: &str, area: &str) -> bool {
    line.contains(area) || (area == "mysql" && line.contains("mariadb"))
}

/// The tests that this machine can run. Any other fails the run, unless the caller has chosen to
/// skip it.
fn runnable(tests: Tests, lacks: &[Lack], skip_missing: bool) -> Result<Vec<String>, Failure> {
    let mut runnable = Vec::new();
    for (test, reason) in tests {
        match lacks.iter().find(|lack| reason.contains(lack.word)) {
            None => runnable.push(test),
            Some(lack) if skip_missing => {
                println!("SKIPPED {test}: this machine lacks {}", lack.what)
            }
            Some(lack) => {
                return Err(refusal(format!(
                    "{test} needs {}, which this machine lacks.\nAdd --install to install programs, or \
                     --skip-missing to skip such tests.",
                    lack.what
                )));
            }
        }
    }
    Ok(runnable)
}

/// Filtersets of nextest that together match exactly these tests. One for all could exceed Linux's
/// limit on an argument.
fn any_of(tests: &[String]) -> Vec<String> {
    let exact = tests.iter().map(|test| format!("test(={test})"));
    exact.chain(["none()".to_owned()]).collect()
}

/// Asks the test binaries for their ignored tests. A binary says a reason only when it is asked to
/// run the test.
fn ignored() -> Result<Tests, Failure> {
    let all = Cargo::new(&["test", "--locked", "--workspace", "--tests"]);
    let all = without_tools(all).arg("--");
    let listed = all.clone().arg("--list").arg("--ignored").output()?;
    let names = listed
        .lines()
        .filter_map(|line| line.strip_suffix(": test"));
    let asked = names.fold(all.arg("--exact").arg("no test"), Cargo::arg);
    Ok(reasons(&asked.output()?))
}

fn reasons(output: &str) -> Tests {
    let lines = output.lines().filter_map(|line| line.strip_prefix("test "));
    let pairs = lines.filter_map(|line| line.split_once(" ... ignored"));
    pairs
        .map(|(test, reason)| (test.to_owned(), reason.trim_start_matches(", ").to_owned()))
        .collect()
}

#[cfg(test)]
mod unit {
    use super::*;

    fn all() -> Tests {
        reasons(
            "test a ... ignored, slow\ntest b ... ignored, needs redis-server, mysqld\ntest c ... ignored\n\
             test d ... ok\ntest result: ok. 3 ignored",
        )
    }

    #[test]
    fn the_smoke_tier_refuses_a_name_that_matches_no_test() {
        let tests = smoke("# A comment.\na\n\n", &all()).unwrap();
        assert_eq!(runnable(tests, &[], false).unwrap(), ["a"]);
        let failure = smoke("a\nrenamed", &all()).unwrap_err();
        assert!(failure.what.contains("renamed"), "{failure}");
    }

    #[test]
    fn a_test_that_cannot_run_fails_the_tier_unless_it_is_skipped_on_purpose() {
        let lacks = [Lack {
            word: "mysqld",
            what: "MySQL".to_owned(),
        }];
        assert_eq!(runnable(all(), &[], false).unwrap(), ["a", "b", "c"]);
        let failure = runnable(all(), &lacks, false).unwrap_err();
        assert!(failure.what.starts_with("b needs MySQL"), "{failure}");
        assert_eq!(runnable(all(), &lacks, true).unwrap(), ["a", "c"]);
    }

    #[test]
    fn an_area_is_a_crate_a_binary_or_a_path() {
        assert!(is_in_area("tenure-redis::redis fences::a", "redis"));
        assert!(is_in_area("tenure-tests::power_loss a", "power_loss"));
        assert!(is_in_area(
            "tenure-database-tests::e2e stores::on_mariadb::a",
            "mysql"
        ));
        assert!(!is_in_area(
            "tenure-database-tests::e2e stores::on_redis::a",
            "mysql"
        ));
    }
}
