//! Random choices that a seed repeats, for all tests and simulations.
//!
//! A failure is repeated by its seed, which also chooses the world of a stored list of faults. So
//! the generator is a named algorithm, and each choice is derived from its numbers here: `rand` may
//! change its ranges in any new version.

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};

/// A sequence of choices that its seed determines.
#[derive(Clone, Debug)]
pub struct Dice(SplitMix64);

impl Dice {
    /// The sequence for `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed))
    }

    /// Any number.
    pub fn number(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number below `bound`, which must not be zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.number() % bound
    }

    /// An index into something of `length` entries, or `length` itself.
    pub fn up_to(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64 + 1)).expect("it is not above `length`")
    }

    /// True once in `bound` times.
    pub fn one_in(&mut self, bound: u64) -> bool {
        self.below(bound) == 0
    }

    /// True `chance` times in a hundred.
    pub fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    /// A random element, or None if there is none.
    pub fn pick<T>(&mut self, of: impl IntoIterator<Item = T>) -> Option<T> {
        let mut all: Vec<T> = of.into_iter().collect();
        let last = all.len().checked_sub(1)?;
        Some(all.swap_remove(self.up_to(last)))
    }

    /// Random bytes.
    pub fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.0.fill_bytes(&mut bytes);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers are those of the reference implementation, `splitmix64.c`.
    #[test]
    fn a_seed_gives_the_same_numbers_in_every_version() {
        let mut dice = Dice::new(0);
        assert_eq!(dice.number(), 0xe220_a839_7b1d_cdaf);
        assert_eq!(dice.number(), 0x6e78_9e6a_a1b9_65f4);
        assert_eq!(dice.number(), 0x06c4_5d18_8009_454f);
    }
}
