//! Keeps the simulation's model as unkind as the real stores: each kind of observation that a real
//! store gives must be one that the model gives too.

use crate::Error;

/// The `--log` filter with which an agent logs each change of shape.
pub const LOG_FILTER: &str = "info,tenure_client::runner::instance=debug";

/// The shapes that the simulation must produce, one on each line. Only a store whose fence is a
/// restart gives those in the second file, so only the model of PostgreSQL must produce them.
const SIMULATED: &str = concat!(
    include_str!("../../simulations/world/shapes.txt"),
    include_str!("../../simulations/world/shapes-postgres.txt")
);

/// A new PostgreSQL cluster before it has a role. The model's servers all start as standbys, so
/// only the tests with real servers cover this shape.
const UNSIMULATED: &str = "running, healthy, writable, no data";

/// Checks the shapes in an agent's log.
///
/// # Errors
/// A store has given an observation that the model never gives.
pub fn check_log(log: &str) -> Result<(), Error> {
    let shape = |line| str::split_once(line, " shape=")?.1.split_once(" service=");
    let shapes = log.lines().filter_map(shape).map(|(shape, _)| shape);
    let mut unknown: Vec<&str> = shapes
        .filter(|shape| *shape != UNSIMULATED && !SIMULATED.lines().any(|line| line == *shape))
        .collect();
    unknown.sort_unstable();
    unknown.dedup();
    if unknown.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "a real store has given observations that the simulation lacks. Make tests/simulations/world/src/store.rs give them, and add \
         them to shapes.txt beside it:\n{}",
        unknown.join("\n")
    )))
}

#[test]
fn a_shape_that_the_simulation_lacks_is_an_error() {
    let line = |shape| format!("DEBUG the instance has changed shape={shape} service=db\n");
    assert!(check_log(&line("running, healthy, writable, known position")).is_ok());
    assert!(check_log(&line("exited, healthy, writable, no data")).is_err());
}
