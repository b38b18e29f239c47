//! What the drivers of Redis and MySQL share. Each driver adds its own commands.

mod address;
mod connection_limit;
mod dns;
mod error;
mod exit;
mod last_seen;
mod prefetch;
mod probe;
mod recovery;
mod secret;
mod settings;
mod state_file;
mod supervisor;
mod tail_saver;
mod tls;
mod upkeep;
mod verdict;

pub(crate) use address::connect;
pub(super) use address::{Address, host_and_port, unconnected};
pub(super) use connection_limit::{ConnectionLimit, LimitAction};
pub(super) use dns::by_address;
pub(super) use error::{Denial, StoreError};
pub(super) use exit::Canary;
pub(super) use last_seen::{LastSeen, warn};
pub(crate) use prefetch::prefetch_addresses;
pub(super) use probe::{Outcome, Wait, Writer};
pub(super) use recovery::Recovery;
pub(super) use secret::{Login, Secret, read_secret};
pub(super) use settings::{OnDiverged, ProcessSettings};
pub(super) use state_file::StateFile;
pub(super) use supervisor::{FenceFailure, Supervisor};
pub(super) use tail_saver::TailSaver;
pub(super) use tls::{Tls, TlsCheck, TlsSettings, days_left};
pub(super) use upkeep::{Setting, Upkeep};
pub(super) use verdict::{RejoinResult, Verdict};
