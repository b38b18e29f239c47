//! The scripts of the packages and of the tests.

use std::process::Command;

use testkit::tools::in_repository;

const SCRIPTS: &str = ".ci/run packaging/build packaging/release packaging/trial packaging/trial.d/*.sh \
    tests/access/upgrade/*.sh tests/released/freeze tests/released/print-json";

#[test]
#[ignore = "needs shellcheck"]
fn the_shell_scripts_pass_shellcheck() {
    let status = Command::new("sh")
        .args(["-c", &format!("shellcheck --severity warning {SCRIPTS}")])
        .current_dir(in_repository(""))
        .status();
    assert!(status.expect("a shell").success());
}

#[test]
#[ignore = "needs ruff"]
fn the_drivers_in_python_pass_ruff() {
    let mut ruff = testkit::tools::command("ruff");
    ruff.args(["check", "--no-cache", "tests/apps/timeouts"]);
    let status = ruff.current_dir(in_repository("")).status();
    assert!(status.expect("it starts").success());
}
