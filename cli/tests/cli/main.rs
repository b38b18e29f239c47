//! Tests that run the `tenure` binary as a user would.

mod dev;
mod exit_codes;
mod failover;
mod launch;
