//! Which reports of a primary bound the loss of a failover (promise 4).

use super::controller::serving;
use super::scene::{Scene, exited};
use crate::failover::world::Setup;
use tenure_core::records::{Completeness, Health, Mode};
use tenure_core::values::{Ancestor, HistoryId, Position};

fn history(name: &str) -> HistoryId {
    HistoryId::new(name).expect("a short name")
}

/// A position in the history `name`, which has left the history `parent` at `until`.
fn child(name: &str, offset: u64, (parent, until): (&str, u64)) -> Position {
    let parent = Ancestor {
        history: history(parent),
        until,
    };
    Position::descended(history(name), offset, [parent])
}

/// The primary's latest position, unless a case says otherwise.
fn latest() -> Position {
    child("h1", 130, ("h0", 50))
}

/// The loss in the receipt of a successor at offset 100, after these further reports of the
/// primary.
fn loss_after(reports: &[(Health, Position)]) -> Option<u64> {
    let mut scene = Scene::steady(&Setup::new(1, Mode::ASYNCHRONOUS));
    scene.says(3, exited());
    for (health, position) in [(Health::Healthy, latest())].iter().chain(reports) {
        let mut status = serving(1);
        (status.report.health, status.report.position) = (*health, position.clone());
        scene.says(1, status);
    }
    scene.says(1, exited());
    scene.answer(0);
    let completeness = &scene.account().completeness;
    if let Completeness::Bounded { lacks } = completeness {
        return Some(*lacks);
    }
    assert_eq!(
        *completeness,
        Completeness::Unknown,
        "without n3 there is no proof"
    );
    None
}

/// The agent of a primary that does not answer repeats a position, which may be from before the
/// promotion.
#[test]
fn a_repeated_position_of_another_history_counts_only_if_it_is_later() {
    for (repeated, loss) in [
        (Position::at(history("h0"), 50), Some(30)),
        (Position::at(history("h0"), 500), None),
        (child("h2", 140, ("h1", 130)), Some(40)),
    ] {
        assert_eq!(
            loss_after(&[(Health::Failing, repeated.clone())]),
            loss,
            "{repeated:?}"
        );
    }
}

#[test]
fn a_primary_that_has_served_without_a_position_bounds_no_loss_until_it_is_read_again() {
    let unread = || (Health::Healthy, Position::Unknown);
    assert_eq!(loss_after(&[unread()]), None);
    assert_eq!(loss_after(&[unread(), (Health::Failing, latest())]), None);
    assert_eq!(
        loss_after(&[unread(), (Health::Healthy, latest())]),
        Some(30)
    );
    assert_eq!(loss_after(&[(Health::Failing, latest())]), Some(30));
}

/// Until its promotion is confirmed, an instance reports the position that it had as a replica.
#[test]
fn a_position_from_a_primary_without_its_role_bounds_no_loss() {
    let mut scene = Scene::steady(&Setup::new(1, Mode::ASYNCHRONOUS));
    scene.says(3, exited());
    let mut unconfirmed = serving(1);
    unconfirmed.report.role = None;
    unconfirmed.report.position = latest();
    scene.says(1, unconfirmed);
    scene.says(1, exited());
    scene.answer(0);
    assert_eq!(
        scene.account().old_primary,
        super::controller::position(100)
    );
}
