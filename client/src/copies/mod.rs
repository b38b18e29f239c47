//! Items and their copies: finds the nodes to read from and write to, reports writes, and serves the commands
//! of operators.

mod operate;
mod read;
mod status;
mod types;
mod wire;
mod write;

pub use operate::{Balanced, BalancedNode, Obstacles, RebalanceAction};
pub use status::{
    CopiesStatus, Differing, HolderSummary, RebalanceStatus, RepairStatus, VerifyStatus,
};
pub use tenure_core::copies::Refusal as ItemRefusal;
pub use types::{CopyOf, HolderAt, ItemCopies, Items, Located, Locations, PlaceItem};

use crate::{
    call::{Plan, Repeat, Route},
    shared::Shared,
};
use std::sync::Arc;
use tenure_core::ServiceName;

/// The items of one service of the kind `copies`. [`Client::copies`](crate::Client::copies) returns it.
///
/// To write an item:
///
/// 1. Call [`Copies::locate`], or [`Copies::place`] for a new item.
/// 2. Write the data with a higher version to the nodes in `writable`.
/// 3. Call [`Copies::report`] with the nodes that have stored it durably.
///
/// The write is done once the cluster accepts the report. The same log entry marks all other copies as stale,
/// and the cluster updates them.
///
/// To read an item, ask the first node in `fresh`. If it fails, ask the next one.
///
/// Each item of a request has its own answer. A request has at most
/// [`ITEMS_PER_REQUEST_MAX`](tenure_core::copies::ITEMS_PER_REQUEST_MAX) items.
#[derive(Clone)]
pub struct Copies {
    shared: Arc<Shared>,
    service: ServiceName,
}

impl std::fmt::Debug for Copies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Copies")
            .field("service", &self.service)
            .finish_non_exhaustive()
    }
}

impl Copies {
    pub(crate) fn new(shared: Arc<Shared>, service: ServiceName) -> Self {
        Self { shared, service }
    }

    /// The name of the service.
    #[must_use]
    pub fn service(&self) -> &ServiceName {
        &self.service
    }

    fn name(&self) -> String {
        self.service.as_str().to_owned()
    }

    fn actor(&self) -> String {
        self.shared.options.actor.clone()
    }

    /// The route and the timeouts of a change. Every change names the state that it expects, so a resend is safe.
    fn change(&self) -> Plan {
        Plan {
            route: Route::Leader,
            repeat: Repeat::ById,
            deadline: self.shared.until(self.shared.options.deadline),
            attempt: self.shared.options.attempt,
        }
    }
}
