//! Random faults, one run per seed. Each run checks for two primaries, lost acknowledged writes and
//! silent gaps in watches. After the faults, everything must recover.
//!
//! `cargo xtask simulate` sets these environment variables:
//!
//! | variable | meaning |
//! |---|---|
//! | `TENURE_FAULTS_SEED`, `TENURE_FAULTS_SEEDS` | the first seed, and the number of seeds |
//! | `TENURE_FAULTS_MINUTES` | starts new seeds for this long instead |
//! | `TENURE_FAULTS` | the number of faults in a run |
//! | `TENURE_FAULTS_STEPS` | keeps only these faults (`3,7,9`) |
//! | `TENURE_FAULTS_TRACE` | shows this range of steps (`3..9`) |
//! | `TENURE_FAULTS_SHRINK` | shortens the list of faults after a failure |
//! | `TENURE_FAULTS_THREADS` | how many seeds run at a time; the default is one per core |

mod aimed;
pub mod at_once;
mod big;
mod guards;
mod kinds;
mod plan;
mod run;
mod setting;
mod shrink;
mod stalls;
mod tally;
mod timed;

use crate::{
    store::Flavor,
    world::{MakeDriver, Outages},
};
use plan::Plan;
pub use run::words;
use run::{Finding, Trace, run};
use setting::setting;
use std::{
    cell::Cell,
    io::{self, Write as _},
    panic,
    sync::Once,
    time::{Duration, Instant},
};
use tally::Tally;

/// The number of seeds that `cargo test` tries, from 1 on.
const FIXED: u64 = 24;
const FAULTS: u64 = 20;
/// With at least this many runs, every event in `SOMETIMES` must occur.
const ENOUGH: u64 = 200;

fn text(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

pub fn number(name: &str) -> Option<u64> {
    let number = |text: String| text.parse().expect("a number");
    text(name).map(number)
}

fn plan(seed: u64) -> Plan {
    let faults = number("TENURE_FAULTS").unwrap_or(FAULTS);
    let nodes = setting(seed).zones.len() as u64;
    let plan = Plan::new(seed, faults, nodes);
    match text("TENURE_FAULTS_STEPS") {
        None => plan,
        Some(kept) => {
            let kept: Vec<u64> = kept
                .split(',')
                .filter_map(|step| step.parse().ok())
                .collect();
            plan.only(&kept)
        }
    }
}

fn trace() -> Trace {
    let text = text("TENURE_FAULTS_TRACE")?;
    let (from, to) = text.split_once("..").expect("FROM..TO");
    let number = |text: &str, default| text.parse().unwrap_or(default);
    Some(number(from, 0)..=number(to, u64::MAX))
}

/// Silences panics on this thread: they are findings, reported once at the end. Other tests in the
/// process still print their panics.
pub fn keep_quiet<T>(run: impl FnOnce() -> T) -> T {
    thread_local!(static QUIET: Cell<bool> = const { Cell::new(false) });
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let loud = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !QUIET.get() {
                loud(info);
            }
        }));
    });
    QUIET.set(true);
    let done = run();
    QUIET.set(false);
    done
}

/// The failure message: the finding, and the command that replays it.
fn report(plan: &Plan, finding: &Finding) -> String {
    let (plan, finding) = match text("TENURE_FAULTS_SHRINK") {
        Some(_) => shrunk(plan, finding),
        None => (plan.clone(), finding.clone()),
    };
    let numbers: Vec<String> = plan.numbers().iter().map(u64::to_string).collect();
    let faults = number("TENURE_FAULTS").unwrap_or(FAULTS);
    let store = plan
        .real
        .map(|store| format!(" --store {}", store.name))
        .unwrap_or_default();
    // Run the plan again and record notes for the failure message.
    let again = run(&plan, &None, true, &mut Tally::default());
    let picture = again.err().unwrap_or(finding.clone()).picture;
    format!(
        "{picture}\nseed {}, step {}: {}\n{} faults:\n  {}\nto replay: cargo xtask simulate{store} --seed {} \
         --faults {faults} --steps {} --trace\n",
        plan.seed,
        finding.step,
        finding.what,
        numbers.len(),
        plan.steps
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join("\n  "),
        plan.seed,
        numbers.join(","),
    )
}

fn shrunk(plan: &Plan, finding: &Finding) -> (Plan, Finding) {
    let tries = |kept: &[u64]| run(&plan.only(kept), &None, false, &mut Tally::default());
    let kept = shrink::shortest(&plan.numbers(), |kept| tries(kept).is_err());
    let found = tries(&kept).err();
    (plan.only(&kept), found.unwrap_or_else(|| finding.clone()))
}

pub type Seeds = Box<dyn Iterator<Item = u64> + Send>;

