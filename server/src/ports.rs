//! The optional ports: the Sentinel protocol, DNS and Consul's API.
//!
//! Anonymous clients may reach these ports. So the ports have their own threads and their own share
//! of the file descriptors, and cannot delay heartbeats or the API.

mod accept;
pub(crate) mod consul;
mod credentials;
pub(crate) mod dns;
pub(crate) mod sentinel;
