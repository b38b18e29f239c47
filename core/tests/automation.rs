//! Commands on automation and pauses, and the feature level that they need.

use crate::{fixture::*, promotions::said};
use std::sync::Arc;
use tenure_core::records::{Automation, Pause, Rejoin, Returned, Scope, Subject, Timeline};
use tenure_core::state::{Command, Key, Record, RejectCode};
use tenure_core::values::limits::PAUSES_MAX;
use tenure_core::values::{Epoch, Millis, NodeId, Revision, Timestamp};

use Expect::{Changes, Nothing, Rejects};

fn set(expected: u64, change: impl FnOnce(&mut Automation)) -> Command {
    let mut automation = Automation::default();
    change(&mut automation);
    Command::SetAutomation {
        expected: Revision(expected),
        automation,
    }
}

fn pause(scope: Scope, expected: Option<Revision>, why: &str) -> Command {
    Command::SetPause {
        scope,
        expected,
        until: None,
        reason: note(why),
    }
}

fn on_service(name: &str) -> Scope {
    Scope::Service(service(name))
}

fn on_node(node: u64) -> Scope {
    Scope::Node(NodeId(node))
}

/// I20: a lease granted under an earlier, longer setting may still run.
#[test]
fn the_longest_lease_is_remembered() {
    let mut world = World::small();
    for (lease, earlier) in [
        (2_500, 0),
        (300, 2_500),
        (1_000, 2_500),
        (4_000, 0),
        (500, 4_000),
    ] {
        let at = world.state.automation().modified;
        // `apply` ignores the caller's value of `earlier_lease`.
        world.must(set(at.0, |automation| {
            (automation.fast_lease, automation.earlier_lease) = (Millis(lease), Millis(7));
            automation.fast_heartbeat = Millis(100);
        }));
        let now = world.state.automation();
        assert_eq!(now.earlier_lease, Millis(earlier));
        assert_eq!(now.longest_lease(), Millis(lease.max(earlier)));
    }
}

#[test]
fn setting_the_automation() {
    let invalid = || Rejects(RejectCode::Invalid, Subject::Automation, None);
    table_on(
        &World::small(),
        [
            (
                "changed",
                set(0, |automation| automation.storm_budget = 3),
                Changes("automation"),
            ),
            ("the defaults, unchanged", set(0, |_| ()), Nothing),
            (
                "stale",
                set(1, |automation| automation.storm_budget = 3),
                Rejects(RejectCode::Changed, Subject::Automation, Some((1, 0))),
            ),
            (
                "no storm at all",
                set(0, |automation| automation.storm_budget = 0),
                invalid(),
            ),
            (
                "a lease of two beats",
                set(0, |automation| automation.fast_lease = Millis(299)),
                invalid(),
            ),
            (
                "a slow lease of two beats",
                set(0, |automation| automation.slow_lease = Millis(2_999)),
                invalid(),
            ),
            (
                "more drift than clocks have",
                set(0, |automation| automation.drift_permille = 101),
                invalid(),
            ),
            (
                "a grace below the lease",
                set(0, |automation| automation.agent_grace = Millis(999)),
                invalid(),
            ),
            (
                "a replica grace below the lease",
                set(0, |automation| automation.replica_grace = Millis(999)),
                invalid(),
            ),
            (
                "no time to survey",
                set(0, |automation| automation.survey = Millis(9)),
                invalid(),
            ),
            (
                "no time to switch",
                set(0, |automation| automation.switchover = Millis(9)),
                invalid(),
            ),
        ],
    );
}

#[test]
fn a_change_records_its_revision() {
    let mut world = World::small();
    world.must(set(0, |automation| automation.storm_budget = 3));
    let at = world.at(&Key::Automation);
    assert_eq!(
        (at, world.state.automation().storm_budget),
        (world.state.revision(), 3)
    );
    let late = world.must_reject(set(0, |automation| automation.storm_budget = 4));
    assert_eq!(
        (late.code, late.values.actual),
        (RejectCode::Changed, Some(at.0))
    );
    world.must(set(at.0, |_| ()));
    assert_eq!(world.state.automation().storm_budget, 2);
}

fn paused() -> World {
    let mut world = World::small();
    for scope in [Scope::Cluster, on_service("sql"), on_node(2)] {
        world.must(pause(scope, None, "a move"));
    }
    world
}

#[test]
fn pausing() {
    let world = paused();
    let at = |scope: Scope| world.at(&Key::Pause(scope));
    table_on(
        &world,
        [
            (
                "another service",
                pause(on_service("web"), None, "x"),
                Changes("pause of service web"),
            ),
            (
                "another node",
                pause(on_node(3), None, "x"),
                Changes("pause of node 3"),
            ),
            (
                "for another reason",
                pause(Scope::Cluster, Some(at(Scope::Cluster)), "y"),
                Changes("pause of the cluster"),
            ),
            (
                "as it is",
                pause(on_node(2), Some(at(on_node(2))), "a move"),
                Nothing,
            ),
            (
                "there is one",
                pause(Scope::Cluster, None, "y"),
                Rejects(
                    RejectCode::AlreadyExists,
                    Subject::Pause(Scope::Cluster),
                    None,
                ),
            ),
            (
                "there is none",
                pause(on_node(3), Some(Revision(1)), "y"),
                Rejects(RejectCode::NotFound, Subject::NodePause(named("c")), None),
            ),
            (
                "stale",
                pause(on_service("sql"), Some(Revision(1)), "y"),
                Rejects(
                    RejectCode::Changed,
                    Subject::Pause(Scope::Service(service("sql"))),
                    Some((1, at(on_service("sql")).0)),
                ),
            ),
            (
                "of no service",
                pause(on_service("none"), None, "x"),
                Rejects(RejectCode::NotFound, of_service("none"), None),
            ),
            (
                "of no node",
                pause(on_node(9), None, "x"),
                Rejects(RejectCode::NotFound, Subject::Node(id(9)), None),
            ),
            (
                "of a removed node",
                pause(on_node(5), None, "x"),
                Rejects(RejectCode::NotFound, Subject::Node(named("e")), None),
            ),
        ],
    );
}

