//! Tests of the agent and its drivers.

mod config;
mod garbage;
mod peers;
mod scripts;
