//! Runs seeds on all cores. Each seed has its own world, so the result does not depend on the
//! number of threads.

use super::number;
use std::{
    collections::BTreeMap,
    num::NonZero,
    sync::{Mutex, PoisonError},
    thread,
};

/// How many seeds run at a time.
pub fn threads() -> usize {
    let cores = || thread::available_parallelism().map_or(1, NonZero::get);
    number("TENURE_FAULTS_THREADS").map_or_else(cores, |threads| threads.max(1) as usize)
}

/// The result of one run or of many.
pub trait Sum: Default + Send {
    /// Adds the result of other runs.
    fn join(&mut self, other: Self);
}

/// What the threads share.
struct Shared<T, F> {
    seeds: Box<dyn Iterator<Item = u64> + Send>,
    sum: T,
    /// The findings, by the index of their seed.
    found: BTreeMap<u64, F>,
    begun: u64,
}

/// Runs every seed. After a finding no new seed starts, but running seeds finish. So the returned
/// finding is the first in seed order, with any number of threads.
pub fn all<T: Sum, F: Send>(
    seeds: Box<dyn Iterator<Item = u64> + Send>,
    threads: usize,
    one: &(dyn Fn(u64) -> Result<T, F> + Sync),
) -> (T, Option<F>) {
    let shared = Mutex::new(Shared {
        seeds,
        sum: T::default(),
        found: BTreeMap::new(),
        begun: 0,
    });
    let locked = || shared.lock().unwrap_or_else(PoisonError::into_inner);
    let next = || {
        let mut shared = locked();
        if !shared.found.is_empty() {
            return None;
        }
        shared.begun += 1;
        Some((shared.begun, shared.seeds.next()?))
    };
    let work = || {
        while let Some((place, seed)) = next() {
            let came = one(seed);
            let mut shared = locked();
            match came {
                Ok(sum) => shared.sum.join(sum),
                Err(finding) => drop(shared.found.insert(place, finding)),
            }
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads {
            scope.spawn(work);
        }
        work();
    });
    let shared = shared.into_inner().unwrap_or_else(PoisonError::into_inner);
    (shared.sum, shared.found.into_values().next())
}

impl Sum for u64 {
    fn join(&mut self, other: u64) {
        *self += other;
    }
}

#[test]
fn the_first_finding_is_the_same_with_any_number_of_threads() {
    let one = |seed: u64| match seed {
        17 => {
            // Seed 17 yields, so that seeds 18 to 20 can fail before it does.
            (0..10).for_each(|_| thread::yield_now());
            Err(seed)
        }
        18..=20 => Err(seed),
        _ => Ok(1_u64),
    };
    for threads in 1..=4 {
        let (runs, found) = all(Box::new(1..100), threads, &one);
        assert_eq!((found, runs), (Some(17), 16), "{threads} threads");
        let (runs, found) = all(Box::new(30..100), threads, &one);
        assert_eq!((found, runs), (None, 70), "{threads} threads");
    }
}
