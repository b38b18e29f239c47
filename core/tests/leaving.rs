//! The order to leave, and the release of each instance.

use crate::fixture::*;
use tenure_core::records::{PauseKind, Scope, Subject};
use tenure_core::state::{Command, Key, RejectCode};
use tenure_core::values::NodeId;

use Expect::{Changes, Nothing, Rejects};

fn scope() -> Scope {
    Scope::Service(service("sql"))
}

fn order(name: &str) -> Command {
    let service = service(name);
    Command::OrderToLeave { service }
}

fn release(name: &str, node: u64) -> Command {
    let (service, node) = (service(name), id(node));
    Command::ReleaseInstance { service, node }
}

fn pause(world: &World) -> Command {
    Command::SetPause {
        scope: scope(),
        expected: world.state.pauses().get(&scope()).map(|now| now.modified),
        until: Some(tenure_core::values::Timestamp(5)),
        reason: note("a move"),
    }
}

fn kind(world: &World) -> Option<PauseKind> {
    world.state.pauses().get(&scope()).map(|now| now.kind)
}

/// Promise 1: nothing can fence a primary that has been given back.
#[test]
fn the_order_replaces_a_pause_and_no_operator_can_change_or_end_it() {
    let mut world = World::small();
    world.must(pause(&world));
    assert_eq!(
        world.must_reject(release("sql", 2)).code,
        RejectCode::NotFound
    );
    world.must(order("sql"));
    assert_eq!(kind(&world), Some(PauseKind::Leaving));
    assert_eq!(world.state.pauses()[&scope()].until, None);
    let resume = Command::RemovePause {
        scope: scope(),
        expected: world.at(&Key::Pause(scope())),
    };
    let invalid = || Rejects(RejectCode::Invalid, Subject::Pause(scope()), None);
    table_on(
        &world,
        [
            ("again", order("sql"), Nothing),
            (
                "another service",
                order("safe"),
                Changes("pause of service safe"),
            ),
            (
                "an unknown service",
                order("none"),
                Rejects(RejectCode::NotFound, of_service("none"), None),
            ),
            ("changed", pause(&world), invalid()),
            ("ended", resume, invalid()),
        ],
    );
}

#[test]
fn a_released_replica_is_removed_and_a_released_primary_stays_until_its_service_goes() {
    let mut world = World::small();
    world.must(order("sql"));
    for node in [2, 3, 4] {
        world.must(release("sql", node));
    }
    assert_eq!(kind(&world), Some(PauseKind::Leaving));
    world.must(release("sql", 1));
    assert_eq!(kind(&world), Some(PauseKind::PrimaryReleased));
    let left = Vec::from_iter(
        world
            .state
            .instances(&service("sql"))
            .map(|instance| instance.node),
    );
    assert_eq!(left, [NodeId(1)]);
    table_on(
        &world,
        [
            ("released again", release("sql", 1), Nothing),
            ("ordered again", order("sql"), Nothing),
        ],
    );
    world.must(Command::RemoveService {
        name: service("sql"),
        expected: world.at_service("sql"),
    });
    assert_eq!(kind(&world), None);
}