#[test]
fn resuming() {
    let world = paused();
    let resume = |scope: Scope, expected: Revision| Command::RemovePause { scope, expected };
    let at = world.at(&Key::Pause(on_node(2)));
    table_on(
        &world,
        [
            (
                "taken away",
                resume(on_node(2), at),
                Changes("pause of node 2"),
            ),
            (
                "there is none",
                resume(on_node(3), at),
                Rejects(RejectCode::NotFound, Subject::NodePause(named("c")), None),
            ),
            (
                "stale",
                resume(on_node(2), Revision(1)),
                Rejects(
                    RejectCode::Changed,
                    Subject::NodePause(named("b")),
                    Some((1, at.0)),
                ),
            ),
        ],
    );
}

/// I19: a removed service or node has no pause.
#[test]
fn a_pause_is_removed_with_its_service_or_node() {
    let mut world = World::small();
    for scope in [on_service("git"), on_node(4)] {
        world.must(pause(scope, None, ""));
    }
    world.must(Command::RemoveService {
        name: service("git"),
        expected: world.at_service("git"),
    });
    world.must(Command::RemoveInstance {
        service: service("sql"),
        node: id(4),
        expected: world.at_instance("sql", 4),
    });
    world.must(remove_node(4, world.at_node(4)));
    assert_eq!(world.state.pauses().len(), 0);
}

#[test]
fn pauses_are_bounded() {
    let mut world = World::small();
    let one = Pause {
        scope: Scope::Cluster,
        until: None,
        reason: note(""),
        modified: Revision(1),
        kind: tenure_core::records::PauseKind::Operator,
    };
    for number in 0..PAUSES_MAX {
        world.state.put(Record::Pause(Arc::new(Pause {
            scope: Scope::Node(NodeId(1_000 + number as u64)),
            ..one.clone()
        })));
    }
    let index = world.state.applied().next();
    let late = envelope(None, pause(Scope::Cluster, None, ""));
    let reject = world
        .state
        .apply(index, &late)
        .outcome
        .into_result()
        .unwrap_err();
    let most = PAUSES_MAX as u64;
    assert_eq!(
        (reject.code, reject.values.expected, reject.values.actual),
        (RejectCode::LimitReached, Some(most), Some(most))
    );
}

/// A server that does not know these commands would stop. So they are rejected below level 1.
#[test]
fn below_level_1_all_of_these_are_rejected() {
    let at = World::small().at_assignment("sql");
    let commands = [
        said().command(),
        set(0, |_| ()),
        pause(Scope::Cluster, None, ""),
        Command::RemovePause {
            scope: Scope::Cluster,
            expected: Revision(1),
        },
        Command::SetMembers {
            service: service("sql"),
            epoch: Epoch(1),
            expected: at,
            members: membership(&[1], &[], 0),
        },
        Command::CompleteReceipt {
            service: service("sql"),
            epoch: Epoch(1),
            timeline: Timeline::new(),
        },
        Command::NoteReturn {
            service: service("sql"),
            returned: Returned {
                epoch: Epoch(1),
                rejoin: Rejoin::Behind,
                tail: note(""),
            },
        },
        Command::Review {
            service: service("sql"),
            epoch: Epoch(1),
        },
    ];
    for command in commands {
        let mut world = World::small();
        world.state.put(level_0());
        let batch = Command::Batch(vec![command.clone()]);
        for command in [command, batch] {
            let reject = world.must_reject(command);
            assert_eq!(
                (reject.code, reject.values.expected, reject.values.actual),
                (RejectCode::FeatureLevelTooLow, Some(1), Some(0))
            );
        }
    }
}

#[test]
fn the_history_says_what_was_decided() {
    let mut world = paused();
    world.must(crate::promotions::with(|said| {
        said.account.fence = tenure_core::records::FenceProof::Confirmed;
        (said.account.completeness, said.acks) = (tenure_core::records::Completeness::Equal, 0);
    }));
    world.must(Command::SetPause {
        scope: on_node(3),
        expected: None,
        until: Some(Timestamp(5)),
        reason: note(""),
    });
    let said: Vec<String> = world
        .state
        .history()
        .values()
        .rev()
        .take(4)
        .map(|entry| entry.to_string())
        .collect();
    assert_eq!(
        said,
        [
            "automation was paused for node c",
            "b became primary of sql and ended epoch 1, because the primary's process exited (\"it exited\")",
            "automation was paused for node b (\"a move\")",
            "automation was paused for service sql (\"a move\")",
        ]
    );
}
