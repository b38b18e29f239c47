//! Each row is a state of MySQL, a goal, and the step that follows.

use std::collections::BTreeMap;

use tenure_core::{Millis, Rejoin};

use super::*;
use crate::facts::dialect::Dialect;
use crate::facts::errant::ErrantTransactions;
use crate::facts::lineage::Lineage;
use crate::facts::row::Row;
use crate::facts::semisync::{Naming, Plugins, SemiSync};
use crate::facts::status::{Replica, Replication, Status};
use crate::facts::{
    Deadlock, NonMember, Notes, PlanSettings, Primary, Role, Source, Suspicion, Tail, TailKey,
};

/// The primary writes as `A`, and the instance of the table as `B`.
const A: &str = "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa";
const B: &str = "bbbbbbbb-bbbb-bbbb-bbbb-bbbbbbbbbbbb";
const PRIMARY_ROLE: PrimaryRole = PrimaryRole {
    epoch: Epoch(2),
    acks: 1,
    is_adopting: false,
};

fn gtids(text: &str) -> Gtids {
    Gtids::read(Dialect::MySql, &text.replace('A', A).replace('B', B)).unwrap()
}

fn endpoint(host: &str) -> Endpoint {
    Endpoint::new(&format!("{host}:1")).unwrap()
}

fn lineage(epochs: &[&str]) -> Lineage {
    let row = |epoch: &&str| Row::of(&[("epoch", epoch), ("began", "0"), ("gtids", "")]);
    Lineage::read(&Vec::from_iter(epochs.iter().map(row)))
}

fn status(id: &str, author: &str, read_only: bool) -> Status {
    Status {
        dialect: Dialect::MySql,
        read_only,
        sealed: read_only,
        offline: false,
        replication: Replication {
            replica: None,
            channel: None,
            done: gtids("A:1-10"),
        },
        waiting: gtids(""),
        semi: SemiSync {
            enabled: !read_only,
            waits: !read_only,
            clients: 1,
            timeout: u64::MAX,
            alone: true,
            point: "AFTER_SYNC".to_owned(),
            count: 1,
            acknowledges: read_only,
            plugins: Plugins {
                source: Some(Naming::New),
                replica: Some(Naming::New),
            },
        },
        lineage: lineage(&["1"]),
        values: Row::of(&[("server_id", id), ("author", author)]),
    }
}

/// A linked replica that has applied all of its primary's transactions.
fn replica() -> Facts {
    let mut own = status("2", B, true);
    own.replication.replica = Some(Replica {
        host: "primary".to_owned(),
        port: 1,
        user: "own".to_owned(),
        receiving: "Yes".to_owned(),
        applies: true,
        receive_error: String::new(),
        apply_error: String::new(),
        behind_s: Some(0),
        received: gtids("A:1-10"),
        by_gtid: true,
        verifies: false,
        is_denied: false,
        filter: None,
        is_delayed: false,
    });
    let theirs = status("1", A, false);
    Facts {
        own,
        notes: Notes {
            role: Some(Role::Replica),
            ..Notes::default()
        },
        settings: PlanSettings {
            endpoint: endpoint("own"),
            account: "own".to_owned(),
            needs_tls: false,
            may_resync: true,
            keeps_old_data: false,
            link_within: Duration::from_secs(1),
            apply_within: Duration::from_secs(1),
            is_managed: true,
            is_fence_due: false,
            has_wrong_heartbeat: false,
            is_stuck: false,
        },
        source: Some(Source {
            primary: endpoint("primary"),
            epoch: 1,
            from: gtids("A:1"),
            compared: gtids("A:1-10"),
            strays: ErrantTransactions::beyond(&theirs.data(), 2),
            lineage: theirs.lineage.clone(),
        }),
        primary: Some(Ok(Primary {
            status: theirs,
            has_account: true,
            has_twin: false,
        })),
        setup: Vec::new(),
        non_members: Vec::new(),
        schemas: None,
        events: Default::default(),
        lost_position: None,
        tail: None,
        upkeep: Default::default(),
    }
}

/// The primary of [`PRIMARY_ROLE`].
fn primary() -> Facts {
    let mut facts = replica();
    facts.own = status("2", B, false);
    facts.own.lineage = lineage(&["2", "1"]);
    facts.notes.role = Some(Role::Primary(PRIMARY_ROLE));
    facts
}

