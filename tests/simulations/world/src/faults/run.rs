//! One run: carries out a plan in the world of its seed, and checks everything after each step.

use super::{
    big,
    kinds::heal,
    plan::{Plan, befall},
    setting::{
        drift, has_log_stalls, has_policy_changes, has_restores, has_service_leases, heals_within,
        is_named_by_hand, items_heal_within, setting, stays_cut, vary_programs, vary_stores,
    },
    stalls,
    tally::Tally,
    timed,
};
use crate::world::World;
use std::{
    any::Any,
    ops::RangeInclusive,
    panic::{AssertUnwindSafe, catch_unwind},
};
use tenure_core::records::Mode;
use tenure_core::values::Millis;

/// A copy of the world is left to settle after one in this many steps. Each trial costs as much as
/// several steps.
const SETTLED_EVERY: u64 = 5;

/// A failed check of a run.
#[derive(Debug, Clone)]
pub struct Finding {
    /// The step after which a check failed. 0 is the start; one past the last step is the recovery.
    pub step: u64,
    pub what: String,
    /// A description of the world, for debugging.
    pub picture: String,
}

/// The range of steps that the trace shows.
pub type Trace = Option<RangeInclusive<u64>>;

/// Runs a plan, and checks the promises after each step.
pub fn run(plan: &Plan, trace: &Trace, noting: bool, tally: &mut Tally) -> Result<(), Finding> {
    let mut setup = setting(plan.seed);
    if let Some(real) = plan.real {
        setup.driver = real.driver;
    }
    let mut world = World::new(&setup);
    world.noting = noting || trace.is_some();
    let mut at = 0;
    let whole = {
        let mut act = || steps(&mut world, plan, trace, &mut at);
        catch_unwind(AssertUnwindSafe(&mut act))
    };
    let Err(panic) = whole else {
        tally.take(&world);
        return Ok(());
    };
    // The check may have failed in a copy of the world, which only the panic describes.
    let picture = match text_of(&*panic).split_once(World::DESCRIPTION) {
        Some((_, described)) => described.to_owned(),
        None => catch_unwind(AssertUnwindSafe(|| world.describe())).unwrap_or_default(),
    };
    Err(Finding {
        step: at,
        what: words(&*panic),
        picture,
    })
}

fn text_of(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or_default()
}

/// The first line of a panic message.
pub fn words(panic: &(dyn Any + Send)) -> String {
    let first = text_of(panic).lines().next();
    first.unwrap_or_default().chars().take(600).collect()
}

fn steps(world: &mut World, plan: &Plan, trace: &Trace, at: &mut u64) {
    world.dice = plan.dice(0);
    drift(world);
    vary_stores(world);
    vary_programs(world, plan.seed);
    if is_named_by_hand(plan.seed) {
        timed::named_as_it_begins(world);
    }
    let began = world.comes(heals_within(world), World::is_whole);
    assert!(began, "the primary never started to serve");
    if plan.seed.is_multiple_of(5) {
        world.set_lease(&world.services[0].clone(), Millis(400));
    }
    world.writing = true;
    let mut shown = world.notes.len();
    for step in &plan.steps {
        *at = step.number;
        world.dice = plan.dice(step.number);
        befall(world, step);
        if has_restores(plan.seed) {
            big::back_up_or_restore(world);
        }
        if has_service_leases(plan.seed) {
            big::change_service_lease(world);
        }
        if has_log_stalls(plan.seed) {
            stalls::sometimes(world);
        }
        if has_policy_changes(plan.seed) {
            big::change_mode(world);
        }
        world.count(step.kind().1);
        world.run(step.span);
        if (plan.seed + step.number).is_multiple_of(SETTLED_EVERY) {
            world.check_settled();
        }
        if trace.as_ref().is_some_and(|steps| steps.contains(at)) {
            println!("==> {step}");
            world.notes[shown..]
                .iter()
                .for_each(|note| println!("{note}"));
            println!("{}", world.picture());
        }
        shown = world.notes.len();
    }
    *at += 1;
    world.dice = plan.dice(u64::MAX);
    heal(world);
    comes_to_rest(world);
    if stays_cut(plan.seed) {
        timed::outlives_a_cut_that_stays(world);
    }
    if trace.is_some() {
        println!("==> the end");
        world.notes[shown..]
            .iter()
            .for_each(|note| println!("{note}"));
        println!("{}", world.picture());
    }
}

/// Checks that everything recovers in time after the faults. If completeness cannot be proven, an
/// operator must accept the loss first.
fn comes_to_rest(world: &mut World) {
    let (within, before) = (heals_within(world), world.sight());
    let whole = world.comes(within, World::is_whole)
        || (world.recover() && world.comes(within, World::is_whole));
    world.outages.add(&world.outage_since(before));
    // Only a best survivor can lose writes in these modes, and then the loss number says so.
    let strict = world.is_strict() && world.assignment().loss.0 == 0;
    if !whole {
        let any = world.mode() == Mode::ASYNCHRONOUS;
        assert!(
            !any,
            "not recovered within {within}, although any loss is allowed"
        );
        assert!(
            world.excuse().is_some(),
            "it could serve, but is not recovered within {within}: {:?}",
            world.blocked()
        );
        let lacks_proof =
            |world: &World| world.gap().is_some() || world.has_only_unfinished_copies();
        let says = world.comes(Millis(5_000), lacks_proof);
        assert!(says, "not recovered within {within}: {:?}", world.blocked());
        world.count("blocked at the end");
        if world.dice.percent(50) {
            world.reseed(world.primary());
        } else {
            world.set_mode(Mode::ASYNCHRONOUS);
        }
        let whole = world.comes(within, World::is_whole);
        assert!(
            whole,
            "not recovered within {within} though loss was accepted"
        );
    }
    world.items.at_rest = true;
    let within = items_heal_within(world);
    let whole_items = world.comes(within, World::items_are_whole);
    assert!(whole_items, "items are not repaired within {within}");
    world.run(Millis(300));
    if whole && strict {
        let lost = world.lost();
        assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    }
}
