//! What the health and `what-if` say about the loss of a zone is what then happens.

use super::begun;
use crate::failover::world::{Setup, World};
use tenure_core::records::Mode;
use tenure_core::values::Millis;

fn in_zones(seed: u64, mode: Mode, zones: [&'static str; 3]) -> World {
    let mut setup = Setup::new(seed, mode);
    setup.zones = zones.into();
    begun(&setup)
}

#[test]
fn the_forecast_for_a_zone_comes_true_and_the_health_warns_of_a_fatal_one() {
    let layouts = [
        ["a", "b", "c"],
        ["a", "a", "b"],
        ["a", "b", "b"],
        ["b", "a", "b"],
    ];
    for (mode, layout) in [Mode::STRICT, Mode::SYNCHRONOUS]
        .into_iter()
        .flat_map(|mode| layouts.map(|layout| (mode, layout)))
    {
        let world = in_zones(1, mode, layout);
        let mut has_fatal_zone = false;
        for nodes in world.state.zones().into_values() {
            let is_foreseen = world
                .what_if_all_lost(&nodes)
                .iter()
                .any(|forecast| forecast.decision.is_err());
            let mut after = world.clone();
            nodes.iter().for_each(|node| after.power_off(node.0));
            after.run(Millis(20_000));
            let before = after.checks.last_ack;
            let stops = !after.comes(Millis(1_000), |world| world.checks.last_ack > before);
            assert_eq!(is_foreseen, stops, "{mode} {layout:?} {nodes:?}");
            has_fatal_zone |= stops;
        }
        let warns = world.health() == ["WARNING zone_stops_service"];
        assert_eq!(
            warns,
            has_fatal_zone,
            "{mode} {layout:?} {:?}",
            world.health()
        );
    }
}

#[test]
fn a_cluster_in_a_single_zone_gets_no_warning() {
    assert_eq!(in_zones(2, Mode::STRICT, ["a"; 3]).health(), [""; 0]);
}
