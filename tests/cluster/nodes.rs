//! Programs that are nodes: by the client library, by `tenure run`, and by the `command` driver.
#![allow(clippy::print_stdout, reason = "figures are read in the tests' output")]

mod library;
mod moves;
mod pages;
mod peers;
pub(crate) mod programs;
mod run_page;
mod singleton;
mod turnover;
mod warm;
mod wrapper;
