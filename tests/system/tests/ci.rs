//! A few seeds of the whole system in simulated time, the same ones each time. `cargo xtask stress system` tries
//! new ones, for longer.

use std::process::Command;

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
#[ignore = "slow"]
fn no_promise_is_broken_with_seeds_1_and_2() {
    breaks_no_promise(&["--seed", "1", "--seeds", "2"]);
}

#[test]
#[ignore = "slow"]
fn no_promise_is_broken_by_the_restores_of_seed_4() {
    let output = simulation(&["--seed", "4", "--seconds", "12"]).output();
    let output = output.expect("the program that was built for this test");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && said.contains("1 restored"),
        "{said}"
    );
}

#[test]
fn seed_7_breaks_no_promise_and_repeats_exactly() {
    breaks_no_promise(&["--seed", "7", "--twice"]);
}

#[test]
#[ignore = "slow"]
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
        said.contains("to repeat: cargo xtask stress system --seed"),
        "{said}"
    );
}