fn link(facts: &mut Facts) -> &mut Replica {
    facts.own.replication.replica.as_mut().unwrap()
}

fn theirs(facts: &mut Facts) -> &mut Primary {
    facts.primary.as_mut().unwrap().as_mut().unwrap()
}

fn stop_receiver(facts: &mut Facts) {
    link(facts).receiving = "No".to_owned();
}

/// Gives the instance a transaction of its own, and the result of looking for it in the logs.
fn errant(facts: &mut Facts, changes: u64, is_complete: bool) {
    facts.own.replication.done = gtids("A:1-10,B:1");
    let tail = Tail {
        path: None,
        bytes: 0,
        transactions: 1,
        changes,
        has_gap: false,
        is_complete,
    };
    let key = TailKey {
        fork: gtids(""),
        own: gtids("B:1"),
    };
    facts.tail = Some((key, tail));
}

/// What it shows, the change to the facts, and words of the step that must follow.
type Case = (&'static str, fn(&mut Facts), &'static str);

fn check(base: fn() -> Facts, goal: &StoreGoal, cases: &[Case]) {
    for (name, change, wanted) in cases {
        let mut facts = base();
        change(&mut facts);
        let next = format!("{:?}", next_step(&facts, goal, &Attempt::default()));
        assert!(
            wanted.split(" … ").all(|it| next.contains(it)),
            "{name}: {next}"
        );
    }
}

fn follow() -> StoreGoal {
    StoreGoal::Replica {
        epoch: Epoch(1),
        primary: endpoint("primary"),
    }
}

fn promote(write_acks: u32) -> StoreGoal {
    StoreGoal::Primary {
        epoch: PRIMARY_ROLE.epoch,
        write_acks,
        strict: true,
    }
}

#[test]
fn towards_a_replica() {
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("it is one", |_| (), "Reached(Follows"),
        ("it takes writes", |it| it.own.read_only = false, "Step(Fence"),
        ("a plug-in is missing", |it| it.own.semi.plugins.replica = None, "InstallSemiSyncPlugin"),
        ("a filter", |it| link(it).filter = Some("x".to_owned()), "Blocked … filter"),
        ("the primary's server id", |it| it.own.values = theirs(it).status.values.clone(), "Blocked … server-id 1"),
        ("a twin's server id", |it| theirs(it).has_twin = true, "Blocked … another replica"),
        ("a channel with a name", |it| it.own.replication.channel = Some(("op".to_owned(), link(it).clone())), "Destroy … RemoveChannel"),
        ("no account", |it| theirs(it).has_account = false, "Step(CreateAccountAt"),
        ("a stopped applier", |it| link(it).applies = false, "Step(StartApplier"),
        ("a stopped receiver", stop_receiver, "Step(Attach"),
        ("another primary", |it| link(it).host = "old".to_owned(), "Step(StopReceiver"),
        ("it does not acknowledge", |it| it.own.semi.acknowledges = false, "Step(StopReceiver"),
        ("the primary is not promoted", |it| { stop_receiver(it); theirs(it).status.read_only = true; }, "NotYet"),
        ("its applier waits for a backup", |it| {
            stop_receiver(it);
            link(it).host = "old".to_owned();
            it.own.replication.done = gtids("A:1-5");
        }, "Step(Attach"),
        ("only its relay log has a transaction", |it| {
            stop_receiver(it);
            link(it).host = "old".to_owned();
            link(it).received = gtids("A:1-11");
        }, "Step(AwaitApplied"),
        ("data without a log", |it| it.own.replication.done = gtids(""), "Blocked … position is not known"),
        ("an interrupted rewind", |it| {
            it.own.replication.done = gtids("");
            it.lost_position = Some(gtids("A:1-5"));
        }, "Step(SetPosition"),
    ];
    check(replica, &follow(), cases);
}

