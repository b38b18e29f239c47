//! Tests that need several crates. The modules that start clusters are named in `.config/nextest.toml`.
#![allow(missing_docs)]

mod access;
mod agents;
mod bad_input;
mod calls;
mod chaos;
mod client_surface;
mod copies;
mod dependencies;
mod docs;
mod hygiene;
mod layering;
mod linearizable;
mod logs;
mod many_services;
mod membership;
mod monitoring;
mod mysql;
mod namespaces;
mod operator;
mod ports;
mod power_loss;
mod redis;
mod watches;
mod web;
