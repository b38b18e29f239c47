//! Random faults in the model world, with stores that apply a goal in one step.
//! `tenure_world::faults` lists the environment variables that choose the seeds.

use tenure_world::{
    faults::{check, further_seeds, is_fixed_run, replay, seeds},
    world::{Outages, Share},
};

/// The recorded share of excused outages in the seeds of `cargo test`.
const EXCUSED_IN_FIRST_SEEDS: Share = Share {
    excused: 11,
    outages: 35,
};
/// The same in the further seeds of the full tier.
const EXCUSED_IN_FURTHER_SEEDS: Share = Share {
    excused: 123,
    outages: 329,
};

/// A new excuse can make any failure of the availability oracle go away, but it raises this share.
fn assert_no_more_excused(outages: &Outages, recorded: Share) {
    if is_fixed_run() {
        assert!(outages.share().outages > 0, "the naive oracle saw nothing");
        assert!(
            !outages.share().is_above(recorded),
            "{outages}. That is more than {recorded:?}; see \"Excused outages\" in \
             docs/contributing/testing.md"
        );
    }
}

#[test]
fn random_faults_cause_no_second_primary_and_no_lost_write() {
    assert_no_more_excused(&check(seeds(), None), EXCUSED_IN_FIRST_SEEDS);
}

#[test]
#[ignore = "slow"]
fn further_seeds_break_nothing_and_meet_every_event() {
    assert_no_more_excused(&check(further_seeds(), None), EXCUSED_IN_FURTHER_SEEDS);
}

#[test]
fn faults_that_once_broke_a_promise_break_none() {
    replay(include_str!("regressions.txt"), None);
}
