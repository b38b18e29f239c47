//! The real plan under random faults. `cargo xtask simulate --store mysql` runs more seeds.

use tenure_simulated_drivers::Shelled;
use tenure_world::faults::{RealPlan, check, further_seeds, seeds};
use tenure_world::store::Flavor;
use tenure_world::world::driver_of;

use super::Sql;

const MYSQL: RealPlan = RealPlan {
    flavor: Flavor::Sql,
    driver: driver_of::<Shelled<Sql>>,
    name: "mysql",
    // `CommitEmpty`, `DeleteEpoch`, `Depose` and `Rewind` need hundreds of seeds, so only longer
    // runs are sure to take them.
    shapes: "",
    steps: &[
        "AskForCopy",
        "Attach",
        "AwaitApplied",
        "Copy",
        "EndConnections",
        "Fence",
        "ForgetPrimary",
        "Open",
        "Pause",
        "RestartReceiver",
        "SaveTail",
        "SetAckCount",
        "SetPosition",
        "SetUp",
        "SetVariable",
        "StopApplier",
        "StopReceiver",
        "SwapData",
        "WaitForReplicas",
    ],
};

#[test]
fn random_faults_break_no_promise_with_the_real_plan() {
    check(seeds(), Some(MYSQL));
}

#[test]
#[ignore = "slow"]
fn further_seeds_break_nothing_and_take_the_usual_steps() {
    check(further_seeds(), Some(MYSQL));
}

/// A change of the world or of the plan can take a seed away from its fault, so this does not
/// replace a long run.
#[test]
#[ignore = "takes several seconds"]
fn seeds_that_once_found_a_fault_pass() {
    // rustfmt would pull each comment up beside the seed before it.
    #[rustfmt::skip]
    let seeds = [
        // After a failover, a replica that had discarded its relay log counted as restarted for
        // half a second.
        72,
        // A clone that failed before the next reading was taken for a reset of the GTIDs.
        164,
        // Two stuck instances replaced each other every few milliseconds.
        7_992,
        // A primary that served was said to fail.
        24_862,
    ];
    check(Box::new(seeds.into_iter()), Some(MYSQL));
}
