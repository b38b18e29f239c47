//! Each row is a state of MySQL, a goal, and the step that follows.

use std::collections::BTreeMap;

use tenure_agent::driver::process::StartFacts;
use tenure_agent::driver::settings::OnDiverged;
use tenure_client::store::StoreError;
use tenure_core::failover::store::{
    Acks, Intents, Maintenance, Planned, Precondition, PrimaryGoal, Repair, Upkeep,
};
use tenure_core::records::Rejoin;
use tenure_core::values::{Millis, Timestamp};

use super::rejoin::REWIND;
use super::*;
use crate::facts::dialect::Dialect;
use crate::facts::errant::ErrantTransactions;
use crate::facts::lineage::Lineage;
use crate::facts::row::Row;
use crate::facts::semisync::{Naming, Plugins, SemiSync};
use crate::facts::status::{LinkFailure, Replica, Replication, SharedIdentity, Status};
use crate::facts::tables::Contents;
use crate::facts::{
    Baseline, CopyMethod, CopyNote, Deadlock, NonMember, Notes, PlanSettings, Primary, Role,
    Source, Stopped, Suspicion, TableCheck, Tail, TailKey,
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
            follows_from: gtids(""),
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
        values: Row::of(&[("server_id", id), ("author", author), ("version", "8.4.2")]),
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
        failure: LinkFailure::Other,
        filter: None,
        is_encrypted: false,
        has_certificates: false,
        delay_s: 0,
        resumes_at: None,
    });
    let theirs = status("1", A, false);
    Facts {
        own,
        notes: Notes {
            role: Some(Role::Replica),
            tables: TableCheck::Passed,
            ..Notes::default()
        },
        settings: PlanSettings {
            endpoint: endpoint("own"),
            account: "own".to_owned(),
            needs_tls: false,
            on_diverged: OnDiverged::SaveAndResync,
            copy_method: CopyMethod::ClonePlugin,
            link_within: Duration::from_secs(1),
            apply_within: Duration::from_secs(1),
            is_managed: true,
            is_fence_due: false,
            has_wrong_heartbeat: false,
            // So the tables show a copy itself. One test is about asking for it first.
            can_be_reader: false,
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
            twin: None,
            purged: None,
        })),
        setup: Vec::new(),
        non_members: Vec::new(),
        schemas: None,
        baseline: Baseline::Present,
        events: Default::default(),
        copy: Default::default(),
        room: Default::default(),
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
        path: (changes > 0).then(|| "tail.binlog".into()),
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

/// Lets the primary begin epoch 2 after these transactions.
fn begin_epoch(facts: &mut Facts, epoch: &str, after: &Gtids) {
    let began = after.count().to_string();
    let second = Row::of(&[
        ("epoch", epoch),
        ("began", &began),
        ("gtids", &after.to_string()),
    ]);
    let first = Row::of(&[("epoch", "1"), ("began", "0"), ("gtids", "")]);
    theirs(facts).status.lineage = Lineage::read(&[second, first]);
}

/// Notes that the instance's errant transactions changed no data.
fn harmless(facts: &mut Facts, own: &str) {
    let done = facts.own.replication.done.clone();
    errant(facts, 0, true);
    facts.own.replication.done = done;
    facts.tail.as_mut().unwrap().0.own = gtids(own);
    stop_receiver(facts);
    link(facts).applies = false;
}

/// A MariaDB that has applied `0-3-5` of a former primary, and received `0-3-8`. The present
/// primary began after `fork`.
fn with_mariadb_relay_log(facts: &mut Facts, fork: &str) {
    let read = |text| Gtids::read(Dialect::MariaDb, text).unwrap();
    begin_epoch(facts, "2", &read(fork));
    stop_receiver(facts);
    link(facts).host = "old".to_owned();
    link(facts).received = read("0-3-8");
    facts.source = None;
    let theirs = &mut facts.primary.as_mut().unwrap().as_mut().unwrap().status;
    for (status, done) in [(&mut facts.own, "0-3-5"), (theirs, "0-1-20")] {
        status.dialect = Dialect::MariaDb;
        status.replication.done = read(done);
        status.waiting = read("");
    }
}

/// What it shows, the change to the facts, and words of the step that must follow.
type Case = (&'static str, fn(&mut Facts), &'static str);

/// A goal, and the part of it that is to be proven.
struct Wanted {
    goal: Goal,
    aspect: Aspect,
}

fn running(facts: &Facts) -> Reading {
    Reading::Running(Box::new(facts.clone()))
}

fn first_step(facts: &Facts, wanted: &Wanted) -> Next<Step> {
    plan(&running(facts), &wanted.goal, &Attempt::new(wanted.aspect))
}

fn repairs_of(reading: &Reading) -> Vec<Repair<Step>> {
    repairs(reading, Upkeep::default()).steps
}

/// What a row can name: `Step(STEP) as KIND`, `Destroy(INTENT, STEP)`, or `Unmet` for a step that
/// would not be tried.
fn in_words(next: &Next<Step>) -> String {
    let Next::Take(planned) = next else {
        return format!("{next:?}");
    };
    match planned.admit(Maintenance::Off, &mut Intents::default(), Timestamp(0)) {
        Err(withheld) => format!("Unmet: {withheld}"),
        Ok(_) if matches!(planned.kind, StepKind::Destructive(_)) => {
            format!("Destroy({:?}, {:?})", planned.kind, planned.step)
        }
        Ok(_) => format!("Step({:?}) as {:?}", planned.step, planned.kind),
    }
}

fn check(base: fn() -> Facts, goal: &Wanted, cases: &[Case]) {
    for (name, change, wanted) in cases {
        let mut facts = base();
        change(&mut facts);
        let next = in_words(&first_step(&facts, goal));
        assert!(
            wanted.split(" … ").all(|part| next.contains(part)),
            "{name}: {next}"
        );
    }
}

