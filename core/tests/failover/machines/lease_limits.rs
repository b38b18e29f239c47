//! A new leader relies on the limit that the log records for a primary's lease (promise 1).

use super::controller::{beat, serving};
use super::scene::{Scene, following, strict};
use crate::failover::world::{Setup, policy};
use tenure_core::failover::controller::ControllerInput;
use tenure_core::failover::decision::{Activity, Blocker};
use tenure_core::records::{Mode, PrimaryPolicy};
use tenure_core::values::{Millis, Moment};

fn limited() -> Scene {
    let policy = PrimaryPolicy {
        lease_ms: Millis(400),
        ..policy(Mode::STRICT)
    };
    Scene::elected(&Setup::of(1, 3, policy))
}

/// The grant's own lease is for the other services of the node.
#[test]
fn the_lease_of_a_service_is_in_the_directive_of_its_primary_only() {
    let Scene { mut bench, .. } = limited();
    for (node, status, own) in [(1, serving(1), Some(Millis(400))), (2, following(), None)] {
        let grant = bench.answer(node, beat(7, 1, (0, 0), status));
        assert_eq!(
            (grant.lease, grant.directives[0].lease),
            (Millis(1_000), own)
        );
    }
}

/// A gap of 0 means that no voter has heard an earlier leader. Servers that have just started may
/// have an old log.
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

/// The inherited leases have run out here, so only the silence decides.
#[test]
fn a_new_leader_waits_only_half_a_lease_for_a_primary_that_its_replicas_miss() {
    for (of_n2, of_n3, wait) in [
        (Some(false), None, 506),
        (Some(false), Some(true), 1_012),
        (None, None, 1_012),
    ] {
        let mut scene = Scene::elected(&strict());
        let since = Moment(scene.bench.now.0 - 900_000);
        scene.bench.tell(ControllerInput::LeaderlessSince(since));
        scene.statuses.remove(&1);
        scene.statuses.get_mut(&2).unwrap().sees_primary = of_n2;
        scene.statuses.get_mut(&3).unwrap().sees_primary = of_n3;
        scene.run(wait - 1);
        let waits = |span| matches!(scene.after(span), Err(Blocker::LeaseMayRun { .. }));
        assert_eq!((waits(0), waits(1)), (true, false), "{of_n2:?}, {of_n3:?}");
    }
}
