//! Which proofs about an instance outlast a restart of its agent, another request, or an
//! observation.

use super::member::{Bench, one, other, primary, proof, requests, running, unknown};
use crate::failover::world::service;
use tenure_core::failover::agent::{PersistentService, PersistentState};
use tenure_core::failover::store::{Observed, Proven, Reporter, WritePause};
use tenure_core::values::Epoch;

fn reporter(bench: &Bench) -> Reporter {
    bench
        .agent
        .reporter(&service())
        .expect("the agent has the instance")
}

#[test]
fn an_instance_is_unmanaged_only_until_its_first_primary_is_named() {
    for (epoch, leaseholder, expected) in [
        (1, None, Proven::Unmanaged),
        (1, Some(other()), Proven::Unknown),
        (2, None, Proven::Unknown),
    ] {
        let kept = PersistentService {
            epoch: Epoch(epoch),
            leaseholder,
            ..PersistentService::default()
        };
        let bench = Bench::blind(Some(PersistentState {
            services: [(service(), kept)].into(),
            ..PersistentState::default()
        }));
        assert_eq!(reporter(&bench).report().proven, expected, "{kept:?}");
    }
}

#[test]
fn a_promotion_in_a_later_epoch_ends_the_proof_of_the_earlier_one() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let mut reporter = reporter(&bench);
    let (_, promotion) = one(&bench.direct(primary(2)));
    assert_eq!(bench.status().report.role, None);
    reporter.begin(bench.now, promotion);
    assert_eq!(reporter.report().proven, Proven::Unknown);
}

#[test]
fn a_repeated_promotion_cannot_have_paused_writes() {
    let mut bench = Bench::new();
    let (id, promotion) = one(&bench.direct(primary(1)));
    bench.conclude(id, Ok(proof()));
    let mut reporter = reporter(&bench);
    reporter.begin(bench.now, promotion);
    let proven = &reporter.report().proven;
    assert!(
        matches!(proven, Proven::Primary(primary) if primary.pause == WritePause::No),
        "{proven:?}"
    );
}

#[test]
fn a_repeated_attachment_with_an_unknown_outcome_keeps_the_proof() {
    let mut bench = Bench::new();
    let attachment = bench.attached(1);
    let mut reporter = reporter(&bench);
    let before = reporter.report().proven.clone();
    reporter.begin(bench.now, attachment);
    reporter.conclude(&Err(unknown("timed out")));
    assert_eq!(reporter.report().proven, before);
}

#[test]
fn a_primary_that_somebody_has_made_a_replica_is_not_promoted_again() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let out = bench.see(running(1, Observed::Following { linked: true }));
    assert_eq!(requests(&out), []);
}
