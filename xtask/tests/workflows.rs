//! A check that no workflow runs stops working without anybody's noticing.

use std::fs;
use std::process::Command;

use xtask::stage::root;

/// The subcommands of `cargo xtask GROUP`.
fn checks_of(group: &str) -> Vec<String> {
    let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
    let help = xtask.args([group, "--help"]).output().expect("xtask runs");
    let help = String::from_utf8(help.stdout).expect("text");
    let (_, commands) = help.split_once("Commands:\n").expect("a list");
    let rows = commands.lines().take_while(|line| !line.is_empty());
    let names = rows.filter_map(|row| row.split_whitespace().next());
    names
        .filter(|name| *name != "help")
        .map(|name| format!("{group} {name}"))
        .collect()
}

#[test]
fn a_workflow_runs_each_of_the_longer_checks() {
    let read = |name| fs::read_to_string(root().join(".github/workflows").join(name));
    let workflows = ["ci.yml", "nightly.yml"].map(|name| read(name).expect("a workflow"));
    let mut checks = [checks_of("stress"), checks_of("verify")].concat();
    checks.push("tests/packages/trial ".to_owned());
    checks.retain(|check| !workflows.iter().any(|workflow| workflow.contains(check)));
    assert!(checks.is_empty(), "no workflow runs {checks:?}");
}