fn follow() -> Wanted {
    Wanted {
        goal: Goal::Replica {
            epoch: Epoch(2),
            primary: endpoint("primary"),
            kind: tenure_core::failover::store::ReplicaKind::Member,
        },
        aspect: Aspect::Role,
    }
}

fn primary_goal(aspect: Aspect, acks: u32, pause: Option<Millis>) -> Wanted {
    let goal = Goal::Primary(PrimaryGoal {
        epoch: PRIMARY_ROLE.epoch,
        acks: Acks::WaitFor(acks),
        members: BTreeMap::new(),
        pause,
    });
    Wanted { goal, aspect }
}

fn promote(acks: u32) -> Wanted {
    primary_goal(Aspect::Role, acks, None)
}

fn intent(what: &str, detail: impl ToString) -> Intent {
    Intent {
        what: what.to_owned(),
        why: String::new(),
        detail: detail.to_string(),
    }
}

#[test]
fn towards_a_replica() {
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("it is one", |_| (), "Reached("),
        ("it takes writes", |facts| facts.own.read_only = false, "Step(Fence"),
        ("a plug-in is missing", |facts| facts.own.semi.plugins.replica = None, "InstallSemiSyncPlugin"),
        ("a filter", |facts| link(facts).filter = Some("x".to_owned()), "Blocked … filter"),
        ("the primary's identity", |facts| facts.own.values = theirs(facts).status.values.clone(), "Blocked … its primary"),
        ("a twin's server id", |facts| theirs(facts).twin = Some(SharedIdentity::ServerId), "Blocked … another replica"),
        ("a twin's uuid", |facts| theirs(facts).twin = Some(SharedIdentity::Uuid), "Blocked … auto.cnf"),
        ("a channel with a name", |facts| facts.own.replication.channel = Some(("op".to_owned(), link(facts).clone())), "Destroy … RemoveChannel"),
        ("no account", |facts| theirs(facts).has_account = false, "Step(CreateAccountAt"),
        ("a stopped applier", |facts| link(facts).applies = false, "Step(StartApplier"),
        ("a stopped receiver", stop_receiver, "Step(Attach"),
        ("another primary", |facts| link(facts).host = "old".to_owned(), "Step(StopReceiver"),
        ("it does not acknowledge", |facts| facts.own.semi.acknowledges = false, "Step(StopReceiver"),
        ("the primary is not promoted", |facts| { stop_receiver(facts); theirs(facts).status.read_only = true; }, "NotYet"),
        ("its applier waits for a backup", |facts| {
            stop_receiver(facts);
            link(facts).host = "old".to_owned();
            facts.own.replication.done = gtids("A:1-5");
        }, "Step(Attach"),
        ("only its relay log has a transaction", |facts| {
            stop_receiver(facts);
            link(facts).host = "old".to_owned();
            link(facts).received = gtids("A:1-11");
        }, "Step(AwaitApplied"),
        ("data without a log", |facts| facts.own.replication.done = gtids(""), "Blocked … position is not known"),
        ("a copy without GTIDs", |facts| {
            facts.own.replication.done = gtids("");
            facts.copy.copied_up_to = Some(gtids("A:1-5"));
        }, "Step(SetPosition"),
    ];
    check(replica, &follow(), cases);
}

/// Makes the instance one without GTIDs. Both servers contain these schemas, or tables with a dot.
fn new_server(facts: &mut Facts, own: &[&str], primary: &[&str]) {
    let contents = |names: &[&str]| Contents {
        schemas: names.iter().copied().map(str::to_owned).collect(),
        has_tables: names.iter().any(|name| name.contains('.')),
    };
    facts.own.replication.replica = None;
    facts.own.replication.done = gtids("");
    facts.own.lineage = lineage(&[]);
    facts.settings.on_diverged = OnDiverged::Block;
    facts.baseline = Baseline::of(&facts.own, &contents(own), &contents(primary));
}

#[test]
fn a_new_server_replays_only_the_log_of_an_empty_primary() {
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("both are empty", |facts| new_server(facts, &[], &[]), "Step(Attach"),
        ("both came with a schema", |facts| new_server(facts, &["test"], &["test"]), "Step(Attach"),
        ("the primary has a table", |facts| new_server(facts, &["test"], &["test.t"]), "Destroy … Copy("),
        ("the primary has a schema", |facts| new_server(facts, &[], &["app"]), "Destroy … Copy("),
        ("it has tables of unknown age", |facts| new_server(facts, &["app.t"], &["app.t"]), "Blocked … reseed"),
    ];
    check(replica, &follow(), cases);
}

#[test]
fn a_replica_has_no_position_until_its_tables_are_compared() {
    let mut facts = replica();
    assert!(facts.position().history().is_some());
    for result in [TableCheck::Pending, TableCheck::Lacks("app.t".to_owned())] {
        facts.notes.tables = result;
        assert_eq!(facts.position(), Position::Unknown);
        assert!(matches!(first_step(&facts, &follow()), Next::Reached(_)));
    }
}

/// Makes the instance a stopped MariaDB that has logged `0-1-5`, and whose primary has
/// `0-1-9,7-1-10`.
fn with_mariadb_position(facts: &mut Facts, position: &str, user: &str) {
    let read = |text| Gtids::read(Dialect::MariaDb, text).unwrap();
    stop_receiver(facts);
    link(facts).applies = false;
    link(facts).user = user.to_owned();
    link(facts).received = read("");
    facts.source = None;
    facts.own.replication.follows_from = read(position);
    let theirs = &mut facts.primary.as_mut().unwrap().as_mut().unwrap().status;
    for (status, id, done) in [
        (&mut facts.own, "2", "0-1-5"),
        (theirs, "1", "0-1-9,7-1-10"),
    ] {
        status.dialect = Dialect::MariaDb;
        status.replication.done = read(done);
        status.waiting = read("");
        status.values = Row::of(&[("server_id", id), ("written", done)]);
    }
    facts.settings.copy_method = CopyMethod::MariadbBackup;
}

