//! Commands on nodes.

use crate::fixture::*;
use tenure_core::copies::{Checksum, CopiesCommand, ItemName, Placing, Reported};
use tenure_core::records::{Lifecycle, NodeRef, Subject};
use tenure_core::state::{Command, Created, Key, RejectCode};
use tenure_core::values::limits::WEIGHT_MAX;
use tenure_core::values::{Attributes, Incarnation, NodeId, Revision};

use Expect::{Changes, Nothing, Rejects};

fn update(node: NodeRef, expected: Revision, weight: u32) -> Command {
    Command::UpdateNode {
        node,
        expected,
        zone: None,
        labels: Attributes::default(),
        weight,
    }
}

fn weighing(weight: u32) -> Command {
    Command::AddNode {
        name: node_name("new"),
        zone: zone("rack-1"),
        labels: labels(&[("os", "linux")]),
        weight,
    }
}

#[test]
fn adding_and_changing() {
    let now = World::small().at_node(1);
    let heavy = Some((u64::from(WEIGHT_MAX), u64::from(WEIGHT_MAX) + 1));
    table([
        ("added", weighing(WEIGHT_MAX), Changes("node 6")),
        ("name of a removed node", add_node("e"), Changes("node 6")),
        (
            "name in use",
            add_node("a"),
            Rejects(RejectCode::AlreadyExists, Subject::Node(named("a")), None),
        ),
        (
            "too heavy",
            weighing(WEIGHT_MAX + 1),
            Rejects(RejectCode::Invalid, Subject::Node(named("new")), heavy),
        ),
        ("changed", update(id(1), now, 5), Changes("node 1")),
        ("by name", update(named("a"), now, 5), Changes("node 1")),
        ("as it is", update(id(1), now, 100), Nothing),
        (
            "changed to too heavy",
            update(id(1), now, WEIGHT_MAX + 1),
            Rejects(RejectCode::Invalid, Subject::Node(named("a")), heavy),
        ),
        (
            "stale",
            update(id(1), Revision(1), 5),
            Rejects(
                RejectCode::Changed,
                Subject::Node(named("a")),
                Some((1, now.0)),
            ),
        ),
        (
            "unknown id",
            update(id(9), now, 5),
            Rejects(RejectCode::NotFound, Subject::Node(id(9)), None),
        ),
        (
            "unknown name",
            update(named("e"), now, 5),
            Rejects(RejectCode::NotFound, Subject::Node(named("e")), None),
        ),
        (
            "removed",
            update(id(5), now, 5),
            Rejects(RejectCode::NotFound, Subject::Node(named("e")), None),
        ),
    ]);
}

#[test]
fn a_new_incarnation_is_another_member() {
    table([
        ("again", join(1, 1), Changes("node 1")),
        ("first", join(4, 0), Changes("node 4")),
        (
            "an earlier incarnation",
            join(1, 0),
            Rejects(
                RejectCode::WrongIncarnation,
                Subject::Node(named("a")),
                Some((0, 1)),
            ),
        ),
        (
            "removed",
            join(5, 0),
            Rejects(RejectCode::NotFound, Subject::Node(named("e")), None),
        ),
    ]);
    let mut world = World::small();
    world.must(join(4, 0));
    let node = &world.state.nodes()[&NodeId(4)];
    assert_eq!(node.lifecycle, Lifecycle::Active);
    assert_eq!(node.incarnation, Incarnation(1));
    world.must(set_lifecycle(4, world.at_node(4), Lifecycle::Draining));
    world.must(join(4, 1));
    let node = &world.state.nodes()[&NodeId(4)];
    assert_eq!(
        node.lifecycle,
        Lifecycle::Draining,
        "a restart undoes no drain"
    );
    assert_eq!(node.member(), member(4, 2));
}

#[test]
fn moving_along_the_lifecycle() {
    let world = World::small();
    let (a, c) = (world.at_node(1), world.at_node(3));
    table([
        (
            "a primary may drain",
            set_lifecycle(1, a, Lifecycle::Draining),
            Changes("node 1"),
        ),
        (
            "a primary hands over before maintenance",
            set_lifecycle(1, a, Lifecycle::Maintenance),
            Rejects(
                RejectCode::NodeHoldsPrimary,
                Subject::Node(named("a")),
                None,
            ),
        ),
        (
            "maintenance",
            set_lifecycle(3, c, Lifecycle::Maintenance),
            Changes("node 3"),
        ),
        (
            "never back to joining",
            set_lifecycle(3, c, Lifecycle::Joining),
            Rejects(
                RejectCode::TransitionNotAllowed,
                Subject::Node(named("c")),
                None,
            ),
        ),
        (
            "removal is another command",
            set_lifecycle(3, c, Lifecycle::Removed),
            Rejects(
                RejectCode::TransitionNotAllowed,
                Subject::Node(named("c")),
                None,
            ),
        ),
        (
            "no step",
            set_lifecycle(3, c, Lifecycle::Active),
            Rejects(
                RejectCode::TransitionNotAllowed,
                Subject::Node(named("c")),
                None,
            ),
        ),
        (
            "stale",
            set_lifecycle(3, Revision(2), Lifecycle::Draining),
            Rejects(
                RejectCode::Changed,
                Subject::Node(named("c")),
                Some((2, c.0)),
            ),
        ),
        (
            "unknown",
            set_lifecycle(9, c, Lifecycle::Draining),
            Rejects(RejectCode::NotFound, Subject::Node(id(9)), None),
        ),
    ]);
}

