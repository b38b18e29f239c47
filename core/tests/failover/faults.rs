//! Random faults in the model world, with stores that apply a goal in one step.
//! `tenure_world::faults` lists the environment variables that choose the seeds.

use tenure_world::{
    faults::{check, further_seeds, is_fixed_run, seeds},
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

/// A change of the world can take a seed away from its fault, so this does not replace a long run.
#[test]
#[ignore = "takes several seconds"]
fn seeds_that_once_found_a_fault_pass() {
    let seeds = [
        // A primary could be named by hand during the first survey, when no instance has a role.
        1_339,
        // A synchronous service let a replica stop while another one was cut off.
        1_349,
        // A failover waited for ever for a heartbeat of a primary that had exited and was then
        // switched off.
        524,
        // A replica that had caught up still counted as restarted.
        747,
        // A program that froze while it was stopping was said to serve.
        1_189,
        // Orders for a lost storage node kept the lease of its primary running.
        2_127,
        // Under a short lease, lost grants were never sent through another server.
        19_256,
        // A replica whose agent got no grants confirmed writes, but the primary was said to fail.
        19_616,
        // A wall clock that was set back kept the anti-flap window open for 47 minutes.
        24_711,
        // A frozen primary repeated its position as a replica, and its own replicas then looked
        // foreign.
        25_431,
        // The last report of a dead agent outweighed the writes that the replicas received.
        1_799_038_523_335,
        // A promotion that failed halfway began a history, and the replicas then looked foreign.
        1_799_039_392_571,
        // The oracle counted a dropped copy as a survivor when the only other disk was replaced.
        1_799_041_223_520,
    ];
    check(Box::new(seeds.into_iter()), None);
}