#[test]
fn mariadb_never_follows_from_before_what_it_has_applied() {
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("its log lacks a domain", |facts| with_mariadb_position(facts, "0-1-5,7-1-10", "repl"), "Rewind( … 0-1-5,7-1-10"),
        ("its log is behind", |facts| with_mariadb_position(facts, "0-1-8", "repl"), "Rewind( … 0-1-8"),
        ("the primary lacks the domain", |facts| with_mariadb_position(facts, "0-1-5,3-1-1", "repl"), "Step(Attach"),
        ("it is ahead of the primary", |facts| with_mariadb_position(facts, "7-1-11", "repl"), "Blocked … reseed"),
        ("the agent has attached it", |facts| with_mariadb_position(facts, "0-1-8", "tenure-replica-a"), "Copy( … is ahead"),
    ];
    check(replica, &follow(), cases);
}

#[test]
fn a_lagging_replica_without_a_source_names_the_primary_to_read() {
    let mut facts = replica();
    link(&mut facts).received = gtids("A:1-11");
    assert_eq!(facts.unread_source(), None);
    facts.source = None;
    assert_eq!(facts.position(), Position::Unknown);
    assert_eq!(facts.unread_source(), Some(endpoint("primary")));
    // A survey must not wait for a primary that is gone.
    stop_receiver(&mut facts);
    assert_eq!(facts.unread_source(), None);
}

/// The applier has had its time, so the plan must decide whether the relay log may go.
#[test]
fn mariadb_discards_only_a_relay_log_that_the_primary_has() {
    let goal = follow().goal;
    let mut attempt = Attempt::new(Aspect::Role);
    attempt.waited = Duration::from_secs(1);
    for (fork, wanted) in [
        ("0-3-8", "Step(StopApplier"),
        ("0-3-6", "applying its relay log"),
    ] {
        let mut facts = replica();
        with_mariadb_relay_log(&mut facts, fork);
        let next = in_words(&plan(&running(&facts), &goal, &attempt));
        assert!(next.contains(wanted), "after {fork}: {next}");
    }
}

#[test]
fn an_idle_applier_is_stopped_by_the_attach_only_if_the_primary_has_all() {
    fn idle(facts: &mut Facts) {
        with_mariadb_position(facts, "0-1-5", "repl");
        link(facts).applies = true;
    }
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("all is applied", idle, "Step(Attach"),
        ("it still receives", |facts| {
            idle(facts);
            link(facts).receiving = "Yes".to_owned();
        }, "Step(StopReceiver"),
        ("its relay log has more", |facts| {
            idle(facts);
            link(facts).received = Gtids::read(Dialect::MariaDb, "0-1-7").unwrap();
        }, "Step(AwaitApplied"),
        ("it has a write of its own", |facts| {
            idle(facts);
            facts.own.replication.done = Gtids::read(Dialect::MariaDb, "0-2-6").unwrap();
            facts.own.values = Row::of(&[("server_id", "2"), ("written", "0-1-5,0-2-6")]);
        }, "Step(StopApplier"),
    ];
    check(replica, &follow(), cases);
}

#[test]
fn data_are_destroyed_only_with_proof() {
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("it has a commit that waits at the primary", |facts| {
            facts.own.replication.done = gtids("A:1-11");
            theirs(facts).status.waiting = gtids("A:11");
        }, "Reached("),
        ("the primary has lost its own", |facts| facts.own.replication.done = gtids("A:1-11"), "Blocked … keeps its data"),
        ("an errant transaction", |facts| facts.own.replication.done = gtids("A:1-10,B:1"), "Step(SaveTail"),
        ("a tail of other transactions", |facts| { errant(facts, 0, true); facts.tail.as_mut().unwrap().0.own = gtids("B:2"); }, "Step(SaveTail"),
        ("the replica has gone on since", |facts| {
            errant(facts, 0, true);
            facts.own.replication.done = gtids("A:1-12,B:1");
            theirs(facts).status.replication.done = gtids("A:1-12");
        }, "Step(CommitEmpty"),
        ("a hole", |facts| {
            link(facts).received = gtids("");
            facts.own.replication.done = gtids("A:1-4:6-10");
        }, "Step(RestartReceiver"),
        ("a reset primary whose commits never waited", |facts| {
            facts.notes.suspicion = Some(Suspicion::Shrunk);
            facts.notes.role = Some(Role::Primary(PrimaryRole { acks: 0, ..PRIMARY_ROLE }));
        }, "Blocked … Save what you need"),
        ("a former primary with a filter and writes of its own", |facts| {
            facts.notes.suspicion = Some(Suspicion::Filtered("f".to_owned()));
            facts.notes.role = Some(Role::Primary(PRIMARY_ROLE));
            facts.own.replication.done = gtids("A:1-10,B:1");
        }, "Step(SaveTail"),
        ("it changed nothing", |facts| errant(facts, 0, true), "Step(CommitEmpty"),
        ("the primary has used its GTIDs again", |facts| begin_epoch(facts, "2", &gtids("A:1-7")), "Step(SaveTail"),
        ("no empty transaction can stand for those", |facts| {
            begin_epoch(facts, "2", &gtids("A:1-7"));
            harmless(facts, "A:8-10");
        }, "Destroy … Rewind("),
        ("it has nothing in common, and changed nothing", |facts| {
            facts.own.replication.done = gtids("B:1-3");
            link(facts).received = gtids("");
            harmless(facts, "B:1-3");
        }, "Destroy … Copy( … changed no data"),
        ("it changed data", |facts| errant(facts, 1, true), "Destroy … Copy("),
        ("the operator wants to see it", |facts| { errant(facts, 1, true); facts.settings.on_diverged = OnDiverged::Block; }, "Blocked … on_diverged"),
        ("no log has it", |facts| errant(facts, 0, false), "Blocked … no longer have them"),
        ("the old data are kept", |facts| { errant(facts, 0, false); facts.settings.copy_method = CopyMethod::MariadbBackup; }, "Destroy … Copy("),
        ("the primary waits for it", |facts| {
            errant(facts, 0, true);
            stop_receiver(facts);
            link(facts).applies = false;
            theirs(facts).status.semi.clients = 0;
        }, "Destroy … Rewind("),
        ("its set has shrunk", |facts| facts.notes.suspicion = Some(Suspicion::Shrunk), "Destroy … reset its GTID set"),
        ("the primary has purged", |facts| { stop_receiver(facts); link(facts).receive_error = "purged".to_owned(); }, "Destroy … purged"),
        ("a broken link", |facts| {
            link(facts).receiving = "Connecting".to_owned();
            link(facts).receive_error = "lost".to_owned();
        }, "Step(RestartReceiver"),
    ];
    check(replica, &follow(), cases);
}

