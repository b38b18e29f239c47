//! Each row is a state of Redis, and the step that follows for a goal or as a repair.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::process::StartFacts;
use tenure_agent::driver::settings::OnDiverged;
use tenure_core::failover::store::{Acks, Intents, Maintenance, Observation};
use tenure_core::values::Timestamp;

use super::*;
use crate::facts::info::{Attached, HistoryPosition, MemoryUse, Process, Replication, Upstream};
use crate::facts::members::{Attachments, clients};
use crate::facts::notes::{Followed, Notes, Role};
use crate::facts::status::Status;
use crate::facts::tail::{Counted, DataMatch, SaveOutcome, Tail};
use crate::facts::{CLOSED, Chores, FENCED, Pause, Paused, PlanSettings, Primary};

fn endpoint(host: &str) -> Endpoint {
    Endpoint::new(&format!("{host}:1")).unwrap()
}

fn at(history: &str, offset: u64, before: Option<(&str, u64)>) -> Replication {
    let before = before.map(|(history, offset)| (history.to_owned(), offset));
    let track = HistoryPosition {
        history: history.to_owned(),
        offset,
        before,
    };
    Replication {
        upstream: None,
        track,
        attached: Vec::new(),
        backlog_from: Some(1),
        is_at_start: false,
    }
}

/// A fenced former primary at offset 100. Its successor has all of that, and more.
fn facts() -> Facts {
    let config = [
        ("min-replicas-to-write", FENCED),
        ("min-replicas-max-lag", "3"),
        ("replica-read-only", "yes"),
        ("masteruser", CLOSED),
        ("replica-announce-ip", "tenure-acks-1"),
    ];
    Facts {
        own: Status {
            process: Process {
                run: "r".to_owned(),
                version: "7.0.15".to_owned(),
                ..Process::default()
            },
            replication: at("a", 100, None),
            persistence: Default::default(),
            memory: MemoryUse::default(),
            keys: 5,
            rejected: 0,
            dropped_keys: 0,
            is_failing_over: false,
            link_silent_s: 0,
            is_probed: true,
            lacks_probe: false,
            link: String::new(),
            config: config.map(|(name, value)| (name, value.to_owned())).into(),
            test_write: None,
        },
        primary: Some(Primary {
            run: "p".to_owned(),
            replication: at("b", 120, Some(("a", 100))),
            user: Some("u".to_owned()),
            version: "7.0.15".to_owned(),
            keys: 6,
            lacks_working_save: false,
        }),
        attachments: None,
        saving: LongStepState::Idle,
        comparing: LongStepState::Idle,
        free_space: Some(1_000),
        save_avoided_for: Duration::ZERO,
        is_resync_paused: false,
        notes: Notes {
            role: Some(Role::Primary {
                epoch: Epoch(1),
                acks: 1,
            }),
            ..Notes::default()
        },
        settings: PlanSettings {
            endpoint: endpoint("own"),
            announced: ("own".to_owned(), 1),
            shared_user: None,
            max_lag_s: 3,
            link_within: Duration::from_millis(100),
            on_diverged: OnDiverged::SaveAndResync,
            save_dir: "tails".to_owned(),
        },
        is_managed: true,
        is_fence_due: false,
        paused: None,
        chores: Chores::default(),
    }
}

fn set(facts: &mut Facts, name: &'static str, value: &str) {
    facts.own.config.insert(name, value.to_owned());
}

fn follow(facts: &mut Facts, link: &str, user: &str) {
    let (host, linked) = ("new".to_owned(), link == "connected");
    facts.own.replication.upstream = Some(Upstream {
        host,
        port: 1,
        linked,
        syncing: link == "sync",
        read_only: true,
    });
    facts.own.link = link.to_owned();
    set(facts, "masteruser", user);
}

fn theirs(facts: &mut Facts) -> &mut Primary {
    facts.primary.as_mut().unwrap()
}

fn saved(facts: &mut Facts, changes: u64) {
    facts.own.replication.track.offset = 110;
    let fork = Fork {
        epoch: Epoch(2),
        history: "a".to_owned(),
        offset: Some(100),
    };
    let counted = Some(Counted {
        changes,
        deletions: 0,
        others: 1,
    });
    let tail = Tail {
        path: (changes > 0).then(|| "tail.resp".into()),
        bytes: 10,
        counted,
    };
    facts.saving = LongStepState::Done {
        key: fork,
        output: SaveOutcome::Saved(tail),
    };
}

