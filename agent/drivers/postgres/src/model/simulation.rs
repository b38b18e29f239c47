//! The real plan under random faults. `cargo xtask simulate --store postgres` runs more seeds.

use tenure_agent::driver::rejoin::SavedWrites;
use tenure_simulated_drivers::Shelled;
use tenure_world::faults::{RealPlan, check, further_seeds, seeds};
use tenure_world::store::Flavor;
use tenure_world::world::driver_of;

use super::{Flaw, Modelled};
use crate::facts::{Reading, ServerState};

const POSTGRES: RealPlan = RealPlan {
    flavor: Flavor::Sql,
    driver: driver_of::<Shelled<Modelled>>,
    name: "postgres",
    shapes: include_str!("../../../../../tests/simulations/world/shapes-postgres.txt"),
    steps: &[
        "AskForCopy",
        "Attach",
        "Checkpoint",
        "CheckpointPrimary",
        "Configure",
        "Depose",
        "EndReceiver",
        "Fetch",
        "Promote",
        "ReserveSlot",
        "Rewind",
        "SaveTail",
        "Slots",
        "Start",
        "StartFenced",
        "Swap",
        "WakeReceiver",
        "WritePassfile",
    ],
};

#[test]
fn random_faults_break_no_promise_with_the_real_plan() {
    check(seeds(), Some(POSTGRES));
}

#[test]
#[ignore = "slow"]
fn further_seeds_break_nothing_and_take_the_usual_steps() {
    check(further_seeds(), Some(POSTGRES));
}

/// Runs seeds until one finds the flaw.
fn check_with<F: Flaw>() {
    let flawed = RealPlan {
        driver: driver_of::<Shelled<Modelled<F>>>,
        ..POSTGRES
    };
    check(Box::new(1..100), Some(flawed));
}

#[test]
#[should_panic(expected = "takes writes that wait for 0 of")]
fn a_promotion_before_the_checkpointer_has_the_list_is_found() {
    #[derive(Clone)]
    struct TrustsShow;
    impl Flaw for TrustsShow {
        fn plant(reading: &mut Reading) {
            reading.known.notes.is_list_pending = false;
        }
    }
    check_with::<TrustsShow>();
}

#[test]
#[should_panic(expected = "and lacks Ack")]
fn a_position_without_the_unreplayed_wal_is_found() {
    #[derive(Clone)]
    struct CountsReplayed;
    impl Flaw for CountsReplayed {
        fn plant(reading: &mut Reading) {
            if let ServerState::Running(facts) = &mut reading.server {
                facts.own.wal.received = None;
            }
        }
    }
    check_with::<CountsReplayed>();
}

#[test]
#[should_panic(expected = "that were not saved")]
fn a_rewind_that_saves_nothing_is_found() {
    #[derive(Clone)]
    struct SavesNothing;
    impl Flaw for SavesNothing {
        fn plant(reading: &mut Reading) {
            if let ServerState::Running(facts) = &mut reading.server {
                facts.saved_tail = Some(SavedWrites {
                    what: String::new(),
                    bytes: 0,
                    path: "nowhere".into(),
                });
            }
        }
    }
    check_with::<SavesNothing>();
}
