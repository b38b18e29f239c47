//! A site: three servers, and three nodes with an agent and stores each.

pub mod config;
pub mod example;
pub mod holders;
pub mod in_process;
pub mod launcher;
pub mod operator;
pub mod processes;
pub mod secure;

/// The number of servers.
pub const SERVERS: usize = 3;
/// The number of nodes.
pub const NODES: usize = 3;