/// Restarts the instance from an append-only file, which has no history. Returns the fork that the
/// plan finds then.
fn without_history(facts: &mut Facts) -> Fork {
    facts.own.replication = at("x", 9, None);
    Fork {
        epoch: Epoch(2),
        history: "x".to_owned(),
        offset: None,
    }
}

fn compared(facts: &mut Facts, output: DataMatch) {
    let key = DataPair {
        fork: without_history(facts),
        primary_run: "p".to_owned(),
    };
    theirs(facts).keys = facts.own.keys;
    facts.comparing = LongStepState::Done { key, output };
}

fn has_offered(facts: &mut Facts, bytes: u64) {
    let key = without_history(facts);
    facts.saving = LongStepState::Done {
        key,
        output: SaveOutcome::NoRoom { bytes },
    };
}

fn saved_whole(facts: &mut Facts) {
    let key = without_history(facts);
    let tail = Tail {
        path: Some("all.rdb".into()),
        bytes: 10,
        counted: None,
    };
    facts.saving = LongStepState::Done {
        key,
        output: SaveOutcome::Saved(tail),
    };
}

type Change = fn(&mut Facts);

fn changed(change: Change) -> Found {
    let mut facts = facts();
    change(&mut facts);
    Found::Running(Box::new(facts))
}

/// Each row has a part of the plan's answer, or of the reason why the loop withholds the step.
fn check_in(
    maintenance: Maintenance,
    goal: &Goal,
    attempt: &Attempt<Step>,
    rows: &[(&str, Change)],
) {
    for (row, (expected, change)) in rows.iter().enumerate() {
        let next = plan(&changed(*change), goal, attempt);
        let mut said = format!("{next:?}");
        if let Next::Take(planned) = &next
            && let Err(withheld) = planned.admit(maintenance, &mut Intents::default(), Timestamp(0))
        {
            said = format!("Withheld: {withheld}");
        }
        assert!(said.contains(expected), "row {row}: {said}");
    }
}

fn check(goal: &Goal, attempt: &Attempt<Step>, rows: &[(&str, Change)]) {
    check_in(Maintenance::Off, goal, attempt, rows);
}

fn first() -> Attempt<Step> {
    Attempt::new(Aspect::Role)
}

fn replica() -> Goal {
    Goal::Replica {
        epoch: Epoch(2),
        primary: endpoint("new"),
        kind: tenure_core::failover::store::ReplicaKind::Member,
    }
}

fn primary(pause: Option<Millis>) -> Goal {
    Goal::Primary(PrimaryGoal {
        epoch: Epoch(2),
        acks: Acks::WaitFor(1),
        members: Default::default(),
        pause,
    })
}

#[test]
#[rustfmt::skip]
fn a_replica_is_attached_only_after_its_own_writes_are_safe() {
    check(&replica(), &first(), &[
        ("Behind, remark: \"the primary's history covers", |_| ()),
        ("RefuseWrites", |facts| set(facts, "min-replicas-to-write", "0")),
        ("RefuseWrites", |facts| set(facts, "min-replicas-max-lag", "0")),
        ("RefuseWrites", |facts| set(facts, "replica-read-only", "no")),
        ("Wait", |facts| theirs(facts).user = None),
        ("not promoted", |facts| { follow(facts, "connect", CLOSED); theirs(facts).replication = facts.own.replication.clone(); }),
        ("SaveTail", |facts| facts.own.replication.track.offset = 110),
        ("Diverged", |facts| saved(facts, 1)),
        ("Destructive", |facts| saved(facts, 1)),
        ("kind: Role", |facts| saved(facts, 0)),
        ("Behind", |facts| saved(facts, 0)),
        ("Blocked", |facts| { saved(facts, 1); facts.settings.on_diverged = OnDiverged::Block; }),
        ("offset: None", |facts| facts.own.replication = at("x", 9, None)),
        ("it has no data", |facts| { without_history(facts); facts.own.keys = 1; }),
        ("has loaded its data", |facts| { without_history(facts); facts.own.keys = 0; facts.own.persistence.loading = true; }),
        ("SaveTail", |facts| { without_history(facts); facts.notes.role = Some(Role::Replica); }),
        // Reading the tail has replaced the only id that the primary knows. Then the agent has
        // restarted.
        ("SaveTail", |facts| {
            facts.own.replication = at("y", 110, Some(("x", 110)));
            facts.notes.role = Some(Role::Replica);
            facts.notes.fork = Some(Fork { epoch: Epoch(2), history: "x".to_owned(), offset: Some(100) });
        }),
        ("was restarted and has less", |facts| {
            facts.notes.followed = Some(Followed { epoch: Epoch(2), primary: endpoint("new"), run: "old".to_owned() });
            theirs(facts).replication = at("z", 0, None);
            facts.settings.shared_user = Some("all".to_owned());
        }),
    ]);
}