#[test]
fn an_outdated_goal_destroys_no_data() {
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("its set has shrunk, and its goal is old", |facts| { facts.notes.suspicion = Some(Suspicion::Shrunk); theirs(facts).status.lineage = lineage(&["3"]); }, "NotYet … a later epoch"),
        ("the primary has purged, and the goal is old", |facts| {
            stop_receiver(facts);
            link(facts).receive_error = "purged".to_owned();
            begin_epoch(facts, "3", &gtids("A:1-10"));
        }, "NotYet … a later epoch"),
        ("it changed data, and its goal is old", |facts| { errant(facts, 1, true); begin_epoch(facts, "3", &gtids("A:1-10")); }, "NotYet … a later epoch"),
        ("its epochs were dropped, and its goal is old", |facts| {
            facts.notes.suspicion = Some(Suspicion::Shrunk);
            facts.own.lineage = lineage(&[]);
            facts.schemas = Some(vec!["app".to_owned()]);
            theirs(facts).status.lineage = lineage(&["3"]);
        }, "NotYet … a later epoch"),
        ("it is empty, and the primary has an epoch of another cluster", |facts| {
            facts.notes.suspicion = Some(Suspicion::Shrunk);
            facts.own.lineage = lineage(&[]);
            facts.schemas = Some(Vec::new());
            theirs(facts).status.lineage = lineage(&["7", "1"]);
        }, "Destroy … Copy("),
        ("both have an epoch of another cluster", |facts| {
            errant(facts, 1, true);
            facts.own.lineage = lineage(&["7", "1"]);
            theirs(facts).status.lineage = lineage(&["7", "1"]);
        }, "Destroy … Copy("),
    ];
    check(replica, &follow(), cases);
}

#[test]
fn a_former_primary_with_extra_writes_says_how_it_returned() {
    let mut facts = replica();
    facts.own.replication.replica = None;
    facts.notes.role = Some(Role::Primary(PRIMARY_ROLE));
    errant(&mut facts, 1, true);
    let next = first_step(&facts, &follow());
    let Next::Take(Planned {
        step: Step::Copy(_, permit),
        kind: StepKind::Destructive(_),
        ..
    }) = next
    else {
        panic!("{next:?}");
    };
    facts.notes.rejoin.note(&permit);
    assert_eq!(facts.notes.rejoin.proof().rejoin.unwrap().0, Rejoin::Ahead);
}

#[test]
fn towards_a_primary() {
    #[rustfmt::skip]
    let of_replica: &[Case] = &[
        ("it receives", |_| (), "Step(StopReceiver"),
        ("it has applied all", stop_receiver, "Step(Open"),
        ("it has not", |facts| { stop_receiver(facts); link(facts).received = gtids("A:1-11"); }, "Step(AwaitApplied"),
        ("its applier was stopped", |facts| {
            stop_receiver(facts);
            link(facts).received = gtids("A:1-11");
            link(facts).applies = false;
        }, "Step(StartApplier"),
        ("its applier has failed", |facts| {
            stop_receiver(facts);
            link(facts).received = gtids("A:1-11");
            link(facts).applies = false;
            link(facts).apply_error = "why".to_owned();
        }, "Blocked … cannot take over … why"),
    ];
    check(replica, &promote(1), of_replica);
    #[rustfmt::skip]
    let of_primary: &[Case] = &[
        ("it is one", |_| (), "Reached("),
        ("its epoch is missing", |facts| facts.own.lineage = lineage(&["1"]), "Step(WriteEpoch"),
        ("its commit would wait", |facts| (facts.own.lineage, facts.own.semi.clients) = (lineage(&["1"]), 0), "Step(Close"),
        ("commits do not wait", |facts| facts.own.semi.enabled = false, "Step(WaitForReplicas(1)"),
        ("their wait can end", |facts| facts.own.semi.timeout = 10_000, "Step(WaitForReplicas"),
        ("half a fence", |facts| facts.own.offline = true, "Step(Close"),
        ("a pause", |facts| facts.own.values = Row::of(&[("pause", "7")]), "Step(Resume"),
        ("its set has shrunk", |facts| facts.notes.suspicion = Some(Suspicion::Shrunk), "Blocked … was reset"),
        ("it serves already", |facts| (facts.notes.role, facts.own.semi.enabled) = (None, false), "Assume … acks: 0, is_adopting: true"),
    ];
    check(primary, &promote(1), of_primary);
}

