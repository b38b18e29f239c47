//! Access control. A certificate names the caller. The records here say whether its key is valid,
//! and what the caller may do.
//!
//! The core compares fingerprints. It hashes nothing, and holds no secret.
//! [`State::may`](crate::state::State::may) has the rules.

mod command;
mod principal;
mod reasons;
mod records;
mod registry;

pub use command::AccessCommand;
pub use principal::{Fingerprint, Principal};
pub use reasons::{AccessProblem, Denied};
pub use records::{
    AccessKey, AccessRecord, AccessRole, Ca, Identity, ItemRight, JoinTokenRecord, KeyEntry, Rights,
};
pub use registry::Registry;

use crate::values::Millis;

/// The attribute in which a storage node lists further names, separated by spaces.
pub const NAMES_ATTRIBUTE: &str = "names";
/// The length of a day.
pub const DAY: Millis = Millis(86_400_000);
/// The longest time for which a join token is valid.
pub const JOIN_TOKEN_LASTS_MAX: Millis = Millis(7 * DAY.0);
/// The maximum number of CAs in the state. A longer chain of endorsements cannot be verified.
pub const CAS_MAX: usize = 6;
/// The maximum number of join tokens that have not expired.
pub const INVITES_MAX: usize = 10_000;
/// The maximum number of identities, revoked ones included.
pub const IDENTITIES_MAX: usize = 200_000;
/// The maximum number of services in the rights of one identity. This many fit into one stored row.
pub const RIGHTS_SERVICES_MAX: usize = 512;
/// The maximum number of nodes that have joined with the credentials of one user, and are not
/// removed yet.
pub const SPONSORED_MAX: usize = 1_000;
