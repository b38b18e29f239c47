//! The driver of Redis against real `redis-server` processes on loopback.
//!
//! Each test starts its own servers with their own ports and directories, and kills them by their
//! process ids.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod barriers;
mod client;
mod disks;
mod exits;
mod fenced;
mod fences;
mod keeps;
mod maintenance;
mod old_clients;
mod permits;
mod probes;
mod rejoins;
mod releases;
mod restarts;
mod returns;
mod roles;
mod secured;
mod server;
mod setup;
mod switches;
mod unseen;
