//! The most important decisions of the plan, each as the steps that it takes at the model's
//! servers.

use tenure_core::failover::store::Goal;
use tenure_core::failover::store::ReplicaKind::{Member, Reader};
use tenure_core::values::{Epoch, Millis};

use crate::facts::names::{slot_of, standby_name};
use crate::model::script::{Script, endpoint, follow, lead};

/// Node 2 succeeds node 1 in epoch 2, and takes some writes.
fn fail_over(script: &mut Script) {
    script.fence(1);
    script.pursue(2, &lead(2, 2, 1));
    script.write(Millis(20));
}

/// Node 1 and node 3 have writes that node 2 lacks, and that were never acknowledged.
fn fail_over_to_laggard(script: &mut Script) {
    script.pursue(1, &lead(1, 1, 2));
    script.pursue(2, &Goal::Idle);
    script.write(Millis(50));
    fail_over(script);
}

/// Node 2 and node 3 both begin a timeline with the same number.
fn fail_over_twice(script: &mut Script) {
    fail_over(script);
    script.fence(2);
    script.pursue(3, &lead(3, 3, 1));
}

/// The primary writes more WAL than it keeps for node 2.
fn leave_node_2_behind(script: &mut Script) {
    script.pursue(2, &Goal::Idle);
    script.write(Millis(15_000));
}

fn stop_waiting(script: &mut Script) {
    script.pursue(1, &lead(1, 1, 0));
}

/// What has happened to a serving cluster, a node, its goal, and the steps.
type Row = (&'static str, fn(&mut Script), u64, Goal, &'static str);

fn check(rows: impl IntoIterator<Item = Row>) {
    for (what, prepare, node, goal, expected) in rows {
        let mut script = Script::serving();
        prepare(&mut script);
        assert_eq!(script.pursue(node, &goal), expected, "{what}");
    }
}

#[test]
fn a_server_is_promoted_only_with_its_list_in_force_and_then_starts_fenced() {
    assert_eq!(
        Script::empty().pursue(1, &lead(1, 1, 1)),
        "Configure Checkpoint Promote StartFenced"
    );
    #[rustfmt::skip]
    let rows: [Row; _] = [
        ("a standby has a list already", |script| script.fence(1), 2, lead(2, 2, 1),
            "Configure Promote StartFenced"),
        ("a primary that serves", |_| {}, 1, lead(1, 1, 1), ""),
        ("a primary whose commits have not waited", stop_waiting, 1, lead(1, 1, 1),
            "Configure Checkpoint"),
        ("a fenced primary", |script| script.fence(1), 1, lead(1, 2, 1),
            "Start Configure Promote StartFenced"),
        ("a primary that is to be idle", |_| {}, 1, Goal::Idle, "Stop Start"),
        ("a standby that is to be idle", |_| {}, 2, Goal::Idle, "Configure"),
    ];
    check(rows);
}

#[test]
fn a_returning_instance_loses_only_what_is_covered_or_kept() {
    #[rustfmt::skip]
    let rows: [Row; _] = [
        ("it follows already", |_| {}, 3, follow(1, 1, Member), ""),
        ("it ends at the fork", fail_over, 3, follow(2, 2, Member), "Attach"),
        ("a former primary ends at the fork", fail_over, 1, follow(2, 2, Member), "Start Attach"),
        ("a former primary is ahead", fail_over_to_laggard, 1, follow(2, 2, Member),
            "Start SaveTail CheckpointPrimary Rewind Start Attach"),
        ("a standby is ahead", fail_over_to_laggard, 3, follow(2, 2, Member),
            "Configure SaveTail CheckpointPrimary Rewind Start Attach"),
        ("its primary is not promoted yet", |script| script.fence(1), 3, follow(2, 2, Member),
            "; not yet: n2:1 is not a primary"),
        ("a reader has lost its slot", leave_node_2_behind, 2, follow(1, 1, Reader),
            "ReserveSlot Fetch Swap Start"),
        ("two standbys were promoted in turn", fail_over_twice, 2, follow(3, 3, Reader),
            "Start Fetch Swap Start"),
    ];
    check(rows);
}

#[test]
fn an_empty_server_is_copied_once_it_has_left_the_members() {
    let mut script = Script::empty();
    script.pursue(1, &lead(1, 1, 1));
    let as_member = script.pursue(2, &follow(1, 1, Member));
    assert!(as_member.starts_with("AskForCopy; not yet"), "{as_member}");
    assert_eq!(
        script.pursue(2, &follow(1, 1, Reader)),
        "WritePassfile ReserveSlot Fetch Swap Start"
    );
}

#[test]
fn the_data_of_another_cluster_are_left_to_an_operator() {
    let mut script = Script::empty();
    script.pursue(2, &lead(2, 1, 1));
    script.write(Millis(20));
    script.pursue(2, &Goal::Idle);
    script.pursue(1, &lead(1, 2, 1));
    let said = script.pursue(2, &follow(1, 2, Reader));
    let expected = "; blocked: n2:1 keeps its data and does not replicate from n1:1, because it has the data of another cluster";
    assert!(said.starts_with(expected), "{said}");
}

#[test]
fn a_standby_acknowledges_only_under_the_name_of_the_present_epoch() {
    let mut script = Script::serving();
    script.pursue(1, &Goal::Idle);
    script.pursue(1, &lead(1, 2, 1));
    script.pursue(2, &follow(1, 2, Member));
    // Node 3 connects again by itself.
    script.pass(Millis(5_000));
    let senders = script.snapshot(1).status.senders;
    let found = Vec::from_iter(
        senders
            .into_iter()
            .map(|sender| (sender.name, sender.counts)),
    );
    let name = |node, epoch| standby_name(&endpoint(node), Epoch(epoch), Member);
    assert_eq!(found, [(name(2, 2), true), (name(3, 1), false)]);
}

#[test]
fn a_standby_keeps_the_wal_that_an_absent_one_needs_and_no_more() {
    let mut script = Script::serving();
    let (goal, absent) = (follow(1, 1, Member), slot_of(&endpoint(3)));
    script.write(Millis(1_000));
    script.pursue(3, &Goal::Idle);
    script.write(Millis(5_000));
    assert!(script.kept_by(2, &absent) > script.kept_by(1, &absent));
    assert_eq!(script.repair(2, &goal), ["Slots"]);
    assert_eq!(script.kept_by(2, &absent), script.kept_by(1, &absent));
    assert_eq!(script.kept_by(2, &slot_of(&endpoint(2))), None);
    assert_eq!(script.repair(2, &goal), [""; 0]);
    fail_over(&mut script);
    assert_eq!(script.pursue(3, &follow(2, 2, Member)), "Attach");
}
