//! Changes, and operators' queries.

mod execute;
mod operate;
mod queries;
mod types;

pub use operate::{FailoverOptions, MovedPrimary, ReseedOptions};
pub(crate) use queries::HEALTH_WITHIN;
pub use types::{
    ClusterStatus, PrimaryStatus, RaftRole, RaftStatus, ServerDigest, ServerState, Target,
};

use crate::shared::Shared;
use std::sync::Arc;

/// Makes changes, and runs operators' queries. [`Client::admin`](crate::Client::admin) returns it.
#[derive(Clone)]
pub struct Admin {
    shared: Arc<Shared>,
}