#[test]
#[rustfmt::skip]
fn data_without_a_common_history_are_saved_unless_they_came_from_this_very_primary() {
    fn has_followed(facts: &mut Facts) {
        facts.own.replication = at("x", 9, None);
        facts.notes.role = Some(Role::Replica);
        facts.notes.linked_history = Some("b".to_owned());
        facts.notes.followed = Some(Followed { epoch: Epoch(2), primary: endpoint("new"), run: "p".to_owned() });
    }
    check(&replica(), &first(), &[
        ("a replica before", has_followed),
        ("SaveTail", |facts| { has_followed(facts); theirs(facts).run = "restarted".to_owned(); }),
        ("SaveTail", |facts| { has_followed(facts); theirs(facts).replication = at("c", 120, None); }),
        ("SaveTail", |facts| { has_followed(facts); facts.notes.linked_history = None; }),
    ]);
}

#[test]
fn the_end_of_a_pause_keeps_a_fence_that_was_set_meanwhile() {
    let mut facts = facts();
    for (found, afterwards) in [("0", Some(1)), (FENCED, None)] {
        set(&mut facts, "min-replicas-to-write", found);
        assert_eq!(facts.replicas_after(Pause::WaitingForReplicas), afterwards);
    }
}

#[test]
#[rustfmt::skip]
fn a_login_is_open_only_while_a_link_needs_it() {
    const OWN: &str = "tenure-replica@own";
    check(&replica(), &first(), &[
        ("Reached", |facts| follow(facts, "connected", CLOSED)),
        ("CloseLogin", |facts| follow(facts, "connected", OWN)),
        ("CloseLogin", |facts| follow(facts, "sync", OWN)),
        ("Reached", |facts| { follow(facts, "sync", OWN); set(facts, "repl-rdb-channel", "yes"); }),
        ("Reached", |facts| follow(facts, "handshake", OWN)),
        ("Attach", |facts| follow(facts, "handshake", CLOSED)),
        ("Attach", |facts| follow(facts, "connect", OWN)),
        ("Attach", |facts| follow(facts, "connected", "by-hand")),
    ]);
    }

