//! Real `mariadbd` processes under this build's agents and servers. Each test injects a fault,
//! checks the decision, and checks that no commit is lost.
//!
//! Each fault occurs once or twice, or `TENURE_STORE_ROUNDS` times, always from a healthy state.
#![allow(
    clippy::print_stdout,
    reason = "each test prints its results, and the runner shows them on a failure"
)]

mod adopt;
mod alone;
mod barriers;
mod deployment;
mod differences;
mod elsewhere;
mod full_copies;
mod hands;
mod interrupted;
mod log_faults;
mod looks;
mod missing_tables;
mod operators;
mod proxied;
mod purged;
mod reconnects;
mod recoveries;
mod releases;
mod replicas;
mod restarts;
mod restraint;
mod returns;
mod sameness;
mod secured;
mod sessions;
mod settings;
mod setup;
mod stuck;
mod switching;
mod table;
mod transactions;
mod weakened;
