//! The model world: the core's controllers and agents run against a modelled log, network, clocks
//! and stores, and every promise is checked after each step.
//!
//! The tests of the core drive it with scenarios and with [random faults](faults). The crate of
//! each store runs the same faults with its real plan, through a [`Model`](world::model::Model)
//! of that store.
#![allow(
    missing_docs,
    clippy::print_stdout,
    reason = "this is test code, whose fields the tests set directly, and it prints what a run has seen"
)]

pub mod faults;
pub mod key;
pub mod store;
pub mod world;

pub use tenure_dice::Dice;