/// In the other order, a step that fails would make the next observation close the primary.
#[test]
fn the_noted_acknowledgements_rise_after_the_setting_and_fall_before_it() {
    fn state(facts: &mut Facts, acks: u32, waits: bool) {
        facts.notes.role = Some(Role::Primary(PrimaryRole {
            acks,
            ..PRIMARY_ROLE
        }));
        facts.own.semi.enabled = waits;
    }
    #[rustfmt::skip]
    let rising: &[Case] = &[
        ("first", |facts| state(facts, 0, false), "Step(WaitForReplicas(1)"),
        ("then", |facts| state(facts, 0, true), "Step(Assume … acks: 1"),
    ];
    check(primary, &promote(1), rising);
    #[rustfmt::skip]
    let falling: &[Case] = &[
        ("first", |facts| state(facts, 1, true), "Step(Assume … acks: 0"),
        ("then", |facts| state(facts, 0, true), "Step(WaitForReplicas(0)"),
        ("at last", |facts| state(facts, 0, false), "Reached("),
    ];
    check(primary, &promote(0), falling);
}

#[test]
fn a_member_asks_for_its_copy_and_only_a_reader_begins_it() {
    fn diverged() -> Facts {
        let mut facts = replica();
        facts.settings.can_be_reader = true;
        errant(&mut facts, 1, true);
        facts
    }
    fn as_reader(facts: &mut Facts) {
        stop_receiver(facts);
        facts.notes.needs_copy = Some(CopyNeed::Soon);
        facts.settings.account = crate::facts::accounts::READER.to_owned();
    }
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("it still acknowledges", |_| (), "Step(AskForCopy(Soon)) as Routine"),
        ("it has asked", |facts| facts.notes.needs_copy = Some(CopyNeed::Soon), "NotYet … can do without"),
        ("it reconnects", |facts| { facts.notes.needs_copy = Some(CopyNeed::Soon); link(facts).receiving = "Connecting".to_owned(); }, "NotYet … can do without"),
        ("its receiver has stopped since", |facts| { facts.notes.needs_copy = Some(CopyNeed::Soon); stop_receiver(facts); }, "Step(AskForCopy(ToFollow)"),
        ("an operator has ordered it", |facts| facts.notes.order_rebuild(Epoch(2)), "NotYet … can do without"),
        ("the copy could not begin", |facts| facts.room.for_copy = full_disk(), "Unmet … /full"),
        ("it is a reader", as_reader, "Destroy … Copy("),
        ("it is copied", |facts| { as_reader(facts); facts.own.replication.done = gtids("A:1-10"); }, "Reached("),
    ];
    check(diverged, &follow(), cases);
}

#[test]
fn mariadb_goes_on_acknowledging_while_its_errant_transactions_are_examined() {
    fn diverged() -> Facts {
        let mut facts = replica();
        with_mariadb_position(&mut facts, "0-1-5", "own");
        facts.own.replication.done = Gtids::read(Dialect::MariaDb, "0-2-6").unwrap();
        facts.own.values = Row::of(&[("server_id", "2"), ("written", "0-1-5,0-2-6")]);
        link(&mut facts).receiving = "Yes".to_owned();
        facts
    }
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("it applies", |facts| link(facts).applies = true, "Step(HoldApplier"),
        ("it only receives", |_| (), "Step(SaveTail"),
    ];
    check(diverged, &follow(), cases);
}

#[test]
fn towards_the_other_goals() {
    fn non_member(facts: &mut Facts) {
        facts.non_members.push(NonMember {
            id: 7,
            name: "x".to_owned(),
        });
    }
    let members = primary_goal(Aspect::Members, 1, None);
    check(
        primary,
        &members,
        &[
            ("alone", |_| (), "Reached( … offset: 10"),
            ("a non-member", non_member, "EndConnections([7])"),
        ],
    );
    check(replica, &members, &[("a replica", |_| (), "Blocked")]);
    check(
        primary,
        &primary_goal(Aspect::Pause, 1, Some(Millis(1))),
        &[("none yet", |_| (), "Step(HoldClients")],
    );
    #[rustfmt::skip]
    let detached: &[Case] = &[
        ("it receives", |_| (), "Step(StopReceiver"),
        ("its relay log counts", |facts| { stop_receiver(facts); link(facts).received = gtids("A:1-12"); }, "offset: 12"),
        ("its relay log has outlasted a restart", |facts| {
            stop_receiver(facts);
            link(facts).received = gtids("A:1-12");
            (link(facts).applies, facts.source) = (false, None);
        }, "Step(StartApplier"),
        ("an errant transaction does not", |facts| { stop_receiver(facts); errant(facts, 1, true); }, "offset: 10"),
        ("a hole", |facts| {
            stop_receiver(facts);
            link(facts).received = gtids("");
            facts.own.replication.done = gtids("A:1-4:6-10");
        }, "Reached(Proof { position: Unknown"),
        ("a set that has shrunk", |facts| { stop_receiver(facts); facts.notes.suspicion = Some(Suspicion::Shrunk); }, "Reached(Proof { position: Unknown"),
    ];
    let idle = Wanted {
        goal: Goal::Idle,
        aspect: Aspect::Role,
    };
    check(replica, &idle, detached);
}

