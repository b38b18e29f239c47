//! Tests that run the `tenure` binary as a user would.

mod demo;
mod exit_codes;
mod launch;
