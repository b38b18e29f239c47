//! The gate: what must pass before a commit, cheapest first.

use crate::namespaces;
use crate::stage::{Cargo, Failure, timed};
use crate::stores;
use crate::tools::{self, Need};

/// The packages whose tests start whole clusters. `.config/nextest.toml` names them too.
const CLUSTERS: &[&str] = &["tenure-tests", "tenure-system"];

/// Runs every stage and stops at the first that fails. The tests come last, so that the
/// last lines of a run that passed are the test runner's own summary.
///
/// # Errors
/// The first stage that failed, with the command to repeat it.
pub fn test() -> Result<(), Failure> {
    tools::ensure(Need::Tests)?;
    timed("format", || {
        Cargo::new(&["fmt", "--all", "--check"])
            .stage("format")
            .map_err(|failure| Failure {
                repeat: format!("{} (cargo xtask fix repairs it)", failure.repeat),
                ..failure
            })
    })?;
    timed("lints", || lints().stage("lints"))?;
    timed("build", || build().stage("build"))?;
    timed("doc tests", || doc_tests().stage("doc tests"))?;
    let permitted = namespaces::permitted();
    if let Err(why) = &permitted {
        println!(
            "==> less is checked: no network namespaces, so the partition tests are skipped: {why}"
        );
    }
    let mysql = stores::mysql();
    match &mysql {
        Ok(version) => println!("==> MySQL for the tests: {version}"),
        Err(why) => println!("==> less is checked: no MySQL, so its tests are skipped: {why}"),
    }
    let tests = tests(nextest_is_there(), permitted.is_ok(), mysql.is_ok());
    // Without this variable, each test of a cluster asks cargo for the programs.
    let run = |command: Cargo| {
        let repeat = command.to_string();
        let result = command.env("TENURE_BUILT", "1").stage("tests");
        result.map_err(|failure| Failure { repeat, ..failure })
    };
    tests.into_iter().try_for_each(run)
}

/// Formats every crate.
///
/// # Errors
/// When a file cannot be parsed.
pub fn fix() -> Result<(), Failure> {
    Cargo::new(&["fmt", "--all"]).stage("format")
}

/// True when the faster test runner is installed; without it everything still runs.
pub fn nextest_is_there() -> bool {
    Cargo::new(&["nextest", "--version"]).succeeds()
}

fn lints() -> Cargo {
    Cargo::new(&["clippy", "--workspace", "--all-targets", "--locked"])
        .arg("--")
        .arg("-D")
        .arg("warnings")
}

/// Builds the tests and the programs that they start. The later stages compile no crate again.
fn build() -> Cargo {
    Cargo::new(&["build", "--workspace", "--locked", "--tests", "--examples"])
        .arg("--bin=tenure")
        .arg("--bin=blobstore")
}

fn doc_tests() -> Cargo {
    Cargo::new(&["test", "--doc", "--workspace", "--locked", "--quiet"])
}

/// The test commands. With nextest, tests that lack namespaces or MySQL are skipped. Without it,
/// those tests report the skip themselves.
fn tests(nextest: bool, namespaces: bool, mysql: bool) -> Vec<Cargo> {
    if !nextest {
        return one_cluster_at_a_time();
    }
    let all = Cargo::new(&["nextest", "run", "--workspace", "--locked"]);
    let mut left_out = vec![match mysql {
        true => stores::BEYOND_THE_GATE,
        false => stores::FILTER,
    }];
    if !namespaces {
        left_out.push(namespaces::FILTER);
    }
    let left_out: Vec<String> = left_out.iter().map(|it| format!("not ({it})")).collect();
    vec![all.arg("--filterset").arg(left_out.join(" & "))]
}

/// Parallel clusters mistake each other's load for faults. `cargo test` has no test groups, so the
/// clusters get a run of their own.
fn one_cluster_at_a_time() -> Vec<Cargo> {
    let test = Cargo::new(&["test", "--locked", "--tests"]);
    let others = test.clone().arg("--workspace");
    let others = CLUSTERS.iter().fold(others, |command, package| {
        command.arg("--exclude").arg(*package)
    });
    let clusters = CLUSTERS.iter().fold(test, |command, package| {
        command.arg("--package").arg(*package)
    });
    vec![others, clusters.arg("--").arg("--test-threads=1")]
}

#[cfg(test)]
mod unit {
    use super::*;
    use crate::stage::root;

    #[test]
    fn every_stage_refuses_a_stale_lock_file() {
        let tests = [
            tests(true, true, true),
            tests(true, false, false),
            tests(false, true, true),
        ];
        let tests = tests.into_iter().flatten();
        for command in [lints(), build(), doc_tests()].into_iter().chain(tests) {
            assert!(command.to_string().contains(" --locked"), "{command}");
        }
    }

    #[test]
    fn namespace_tests_are_skipped_without_namespaces() {
        let line = |namespaces| tests(true, namespaces, true)[0].to_string();
        assert!(!line(true).contains("namespaces"));
        assert!(line(false).contains("test(/^namespaces::/)"));
    }

    #[test]
    fn without_mysql_all_its_rows_are_left_out() {
        let line = |mysql| tests(true, true, mysql)[0].to_string();
        assert!(line(true).contains("test(on_mysql_beyond_the_gate)"));
        assert!(line(false).contains("test(on_mysql)"));
    }

    #[test]
    fn without_nextest_clusters_run_one_at_a_time_too() {
        let lines = tests(false, true, true);
        let [others, clusters] = [lines[0].to_string(), lines[1].to_string()];
        assert!(clusters.ends_with(" -- --test-threads=1"), "{clusters}");
        for package in CLUSTERS {
            assert!(others.contains(&format!("--exclude {package}")), "{others}");
            assert!(
                clusters.contains(&format!("--package {package}")),
                "{clusters}"
            );
        }
        let config = std::fs::read_to_string(root().join(".config/nextest.toml")).unwrap();
        let named = config.split("package(").skip(1);
        let named: Vec<&str> = named.filter_map(|it| it.split(')').next()).collect();
        assert_eq!(named, CLUSTERS);
    }

    #[test]
    fn a_warning_fails_the_gate() {
        assert!(lints().to_string().ends_with("-- -D warnings"));
    }
}
