//! Runs a test in virtual time: on one thread, with simulated clocks, a network in memory, and
//! simulated [processes](Process).
//!
//! The servers, clients and agents under test are the real ones, with real TLS and real files. But
//! time passes only while all of them wait, so an election takes as long as its computation, and a
//! busy machine cannot make a timeout expire.
//!
//! ```text
//! #[test]
//! fn a_crashed_leader_is_replaced() {
//!     tenure_virtual_time::run(async || {
//!         let mut cluster = Cluster::formed(3).await;
//!         ...
//!     });
//! }
//! ```
//!
//! The test and the processes take turns. In each round, one after the other runs for the same
//! short step of its own clock. So their clocks differ by at most one step, and a message takes at
//! most one step. The network has no faults. `tests/simulations/system` has those, on the same
//! [`clock`].
//!
//! [Random numbers](chance) follow the seed in `TENURE_VIRTUAL_SEED`, which is 1 by default. Only
//! keys and secrets do not. Tokio also counts the runtimes of the whole process when it seeds its
//! `select!`, so a run repeats exactly only in a process of its own, as under nextest.
//!
//! Code under test must not start a thread that it then waits for, except with tokio's
//! `spawn_blocking`, because the clocks would run on without that thread.

pub mod chance;
pub mod clock;
mod log;
mod network;
mod process;

use std::pin::pin;
use std::time::Duration;

pub use process::Process;
use tokio::time::timeout;

const SEED: &str = "TENURE_VIRTUAL_SEED";
/// The length of a round after one in which something was sent. It is the resolution of timers.
const BUSY_STEP: Duration = Duration::from_millis(1);
/// The length of a round while the network is quiet.
const QUIET_STEP: Duration = Duration::from_millis(10);
/// A test that waits for something that never happens fails after this much virtual time.
const TIME_LIMIT: Duration = Duration::from_secs(1_800);
/// Without optimisation, futures are large, and here those of all processes share one stack.
const STACK_BYTES: usize = 16 << 20;

/// Runs a test in virtual time, on a thread of its own. Other tests of the same program keep real
/// time and the real network.
///
/// # Panics
/// If the test panics, or has not ended after half an hour of virtual time.
pub fn run<T: Send>(test: impl AsyncFnOnce() -> T + Send) -> T {
    let name = std::thread::current().name().unwrap_or("test").to_owned();
    let thread = std::thread::Builder::new().name(name);
    std::thread::scope(|scope| {
        let thread = thread.stack_size(STACK_BYTES);
        let running = thread.spawn_scoped(scope, || run_on_this_thread(test));
        let ended = running.expect("a thread for the test").join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Whether the calling thread runs in virtual time.
#[must_use]
pub fn is_running() -> bool {
    clock::elapsed().is_some()
}

fn run_on_this_thread<T>(test: impl AsyncFnOnce() -> T) -> T {
    let seed = std::env::var(SEED).map_or(1, |seed| seed.parse().expect("the seed is a number"));
    eprintln!("virtual time: {SEED}={seed}");
    chance::begin(seed);
    clock::begin();
    tenure_storage::work::simulate();
    tenure_proto::net::simulate(Box::new(network::InMemory::default()));
    let _log = log::begin();
    let runtime = process::paused_runtime();
    let mut test = pin!(test());
    let (mut from, mut step) = (Duration::ZERO, BUSY_STEP);
    while from < TIME_LIMIT {
        if let Ok(result) = runtime.block_on(async { timeout(step, &mut test).await }) {
            return result;
        }
        let to = runtime.block_on(async { process::now() });
        process::run_all(from, to);
        clock::set_elapsed(to);
        from = to;
        step = if network::take_traffic() {
            BUSY_STEP
        } else {
            QUIET_STEP
        };
    }
    panic!("the test still waits after {TIME_LIMIT:?} of virtual time");
}

#[cfg(test)]
mod tests;
