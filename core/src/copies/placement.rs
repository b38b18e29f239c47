//! Computes where the copies of an item belong. This is a pure function of its name, the nodes,
//! their zones and their weights.
//!
//! The method is rendezvous hashing (Thaler and Ravishankar, 1998). Every node draws a number for
//! every item, and the smallest draws win. A new node takes its share from all others, and no other
//! copy moves. A node that leaves gives its share to all others.
//!
//! Weights use the logarithmic method (Schindelhauer and Schomaker, "Weighted distributed hash
//! tables", SPAA 2005; `straw2` of Ceph's CRUSH). With `u` uniform in (0, 1], `-log2(u) / weight`
//! is exponentially distributed, with a rate in proportion to the weight. So the chance of a node
//! to have the smallest draw is in proportion to its weight. The logarithm is a table of
//! fixed-point numbers, so every server computes the same.
//!
//! Each copy goes to a zone that has the fewest of the item's copies so far. So the copies are in
//! distinct zones while there are enough of them. Then a node that joins or leaves changes at most
//! one copy of an item: the choice is the greedy basis of a partition matroid.

use crate::values::{NodeId, Zone};
use std::collections::BTreeMap;

/// The number of intervals in the logarithm table, which covers the range from 1 to 2.
const STEPS: usize = 256;
/// Fractional bits of a logarithm.
const POINT: u32 = 40;

/// `log2(1 + i / 256)` with 40 fractional bits, by repeated squaring.
const LOG2: [u64; STEPS + 1] = {
    let mut table = [0_u64; STEPS + 1];
    let mut i = 0;
    while i < STEPS {
        let mut x = ((STEPS + i) as u128) << 54;
        let mut bit = 0;
        while bit < POINT {
            x = x.wrapping_mul(x) >> 62;
            table[i] <<= 1;
            if x >> 63 == 1 {
                x >>= 1;
                table[i] |= 1;
            }
            bit += 1;
        }
        i += 1;
    }
    table[STEPS] = 1 << POINT;
    table
};

/// `-log2(u)` for `u = x / 2^64`, with 40 fractional bits. Between the steps of the table it is
/// linear.
///
/// The result never grows with `x`. So nodes of equal weight get equal shares, whatever the error
/// is. The error is below 0.2 % for the draws that decide.
fn minus_log2(x: u64) -> u64 {
    let x = x.max(1);
    let zeros = x.leading_zeros();
    let mantissa = x.wrapping_shl(zeros) & (u64::MAX >> 1);
    let step = usize::try_from(mantissa >> 55).unwrap_or_default();
    let within = (mantissa >> 25) & ((1 << 30) - 1);
    let (low, high) = (LOG2[step], LOG2[step.saturating_add(1)]);
    let part = high.saturating_sub(low).saturating_mul(within) >> 30;
    let fraction = low.saturating_add(part);
    let whole = u64::from(zeros.saturating_add(1)) << POINT;
    whole.saturating_sub(fraction)
}

