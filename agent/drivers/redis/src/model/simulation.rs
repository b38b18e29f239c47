//! Runs the random faults of the model world with the real plan.
//! `cargo xtask simulate --store redis` runs more seeds.

use tenure_simulated_drivers::Shelled;
use tenure_world::faults::{RealPlan, check, further_seeds, seeds};
use tenure_world::store::Flavor;
use tenure_world::world::driver_of;

use super::RedisModel;

const REDIS: RealPlan = RealPlan {
    flavor: Flavor::Redis,
    driver: driver_of::<Shelled<RedisModel>>,
    name: "redis",
    shapes: "",
    steps: &[
        "Promote",
        "Admit",
        "Pause",
        "Unpause",
        "Detach",
        "Fence",
        "RefuseWrites",
        "SaveTail",
        "Attach",
        "CloseLogin",
        "Set",
        "Relink",
        "Depose",
    ],
};

#[test]
fn random_faults_break_no_promise_with_the_real_plan() {
    check(seeds(), Some(REDIS));
}

#[test]
#[ignore = "takes several seconds"]
fn further_seeds_take_every_kind_of_step() {
    check(further_seeds(), Some(REDIS));
}

/// A change of the world or of the plan can take a seed away from its fault, so these do not
/// replace a long run.
#[test]
#[ignore = "takes several seconds"]
fn seeds_that_once_found_a_fault_pass() {
    // rustfmt would pull each comment up beside the seed before it.
    #[rustfmt::skip]
    let seeds = [
        // A restarted and stuck primary got one epoch after the other.
        562,
        // The result of a fetch counted after the copy was deleted.
        1_087,
        // The forecast overlooked that the loss of the primary would make a storm.
        3_971,
        // A restarted primary admitted its replicas.
        7_639,
        // A replica with an old goal discarded the last copy.
        20_660,
        // A primary that served was said to fail.
        26_548,
    ];
    check(Box::new(seeds.into_iter()), Some(REDIS));
}
