//! Helps to test a program that uses [`tenure_client`]. Add this crate to your
//! `[dev-dependencies]`.
//!
//! - [`TestCluster`] runs a real Tenure server inside the test's process.
//! - [`StoreHarness`] drives your [`Store`](tenure_client::Store) through goals and fences, without
//!   any cluster.
//! - [`check_store`] checks the rules that a store must follow on its own.

mod cluster;
mod conformance;
mod harness;

pub use cluster::{TestCluster, TestClusterError};
pub use conformance::{ConformanceError, check_store};
pub use harness::StoreHarness;
