//! Converts between wire messages and the core's types, one file per area.

mod assignment;
mod automation;
mod cluster;
mod command_from_wire;
mod command_to_wire;
#[cfg(feature = "tls")]
mod credentials;
mod field;
mod grant;
mod heartbeat;
mod instance;
mod instance_facts;
mod node;
mod operate;
mod orders;
mod outcome;
mod position;
mod reason;
mod receipt;
mod record;
mod self_tests;
mod service;
mod status;
mod summary;
mod topology;
mod vouching;

#[cfg(test)]
mod tests;
