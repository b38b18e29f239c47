//! A new leader relies on the limit that the log records for a primary's lease (promise 1).

use super::controller::{beat, serving};
use super::scene::{Scene, following, strict};
use crate::failover::world::service;
use tenure_core::{Command, Millis, Moment, controller::ControllerInput, decision::Activity};

fn limited() -> Scene {
    let mut scene = Scene::elected(&strict());
    scene.bench.commit(Command::LimitLease {
        service: service(),
        expected: scene.bench.state.assignment().modified,
        limit: Some(Millis(400)),
    });
    scene
}

#[test]
fn a_recorded_limit_shortens_the_lease_of_the_primary_only() {
    let Scene { mut bench, .. } = limited();
    for (node, status, lease) in [(1, serving(1), 400), (2, following(), 1_000)] {
        assert_eq!(
            bench.answer(node, beat(7, 1, (0, 0), status)).lease,
            Millis(lease)
        );
    }
}

/// A gap of 0 means that no voter has heard an earlier leader. Servers that have just started may have an old log.
#[test]
fn a_new_leader_trusts_the_limit_only_within_a_second_of_its_predecessor() {
    for (gap, trusts) in [(0, false), (1, true), (999, true), (1_000, false)] {
        let mut scene = limited();
        let since = Moment(scene.bench.now.0 - gap * 1_000);
        scene.bench.tell(ControllerInput::LeaderlessSince(since));
        scene.statuses.remove(&1);
        scene.run(560);
        let decision = scene.after(0);
        assert_eq!(
            matches!(decision, Ok(Activity::Surveying { .. })),
            trusts,
            "{gap}: {decision:?}"
        );
    }
}
