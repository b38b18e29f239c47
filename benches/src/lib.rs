//! Code that the benches share: child processes that never outlive the bench, closed-loop load with
//! latency histograms, and the conditions of a measurement.

pub mod conditions;
pub mod group;
pub mod load;
pub mod mariadb;
pub mod postgres;
pub mod report;
pub mod run;
pub mod summary;
pub mod usage;

pub use testkit::{ports, process};
