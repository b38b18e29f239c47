//! Reaches an instance: its address, its host name, and why a connection has failed.

mod address;
mod dns;
mod endpoint;
mod error;
mod nodes;
mod owner;
mod prefetch;

pub use address::knock;
pub use address::{Address, unconnected};
pub(super) use dns::by_address;
pub use endpoint::{endpoint_of, host_and_port};
pub use error::{ConnectionError, Denial};
pub use nodes::{NodeListener, connect_to_node};
pub use owner::PortOwner;
pub(crate) use prefetch::prefetch_addresses;
