//! The gate: what must pass before a commit, cheapest first.

use clap::Args;

use crate::namespaces;
use crate::stage::{Cargo, Failure, timed};
use crate::stores;
use crate::tools::{self, Need};

/// The gate leaves out each test with these words in its path. `cargo xtask trials` runs them.
const BEYOND_THE_GATE: &str = "beyond_the_gate";

/// The tests that `--quick` runs. `.config/nextest.toml` defines the groups.
const QUICK: &str = "not (group(clusters) | group(simulations))";

/// Which tests to run.
#[derive(Debug, Default, Args)]
pub struct Gate {
    /// Run only the tests whose paths contain this text, such as `redis::` or `layering`.
    name: Option<String>,
    /// Leave out the tests that start whole clusters. This needs cargo-nextest.
    #[arg(long)]
    quick: bool,
}

/// Runs every stage and stops at the first that fails. The tests come last, so that the
/// last lines of a run that passed are the test runner's own summary.
///
/// # Errors
/// The first stage that failed, with the command to repeat it.
pub fn test(gate: &Gate) -> Result<(), Failure> {
    let only = gate.name.as_deref();
    if only.is_none() {
        timed("format", format)?;
    }
    // Downloads mostly wait, so they run beside the build.
    let installing = std::thread::spawn(|| tools::ensure(Need::Tests).map(|()| stores::mysql()));
    let built = timed("build and lints", || build().stage("build and lints"));
    let installed = installing.join();
    built?;
    let mysql = installed.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    if only.is_none() {
        timed("doc tests", || doc_tests().stage("doc tests"))?;
    }
    let mut left_out = Vec::from_iter(only.is_none().then_some(BEYOND_THE_GATE));
    if let Err(why) = namespaces::permitted() {
        println!("==> less is checked: no network namespaces, so their tests are left out: {why}");
        left_out.push(namespaces::TESTS);
    }
    match mysql {
        Ok(version) => println!("==> MySQL for the tests: {version}"),
        Err(why) => {
            println!("==> less is checked: no MySQL, so its tests are left out: {why}");
            left_out.push(stores::TESTS);
        }
    }
    let repeat = "cargo xtask test NAME".to_owned();
    let tests = tests(gate.quick || nextest_is_there(), gate, &left_out);
    // Without this variable, each test of a cluster asks cargo for the programs.
    let passed = tests.env("TENURE_BUILT", "1").stage("tests");
    passed.map_err(|failure| Failure { repeat, ..failure })
}

fn format() -> Result<(), Failure> {
    let checked = Cargo::new(&["fmt", "--all", "--check"]).stage("format");
    checked.map_err(|failure| Failure {
        repeat: format!("{} (cargo xtask fix repairs it)", failure.repeat),
        ..failure
    })
}

/// Formats every crate.
///
/// # Errors
/// When a file cannot be parsed.
pub fn fix() -> Result<(), Failure> {
    Cargo::new(&["fmt", "--all"]).stage("format")
}

/// True when the faster test runner is installed; without it everything still runs.
fn nextest_is_there() -> bool {
    Cargo::new(&["nextest", "--version"]).succeeds()
}

/// Builds every target, and so lints it. The later stages compile no crate again.
fn build() -> Cargo {
    let all = Cargo::linted(&[
        "build",
        "--workspace",
        "--locked",
        "--lib",
        "--tests",
        "--examples",
    ]);
    all.arg("--bin=tenure")
        .arg("--bin=blobstore")
        .arg("--bin=xtask")
}

fn doc_tests() -> Cargo {
    Cargo::linted(&["test", "--doc", "--workspace", "--locked", "--quiet"])
}

/// The command that runs the tests, except those whose paths contain one of `left_out`.
fn tests(nextest: bool, gate: &Gate, left_out: &[&str]) -> Cargo {
    let name = gate.name.as_deref();
    let skips = left_out.iter().flat_map(|name| ["--skip", name]);
    if nextest {
        let mut run = Cargo::linted(&["nextest", "run", "--workspace", "--locked"]);
        if gate.quick {
            run = run.arg("--filterset").arg(QUICK);
        }
        let selection = name.into_iter().chain(skips);
        return selection.fold(run.arg("--"), Cargo::arg);
    }
    let all = Cargo::linted(&["test", "--workspace", "--locked", "--tests"]);
    let selected = match name {
        Some(name) => all.only(name),
        None => all.arg("--"),
    };
    // Under the load of too many clusters, tests see false faults. `cargo test` has no test groups, so limit its
    // threads.
    skips.fold(selected, Cargo::arg).arg("--test-threads=2")
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn every_stage_refuses_a_stale_lock_file_and_shares_the_linted_build() {
        let tests = [true, false].map(|nextest| tests(nextest, &Gate::default(), &[]));
        for command in [build(), doc_tests()].into_iter().chain(tests) {
            let line = command.to_string();
            assert!(line.contains(" --locked"), "{line}");
            assert!(line.contains("CLIPPY_ARGS=-Dwarnings"), "{line}");
        }
    }

    #[test]
    fn both_runners_select_the_same_tests() {
        for nextest in [true, false] {
            let gate = Gate {
                name: Some("redis".to_owned()),
                quick: false,
            };
            let line = tests(nextest, &gate, &["a", "b"]).to_string();
            let selection = line.replace(" -- ", " ");
            assert!(selection.contains(" redis --skip a --skip b"), "{line}");
        }
    }
}
