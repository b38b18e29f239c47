//! PostgreSQL servers as child processes, and their clients.

pub mod config;
pub mod link;
pub mod server;
pub mod template;
pub mod writer;
