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
