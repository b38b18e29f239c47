//! Tests of the core: a table for each area, planted violations, all short command sequences, and a
//! random walk.
//!
//! `TENURE_WALK_STEPS` sets the length of the walk, and `TENURE_WALK_SEED` repeats one walk. For
//! random faults, see `tests/simulations/world/src/faults/mod.rs`.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_macros,
    clippy::disallowed_types,
    clippy::print_stdout,
    reason = "the tests of the walk and of random faults read their length from the environment, look at the clock, and print what they saw"
)]

mod access;
mod assignments;
mod automation;
mod batch;
mod clients;
mod completeness;
mod copies;
mod deliveries;
mod eras;
mod exhaustive;
mod failover;
mod fixture;
mod instances;
mod invariants;
mod leaving;
mod members;
mod nodes;
mod pins;
mod plants;
mod promotions;
mod proofs;
mod reasons;
mod receipts;
mod retries;
mod routing;
mod servers;
mod services;
mod settings;
mod status;
mod steps;
mod summaries;
mod topology;
mod walk;
mod words;
