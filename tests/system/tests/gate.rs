//! A few seeds of the whole system in simulated time: the same ones each time, and new ones. `cargo xtask
//! simulate-system` tries more of them, for longer.
//!
//! No test makes more than two runs. These tests get only spare processor time, and ten runs in one test once exceeded
//! the test runner's time limit.

use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

fn simulation(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tenure-system"));
    command.args(arguments);
    command
}

/// The simulation prints as it goes. So a test that times out still shows which seeds have finished.
fn breaks_no_promise(seeds: &[&str]) {
    let status = simulation(seeds).args(["--seconds", "6"]).status();
    let status = status.expect("the program that was built for this test");
    assert!(status.success(), "a promise was broken, see above");
}

#[test]
fn no_promise_is_broken_with_seeds_1_and_2() {
    breaks_no_promise(&["--seed", "1", "--seeds", "2"]);
}

#[test]
fn no_promise_is_broken_with_seeds_3_and_4() {
    breaks_no_promise(&["--seed", "3", "--seeds", "2"]);
}

#[test]
fn no_promise_is_broken_with_seeds_5_and_6() {
    breaks_no_promise(&["--seed", "5", "--seeds", "2"]);
}

#[test]
fn seed_7_breaks_no_promise_and_repeats_exactly() {
    breaks_no_promise(&["--seed", "7", "--twice"]);
}

#[test]
fn seed_8_breaks_no_promise_and_repeats_exactly() {
    breaks_no_promise(&["--seed", "8", "--twice"]);
}

#[test]
fn no_promise_is_broken_with_seeds_that_were_never_tried() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let seed = now.expect("after 1970").as_millis().to_string();
    breaks_no_promise(&["--seed", &seed, "--seeds", "2"]);
}

#[test]
fn disks_that_lose_synced_data_are_caught() {
    let arguments = [
        "--seed",
        "1",
        "--seeds",
        "6",
        "--seconds",
        "8",
        "--lying-disk",
    ];
    let output = simulation(&arguments).output();
    let output = output.expect("the program that was built for this test");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success(), "lost data went unnoticed: {said}");
    assert!(
        said.contains("to repeat: cargo xtask simulate-system --seed"),
        "{said}"
    );
}
