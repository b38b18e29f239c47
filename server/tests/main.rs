//! Tests of the server. Most start three servers in one process.
#![allow(missing_docs)]

mod cluster;
mod config;
mod copies;
mod duties;
mod failover;
mod garbage;
mod membership;
mod past;
mod sessions;
mod snapshot;
mod support;