/// The finaliser of SplitMix64 (Steele, Lea, Flood; OOPSLA 2014).
fn mix(x: u64) -> u64 {
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// The hash of an item's name for the draws: FNV-1a over its bytes, then mixed. Servers of
/// different versions must compute the same hash.
#[must_use]
pub fn key_of(name: &[u8]) -> u64 {
    let byte = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    mix(name.iter().fold(0xcbf2_9ce4_8422_2325, byte))
}

fn salt_of(node: NodeId) -> u64 {
    mix(node.0.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn draw_salted(key: u64, salt: u64, weight: u32) -> u64 {
    let drawn = minus_log2(mix(key ^ salt)) << 16;
    drawn.checked_div(weight.into()).unwrap_or(u64::MAX)
}

/// The number that a node draws for an item. The nodes with the smallest draws get the copies. A
/// node of weight 0 draws the largest number.
#[must_use]
pub fn draw(key: u64, node: NodeId, weight: u32) -> u64 {
    draw_salted(key, salt_of(node), weight)
}

#[derive(Debug, Clone)]
struct Candidate {
    node: NodeId,
    salt: u64,
    weight: u32,
    zone: usize,
    draw: u64,
}

/// The nodes that may get copies, prepared for many items.
#[derive(Debug, Clone)]
pub struct Chooser {
    candidates: Vec<Candidate>,
    in_zone: Vec<u32>,
    spread: bool,
}

impl Chooser {
    /// Prepares the nodes, each with its zone and weight. Nodes without a zone share one. With
    /// `spread`, copies go to distinct zones.
    #[must_use]
    pub fn new<'a>(
        nodes: impl Iterator<Item = (NodeId, Option<&'a Zone>, u32)>,
        spread: bool,
    ) -> Self {
        let mut zones: BTreeMap<Option<&Zone>, usize> = BTreeMap::new();
        let mut candidates: Vec<Candidate> = Vec::new();
        for (node, zone, weight) in nodes {
            let next = zones.len();
            let zone = *zones.entry(zone).or_insert(next);
            let salt = salt_of(node);
            candidates.push(Candidate {
                node,
                salt,
                weight,
                zone,
                draw: 0,
            });
        }
        candidates.sort_unstable_by_key(|candidate| candidate.node);
        candidates.dedup_by_key(|candidate| candidate.node);
        let in_zone = vec![0; zones.len()];
        Self {
            candidates,
            in_zone,
            spread,
        }
    }

    /// Chooses up to `count` nodes for an item, the best first. `may` says which nodes can take a
    /// copy. The nodes in `stored` keep their copies: they are not chosen, and their zones are
    /// avoided. The result is shorter if too few nodes can take a copy.
    pub fn choose(
        &mut self,
        key: u64,
        count: usize,
        stored: &[NodeId],
        may: impl Fn(NodeId) -> bool,
    ) -> Vec<NodeId> {
        let Self {
            candidates,
            in_zone,
            spread,
        } = self;
        in_zone.fill(0);
        for candidate in candidates.iter_mut() {
            if stored.contains(&candidate.node) {
                in_zone[candidate.zone] = in_zone[candidate.zone].saturating_add(1);
                candidate.draw = u64::MAX;
            } else if may(candidate.node) {
                candidate.draw = draw_salted(key, candidate.salt, candidate.weight);
            } else {
                candidate.draw = u64::MAX;
            }
        }
        let mut chosen = Vec::with_capacity(count.min(candidates.len()));
        while chosen.len() < count {
            let order = |at: &usize| {
                let candidate = &candidates[*at];
                let crowd = if *spread { in_zone[candidate.zone] } else { 0 };
                (crowd, candidate.draw, candidate.node)
            };
            let free = (0..candidates.len()).filter(|at| candidates[*at].draw < u64::MAX);
            let Some(best) = free.min_by_key(order) else {
                break;
            };
            let candidate = &mut candidates[best];
            chosen.push(candidate.node);
            candidate.draw = u64::MAX;
            in_zone[candidate.zone] = in_zone[candidate.zone].saturating_add(1);
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logarithm_is_right_at_powers_of_two_and_never_grows() {
        for power in 0..64_u32 {
            let expected = u64::from(64 - power) << POINT;
            assert_eq!(minus_log2(1 << power), expected, "2^{power}");
        }
        assert!(minus_log2(u64::MAX) < 1 << 12);
        // log2(1.5) = 0.584962500721156 (2^40 of it: 643173071355).
        let half = minus_log2(3 << 62);
        assert!(
            (1_u64 << POINT).abs_diff(half + 643_173_071_355) < 1 << 4,
            "{half}"
        );
        let mut last = u64::MAX;
        for x in (0..1_u64 << 20).map(|x| x << 44) {
            assert!(minus_log2(x) <= last, "at {x}");
            last = minus_log2(x);
        }
    }

    #[test]
    fn the_same_names_go_to_the_same_places_for_ever() {
        let zones: Vec<Zone> = ["a", "b", "c"]
            .iter()
            .map(|z| Zone::new(z).unwrap())
            .collect();
        let nodes = (1..=6_u64).map(|n| (NodeId(n), zones.get((n % 3) as usize), 100));
        let mut chooser = Chooser::new(nodes, true);
        let places: Vec<Vec<u64>> = ["x", "repo/1", "repo/2", "é"]
            .iter()
            .map(|name| {
                let chosen = chooser.choose(key_of(name.as_bytes()), 3, &[], |_| true);
                chosen.iter().map(|node| node.0).collect()
            })
            .collect();
        assert_eq!(places, PLACES);
    }

    /// The expected nodes of the test's items. If a change alters them, it moves copies in every
    /// existing cluster.
    const PLACES: [[u64; 3]; 4] = [[5, 4, 6], [2, 1, 6], [2, 4, 6], [3, 2, 1]];
}
