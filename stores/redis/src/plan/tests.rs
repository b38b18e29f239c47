//! Each row is a state of Redis, a goal, and the step that follows.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_agent::driver::store::OnDiverged;

use super::*;
use crate::facts::info::{Attached, HistoryPosition, Memory, Process, Replication, Upstream};
use crate::facts::members::{Attachments, clients};
use crate::facts::notes::{Followed, Notes, Role};
use crate::facts::status::Status;
use crate::facts::tail::{Counted, Tail};
use crate::facts::{CLOSED, FENCED, PlanSettings, Primary, Upkeep};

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
    ];
    Facts {
        own: Status {
            process: Process {
                run: "r".to_owned(),
                ..Process::default()
            },
            replication: at("a", 100, None),
            persistence: Default::default(),
            memory: Memory::default(),
            keys: 5,
            rejected: 0,
            is_failing_over: false,
            is_probed: true,
            link: String::new(),
            config: config.map(|(name, value)| (name, value.to_owned())).into(),
            test_write: None,
        },
        primary: Some(Primary {
            run: "p".to_owned(),
            replication: at("b", 120, Some(("a", 100))),
            user: Some("u".to_owned()),
        }),
        attachments: None,
        tail: None,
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
            max_lag: "3".to_owned(),
            link_within: Duration::from_millis(100),
            on_diverged: OnDiverged::SaveAndResync,
        },
        is_managed: true,
        is_fence_due: false,
        paused: None,
        upkeep: Upkeep::default(),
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
    let counted = Some(Counted { changes, others: 1 });
    facts.tail = Some((
        fork,
        Tail {
            path: None,
            bytes: 10,
            counted,
        },
    ));
}

type Change = fn(&mut Facts);

fn check(goal: &StoreGoal, attempt: &Attempt<Step>, rows: &[(&str, Change)]) {
    for (row, (expected, change)) in rows.iter().enumerate() {
        let mut facts = facts();
        change(&mut facts);
        let next = format!("{:?}", next_step(&facts, goal, attempt));
        assert!(next.contains(expected), "row {row}: {next}");
    }
}

fn replica() -> StoreGoal {
    StoreGoal::Replica {
        epoch: Epoch(2),
        primary: endpoint("new"),
    }
}