/// The kind decides what waits during maintenance.
#[test]
fn only_the_restart_of_stopped_replication_is_routine() {
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("an operator has stopped it", |facts| link(facts).applies = false, "as Routine"),
        ("it has no primary", |facts| facts.own.replication.replica = None, "as Routine"),
        ("it takes writes too", |facts| { link(facts).applies = false; facts.own.read_only = false; }, "Step(Fence) as Fence"),
        ("the primary has changed", |facts| link(facts).host = "old".to_owned(), "as Role"),
        ("a former primary", |facts| {
            facts.own.replication.replica = None;
            facts.notes.role = Some(Role::Primary(PRIMARY_ROLE));
        }, "Step(Attach … as Role"),
    ];
    check(replica, &follow(), cases);
}

#[test]
fn mariadb_refuses_to_wait_for_two_replicas_and_stays_as_it_is() {
    let on_mariadb = |facts: &mut Facts| facts.own.dialect = Dialect::MariaDb;
    let why = "Blocked … can wait for only one";
    check(replica, &promote(2), &[("a replica", on_mariadb, why)]);
    check(primary, &promote(2), &[("a primary", on_mariadb, why)]);
}

fn full_disk() -> Option<Precondition> {
    Some(Precondition::FreeSpace {
        directory: "/full".to_owned(),
        needed: 2,
        free: Some(1),
    })
}

fn set_version(status: &mut Status, version: &str) {
    status.values = status
        .values
        .with(&[Row::of(&[("name", "version"), ("value", version)])]);
}

#[test]
fn a_step_without_room_or_with_another_version_is_not_tried() {
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("a tail", |facts| { errant(facts, 1, true); facts.tail = None; facts.room.for_tail = full_disk(); }, "Unmet … /full"),
        ("a tail that is only counted", |facts| {
            errant(facts, 1, true);
            facts.tail = None;
            facts.room.for_tail = full_disk();
            facts.settings.on_diverged = OnDiverged::Block;
        }, "Step(SaveTail"),
        ("the logs of a rewind", |facts| {
            errant(facts, 0, true);
            stop_receiver(facts);
            link(facts).applies = false;
            theirs(facts).status.semi.clients = 0;
            facts.room.for_logs = full_disk();
        }, "Unmet … /full"),
        ("logs that are the only record", |facts| {
            facts.notes.suspicion = Some(Suspicion::Shrunk);
            facts.notes.role = Some(Role::Primary(PRIMARY_ROLE));
            facts.room.for_logs = full_disk();
        }, "Unmet … /full"),
        ("logs whose tail is saved", |facts| { errant(facts, 1, true); facts.room.for_logs = full_disk(); }, "Destroy … Copy("),
        ("a copy", |facts| { errant(facts, 1, true); facts.room.for_copy = full_disk(); }, "Unmet … /full"),
        ("a clone from a later series", |facts| { errant(facts, 1, true); set_version(&mut facts.own, "8.0.36"); }, "Unmet … 8.4 or later at own"),
        ("a clone from an earlier series", |facts| { errant(facts, 1, true); set_version(&mut facts.own, "9.6.0"); }, "Unmet … 9.6 or later at primary"),
        ("a clone within a series", |facts| { errant(facts, 1, true); set_version(&mut facts.own, "8.4.7"); }, "Destroy … Copy("),
        ("a program copies across series", |facts| {
            errant(facts, 1, true);
            set_version(&mut facts.own, "8.0.36");
            facts.settings.copy_method = CopyMethod::Program;
        }, "Destroy … Copy("),
    ];
    check(replica, &follow(), cases);
}

/// A server whose clone has failed after it had dropped all data.
fn emptied() -> Facts {
    let mut facts = replica();
    facts.notes.unverified_copy = Some(CopyNote {
        began_at: gtids("A:1-10").to_string(),
        own_before: gtids("A:1-5").to_string(),
        awaits_success: false,
        datadir: "/data".into(),
        aside: Default::default(),
    });
    facts.own.replication.replica = None;
    facts.own.replication.done = gtids("");
    facts.own.lineage = lineage(&[]);
    facts.schemas = Some(Vec::new());
    facts
}

#[test]
fn an_interrupted_clone_is_made_again() {
    let again = "Destroy … an earlier copy of all data was interrupted … Copy(";
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("it looks like a new server", |_| (), again),
        ("it has kept its GTIDs", |facts| facts.own.replication.done = gtids("A:1-10"), again),
        ("it has kept its epochs", |facts| { facts.own.lineage = lineage(&["1"]); facts.own.replication.done = gtids("A:1-5"); }, again),
        ("it has only its epochs", |facts| facts.own.lineage = lineage(&["1"]), again),
        ("an operator has restored a backup", |facts| { facts.own.lineage = lineage(&["1"]); facts.own.replication.done = gtids("A:1-3"); }, "Step(Attach"),
        ("a program has failed with all GTIDs", |facts| {
            facts.own = replica().own;
            facts.settings.copy_method = CopyMethod::Program;
            facts.notes.unverified_copy = Some(facts.copy_note(&facts.own, Default::default()));
        }, again),
        ("it still has data, and its goal is old", |facts| {
            facts.schemas = Some(vec!["app".to_owned()]);
            theirs(facts).status.lineage = lineage(&["3"]);
        }, "NotYet … a later epoch"),
        ("the pause is not over", |facts| facts.copy.failure = Some(StoreError::Blocked("why".to_owned())), "NotYet … try again (why)"),
        ("the primary is away", |facts| { facts.own.replication = replica().own.replication; facts.primary = None; }, "NotYet"),
    ];
    check(emptied, &follow(), cases);
    assert_eq!(emptied().position(), Position::Unknown);
}

