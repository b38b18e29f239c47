//! The server process of Tenure: consensus over the network, and the API on top of it.
//!
//! Start with [`Server::start`]. The API handlers use [`Consensus`].
//!
//! Large public calls return boxed futures. Rust compiles an `async fn` in each program that awaits
//! it, with all that it calls. Each program would compile the whole server again, openraft
//! included.

mod access;
mod api;
mod caller;
mod clock;
mod config;
mod consensus;
mod control;
mod error;
mod formation;
mod hooks;
mod hub;
mod meters;
mod own_settings;
mod permit;
mod ports;
mod process;
mod raft;
mod recovery;
mod session;
mod spans;
pub mod waiting_room;

pub use access::new_ca;
pub use api::http::{HttpCaller, Web};
pub use config::{ServerConfig, ServerConfigError};
pub use consensus::{Consensus, GroupStatus, PeerStatus, ServerRole};
pub use error::{MembershipError, Peer, ProposeError, ReadError};
pub use process::{Running, Server, StartError};
pub use recovery::survey::{NodeAnswer, Survey};
pub use recovery::{Authenticity, KeySource, RestorePlan, sealing::authenticate_backup};
pub use recovery::{call::CallError, quorum::ServerAnswer};
pub use tenure_host::secret::passphrase;
pub use tenure_storage::{Backup, Label, NewBackup, set_aside};

/// Tries to open and read the state's image in `directory`. A damaged image may crash the process,
/// so run this in a separate one: see [`ServerConfig::with_probe`].
///
/// # Errors
/// A sentence that says what is damaged and what to do. A retry cannot help.
pub fn probe_image(directory: &std::path::Path) -> Result<(), String> {
    tenure_storage::probe_image(directory).map_err(|error| error.to_string())
}

/// The result of a gRPC call.
type Reply<T> = Result<tonic::Response<T>, tonic::Status>;
