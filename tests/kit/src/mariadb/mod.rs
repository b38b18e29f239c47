//! MariaDB and MySQL servers as child processes, and their clients.

pub mod config;
pub mod dialect;
pub mod link;
pub mod page;
pub mod server;
pub mod template;
pub mod writer;