#[test]
fn the_open_act_is_finished_and_then_closed() {
    let next = |facts: &Facts, open: Intent| {
        let attempt = Attempt {
            open_intent: Some(open),
            ..Attempt::new(Aspect::Role)
        };
        plan(&running(facts), &follow().goal, &attempt)
    };
    let mut halfway = replica();
    halfway.own.replication.done = gtids("");
    let rewinding = next(&halfway, intent(REWIND, gtids("A:1-5")));
    assert_eq!(rewinding, take(Step::SetPosition(gtids("A:1-5"))));
    assert_eq!(next(&replica(), intent(REWIND, "")), Next::CloseIntent);

    let mut failed = emptied();
    assert!(in_words(&next(&failed, intent(COPY, ""))).starts_with("Destroy"));
    failed.copy.has_ended = true;
    let Next::Take(retry) = next(&failed, intent(COPY, "")) else {
        panic!("an interrupted copy is made again");
    };
    assert_eq!(retry.kind, StepKind::Destructive(intent(COPY, "")));
    failed.notes.unverified_copy = None;
    assert_eq!(next(&failed, intent(COPY, "")), Next::CloseIntent);
}

fn repairs_in_words(reading: &Reading) -> String {
    let in_words =
        |repair: &Repair<Step>| format!("{}: {:?}", repair.planned.step, repair.planned.kind);
    Vec::from_iter(repairs_of(reading).iter().map(in_words)).join("; ")
}

#[test]
fn a_stopped_instance_is_started_unless_its_data_are_being_replaced() {
    type StoppedCase = (fn(&mut Stopped), &'static str);
    #[rustfmt::skip]
    let cases: &[StoppedCase] = &[
        (|_| (), "starting the instance: Routine"),
        (|stopped| stopped.start.is_due = false, ""),
        (|stopped| stopped.is_half_swapped = true, "putting the old data directory back: Routine"),
        (|stopped| { stopped.is_half_swapped = true; stopped.is_copying = true; }, ""),
        (|stopped| { stopped.is_lingering = true; stopped.start.is_due = false; }, "killing the server, whose shutdown hangs: Fence"),
    ];
    for (change, wanted) in cases {
        let mut stopped = Stopped {
            start: StartFacts { is_due: true },
            ..Stopped::default()
        };
        change(&mut stopped);
        let seen = Box::new(tenure_core::failover::store::Observation::nothing());
        assert_eq!(repairs_in_words(&Reading::Stopped(stopped, seen)), *wanted);
    }
}

#[test]
fn each_repair_says_whether_it_belongs_to_the_fence() {
    fn raise(facts: &mut Facts, taken: u64) {
        facts.upkeep.limit_raise = Some(LimitRaise {
            taken,
            from: 100,
            to: 132,
        });
    }
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("nothing is wrong", |_| (), ""),
        ("few connections are left", |facts| raise(facts, 90), "raising max_connections: Routine"),
        ("none is left for the fence", |facts| { raise(facts, 101); facts.settings.is_fence_due = true; }, "raising max_connections: Fence; fencing the instance: Fence"),
        ("it was the primary", |facts| facts.upkeep.has_old_clients = true, "disconnecting the former primary's clients: Fence"),
        ("its predecessor was out of reach", |facts| {
            facts.upkeep.unfenced = Some(endpoint("old"));
        }, "fencing the former primary old:1: Fence"),
        ("its applier is stuck", |facts| facts.upkeep.retry = Some(crate::facts::Retry { account: None }), "starting the replication SQL thread: Routine"),
        ("its GTIDs have shrunk", |facts| facts.upkeep.may_be_restored = true,
            "recording that the GTID set was reset: Routine"),
    ];
    for (name, change, wanted) in cases {
        let mut facts = replica();
        let right = [
            ("gtid_mode", "ON"),
            ("sync_binlog", "1"),
            ("replica_net_timeout", "5"),
            ("binlog_error_action", "ABORT_SERVER"),
        ];
        facts.own.values = Row::of(&right);
        change(&mut facts);
        assert_eq!(repairs_in_words(&running(&facts)), *wanted, "{name}");
    }
}

#[test]
fn a_primary_whose_commits_stop_waiting_is_closed() {
    let mut facts = primary();
    facts.own.semi.enabled = false;
    let first = repairs_of(&running(&facts)).remove(0).planned;
    assert_eq!(first.step, Step::Close { gently: true });
    assert_eq!(first.kind, StepKind::Fence);
}

