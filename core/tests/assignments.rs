//! Commands on assignments: which instance is primary, and which instances hold every acknowledged
//! write.

use crate::fixture::*;
use tenure_core::records::{
    Assignment, Instance, InstanceRole, Lifecycle, PinKind, Policy, Report, ServiceKind, Subject,
};
use tenure_core::state::{Command, Created, Outcome, RejectCode};
use tenure_core::values::limits::IN_SYNC_MAX;
use tenure_core::values::{Epoch, Loss, NodeId, Revision};

use Expect::{Changes, Nothing, Rejects};

fn losing(name: &str, node: u64, succeeds: u64) -> Command {
    Command::SetPrimary {
        service: service(name),
        to: id(node),
        succeeds: Epoch(succeeds),
        accept_loss: true,
        reason: note("the others are gone"),
    }
}

fn now(world: &World, name: &str) -> Assignment {
    let assignment = world.state.assignment(&service(name));
    assignment
        .expect("the service has an assignment")
        .as_ref()
        .clone()
}

fn in_sync(nodes: &[u64]) -> std::collections::BTreeSet<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

/// Makes the primary of `sql` report that it serves.
fn serving(mut world: World) -> World {
    let member = now(&world, "sql").primary.expect("sql has a primary");
    let said = Report {
        role: Some((InstanceRole::Primary, Epoch(1))),
        ..Report::default()
    };
    world.must(report("sql", member, None, said));
    world
}

/// An old primary may still hold a lease that only the leader knows of.
#[test]
fn commands_without_a_proof_are_rejected_once_agents_report_roles() {
    let commands = |world: &World| {
        let at = world.at_assignment("sql");
        [set_in_sync("sql", 1, at, &[1]), set_primary("sql", 2, 1)]
    };
    for which in 0..2 {
        let mut world = World::small();
        let [first, second] = commands(&world);
        world.must(if which == 0 { first } else { second });
        let mut world = serving(World::small());
        for command in commands(&world) {
            let Outcome::Rejected(reject) = world.apply(command).outcome else {
                panic!("agents manage the service");
            };
            assert_eq!(reject.code, RejectCode::KeptByAgents);
        }
    }
}

#[test]
fn choosing_a_primary() {
    table([
        (
            "in sync",
            set_primary("sql", 2, 1),
            Changes("assignment of sql"),
        ),
        (
            "the first",
            set_primary("idle", 2, 0),
            Changes("assignment of idle"),
        ),
        (
            "not in sync, loss accepted and allowed",
            losing("sql", 3, 1),
            Changes("assignment of sql"),
        ),
        (
            "not in sync",
            set_primary("sql", 3, 1),
            Rejects(RejectCode::NotInSync, of_instance("sql", named("c")), None),
        ),
        (
            "not in sync, loss accepted and forbidden",
            losing("safe", 2, 1),
            Rejects(
                RejectCode::LossForbidden,
                of_instance("safe", named("b")),
                None,
            ),
        ),
        (
            "decided on an old epoch",
            set_primary("sql", 2, 0),
            Rejects(RejectCode::WrongEpoch, of_service("sql"), Some((0, 1))),
        ),
        (
            "decided on a future epoch",
            set_primary("sql", 2, 2),
            Rejects(RejectCode::WrongEpoch, of_service("sql"), Some((2, 1))),
        ),
        (
            "primary already",
            set_primary("sql", 1, 1),
            Rejects(
                RejectCode::AlreadyPrimary,
                of_instance("sql", named("a")),
                None,
            ),
        ),
        (
            "preference 0, even with loss accepted",
            losing("sql", 4, 1),
            Rejects(
                RejectCode::NeverPrimary,
                of_instance("sql", named("d")),
                None,
            ),
        ),
    ]);
}

