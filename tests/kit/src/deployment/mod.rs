//! A deployment: a [cluster](crate::cluster), and nodes with an agent each.

pub mod config;
pub mod example;
pub mod operator;
pub mod processes;
pub mod storage_nodes;

/// The number of servers.
pub const SERVERS: usize = 3;
/// The number of nodes.
pub const NODES: usize = 3;