#[test]
fn a_non_member_is_locked_out_before_it_is_detached_even_in_maintenance() {
    let mut facts = primary();
    facts.setup = vec![Setup::Account {
        user: "x".to_owned(),
        change: crate::facts::accounts::AccountChange::Lock,
    }];
    facts.non_members.push(NonMember {
        id: 7,
        name: "x".to_owned(),
    });
    let repairs = repairs_of(&running(&facts)).into_iter();
    let of_fence = repairs.filter(|repair| repair.planned.kind == StepKind::Fence);
    assert_eq!(
        Vec::from_iter(of_fence.map(|repair| repair.planned.step)),
        [Step::SetUp(facts.setup), Step::EndConnections(vec![7])]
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
    let next = in_words(&first_step(&facts, &primary_goal(Aspect::Members, 1, None)));
    assert!(next.starts_with("Step(Pause("), "{next}");
    facts.own.values = Row::of(&[("pause", "8")]);
    let resumes = |facts: &Facts| {
        repairs_of(&running(facts))
            .iter()
            .any(|repair| repair.planned.step == Step::Resume)
    };
    assert!(!resumes(&facts));
    facts.non_members.clear();
    assert!(!resumes(&facts), "the count may be of the detached replica");
    facts.upkeep.has_attached_member = true;
    assert!(resumes(&facts));
}

#[test]
fn lost_acknowledgements_cost_mysql_no_client() {
    let mut facts = primary();
    facts.upkeep.deadlock = Some(Deadlock::LostAcks);
    assert_eq!(
        repairs_of(&running(&facts))[0].planned.step,
        Step::CommitOnceMore(PRIMARY_ROLE.epoch)
    );
    facts.own.dialect = Dialect::MariaDb;
    assert_eq!(
        repairs_of(&running(&facts))[0].planned.step,
        Step::Close { gently: false }
    );
}

#[test]
fn shrunk_gtids_count_as_a_restore_only_in_a_known_maintenance() {
    let mut facts = replica();
    facts.upkeep.may_be_restored = true;
    for maintenance in [Maintenance::On, Maintenance::Off, Maintenance::Unknown] {
        let upkeep = Upkeep {
            maintenance,
            ..Upkeep::default()
        };
        let steps = repairs(&running(&facts), upkeep).steps;
        let is_accepted = steps
            .iter()
            .any(|repair| repair.planned.step == Step::AcceptRestore);
        assert_eq!(is_accepted, maintenance == Maintenance::On);
    }
}

#[test]
fn a_relay_log_at_risk_is_protected_and_then_applied() {
    let has = |facts: &Facts, words: &str| repairs_in_words(&running(facts)).contains(words);
    let mut facts = replica();
    with_mariadb_relay_log(&mut facts, "0-3-6");
    link(&mut facts).applies = false;
    link(&mut facts).resumes_at = Some(("relay.2".to_owned(), 4));
    facts.upkeep.is_relay_log_at_risk = true;
    assert!(has(&facts, "protecting the relay log") && !has(&facts, "SQL thread"));

    facts.upkeep.is_relay_log_at_risk = false;
    link(&mut facts).by_gtid = false;
    link(&mut facts).user = crate::facts::status::NO_ACCOUNT.to_owned();
    assert!(has(&facts, "SQL thread"));
    link(&mut facts).received = Gtids::read(Dialect::MariaDb, "0-3-8,1-3-2").unwrap();
    assert!(!has(&facts, "SQL thread"));
}

#[test]
fn a_receiver_without_a_primary_does_not_protect_a_relay_log() {
    let is_exposed = |receiving: &str, received: &str| {
        let mut facts = replica();
        with_mariadb_relay_log(&mut facts, "0-3-6");
        link(&mut facts).applies = false;
        link(&mut facts).receiving = receiving.to_owned();
        link(&mut facts).received = Gtids::read(Dialect::MariaDb, received).unwrap();
        facts.is_relay_log_exposed()
    };
    assert!(!is_exposed("Yes", "0-3-8"));
    assert!(is_exposed("Connecting", "0-3-8"));
    assert!(is_exposed("No", "0-3-8"));
    assert!(!is_exposed("Connecting", "0-3-8,1-3-2"));
    assert!(is_exposed("No", "0-3-8,1-3-2"));
}

#[test]
fn only_a_durable_primary_with_all_its_data_continues_its_run() {
    let before = primary().own.replication;
    let continues = |change: fn(&mut Facts)| {
        let mut facts = primary();
        facts.own.values = Row::of(&Vec::from_iter(crate::facts::variables::wanted(
            Dialect::MySql,
        )));
        facts.notes.had = gtids("A:1-9").to_string();
        change(&mut facts);
        let Facts { notes, own, .. } = &mut facts;
        notes.runs.see_process("before", true);
        notes.note_durability(&Status {
            replication: before.clone(),
            ..own.clone()
        });
        let loaded = notes.loaded_by(own);
        notes.runs.see_process("after", true);
        notes.runs.see_loaded(loaded);
        notes.runs.continues().is_some()
    };
    assert!(continues(|_| ()));
    assert!(!continues(|facts| facts.own.values = Row::default()));
    assert!(!continues(|facts| facts.notes.had.clear()));
    assert!(!continues(|facts| facts.notes.role = Some(Role::Replica)));
    assert!(!continues(
        |facts| facts.notes.suspicion = Some(Suspicion::Shrunk)
    ));
    assert!(!continues(
        |facts| facts.own.replication.done = gtids("A:1-8")
    ));
    assert!(!continues(|facts| facts.own.lineage = lineage(&["1"])));
    assert!(!continues(|facts| facts.own.semi.acknowledges = true));
}

#[test]
fn the_tables_of_a_restarted_server_are_compared_again_when_it_attaches() {
    for (has_restarted, wanted) in [(false, TableCheck::Passed), (true, TableCheck::Pending)] {
        let mut facts = replica();
        facts.notes.has_restarted = has_restarted;
        facts.notes.note_attach(&facts.own);
        assert_eq!(facts.notes.tables, wanted);
    }
}

#[test]
fn an_operators_order_replaces_the_data_once() {
    fn ordered() -> Facts {
        let mut facts = replica();
        facts.settings.on_diverged = OnDiverged::Block;
        facts.notes.order_rebuild(Epoch(2));
        facts
    }
    let copy = "Destroy … an operator has ordered it … Copy(";
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("it looks healthy", |_| (), copy),
        ("its tail is unreadable", |facts| errant(facts, 1, false), copy),
        ("its applier has stopped", |facts| link(facts).applies = false, copy),
        ("the primary is away", |facts| facts.primary = None, "NotYet"),
        ("the goal is old", |facts| theirs(facts).status.lineage = lineage(&["3"]), "NotYet … a later epoch"),
        ("the order is old", |facts| facts.notes.order_rebuild(Epoch(1)), "Reached("),
        ("it is copied", |facts| facts.notes.new_data(), "Reached("),
        ("the clone was cut off", |facts| {
            facts.notes.new_data();
            facts.notes.unverified_copy = emptied().notes.unverified_copy;
            facts.own = emptied().own;
        }, copy),
    ];
    check(ordered, &follow(), cases);
}
