//! Metrics, alerts, traces and hooks of real servers and agents.

mod files;
mod hooks;
mod metrics;
mod receiver;
mod scrape;
mod trials;
