//! A deployment: a [cluster](crate::cluster), and nodes with an agent each.

pub mod config;
pub mod example;
pub mod holders;
pub mod operator;
pub mod processes;

/// The number of servers.
pub const SERVERS: usize = 3;
/// The number of nodes.
pub const NODES: usize = 3;