#[test]
#[rustfmt::skip]
fn a_replica_is_attached_only_after_its_own_writes_are_safe() {
    check(&replica(), &Attempt::default(), &[
        ("(Behind, \"it has no extra", |_| ()),
        ("RefuseWrites", |it| set(it, "min-replicas-to-write", "0")),
        ("RefuseWrites", |it| set(it, "min-replicas-max-lag", "0")),
        ("RefuseWrites", |it| set(it, "replica-read-only", "no")),
        ("Wait", |it| theirs(it).user = None),
        ("not promoted", |it| { follow(it, "connect", CLOSED); theirs(it).replication = it.own.replication.clone(); }),
        ("SaveTail", |it| it.own.replication.track.offset = 110),
        ("Diverged", |it| saved(it, 1)),
        ("Destroy", |it| saved(it, 1)),
        ("Step(Attach", |it| saved(it, 0)),
        ("Behind", |it| saved(it, 0)),
        ("Blocked", |it| { saved(it, 1); it.settings.on_diverged = OnDiverged::Block; }),
        ("offset: None", |it| it.own.replication = at("x", 9, None)),
        ("it has no data", |it| (it.own.replication, it.own.keys) = (at("x", 9, None), 1)),
        ("SaveTail", |it| (it.own.replication, it.notes.role) = (at("x", 9, None), Some(Role::Replica))),
        ("a replica before", |it| {
            (it.own.replication, it.notes.role) = (at("x", 9, None), Some(Role::Replica));
            it.notes.followed = Some(Followed { epoch: Epoch(2), primary: endpoint("new"), run: "p".to_owned() });
        }),
        // Reading the tail has replaced the only id that the primary knows. Then the agent has restarted.
        ("SaveTail", |it| {
            (it.own.replication, it.notes.role) = (at("y", 110, Some(("x", 110))), Some(Role::Replica));
            it.notes.fork = Some(Fork { epoch: Epoch(2), history: "x".to_owned(), offset: Some(100) });
        }),
        ("was restarted and has less", |it| {
            it.notes.followed = Some(Followed { epoch: Epoch(2), primary: endpoint("new"), run: "old".to_owned() });
            (theirs(it).replication, it.settings.shared_user) = (at("z", 0, None), Some("all".to_owned()));
        }),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_login_is_open_only_while_a_link_needs_it() {
    const OWN: &str = "tenure-replica@own";
    check(&replica(), &Attempt::default(), &[
        ("Reached", |it| follow(it, "connected", CLOSED)),
        ("CloseLogin", |it| follow(it, "connected", OWN)),
        ("CloseLogin", |it| follow(it, "sync", OWN)),
        ("Reached", |it| { follow(it, "sync", OWN); set(it, "repl-rdb-channel", "yes"); }),
        ("Reached", |it| follow(it, "handshake", OWN)),
        ("Attach", |it| follow(it, "handshake", CLOSED)),
        ("Attach", |it| follow(it, "connect", OWN)),
        ("Attach", |it| follow(it, "connected", "by-hand")),
    ]);
    let in_maintenance = Attempt { in_maintenance: true, ..Attempt::default() };
    check(&replica(), &in_maintenance, &[("Attach", |_| ()), ("Blocked", |it| it.notes.role = Some(Role::Replica))]);
}

#[test]
#[rustfmt::skip]
fn an_answered_step_proves_nothing() {
    let after = |step| Attempt { taken: vec![step], ..Attempt::default() };
    let primary = StoreGoal::Primary { epoch: Epoch(2), write_acks: 1, strict: true };
    check(&primary, &after(Step::Promote { epoch: Epoch(2), acks: 1 }), &[
        ("Promote", |_| ()),
        ("Promote", |it| { set(it, "min-replicas-to-write", "1"); follow(it, "connected", CLOSED); }),
        ("Reached", |it| set(it, "min-replicas-to-write", "1")),
    ]);
    check(&StoreGoal::Detached, &after(Step::Detach), &[("Step(Detach", |it| follow(it, "connect", CLOSED)), ("Reached", |_| ())]);
}

fn attached(facts: &mut Facts, host: &str, user: &str, users: &[&str]) {
    facts.attachments = Some(Attachments {
        members: [("one".to_owned(), 1)].into(),
        attached: vec![Attached {
            host: host.to_owned(),
            port: 1,
            waits: false,
        }],
        connections: clients(&format!("id=7 addr={host}:9 user={user}")),
        users: Some(
            users
                .iter()
                .map(|it| (*it).to_owned())
                .collect::<BTreeSet<_>>(),
        ),
    });
}

#[test]
#[rustfmt::skip]
fn only_members_stay_attached() {
    const ONE: &str = "tenure-replica@one:1/r";
    const TWO: &str = "tenure-replica@two:1/r";
    check(&StoreGoal::Members(Default::default()), &Attempt::default(), &[
        ("Reached", |it| attached(it, "one", ONE, &[ONE])),
        ("missing: [\"one:1\"]", |it| attached(it, "one", ONE, &[])),
        ("stale: [\"tenure-replica@two:1/r\"], kill: [7]", |it| attached(it, "two", TWO, &[ONE, TWO])),
        // An operator's replication goes on during an adoption, but not later.
        ("Reached", |it| { attached(it, "one", "by-hand", &[ONE]); it.notes.adopted_up_to = Some(7); }),
        // A connection that is newer than the adoption is not trusted for the address that it shows.
        ("kill: [7]", |it| { attached(it, "one", "by-hand", &[ONE]); it.notes.adopted_up_to = Some(6); }),
        ("kill: [7]", |it| { attached(it, "one", "by-hand", &[ONE]); it.notes.adopted_up_to = Some(7); it.notes.role = Some(Role::Primary { epoch: Epoch(2), acks: 1 }); }),
    ]);
}

#[test]
fn no_repair_lifts_a_fence() {
    let mut facts = facts();
    assert_eq!(repairs(&facts), []);
    set(&mut facts, "min-replicas-to-write", "0");
    assert_eq!(
        repairs(&facts)[0].step,
        Step::Set("min-replicas-to-write", "1".to_owned())
    );
    facts.is_fence_due = true;
    assert_eq!(
        Vec::from_iter(repairs(&facts).into_iter().map(|it| it.step)),
        [Step::Fence]
    );
}