#[test]
fn choosing_a_primary_that_does_not_exist() {
    table([
        (
            "no instance there",
            set_primary("safe", 3, 1),
            Rejects(RejectCode::NotFound, of_instance("safe", named("c")), None),
        ),
        (
            "unknown node",
            set_primary("sql", 9, 1),
            Rejects(RejectCode::NotFound, Subject::Node(id(9)), None),
        ),
        (
            "unknown service",
            set_primary("none", 1, 0),
            Rejects(RejectCode::NotFound, of_service("none"), None),
        ),
        (
            "peers have none",
            set_primary("web", 1, 0),
            Rejects(RejectCode::NotAPrimaryService, of_service("web"), None),
        ),
    ]);
}

#[test]
fn a_complete_successor_keeps_the_in_sync_set_and_loses_nothing() {
    let mut world = World::small();
    let created = world.must(losing("sql", 2, 1));
    assert_eq!(created, Some(Created::Epoch(Epoch(2))));
    let sql = now(&world, "sql");
    assert_eq!(sql.primary, Some(member(2, 1)));
    assert_eq!((sql.epoch, sql.loss), (Epoch(2), Loss(0)));
    assert_eq!(sql.in_sync, in_sync(&[1, 2]));
    assert_eq!(sql.reason.as_str(), "the others are gone");
}

#[test]
fn an_incomplete_successor_counts_a_loss_and_is_alone_in_sync() {
    let mut world = World::small();
    world.must(losing("sql", 3, 1));
    let sql = now(&world, "sql");
    assert_eq!(sql.primary, Some(member(3, 1)));
    assert_eq!((sql.epoch, sql.loss), (Epoch(2), Loss(1)));
    assert_eq!(sql.in_sync, in_sync(&[3]));
}

#[test]
fn of_two_changes_decided_on_the_same_epoch_one_happens() {
    let mut world = World::small();
    world.must(set_primary("sql", 2, 1));
    for late in [set_primary("sql", 2, 1), losing("sql", 3, 1)] {
        let reject = world.must_reject(late);
        assert_eq!(reject.code, RejectCode::WrongEpoch);
    }
    assert_eq!(now(&world, "sql").epoch, Epoch(2));
}

#[test]
fn a_new_incarnation_of_the_same_node_needs_a_new_epoch() {
    let mut world = World::small();
    world.must(join(1, 1));
    assert_eq!(now(&world, "sql").primary, Some(member(1, 1)));
    world.must(set_primary("sql", 1, 1));
    let sql = now(&world, "sql");
    assert_eq!((sql.primary, sql.epoch), (Some(member(1, 2)), Epoch(2)));
}

#[test]
fn a_node_that_takes_no_roles_does_not_become_primary() {
    for lifecycle in [Lifecycle::Draining, Lifecycle::Maintenance] {
        let mut world = World::small();
        world.must(set_lifecycle(2, world.at_node(2), lifecycle));
        let reject = world.must_reject(losing("sql", 2, 1));
        assert_eq!(reject.code, RejectCode::NodeNotPlaceable);
    }
    let mut world = World::small();
    world.must(Command::SetPin {
        node: id(2),
        expected: None,
        kind: PinKind::Down,
        until: None,
        reason: note("bad disk"),
    });
    let reject = world.must_reject(losing("sql", 2, 1));
    assert_eq!(reject.code, RejectCode::NodePinnedDown);
    assert_eq!(reject.to_string(), "node b is pinned down: bad disk");
}

