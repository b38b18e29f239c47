//! What a restore does to the state.

use crate::fixture::*;
use tenure_core::copies::CopiesCommand;
use tenure_core::{
    Command, Created, Era, Key, Note, Policy, RejectCode, Restore, Scope, ServerId, ServiceKind,
    Timestamp,
};

fn restore(world: &mut World) {
    let restore = Restore {
        actor: Note::default(),
        stamp: Timestamp(1_000),
        identities: tenure_core::RestoredIdentities::Keep,
    };
    let restored = restore.apply(&mut world.state, ServerId(7), endpoint(71), endpoint(72));
    restored.expect("restored");
}

#[test]
fn a_restored_catalog_takes_no_change_until_an_operator_accepts_it() {
    let mut world = World::small();
    world.must(add_service(
        "files",
        Policy::default_for(ServiceKind::Copies),
    ));
    restore(&mut world);
    let (files, scope) = (|| service("files"), || Scope::Service(service("files")));
    let remove = Command::Copies {
        service: files(),
        what: CopiesCommand::Drop(Vec::new()),
    };
    let expected = world.at(&Key::Pause(scope()));
    let extend = Command::SetPause {
        scope: scope(),
        expected: Some(expected),
        until: None,
        reason: note("later"),
    };
    for command in [remove, extend] {
        assert_eq!(world.must_reject(command).code, RejectCode::Recovering);
    }
    world.must(Command::RemovePause {
        scope: scope(),
        expected,
    });
    assert!(!world.state.is_catalog_suspect(&files()));
}

#[test]
fn a_node_of_the_lost_log_returns_under_its_id_and_no_new_node_gets_that_id() {
    let mut world = World::small();
    let back = |name| Command::ReturnNode {
        member: member(40, 3),
        name: node_name(name),
    };
    assert_eq!(world.must_reject(back("late")).code, RejectCode::NotFound);
    restore(&mut world);
    let added = world.must(add_node("new"));
    assert!(
        matches!(added, Some(Created::Node(id)) if id > Era(1).node_floor()),
        "{added:?}"
    );
    world.must(back("late"));
    assert_eq!(
        world.state.find_node(&named("late")).map(|it| it.member()),
        Some(member(40, 3))
    );
    assert_eq!(world.must_reject(back("other")).code, RejectCode::NotFound);
}

/// Promise 1: the next restore continues at the ceiling of this era. A counter that had passed it would then fall.
#[test]
fn no_counter_reaches_the_numbers_of_the_next_era() {
    let mut world = World::small();
    restore(&mut world);
    let last = Era(1).ceiling() - 1;
    world.must(Command::ReturnNode {
        member: member(2, last),
        name: node_name("b"),
    });
    assert_eq!(
        world.must_reject(join(2, last)).code,
        RejectCode::LimitReached
    );
}