/// The seeds to run. They are fixed, unless `cargo xtask simulate` names a first one.
pub fn seeds() -> Seeds {
    let first = number("TENURE_FAULTS_SEED").unwrap_or(1);
    match number("TENURE_FAULTS_MINUTES") {
        Some(minutes) => {
            let until = Instant::now() + Duration::from_secs(60 * minutes);
            Box::new((first..).take_while(move |_| Instant::now() < until))
        }
        None => Box::new(first..first + number("TENURE_FAULTS_SEEDS").unwrap_or(FIXED)),
    }
}

/// Runs one seed.
fn one(seed: u64, real: Option<RealPlan>) -> Result<Tally, Box<(Plan, Finding)>> {
    let mut plan = plan(seed);
    plan.real = real;
    let mut tally = Tally::default();
    tally.faults += plan.steps.len() as u64;
    match run(&plan, &trace(), false, &mut tally) {
        Ok(()) => Ok(tally),
        Err(finding) => Err(Box::new((plan, finding))),
    }
}

/// Runs seeds until one fails, and reports the first failure in seed order.
fn all(seeds: Seeds, real: Option<RealPlan>) -> Result<Tally, String> {
    // The traces of two seeds must not interleave.
    let threads = if trace().is_some() {
        1
    } else {
        at_once::threads()
    };
    let (tally, found) = at_once::all(seeds, threads, &|seed| keep_quiet(|| one(seed, real)));
    match found {
        None => Ok(tally),
        Some(found) => Err(keep_quiet(|| report(&found.0, &found.1))),
    }
}

/// A store's real plan, for the seeds whose worlds imitate that store.
#[derive(Debug, Clone, Copy)]
pub struct RealPlan {
    pub flavor: Flavor,
    pub driver: MakeDriver,
    /// The name of the store for `cargo xtask simulate --store`.
    pub name: &'static str,
    /// The kinds of step that must be taken in a long run, as the first word of their `Debug` form.
    pub steps: &'static [&'static str],
    /// The kinds of observation that only this store gives, one on each line. They must occur too.
    pub shapes: &'static str,
}

/// The seeds that follow those of `cargo test`. With them every event must occur.
pub fn further_seeds() -> Seeds {
    Box::new(FIXED + 1..=ENOUGH + FIXED)
}

/// Runs the seeds, and panics at the first broken promise. Without a real plan, each store applies
/// a goal in one step. Returns the outages that the naive oracle has counted.
pub fn check(mut seeds: Seeds, real: Option<RealPlan>) -> Outages {
    if let Some(real) = real {
        seeds = Box::new(seeds.filter(move |seed| setting::stores(*seed).0 == real.flavor));
    }
    let began = Instant::now();
    let tally = match all(seeds, real) {
        Ok(tally) => tally,
        Err(report) => panic!("{report}"),
    };
    for (what, times) in &tally.happened {
        println!("{times:9} {what}");
    }
    println!("{}", tally.figures(began.elapsed()));
    let missing = match real {
        None if tally.runs >= ENOUGH => tally.missing(),
        Some(real) if tally.runs >= ENOUGH / 4 => tally.missing_of(real),
        None | Some(_) => Vec::new(),
    };
    assert!(
        missing.is_empty(),
        "never happened, so not tested: {missing:?}"
    );
    // `cargo test` hides what a test that passes has printed with `println!`.
    let stores = real.map_or("the model", |real| real.name);
    let line = format!("{} seeds on {stores}: {}\n", tally.runs, tally.outages);
    io::stdout()
        .write_all(line.as_bytes())
        .expect("the output is open");
    tally.outages
}

/// Runs lists of faults that once broke a promise, and panics if one does so again. A seed would
/// draw other faults after each change of their table.
///
/// Each list is a paragraph: comments after `#`, `seed N` for the world, and the faults as a
/// failure prints them.
pub fn replay(lists: &str, real: Option<RealPlan>) {
    for list in lists.trim().split("\n\n") {
        let mut lines = list.lines().filter(|line| !line.starts_with('#'));
        let seed = lines
            .next()
            .and_then(|line| line.strip_prefix("seed ")?.parse().ok());
        let step = |line| plan::Step::parse(line).unwrap_or_else(|| panic!("no fault: {line}"));
        let plan = Plan {
            seed: seed.unwrap_or_else(|| panic!("no seed in:\n{list}")),
            steps: lines.map(step).collect(),
            real,
        };
        if let Err(finding) = keep_quiet(|| run(&plan, &trace(), true, &mut Tally::default())) {
            panic!(
                "{}\n{list}\nstep {}: {}",
                finding.picture, finding.step, finding.what
            );
        }
    }
}

/// Whether the environment leaves the seeds and their faults as they are fixed in the tests.
/// `cargo xtask verify planted` does not, so that a bug is never found by a mere change of figures.
pub fn is_fixed_run() -> bool {
    let mut names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    !names.any(|name| name.starts_with("TENURE_FAULTS") && name != "TENURE_FAULTS_THREADS")
}
