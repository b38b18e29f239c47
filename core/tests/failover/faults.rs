//! Random faults in the model world, with stores that apply a goal in one step. `tenure_world::faults` lists the
//! environment variables that choose the seeds.

use tenure_world::faults::{check, further_seeds, seeds};

#[test]
fn random_faults_cause_no_second_primary_and_no_lost_write() {
    check(seeds(), None);
}

#[test]
#[ignore = "slow"]
fn further_seeds_break_nothing_and_meet_every_event() {
    check(further_seeds(), None);
}