#[test]
fn setting_the_in_sync_set() {
    let at = World::small().at_assignment("sql");
    table([
        (
            "widened",
            set_in_sync("sql", 1, at, &[1, 2, 3, 4]),
            Changes("assignment of sql"),
        ),
        (
            "shrunk to the primary",
            set_in_sync("sql", 1, at, &[1]),
            Changes("assignment of sql"),
        ),
        ("as it is", set_in_sync("sql", 1, at, &[1, 2]), Nothing),
        (
            "without the primary",
            set_in_sync("sql", 1, at, &[2, 3]),
            Rejects(RejectCode::BadInSyncSet, of_service("sql"), None),
        ),
        (
            "empty",
            set_in_sync("sql", 1, at, &[]),
            Rejects(RejectCode::BadInSyncSet, of_service("sql"), None),
        ),
        (
            "with an anonymous client",
            set_in_sync("sql", 1, at, &[1, 5]),
            Rejects(RejectCode::BadInSyncSet, of_service("sql"), None),
        ),
        (
            "before the first primary",
            set_in_sync("idle", 0, World::small().at_assignment("idle"), &[2]),
            Rejects(RejectCode::BadInSyncSet, of_service("idle"), None),
        ),
        (
            "by an old epoch",
            set_in_sync("sql", 0, at, &[1]),
            Rejects(RejectCode::WrongEpoch, of_service("sql"), Some((0, 1))),
        ),
        (
            "stale",
            set_in_sync("sql", 1, Revision(1), &[1]),
            Rejects(
                RejectCode::Changed,
                Subject::Assignment(service("sql")),
                Some((1, at.0)),
            ),
        ),
        (
            "unknown service",
            set_in_sync("none", 1, at, &[1]),
            Rejects(RejectCode::NotFound, of_service("none"), None),
        ),
        (
            "peers have none",
            set_in_sync("web", 0, at, &[1]),
            Rejects(RejectCode::NotAPrimaryService, of_service("web"), None),
        ),
    ]);
}

/// A late in-sync set belongs to the old epoch, and must not overwrite the set of the new primary.
#[test]
fn a_set_decided_before_a_change_of_primary_is_rejected() {
    let mut world = World::small();
    let late = set_in_sync("sql", 1, world.at_assignment("sql"), &[1]);
    world.must(set_primary("sql", 2, 1));
    assert_eq!(world.must_reject(late).code, RejectCode::WrongEpoch);
    assert_eq!(now(&world, "sql").in_sync, in_sync(&[1, 2]));
}

#[test]
fn an_in_sync_set_is_bounded() {
    let mut world = World::small();
    let most = IN_SYNC_MAX as u64;
    let nodes: Vec<u64> = (1..=most + 1).collect();
    let late = set_in_sync("sql", 1, world.at_assignment("sql"), &nodes);
    let reject = world.must_reject(late);
    assert_eq!(
        (reject.code, reject.values.expected, reject.values.actual),
        (RejectCode::LimitReached, Some(most), Some(most + 1))
    );
}

#[test]
fn the_first_primary_is_alone_in_sync() {
    let mut world = World::small();
    world.must(set_primary("idle", 2, 0));
    let idle = now(&world, "idle");
    assert_eq!(idle.in_sync, in_sync(&[2]));
    assert_eq!((idle.epoch, idle.loss), (Epoch(1), Loss(0)));
}

/// Promise 3: in the strict mode, for any caller, even one that accepts the loss.
#[test]
fn under_never_only_the_in_sync_set_takes_over() {
    let mut world = World::empty();
    for node in 1..=3 {
        world.must(add_node(&format!("n{node}")));
        if node == 1 {
            world.must(add_service("db", Policy::default_for(ServiceKind::Primary)));
        }
        world.must(add_instance("db", node, 100));
    }
    world.must(set_primary("db", 1, 0));
    world.must(set_in_sync("db", 1, world.at_assignment("db"), &[1, 3]));
    let instances: Vec<Instance> = world
        .state
        .instances(&service("db"))
        .map(|instance| instance.as_ref().clone())
        .collect();
    for instance in instances {
        let mut tried = world.clone();
        let took_over = match tried.apply(losing("db", instance.node.0, 1)).outcome {
            Outcome::Done(_) | Outcome::Answered { .. } => true,
            Outcome::Rejected(_) => false,
        };
        assert_eq!(took_over, instance.node == NodeId(3), "{}", instance.node);
    }
}
