//! The pure domain of Tenure: the stored state, the commands that change it, and its invariants.
//!
//! Nothing here reads a clock, does IO, spawns, draws randomness or iterates in an unordered way.
//! So every server that applies the same entries ends in the same state, and a test can simulate
//! years in a second. Time, ids and randomness are arguments. The lints below and `clippy.toml`
//! beside this crate enforce this.
//!
//! Each directory is one subject, and uses only those above it in this table.
//!
//! | directory | subject |
//! |---|---|
//! | [`values`] | ids, names, text, time and positions |
//! | [`access`] | who is calling, with which keys and rights |
//! | [`records`] | what the state keeps of nodes, services and primaries |
//! | [`copies`] | the catalog of files and repositories, and the plans for their copies |
//! | [`state`] | the replicated state, its commands, and `apply` |
//! | [`recovery`] | how one log is chosen after a restore |
//! | [`failover`] | the leader's and the node's half of the protocol |
//! | [`health`] | findings, explanations, summaries, and all sentences |
#![deny(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::disallowed_macros,
    clippy::float_arithmetic,
    clippy::arithmetic_side_effects,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants,
    clippy::too_many_lines
)]

pub mod access;
pub mod copies;
pub mod failover;
pub mod health;
pub mod records;
pub mod recovery;
pub mod state;
pub mod values;
