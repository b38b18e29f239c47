//! Changes, and operators' queries.

mod commands;
mod execute;
mod membership;
mod operate;
mod queries;
mod types;

pub use operate::{FailoverOptions, MovedPrimary};
pub use types::{ClusterStatus, RaftRole, RaftStatus, ServerDigest, ServerState, Target};

use crate::shared::Shared;
use std::sync::Arc;

/// Makes changes, and runs operators' queries. [`Client::admin`](crate::Client::admin) returns it.
#[derive(Clone)]
pub struct Admin {
    shared: Arc<Shared>,
}

impl Admin {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }
}
