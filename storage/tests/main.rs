//! Tests of the log, the formats and the store.

mod common;
mod format;
mod log_crash;
mod log_damage;
mod log_garbage;
mod log_store;
mod store;
mod suite;
