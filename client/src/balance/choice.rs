//! Chooses a peer: draws two at random and takes the less loaded one.
//!
//! If every client chose the least loaded peer, all would send to the same peer at once. Two random
//! choices avoid that and spread the load nearly as evenly (Mitzenmacher, "The Power of Two Choices
//! in Randomized Load Balancing", 1996).

use super::{peer::Peer, peer_stats::PeerStats};
use std::{sync::Arc, time::Instant};
use tenure_core::values::Zone;

/// Chooses a peer; None when there is none. `draw` returns random numbers.
///
/// Peers in the caller's zone come first, unless all of them are ejected. If all peers are ejected,
/// this returns the one whose ejection ends first, because without a peer the request would
/// certainly fail.
pub(super) fn choose<'a>(
    peers: &'a [(Peer, Arc<PeerStats>)],
    zone: Option<&Zone>,
    now: Instant,
    draw: &mut impl FnMut() -> u64,
) -> Option<&'a (Peer, Arc<PeerStats>)> {
    let standing = |(_, stats): &&(Peer, Arc<PeerStats>)| stats.ejected_until(now).is_none();
    let usable: Vec<&(Peer, Arc<PeerStats>)> = peers.iter().filter(standing).collect();
    if usable.is_empty() {
        return peers
            .iter()
            .min_by_key(|(_, stats)| stats.ejected_until(now));
    }
    let near: Vec<&(Peer, Arc<PeerStats>)> = usable
        .iter()
        .copied()
        .filter(|(peer, _)| zone.is_some() && peer.zone.as_ref() == zone)
        .collect();
    two_choices(if near.is_empty() { &usable } else { &near }, draw)
}

fn two_choices<'a>(
    among: &[&'a (Peer, Arc<PeerStats>)],
    draw: &mut impl FnMut() -> u64,
) -> Option<&'a (Peer, Arc<PeerStats>)> {
    let first = by_weight(among, None, draw)?;
    let Some(second) = by_weight(among, Some(first), draw) else {
        return among.get(first).copied();
    };
    let (one, other) = (among.get(first)?, among.get(second)?);
    Some(if is_busier(one, other) { other } else { one })
}

/// Draws a peer at random, in proportion to the weights. Never draws the peer `taken`.
fn by_weight(
    among: &[&(Peer, Arc<PeerStats>)],
    taken: Option<usize>,
    draw: &mut impl FnMut() -> u64,
) -> Option<usize> {
    let weight = |at: usize, peer: &Peer| match taken == Some(at) {
        true => 0,
        false => u64::from(peer.weight),
    };
    let weights = || {
        among
            .iter()
            .enumerate()
            .map(|(at, candidate)| weight(at, &candidate.0))
    };
    let total: u64 = weights().sum();
    let mut left = draw().checked_rem(total)?;
    for (at, weight) in weights().enumerate() {
        match left.checked_sub(weight) {
            Some(rest) => left = rest,
            None => return Some(at),
        }
    }
    None
}

/// Whether the first peer is busier than the second, relative to their weights. The load of a peer
/// is the sum of this caller's open requests and the load that the peer reports.
fn is_busier(one: &(Peer, Arc<PeerStats>), other: &(Peer, Arc<PeerStats>)) -> bool {
    let burden = |(peer, stats): &(Peer, Arc<PeerStats>)| {
        u64::from(stats.in_flight()).saturating_add(u64::from(peer.load))
    };
    let scaled = |of: u64, by: &Peer| u128::from(of) * u128::from(by.weight.max(1));
    scaled(burden(one), &other.0) > scaled(burden(other), &one.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{backoff::Backoff, balance::peer_stats::Ejection};
    use std::{collections::BTreeMap, time::Duration};
    use tenure_core::values::{Endpoint, NodeId};

    fn peer(node: u64, zone: &str, load: u32, weight: u32) -> (Peer, Arc<PeerStats>) {
        let peer = Peer {
            node: NodeId(node),
            endpoint: Endpoint::new(&format!("10.0.0.{node}:80")).unwrap(),
            zone: Zone::new(zone).ok(),
            load,
            weight,
        };
        (peer, Arc::default())
    }

    /// Counts how often each peer was chosen, with a fixed seed. `blocker` keeps the requests open.
    fn chosen(
        peers: &[(Peer, Arc<PeerStats>)],
        zone: &str,
        times: u32,
        blocker: bool,
    ) -> BTreeMap<u64, u32> {
        let dice = Backoff::new(11);
        let mut counts = BTreeMap::new();
        let (zone, now) = (Zone::new(zone).ok(), Instant::now());
        for _ in 0..times {
            let choice = choose(peers, zone.as_ref(), now, &mut || dice.number());
            let (peer, stats) = choice.unwrap();
            *counts.entry(peer.node.0).or_default() += 1;
            if blocker {
                stats.begin();
            }
        }
        counts
    }

    #[test]
    fn an_empty_list_gives_no_peer_and_a_single_peer_is_always_chosen() {
        assert!(choose(&[], None, Instant::now(), &mut || 1).is_none());
        let one = [peer(1, "a", 90, 100)];
        assert_eq!(chosen(&one, "a", 10, false), [(1, 10)].into());
    }

    #[test]
    fn the_less_loaded_of_two_is_chosen() {
        let two = [peer(1, "a", 0, 100), peer(2, "a", 10, 100)];
        assert_eq!(chosen(&two, "a", 100, false), [(1, 100)].into());
        let busy = [peer(1, "a", 0, 100), peer(2, "a", 0, 100)];
        busy[0].1.begin();
        assert_eq!(chosen(&busy, "a", 100, false), [(2, 100)].into());
    }

    #[test]
    fn open_requests_are_balanced_by_weight() {
        let even: Vec<_> = (1..=4).map(|node| peer(node, "a", 0, 100)).collect();
        for count in chosen(&even, "a", 400, true).values() {
            assert!((95..=105).contains(count), "{count} of 400 on one of four");
        }
        let uneven = [peer(1, "a", 0, 300), peer(2, "a", 0, 100)];
        let counts = chosen(&uneven, "a", 400, true);
        assert!((298..=302).contains(&counts[&1]), "{counts:?}");
    }

    #[test]
    fn the_local_zone_comes_first_while_it_has_a_usable_peer() {
        let ejection = Ejection {
            failures: 1,
            first: Duration::from_secs(60),
            longest: Duration::from_secs(60),
        };
        let peers = [peer(1, "a", 90, 100), peer(2, "b", 0, 100)];
        assert_eq!(chosen(&peers, "a", 20, false), [(1, 20)].into());
        assert_eq!(chosen(&peers, "", 20, false), [(2, 20)].into(), "no zone");
        assert_eq!(chosen(&peers, "c", 20, false), [(2, 20)].into());
        peers[0].1.failed(Instant::now(), &ejection);
        assert_eq!(chosen(&peers, "a", 20, false), [(2, 20)].into());
        peers[1].1.failed(Instant::now(), &ejection);
        assert_eq!(
            chosen(&peers, "b", 20, false),
            [(1, 20)].into(),
            "all are ejected: the first to return"
        );
    }
}