#[test]
fn a_rejected_maintenance_names_the_blocking_services() {
    let mut world = World::small();
    let at = world.at_node(1);
    let reject = world.must_reject(set_lifecycle(1, at, Lifecycle::Maintenance));
    assert_eq!(
        reject.to_string(),
        "node a is the primary of a service: first move the primary of safe and sql with `tenure switchover`"
    );
}

#[test]
fn the_steps_of_the_lifecycle() {
    use Lifecycle::{Active, Draining, Joining, Maintenance, Patching, Returning};
    let allowed = [
        (Joining, Active),
        (Joining, Maintenance),
        (Active, Draining),
        (Active, Maintenance),
        (Draining, Active),
        (Draining, Maintenance),
        (Maintenance, Active),
        (Maintenance, Draining),
        (Active, Patching),
        (Patching, Returning),
        (Patching, Active),
        (Patching, Draining),
        (Patching, Maintenance),
        (Returning, Patching),
        (Returning, Active),
        (Returning, Draining),
        (Returning, Maintenance),
    ];
    for from in Lifecycle::ALL {
        for to in Lifecycle::ALL {
            let wanted = allowed.contains(&(from, to));
            assert_eq!(from.may_become(to), wanted, "{from} to {to}");
        }
    }
}

#[test]
fn removing() {
    let world = World::small();
    table([
        (
            "holds instances",
            remove_node(1, world.at_node(1)),
            Rejects(
                RejectCode::NodeHasInstances,
                Subject::Node(named("a")),
                None,
            ),
        ),
        (
            "stale",
            remove_node(1, Revision(3)),
            Rejects(
                RejectCode::Changed,
                Subject::Node(named("a")),
                Some((3, world.at_node(1).0)),
            ),
        ),
        ("removed before", remove_node(5, Revision(3)), Nothing),
        (
            "unknown",
            remove_node(9, Revision(3)),
            Rejects(RejectCode::NotFound, Subject::Node(id(9)), None),
        ),
    ]);
}

#[test]
fn a_removed_node_loses_its_pin_and_frees_its_name_but_not_its_id() {
    let mut world = World::small();
    let remove = Command::RemoveInstance {
        service: service("sql"),
        node: id(3),
        expected: world.at_instance("sql", 3),
    };
    world.must(remove);
    let applied = world.apply(remove_node(3, world.at_node(3)));
    let keys: Vec<Key> = applied.events.into_iter().map(|e| e.key).collect();
    assert_eq!(keys, [Key::Node(NodeId(3)), Key::Pin(NodeId(3))]);
    let created = world.must(add_node("c"));
    assert_eq!(created, Some(Created::Node(NodeId(6))));
    let found = world.state.find_node(&named("c"));
    assert_eq!(found.map(|node| node.id), Some(NodeId(6)));
    let found = world.state.find_node(&id(3));
    assert_eq!(found.map(|node| node.lifecycle), Some(Lifecycle::Removed));
}

/// Otherwise the catalog would keep copies on a node that is gone.
#[test]
fn a_joining_node_is_removed_only_after_its_copies() {
    let mut world = World::small();
    let on_git = |what| Command::Copies {
        service: service("git"),
        what,
    };
    let instance = |world: &World, name: &str| Command::RemoveInstance {
        service: service(name),
        node: id(4),
        expected: world.at_instance(name, 4),
    };
    let item = ItemName::new("network/1").expect("a valid value");
    let placing = Placing {
        item: item.clone(),
        wanted: 1,
        nodes: vec![NodeId(4)],
    };
    world.must(add_instance("git", 4, 100));
    world.must(on_git(CopiesCommand::Place(vec![placing])));
    world.must(instance(&world, "sql"));
    let reject = world.must_reject(instance(&world, "git"));
    assert_eq!(reject.code, RejectCode::StorageNodeHasCopies);
    let reject = world.must_reject(remove_node(4, world.at_node(4)));
    assert_eq!(reject.code, RejectCode::NodeHasInstances);
    world.must(on_git(CopiesCommand::Empty {
        node: NodeId(4),
        accept_loss: false,
    }));
    world.must(instance(&world, "git"));
    world.must(remove_node(4, world.at_node(4)));
    let catalog = world
        .state
        .catalog(&service("git"))
        .expect("the catalog exists");
    let stored = catalog.stored(&item).expect("it was placed");
    assert_eq!(stored.copies, []);
}

/// Promise 9: only an operator may give up the last copy of a write.
#[test]
fn a_node_with_a_needed_copy_is_emptied_only_if_the_loss_is_accepted() {
    let mut world = World::small();
    let on_git = |what| Command::Copies {
        service: service("git"),
        what,
    };
    let item = ItemName::new("network/1").expect("a valid value");
    let placing = Placing {
        item: item.clone(),
        wanted: 1,
        nodes: vec![NodeId(4)],
    };
    let written = Reported {
        item,
        replaces: 0,
        version: 1,
        checksum: Checksum::new(b"one").ok(),
        size: 1,
        storage_nodes: vec![NodeId(4)],
        directories: Vec::new(),
    };
    world.must(add_instance("git", 4, 100));
    world.must(on_git(CopiesCommand::Place(vec![placing])));
    world.must(on_git(CopiesCommand::Report(vec![written])));
    let empty = |accept_loss| {
        on_git(CopiesCommand::Empty {
            node: NodeId(4),
            accept_loss,
        })
    };
    let reject = world.must_reject(empty(false));
    assert_eq!(reject.code, RejectCode::CopiesNeeded);
    world.must(empty(true));
}