#[test]
fn data_are_destroyed_only_with_proof() {
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("it has a commit that waits at the primary", |it| {
            it.own.replication.done = gtids("A:1-11");
            theirs(it).status.waiting = gtids("A:11");
        }, "Reached(Follows"),
        ("the primary has lost its own", |it| it.own.replication.done = gtids("A:1-11"), "NotYet … keeps its data"),
        ("an errant transaction", |it| it.own.replication.done = gtids("A:1-10,B:1"), "Step(SaveTail"),
        ("a tail of other transactions", |it| { errant(it, 0, true); it.tail.as_mut().unwrap().0.own = gtids("B:2"); }, "Step(SaveTail"),
        ("the replica has gone on since", |it| {
            errant(it, 0, true);
            it.own.replication.done = gtids("A:1-12,B:1");
            theirs(it).status.replication.done = gtids("A:1-12");
        }, "Step(CommitEmpty"),
        ("a hole", |it| {
            link(it).received = gtids("");
            it.own.replication.done = gtids("A:1-4:6-10");
        }, "Step(RestartReceiver"),
        ("a reset primary whose commits never waited", |it| {
            it.notes.suspicion = Some(Suspicion::Shrunk);
            it.notes.role = Some(Role::Primary(PrimaryRole { acks: 0, ..PRIMARY_ROLE }));
        }, "Blocked … Save what you need"),
        ("it changed nothing", |it| errant(it, 0, true), "Step(CommitEmpty"),
        ("it changed data", |it| errant(it, 1, true), "Destroy … Copy("),
        ("the operator wants to see it", |it| { errant(it, 1, true); it.settings.may_resync = false; }, "Blocked … on_diverged"),
        ("no log has it", |it| errant(it, 0, false), "Blocked … no longer have them"),
        ("the old data are kept", |it| { errant(it, 0, false); it.settings.keeps_old_data = true; }, "Destroy … Copy("),
        ("the primary waits for it", |it| {
            errant(it, 0, true);
            stop_receiver(it);
            link(it).applies = false;
            theirs(it).status.semi.clients = 0;
        }, "Destroy … Rewind("),
        ("its set has shrunk", |it| it.notes.suspicion = Some(Suspicion::Shrunk), "Destroy … reset its GTID set"),
        ("the primary has purged", |it| { stop_receiver(it); link(it).receive_error = "purged".to_owned(); }, "Destroy … purged"),
        ("a broken link", |it| {
            link(it).receiving = "Connecting".to_owned();
            link(it).receive_error = "lost".to_owned();
        }, "Step(RestartReceiver"),
    ];
    check(replica, &follow(), cases);
}

#[test]
fn a_former_primary_with_extra_writes_says_how_it_returned() {
    let mut facts = replica();
    facts.own.replication.replica = None;
    facts.notes.role = Some(Role::Primary(PRIMARY_ROLE));
    errant(&mut facts, 1, true);
    let next = next_step(&facts, &follow(), &Attempt::default());
    let Next::Destroy(_, Step::Copy(_, Some((rejoin, _)))) = next else {
        panic!("{next:?}");
    };
    assert_eq!(rejoin, Rejoin::Ahead);
}

#[test]
fn towards_a_primary() {
    #[rustfmt::skip]
    let of_replica: &[Case] = &[
        ("it receives", |_| (), "Step(StopReceiver"),
        ("it has applied all", stop_receiver, "Step(Open"),
        ("it has not", |it| { stop_receiver(it); link(it).received = gtids("A:1-11"); }, "Step(AwaitApplied"),
        ("its applier was stopped", |it| {
            stop_receiver(it);
            link(it).received = gtids("A:1-11");
            link(it).applies = false;
        }, "Step(StartApplier"),
        ("its applier has failed", |it| {
            stop_receiver(it);
            link(it).received = gtids("A:1-11");
            link(it).applies = false;
            link(it).apply_error = "why".to_owned();
        }, "NotYet … why"),
    ];
    check(replica, &promote(1), of_replica);
    #[rustfmt::skip]
    let of_primary: &[Case] = &[
        ("it is one", |_| (), "Reached(Done"),
        ("its epoch is missing", |it| it.own.lineage = lineage(&["1"]), "Step(WriteEpoch"),
        ("its commit would wait", |it| (it.own.lineage, it.own.semi.clients) = (lineage(&["1"]), 0), "Step(Close"),
        ("commits do not wait", |it| it.own.semi.enabled = false, "Step(WaitForReplicas"),
        ("their wait can end", |it| it.own.semi.timeout = 10_000, "Step(WaitForReplicas"),
        ("half a fence", |it| it.own.offline = true, "Step(Close"),
        ("a pause", |it| it.own.values = Row::of(&[("pause", "7")]), "Step(Resume"),
        ("its set has shrunk", |it| it.notes.suspicion = Some(Suspicion::Shrunk), "Blocked … was reset"),
        ("it serves already", |it| (it.notes.role, it.own.semi.enabled) = (None, false), "Assume … is_adopting: true"),
    ];
    check(primary, &promote(1), of_primary);
    check(
        primary,
        &promote(2),
        &[(
            "MariaDB waits for one",
            |it| it.own.dialect = Dialect::MariaDb,
            "Step(Close",
        )],
    );
}

