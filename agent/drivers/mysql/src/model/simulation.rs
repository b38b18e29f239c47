//! The real plan under random faults. `cargo xtask simulate --store mysql` runs more seeds.

use tenure_simulated_drivers::{ModelledDatabase as _, Shelled};
use tenure_world::faults::{RealPlan, check, further_seeds, replay, seeds};
use tenure_world::store::Flavor;
use tenure_world::world::{driver_of, driver_with};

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

const FAILED_REBUILD: &str = "
seed 199
8: node isolated (n1, the leader), then 4 ms
9: node cut from the other nodes (n3, the leader), then 2071 ms
10: replica rebuilt (the primary's node, the leader), then 1403 ms";

#[test]
fn a_rebuild_that_fails_at_first_ends_well() {
    replay(FAILED_REBUILD, Some(MYSQL));
}

/// Such an instance reports itself as failing for a minute after each attempt.
#[test]
#[should_panic(expected = "is not recovered")]
fn an_error_path_that_blocks_at_each_failed_request_is_found() {
    let flawed = RealPlan {
        driver: |world, service| {
            driver_with(Shelled::from(Sql {
                blocks_at_each_error: true,
                ..Sql::new(world, service)
            }))
        },
        ..MYSQL
    };
    replay(FAILED_REBUILD, Some(flawed));
}
