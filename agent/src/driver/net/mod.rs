//! Reaches an instance: its address, its host name, and why a connection has failed.

mod address;
mod dns;
mod error;
mod prefetch;

pub use address::{Address, endpoint_of, host_and_port, unconnected};
pub(crate) use address::{connect, knock};
pub(super) use dns::by_address;
pub use error::{ConnectionError, Denial};
pub(crate) use prefetch::prefetch_addresses;
