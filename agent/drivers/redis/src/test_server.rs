//! A real `redis-server` and a raw client, for the tests that need this crate's private items.
#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    reason = "these files belong to the tests in `tests/`"
)]

#[path = "../tests/client.rs"]
pub(crate) mod client;
#[path = "../tests/server.rs"]
pub(crate) mod server;
