//! The history as the queue of the hooks.

use crate::fixture::*;
use tenure_core::state::{Command, Key, State};
use tenure_core::values::limits::{DELIVERIES_MAX, HOOK_QUEUE_MAX};
use tenure_core::values::{HookName, Revision};

fn hook(name: &str) -> HookName {
    HookName::new(name).expect("a name")
}

fn delivered(name: &str, upto: u64) -> Command {
    let (hook, upto) = (hook(name), Revision(upto));
    Command::NoteDelivered { hook, upto }
}

/// Applies a command without the fixture's checks, which take too long for 10,000 entries.
/// Returns the hidden keys that the next checkpoint writes.
fn apply(state: &mut State, command: Command) -> Vec<Key> {
    state
        .apply(state.applied().next(), &envelope(None, command))
        .hidden
}

#[test]
fn a_hook_moves_only_forward_and_never_into_the_future() {
    let mut world = World::small();
    let now = world.state.revision().0;
    for (upto, expected) in [(3, 3), (2, 3), (5, 5), (u64::MAX, now)] {
        assert!(world.apply(delivered("chat", upto)).events.is_empty());
        let found = world
            .state
            .delivery(&hook("chat"))
            .map(|delivery| delivery.upto.0);
        assert_eq!(found, Some(expected));
    }
}

#[test]
fn the_history_waits_for_a_hook_until_its_queue_is_full() {
    let (mut state, chat) = (State::default(), hook("chat"));
    let sizes = |state: &State| {
        let dropped = state.delivery(&chat).expect("a delivery").dropped;
        (state.history().len(), dropped)
    };
    apply(&mut state, delivered("chat", 0));
    for number in 0..HOOK_QUEUE_MAX {
        apply(&mut state, add_node(&format!("node-{number}")));
    }
    assert_eq!(sizes(&state), (10_000, 0));
    let written = apply(&mut state, add_node("one-too-many"));
    assert_eq!(sizes(&state), (10_000, 1));
    assert!(written.contains(&Key::Delivery(chat.clone())));
    apply(&mut state, delivered("chat", u64::MAX));
    apply(&mut state, add_node("later"));
    assert_eq!(sizes(&state), (1_000, 1));
}

#[test]
fn the_hook_that_is_furthest_behind_makes_room_for_a_new_one() {
    let mut world = World::small();
    world.must(delivered("removed", 1));
    for number in 0..DELIVERIES_MAX {
        assert!(world.state.delivery(&hook("removed")).is_some());
        world.must(delivered(&format!("hook-{number}"), 2));
    }
    assert!(world.state.delivery(&hook("removed")).is_none());
    assert!(world.state.delivery(&hook("hook-0")).is_some());
}

#[test]
fn routine_changes_push_no_entry_about_access_out() {
    let mut state = State::default();
    let endpoint = |text| tenure_core::values::Endpoint::new(text).expect("an endpoint");
    let (id, raft, api) = (
        tenure_core::values::ServerId(1),
        endpoint("a:1"),
        endpoint("a:2"),
    );
    apply(&mut state, Command::AdmitServer { id, raft, api });
    for number in 0..1_100 {
        apply(&mut state, add_node(&format!("node-{number}")));
    }
    assert_eq!(state.history().len(), 1_001);
    assert!(
        state
            .history()
            .values()
            .next()
            .expect("an entry")
            .what
            .is_about_access()
    );
}
