//! The agent: the daemon that runs on each node.
//!
//! The agent joins its node to the cluster, and holds a session with every server. It observes each
//! of the node's instances through a [`driver`]. As the leader directs, it promotes instances,
//! fences them and makes them follow. It makes only one decision itself: it fences an instance
//! whose lease has expired. For that it needs no server.
//!
//! [`run`] runs the daemon. [`Launch`] starts an agent inside another program, which may provide
//! its own driver. That program handles signals itself, with [`Handle::leave`] and
//! [`Handle::stop`]. [`Proxies`] runs the node's proxies, normally in another process.

mod agent;
mod audit;
mod checks;
mod config;
pub mod control;
mod copies;
pub mod driver;
mod error;
mod join;
mod launch;
mod link;
mod proxy;
#[cfg(test)]
mod runner_tests;
mod state;
mod vouch;

pub use config::{AgentConfig, AgentConfigError, EMBEDDED, OnStop};
pub use error::Error;
pub use launch::{Handle, Launch, run};
pub use proxy::{Proxies, ProxyReport, ProxyRequest};
pub use state::StateError;
