//! The wire protocol of Tenure: generated messages and services, and their conversion to and from
//! the core's types. Conversion validates, so every converted value is valid.
//!
//! From the wire, `TryFrom` consumes a message and refuses with a [`ParseError`] that names the
//! field. To the wire, `From` takes a reference. A value without a message gives [`NotOnWire`].
//!
//! The comments in `proto/proto` are the reference of the API. After a change there,
//! `cargo run -p tenure-generate` writes `src/generated` again.

pub mod calls;
mod codec;
mod convert;
pub mod copies;
mod error;
mod filter;
pub mod net;
pub mod refusal;

pub use error::{NotOnWire, ParseError};
pub use filter::{filter_to_wire, parse_filter};

/// The public API, `tenure.v1`.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod v1 {
    include!("generated/tenure.v1.rs");

    /// The descriptors, for gRPC reflection.
    pub const DESCRIPTORS: &[u8] = include_bytes!("generated/tenure.v1.fds.bin");
}

/// Between servers, `tenure.raft.v1`.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod raft {
    include!("generated/tenure.raft.v1.rs");
}
