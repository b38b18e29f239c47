//! All interfaces follow the same peers through faults.

use std::time::{Duration, Instant};

use tenure_dice::Dice;

use super::fleet::Fleet;
use super::interfaces::{Interfaces, json, ports_in};
use crate::nodes::programs::{Programs as _, status_says};
use crate::ports::rig::WAIT;

const PEERS: usize = 4;

/// What the test has done to one peer.
#[derive(Debug, Clone, Copy, Default)]
struct Faults {
    fails: bool,
    is_drained: bool,
    is_pinned: bool,
    /// Its agent is dead, or runs without the service.
    is_unreported: bool,
    /// Its agent is dead, and it passed its check until then.
    may_serve: bool,
}

impl Faults {
    fn explain(self, health: &str) -> bool {
        match (self.is_unreported, self.fails) {
            (true, _) => health == "unknown",
            (false, true) => health == "failing",
            (false, false) => health == "healthy",
        }
    }
}

/// The rule, as the manual states it.
fn expected(all: &[Faults]) -> Vec<usize> {
    let in_service = || (0..all.len()).filter(|at| !all[*at].is_drained && !all[*at].is_pinned);
    let healthy =
        Vec::from_iter(in_service().filter(|at| !all[*at].fails && !all[*at].is_unreported));
    match healthy.is_empty() {
        true => in_service().filter(|at| all[*at].may_serve).collect(),
        false => healthy,
    }
}

/// Begins or ends one fault.
async fn turn(fleet: &mut Fleet, peer: usize, faults: &mut Faults, kind: u64) {
    match kind {
        0 => {
            faults.fails ^= true;
            fleet.backends[peer].set_ready(!faults.fails);
        }
        1 => {
            faults.is_drained ^= true;
            let verb = if faults.is_drained {
                "maintenance"
            } else {
                "activate"
            };
            fleet
                .cluster
                .tenure(&format!("node {verb} db-{peer}"))
                .await;
        }
        2 => {
            faults.is_pinned ^= true;
            let words = match faults.is_pinned {
                true => format!("node pin db-{peer} down --reason test"),
                false => format!("node unpin db-{peer}"),
            };
            fleet.cluster.tenure(&words).await;
        }
        _ => {
            faults.is_unreported ^= true;
            faults.may_serve = faults.is_unreported && kind == 3 && !faults.fails;
            match (faults.is_unreported, kind) {
                (true, 3) => fleet.agents[peer].1.kill().expect("it ends"),
                (is_removed, _) => fleet.restart_agent(peer, !is_removed),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs dig"]
async fn all_interfaces_agree_within_a_second_under_random_faults() {
    let mut fleet = Fleet::start(PEERS, 0).await;
    let interfaces = Interfaces::open(&fleet).await;
    let (mut dice, mut faults) = (Dice::new(112), [Faults::default(); PEERS]);
    interfaces
        .agree_on(&fleet, &fleet.ports(0..PEERS), "the start")
        .await;
    let mut longest = Duration::ZERO;
    for _ in 0..24 {
        let (peer, kind) = (dice.below(PEERS as u64) as usize, dice.below(5));
        turn(&mut fleet, peer, &mut faults[peer], kind).await;
        let (wanted, what) = (fleet.ports(expected(&faults)), format!("{faults:?}"));
        let is_known = async || {
            let service = json(fleet.cluster.apis()[0], "/v1/services/web").await;
            let taking = ports_in(&service["instances"], "/endpoint", |one| {
                one["takes_requests"] == true
            });
            let has_health = |at: usize| {
                let alike = ports_in(&service["instances"], "/endpoint", |one| {
                    faults[at].explain(one["health"].as_str().unwrap_or_default())
                });
                alike.is_superset(&fleet.ports([at]))
            };
            (taking == wanted && (0..PEERS).all(has_health)).then_some(())
        };
        WAIT.eventually(&what, is_known).await;
        let known_at = Instant::now();
        interfaces.agree_on(&fleet, &wanted, &what).await;
        longest = longest.max(known_at.elapsed());
    }
    assert!(longest < Duration::from_secs(1), "{longest:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs dig"]
async fn no_route_is_empty_whatever_is_done_to_the_agents() {
    let mut fleet = Fleet::start(3, 0).await;
    let (interfaces, all) = (Interfaces::open(&fleet).await, fleet.ports(0..3));
    interfaces.agree_on(&fleet, &all, "the start").await;
    for (act, status) in [
        ("restart", "3 of 3 peers"),
        ("stop", "0 of 3 peers"),
        ("restart", "3 of 3 peers"),
        ("kill", "0 of 3 peers"),
        ("restart", "3 of 3 peers"),
    ] {
        for peer in 0..3 {
            match act {
                "stop" => fleet.agents[peer].1.terminate().expect("a signal"),
                "kill" => fleet.agents[peer].1.kill().expect("it ends"),
                _ => fleet.restart_agent(peer, true),
            }
        }
        let until = Instant::now() + Duration::from_secs(4);
        while Instant::now() < until {
            for (interface, ports) in interfaces.answers(&fleet).await {
                // The nodes are read one after the other, so that answer is of no single moment.
                let is_empty = ports.is_empty() && interface != "each node's record";
                assert!(
                    !is_empty && !ports.contains(&0),
                    "{interface} after {act}: {ports:?}"
                );
            }
        }
        status_says(&fleet.cluster, status).await;
        interfaces.agree_on(&fleet, &all, act).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs dig"]
async fn a_peer_that_was_removed_or_last_failed_is_no_last_resort() {
    let mut fleet = Fleet::start(4, 0).await;
    let interfaces = Interfaces::open(&fleet).await;
    status_says(&fleet.cluster, "4 of 4 peers").await;
    fleet.restart_agent(0, false);
    status_says(&fleet.cluster, "no longer reports web").await;
    fleet.backends[1].set_ready(false);
    status_says(&fleet.cluster, "2 of 4 peers").await;
    for peer in [1, 2] {
        fleet.agents[peer].1.kill().expect("it ends");
    }
    status_says(&fleet.cluster, "1 of 4 peers").await;
    fleet.backends[3].set_ready(false);
    status_says(&fleet.cluster, "0 of 4 peers").await;
    let last_resort = fleet.ports([2]);
    interfaces.agree_on(&fleet, &last_resort, "the end").await;
}
