//! Tests of agents with their stores. Nearly all need a real database, so plain `cargo test` does
//! not compile them.
#![allow(missing_docs)]

mod agents;
mod aimed;
mod breakages;
mod mysql;
mod postgres;
mod redis;
#[expect(dead_code, reason = "these tests use only its virtual time")]
#[path = "../cluster/simulated/mod.rs"]
mod simulated;
mod stores;