#[test]
#[rustfmt::skip]
fn data_without_a_common_history_are_replaced_unsaved_only_if_the_primary_has_the_same() {
    check(&replica(), &first(), &[
        ("SaveTail", |facts| { without_history(facts); }),
        ("CompareData", |facts| { without_history(facts); theirs(facts).keys = 5; }),
        ("exactly the same data", |facts| compared(facts, DataMatch::Same)),
        ("SaveTail", |facts| compared(facts, DataMatch::NotProven)),
        // The comparison was with a process that may have had more than the present one.
        ("CompareData", |facts| { compared(facts, DataMatch::Same); theirs(facts).run = "restarted".to_owned(); }),
        ("could not be compared", saved_whole),
        ("Destructive", saved_whole),
        ("could not be compared", |facts| { saved_whole(facts); facts.settings.on_diverged = OnDiverged::Block; }),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_save_is_not_tried_without_room_or_a_working_disk() {
    const NO_ROOM: &str = "in tails, where only";
    const NO_SAVE: &str = "own:1 would have to save";
    check(&replica(), &first(), &[
        ("SaveTail", |facts| facts.own.replication.track.offset = 1_100),
        (NO_ROOM, |facts| facts.own.replication.track.offset = 1_101),
        ("cannot measure", |facts| { facts.own.replication.track.offset = 110; facts.free_space = None; }),
        ("SaveTail", |facts| { facts.own.replication.track.offset = 1_101; facts.settings.on_diverged = OnDiverged::Block; }),
        // Redis is not asked for all its data again before they fit.
        (NO_ROOM, |facts| has_offered(facts, 1_001)),
        ("SaveTail", |facts| has_offered(facts, 1_000)),
        (NO_ROOM, |facts| { without_history(facts); facts.free_space = Some(0); }),
        ("SaveTail", |facts| { facts.saving = LongStepState::Running { key: without_history(facts), bytes: 9 }; facts.free_space = Some(0); }),
        // Only all data need a save. The backlog decides whether it is those or the tail.
        ("SaveTail", |facts| { facts.own.replication.track.offset = 110; facts.own.persistence.has_save_failed = true; }),
        (NO_SAVE, |facts| { facts.own.replication.track.offset = 110; facts.own.persistence.has_save_failed = true; facts.own.replication.backlog_from = Some(102); }),
        ("SaveTail", |facts| { without_history(facts); facts.own.persistence.has_save_failed = true; facts.save_avoided_for = Duration::from_secs(5); }),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_full_resync_needs_a_primary_that_can_save_and_a_replica_that_can_load() {
    fn newer(facts: &mut Facts, version: &str) {
        theirs(facts).replication.backlog_from = Some(102);
        theirs(facts).version = version.to_owned();
    }
    check(&replica(), &first(), &[
        ("Attach", |facts| theirs(facts).version = "8.0.2".to_owned()),
        ("needs version 7.4 or later at own:1", |facts| newer(facts, "8.0.2")),
        ("Attach", |facts| { newer(facts, "8.0.2"); facts.own.process.version = "7.4.1".to_owned(); }),
        ("Attach", |facts| { newer(facts, "8.0.2"); facts.own.process.is_valkey = true; }),
        ("Attach", |facts| newer(facts, "6.2.14")),
        // After `REPLICAOF NO ONE` it offers an id that the primary does not know.
        ("needs version 7.4", |facts| { facts.own.replication = at("c", 100, Some(("a", 100))); theirs(facts).version = "7.4.1".to_owned(); }),
        ("needs version 7.2", |facts| { saved(facts, 1); theirs(facts).version = "7.2.4".to_owned(); }),
        ("Attach", |facts| theirs(facts).lacks_working_save = true),
        ("new:1 would have to save", |facts| { newer(facts, "7.0.15"); theirs(facts).lacks_working_save = true; }),
        ("Attach", |facts| { newer(facts, "7.0.15"); theirs(facts).lacks_working_save = true; facts.save_avoided_for = Duration::from_secs(5); }),
    ]);
}

#[test]
#[rustfmt::skip]
fn failed_resyncs_delay_no_attach_to_a_new_primary() {
    fn failed_in(facts: &mut Facts, epoch: Epoch) {
        facts.is_resync_paused = true;
        facts.notes.followed = Some(Followed { epoch, primary: endpoint("new"), run: "p".to_owned() });
    }
    check(&replica(), &first(), &[
        ("have failed in a row", |facts| failed_in(facts, Epoch(2))),
        ("Attach", |facts| failed_in(facts, Epoch(1))),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_replica_that_is_rebooted_in_maintenance_is_attached_again() {
    check_in(Maintenance::On, &replica(), &first(), &[
        ("Attach", |facts| { facts.notes.note_link(&facts.own); facts.notes.note_new_process(); follow(facts, "connect", CLOSED); }),
    ]);
}

#[test]
#[rustfmt::skip]
fn maintenance_delays_all_but_the_fence_and_a_change_of_role() {
    const WAITS: &str = "postponed until the node leaves maintenance";
    check_in(Maintenance::On, &replica(), &first(), &[
        ("RefuseWrites", |facts| set(facts, "min-replicas-to-write", "0")),
        ("Attach", |_| ()),
        ("Attach", |facts| { facts.notes.role = Some(Role::Replica); follow(facts, "connect", CLOSED); }),
        // An operator has stopped its replication.
        (WAITS, |facts| facts.notes.role = Some(Role::Replica)),
        ("SaveTail", |facts| facts.own.replication.track.offset = 110),
        (WAITS, |facts| { facts.own.replication.track.offset = 110; facts.notes.role = Some(Role::Replica); follow(facts, "connect", CLOSED); }),
        (WAITS, |facts| saved(facts, 1)),
    ]);
}

#[test]
#[rustfmt::skip]
fn an_answered_step_proves_nothing() {
    let after = |step| Attempt { taken: vec![step], ..first() };
    check(&primary(None), &after(Step::Promote { epoch: Epoch(2), acks: 1 }), &[
        ("Promote", |_| ()),
        ("Promote", |facts| { set(facts, "min-replicas-to-write", "1"); follow(facts, "connected", CLOSED); }),
        ("Reached", |facts| set(facts, "min-replicas-to-write", "1")),
    ]);
    check(&Goal::Idle, &after(Step::Detach), &[("step: Detach", |facts| follow(facts, "connect", CLOSED)), ("Reached", |_| ())]);
}

#[test]
#[rustfmt::skip]
fn a_goal_leaves_an_instance_of_the_other_role_as_it_is() {
    const REFUSED: &str = "Blocked(\"this instance is a replica";
    let as_replica: Change = |facts| follow(facts, "connected", CLOSED);
    let pause = Attempt::new(Aspect::Pause);
    check(&primary(Some(Millis(9))), &pause, &[("step: Pause", |_| ()), (REFUSED, as_replica)]);
    check(&primary(None), &pause, &[("step: Unpause", |_| ()), ("step: Unpause", as_replica)]);
    check(&primary(None), &Attempt::new(Aspect::Members), &[(REFUSED, as_replica)]);
    check(&Goal::Idle, &first(), &[("offset: 100", |facts| set(facts, "min-replicas-to-write", "1"))]);
}

fn attached(facts: &mut Facts, host: &str, user: &str, users: &[&str]) {
    facts.attachments = Some(Attachments {
        members: [("one".to_owned(), 1)].into(),
        attached: vec![Attached {
            host: host.to_owned(),
            port: 1,
            state: crate::facts::info::LinkState::Online,
        }],
        connections: clients(&format!("id=7 addr={host}:9 user={user}")),
        users: Some(
            users
                .iter()
                .map(|user| (*user).to_owned())
                .collect::<BTreeSet<_>>(),
        ),
    });
}

#[test]
#[rustfmt::skip]
fn only_members_stay_attached() {
    const ONE: &str = "tenure-replica@one:1/r";
    const TWO: &str = "tenure-replica@two:1/r";
    check(&primary(None), &Attempt::new(Aspect::Members), &[
        ("has not listed the replicas", |_| ()),
        ("Reached", |facts| attached(facts, "one", ONE, &[ONE])),
        ("missing: [\"one:1\"]", |facts| attached(facts, "one", ONE, &[])),
        ("stale: [\"tenure-replica@two:1/r\"], kill: [7]", |facts| attached(facts, "two", TWO, &[ONE, TWO])),
        // An operator's replication goes on during an adoption, but not later.
        ("Reached", |facts| { attached(facts, "one", "by-hand", &[ONE]); facts.notes.adopted_up_to = Some(7); }),
        // A connection that is newer than the adoption is not trusted for the address that it
        // shows.
        ("kill: [7]", |facts| { attached(facts, "one", "by-hand", &[ONE]); facts.notes.adopted_up_to = Some(6); }),
        ("kill: [7]", |facts| { attached(facts, "one", "by-hand", &[ONE]); facts.notes.adopted_up_to = Some(7); facts.notes.role = Some(Role::Primary { epoch: Epoch(2), acks: 1 }); }),
    ]);
}

/// The repairs as their kinds and steps.
fn repairs_of(found: &Found) -> String {
    let repairs = repairs(found).steps.into_iter();
    Vec::from_iter(
        repairs.map(|repair| format!("{:?} {:?}", repair.planned.kind, repair.planned.step)),
    )
    .join(", ")
}

fn check_repairs(rows: &[(&str, Change)]) {
    for (row, (expected, change)) in rows.iter().enumerate() {
        assert_eq!(repairs_of(&changed(*change)), *expected, "row {row}");
    }
}

fn as_linked_replica(facts: &mut Facts) {
    follow(facts, "connected", CLOSED);
    facts.notes.role = Some(Role::Replica);
    facts.notes.followed = Some(Followed {
        epoch: Epoch(2),
        primary: endpoint("new"),
        run: "p".to_owned(),
    });
    set(facts, "replica-announce-ip", "own");
    set(facts, "replica-announce-port", "1");
}

#[test]
#[rustfmt::skip]
fn settings_are_restored_and_no_repair_lifts_a_fence() {
    check_repairs(&[
        ("", |_| ()),
        (r#"Fence Set("min-replicas-to-write", "1")"#, |facts| set(facts, "min-replicas-to-write", "0")),
        (r#"Fence Set("min-replicas-max-lag", "3")"#, |facts| set(facts, "min-replicas-max-lag", "0")),
        (r#"Routine Set("replica-announce-ip", "tenure-acks-1")"#, |facts| { set(facts, "min-replicas-to-write", "1"); set(facts, "replica-announce-ip", "own"); }),
        ("Fence Fence", |facts| { set(facts, "min-replicas-to-write", "0"); facts.is_fence_due = true; }),
        ("", |facts| { set(facts, "min-replicas-to-write", "0"); facts.is_managed = false; }),
        ("", as_linked_replica),
        (r#"Fence Set("min-replicas-to-write", "2147483647")"#, |facts| { as_linked_replica(facts); set(facts, "min-replicas-to-write", "0"); }),
        (r#"Fence Set("replica-read-only", "yes")"#, |facts| { as_linked_replica(facts); set(facts, "replica-read-only", "no"); }),
        (r#"Routine Set("replica-announce-port", "1")"#, |facts| { as_linked_replica(facts); set(facts, "replica-announce-port", "9"); }),
        ("Fence CloseLogin", |facts| { as_linked_replica(facts); set(facts, "masteruser", "default"); }),
    ]);
}

#[test]
#[rustfmt::skip]
fn each_chore_is_a_step_of_its_kind() {
    fn lacks_a_member(facts: &mut Facts) {
        facts.chores.members_to_help = [("own".to_owned(), 1), ("one".to_owned(), 1)].into();
        set(facts, "min-replicas-to-write", "1");
    }
    fn paused(facts: &mut Facts, pause: Pause, lasted: u64) {
        facts.paused = Some(Paused { pause, lasted: Duration::from_millis(lasted) });
    }
    check_repairs(&[
        ("Fence EditFile", |facts| facts.chores.file.is_edit_due = true),
        ("Fence DisconnectClients", |facts| facts.chores.has_old_clients = true),
        ("Routine RaiseMaxClients(MoreClients { from: 1, to: 2 })", |facts| facts.chores.more_clients = Some(MoreClients { from: 1, to: 2 })),
        (r#"Routine Relink({("one", 1)})"#, lacks_a_member),
        ("", |facts| { lacks_a_member(facts); set(facts, "min-replicas-to-write", FENCED); }),
        ("", |facts| { lacks_a_member(facts); facts.own.replication.attached = vec![Attached { host: "one".to_owned(), port: 1, state: crate::facts::info::LinkState::Online }]; }),
        ("", |facts| paused(facts, Pause::WaitingForReplicas, 499)),
        ("Fence Unpause", |facts| paused(facts, Pause::WaitingForReplicas, 500)),
        ("", |facts| paused(facts, Pause::Adoption, 2_999)),
        ("Fence Unpause", |facts| paused(facts, Pause::Adoption, 3_000)),
    ]);
    let deposing = changed(|facts| facts.chores.to_depose = Some(endpoint("old")));
    assert!(repairs_of(&deposing).starts_with("Fence Depose"));
    assert_eq!(repairs_of(&Found::Stopped(StartFacts { is_due: true }, Box::new(Observation::nothing()))), "Routine Start");
    assert_eq!(repairs_of(&Found::Stopped(StartFacts { is_due: false }, Box::new(Observation::nothing()))), "");
}

#[test]
fn only_a_link_ends_a_resync_in_the_journal() {
    assert!(repairs(&changed(as_linked_replica)).closes_intent);
    assert!(!repairs(&changed(|facts| follow(facts, "sync", CLOSED))).closes_intent);
}