#[test]
fn towards_the_other_goals() {
    fn non_member(facts: &mut Facts) {
        facts.non_members.push(NonMember {
            id: 7,
            name: "x".to_owned(),
        });
    }
    let members = StoreGoal::Members(BTreeMap::new());
    check(
        primary,
        &members,
        &[
            ("alone", |_| (), "Reached(Permits"),
            ("a non-member", non_member, "EndConnections([7])"),
        ],
    );
    check(replica, &members, &[("a replica", |_| (), "Blocked")]);
    check(
        primary,
        &StoreGoal::Paused(Millis(1)),
        &[("none yet", |_| (), "Step(Pause")],
    );
    #[rustfmt::skip]
    let detached: &[Case] = &[
        ("it receives", |_| (), "Step(StopReceiver"),
        ("its relay log counts", |it| { stop_receiver(it); link(it).received = gtids("A:1-12"); }, "offset: 12"),
        ("an errant transaction does not", |it| { stop_receiver(it); errant(it, 1, true); }, "offset: 10"),
        ("a hole", |it| {
            stop_receiver(it);
            link(it).received = gtids("");
            it.own.replication.done = gtids("A:1-4:6-10");
        }, "Reached(At(Unknown"),
        ("a set that has shrunk", |it| { stop_receiver(it); it.notes.suspicion = Some(Suspicion::Shrunk); }, "Reached(At(Unknown"),
    ];
    check(replica, &StoreGoal::Detached, detached);
}

#[test]
fn in_maintenance_only_the_fence_is_kept() {
    let attempt = Attempt {
        in_maintenance: true,
        ..Attempt::default()
    };
    let mut facts = replica();
    link(&mut facts).applies = false;
    assert!(matches!(
        next_step(&facts, &follow(), &attempt),
        Next::NotYet(_)
    ));
    facts.own.read_only = false;
    assert_eq!(
        next_step(&facts, &follow(), &attempt),
        Next::Step(Step::Fence)
    );
}

#[test]
fn a_primary_whose_commits_stop_waiting_is_closed() {
    let mut facts = primary();
    facts.own.semi.enabled = false;
    let first = repairs(&facts).remove(0);
    assert_eq!(
        (first.step, first.is_fence),
        (Step::Close { gently: true }, true)
    );
}

#[test]
fn an_adoption_holds_writes_back_until_a_member_acknowledges() {
    let mut facts = primary();
    facts.notes.role = Some(Role::Primary(PrimaryRole {
        is_adopting: true,
        ..PRIMARY_ROLE
    }));
    facts.non_members.push(NonMember {
        id: 7,
        name: "x".to_owned(),
    });
    let next = next_step(
        &facts,
        &StoreGoal::Members(BTreeMap::new()),
        &Attempt::default(),
    );
    assert!(matches!(next, Next::Step(Step::Pause(_))), "{next:?}");
    facts.own.values = Row::of(&[("pause", "8")]);
    let resumes = |facts: &Facts| repairs(facts).iter().any(|it| it.step == Step::Resume);
    assert!(!resumes(&facts));
    facts.non_members.clear();
    assert!(resumes(&facts));
}

#[test]
fn lost_acknowledgements_cost_mysql_no_client() {
    let mut facts = primary();
    facts.upkeep.deadlock = Some(Deadlock::LostAcks);
    assert_eq!(
        repairs(&facts)[0].step,
        Step::CommitOnceMore(PRIMARY_ROLE.epoch)
    );
    facts.own.dialect = Dialect::MariaDb;
    assert_eq!(repairs(&facts)[0].step, Step::Close { gently: false });
}
