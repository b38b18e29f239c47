//! Uses this crate as the tests of a user would.

#![allow(clippy::unwrap_used, reason = "a test fails by it")]

mod cluster;
mod store;
