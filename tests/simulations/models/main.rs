//! Five models of the protocol, under the names of `docs/concepts/protocol.md`. Stateright
//! visits every state that they can reach within small bounds.
//!
//! [`members`] checks P2 to P6 without clocks, [`leases`] checks P1, [`recovery`] the rules R2 to
//! R7, [`first`] the start of a service, and [`addresses`] what a proxy serves. All call the
//! product for its decisions, and have their own steps for the stores, the messages and the
//! leader's memory.
//!
//! ```text
//! cargo test --test models small -- --nocapture        # the small bounds
//! cargo test --test models without -- --nocapture      # a history for each rule left out
//! cargo test --test models -- --ignored --nocapture    # the large bounds, for some minutes
//! ```

mod addresses;
mod first;
mod leases;
mod log;
mod members;
mod recovery;
mod rules;
mod search;
mod set;

use members::Subject;
use rules::{Rule, Rules};
use search::History;
use tenure_core::records::Mode;

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../../docs/concepts/protocol.md"
);
const STRICT_2: Mode = Mode::Strict { acks: 2 };

/// The bounds are nodes, writes, restarts and promotions.
fn check_members(mode: Mode, bounds: [u8; 4]) {
    check_members_with(Subject::Proof, mode, bounds);
}

fn check_members_with(subject: Subject, mode: Mode, bounds: [u8; 4]) {
    let [nodes, writes, restarts, promotions] = bounds;
    let bounds = members::Bounds {
        mode,
        nodes,
        writes,
        restarts,
        promotions,
        subject,
    };
    let states = search::check(members::Members::new(bounds, Rules::ALL));
    println!("{states:>10} states within {bounds:?}");
}

/// The bounds are nodes, ticks, changes and events.
fn check_leases(bounds: [u8; 4]) {
    check_leases_with(false, bounds);
}

fn check_leases_with(has_replacements: bool, bounds: [u8; 4]) {
    let [nodes, ticks, changes, events] = bounds;
    let bounds = leases::Bounds {
        nodes,
        ticks,
        changes,
        events,
        has_replacements,
    };
    let states = search::check(leases::Leases::new(bounds, Rules::ALL));
    println!("{states:>10} states within {bounds:?}");
}

fn check_recovery(restores: usize, promotions: u8) {
    let bounds = recovery::Bounds {
        restores,
        promotions,
        has_false_words: true,
    };
    let states = search::check(recovery::Recovery::new(bounds, Rules::ALL));
    println!("{states:>10} states within {bounds:?}");
}

#[test]
fn no_restore_displaces_a_living_cluster_within_small_bounds() {
    check_recovery(1, 2);
}

#[test]
#[ignore = "slow"]
fn no_restore_displaces_a_living_cluster_within_large_bounds() {
    check_recovery(2, 2);
}

/// An operator in a partition restored, and said that the others were off.
#[test]
fn with_the_former_rules_a_false_word_stops_the_healthy_servers() {
    let former = recovery::Recovery::former(recovery::Bounds {
        restores: 1,
        promotions: 2,
        has_false_words: true,
    });
    for property in [
        recovery::STAYS_WITH_LEADER,
        recovery::NOTHING_DESTROYED,
        recovery::SERVERS_GO_ON,
    ] {
        let History { lines, .. } = search::shortest(&former, property).expect("a history");
        println!("With the rules of 0.2, this breaks \"{property}\":\n{lines}");
    }
}

#[test]
fn every_receipt_is_true_within_small_bounds() {
    for mode in [Mode::STRICT, STRICT_2, Mode::SYNCHRONOUS] {
        check_members(mode, [3, 1, 1, 1]);
    }
    check_members(Mode::SYNCHRONOUS, [2, 2, 2, 1]);
    check_members(Mode::SYNCHRONOUS, [2, 1, 1, 2]);
    check_members(Mode::ASYNCHRONOUS, [2, 2, 1, 1]);
}

#[test]
fn a_proxy_serves_only_the_named_data_within_small_bounds() {
    let states = search::check(addresses::Addresses::new(Rules::ALL));
    println!("{states:>10} states of a proxy and one address");
}

#[test]
fn one_primary_serves_within_small_bounds() {
    check_leases([2, 3, 1, 1]);
    check_leases([3, 3, 0, 1]);
}

#[test]
fn a_replacement_makes_no_second_primary_within_small_bounds() {
    check_leases_with(true, [2, 3, 1, 1]);
}

#[test]
fn no_absent_copy_is_given_up_within_small_bounds() {
    check_members_with(Subject::AbsentCopies, Mode::SYNCHRONOUS, [2, 2, 2, 1]);
    check_members_with(Subject::AbsentCopies, Mode::STRICT, [3, 1, 1, 1]);
}

#[test]
fn the_lock_for_patching_causes_no_outage_within_small_bounds() {
    check_members_with(Subject::PatchLock, Mode::STRICT, [3, 1, 0, 1]);
}

#[test]
fn a_start_gives_up_no_data_within_small_bounds() {
    let states = search::check(first::First::new(Rules::ALL));
    println!("{states:>10} states at the start of a service");
}

#[test]
#[ignore = "slow"]
fn machines_are_replaced_and_locked_safely_within_large_bounds() {
    check_members_with(Subject::AbsentCopies, Mode::STRICT, [3, 1, 2, 1]);
    check_members_with(Subject::AbsentCopies, Mode::SYNCHRONOUS, [2, 1, 2, 2]);
    check_members_with(Subject::PatchLock, Mode::STRICT, [3, 1, 1, 1]);
    check_leases_with(true, [3, 3, 1, 1]);
}

#[test]
#[ignore = "slow"]
fn every_receipt_is_true_within_large_bounds() {
    for mode in [Mode::STRICT, STRICT_2, Mode::SYNCHRONOUS] {
        check_members(mode, [3, 2, 2, 1]);
    }
    for mode in [STRICT_2, Mode::SYNCHRONOUS, Mode::ASYNCHRONOUS] {
        check_members(mode, [3, 1, 1, 2]);
    }
    check_members(Mode::STRICT, [3, 2, 1, 2]);
    check_members(Mode::STRICT, [3, 1, 2, 2]);
    check_members(Mode::SYNCHRONOUS, [2, 2, 2, 2]);
}

#[test]
#[ignore = "slow"]
fn one_primary_serves_within_large_bounds() {
    check_leases([2, 4, 2, 2]);
    check_leases([3, 3, 2, 1]);
    check_leases([3, 4, 1, 1]);
}

/// The page of the protocol has a row for each rule, and shows one of the histories.
#[test]
fn without_any_one_rule_a_promise_breaks() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let mut lacking = Vec::new();
    for case in rules::cases() {
        let (rule, says) = (case.rule, case.says);
        let Some(History { steps, lines }) = case.history() else {
            panic!("no history needs the rule {rule:?}");
        };
        println!("Without the rule: {says}");
        println!("{steps} steps break \"{}\".\n{lines}", case.breaks);
        let example = (rule == Rule::LatePledgeIsVoid).then_some(lines);
        let shown = [format!("| {says} | {steps} |")].into_iter().chain(example);
        lacking.extend(shown.filter(|text| !page.contains(text)));
    }
    assert!(lacking.is_empty(), "{PAGE} lacks:\n{}", lacking.join("\n"));
}
