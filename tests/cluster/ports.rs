//! The Sentinel protocol, DNS and Envoy's endpoint discovery, with real clients.

mod anonymous_clients;
mod clients;
mod dns;
mod envoy;
mod golden;
pub(crate) mod rig;
