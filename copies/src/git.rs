//! Repositories: their refs, the calls of `git`, and the protocol of a push.

mod program;
mod protocol;
mod refs;

pub(crate) use program::*;
pub(crate) use protocol::serve_http;
pub use protocol::{ProtocolVersion, serve_ssh};
pub(crate) use refs::{Change, Push, Refs, ZERO};
