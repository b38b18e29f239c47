//! A few seeds of the whole system in simulated time, the same ones each time.
//! `cargo xtask stress system` tries new ones, for longer.

use std::process::Command;

fn simulation(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tenure-system"));
    command.args(arguments);
    command
}

/// The simulation prints as it goes. So a test that times out still shows which seeds have
/// finished.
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

/// Runs a seed in which something must occur: the tally must not have a zero for `counted`. Returns
/// the output.
fn withstands(arguments: &str, counted: &str) -> String {
    let output = simulation(&Vec::from_iter(arguments.split(' '))).output();
    let output = output.expect("the program that was built for this test");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{said}");
    let occurred = said.contains(counted) && !said.contains(&format!(" 0 {counted}"));
    assert!(occurred, "the seed no longer has any {counted}: {said}");
    said
}

#[test]
#[ignore = "slow"]
fn no_promise_is_broken_by_clocks_that_jump() {
    withstands(
        "--disasters clocks,restores --seed 3450 --seconds 8",
        "clock jumps",
    );
}

#[test]
#[ignore = "slow"]
fn no_promise_is_broken_by_nodes_that_lie() {
    withstands("--disasters lies --seed 2 --seconds 12", "lies");
}

#[test]
#[ignore = "slow"]
fn no_promise_is_broken_by_a_restore() {
    withstands("--disasters restores --seed 1 --seconds 6", "restored");
}

#[test]
#[ignore = "slow"]
fn no_promise_is_broken_by_restores_that_overlap() {
    withstands(
        "--disasters overlapping-restores --seed 1 --seconds 6",
        "overlaps",
    );
}

#[test]
#[ignore = "slow"]
fn no_promise_is_broken_by_a_killed_restore() {
    withstands(
        "--disasters killed-restores --seed 1 --seconds 6",
        "killed restores",
    );
}

#[test]
#[ignore = "slow"]
fn no_promise_is_broken_by_a_drill() {
    withstands("--disasters drills --seed 1 --seconds 12", "drills");
}

#[test]
#[ignore = "slow"]
fn no_promise_is_broken_by_a_backup_from_a_full_disk() {
    withstands("--disasters full-disks --seed 1 --seconds 6", "full disks");
}

#[test]
#[ignore = "slow"]
fn no_promise_is_broken_by_a_backup_from_a_hung_disk() {
    withstands("--disasters hung-disks --seed 1 --seconds 6", "hung disks");
}

#[test]
#[ignore = "slow"]
fn a_seed_with_disasters_repeats_exactly() {
    withstands(
        "--disasters clocks,restores,drills --seed 2 --seconds 8 --twice",
        "restored",
    );
}

/// Without a pause between the attempts, the simulated time stands still, and this seed never ends.
#[test]
#[ignore = "slow"]
fn a_leader_that_is_cut_off_does_not_spin_on_a_snapshot() {
    withstands("--seed 754 --seconds 8", "faults");
}

/// The tally has a part such as "2 of 3 drains" for each kind of act.
fn succeeded(said: &str, acts: &str) -> Option<u64> {
    said.split(", ").find_map(|part| {
        let (succeeded, rest) = part.split_once(" of ")?;
        let (_asked, kind) = rest.split_once(' ')?;
        succeeded.parse().ok().filter(|_| kind == acts)
    })
}

#[test]
fn every_act_of_the_operator_succeeds_and_a_stalled_switchover_breaks_no_promise() {
    let said = withstands("--seed 93 --seconds 3", "stalled switchovers");
    for acts in [
        "switchovers",
        "named switchovers",
        "drains",
        "reactivations",
        "changes of acks",
        "changes of mode",
    ] {
        assert!(succeeded(&said, acts) > Some(0), "no {acts}: {said}");
    }
}

#[test]
#[ignore = "slow"]
fn a_seed_with_an_operator_and_a_stall_repeats_exactly() {
    withstands("--seed 93 --seconds 3 --twice", "stalled switchovers");
}

/// With the bug of `core/tests/planted/proposal-given-up.txt`, this seed fails.
#[test]
#[ignore = "slow"]
fn a_promotion_that_commits_after_all_timeouts_loses_no_write() {
    withstands("--seed 6 --seconds 20", "late promotions");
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
