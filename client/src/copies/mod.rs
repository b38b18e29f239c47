//! Items and their copies: finds the nodes to read from and write to, reports writes, and serves
//! the commands of operators.

mod operate;
mod status;
mod types;
mod wire;

pub use operate::{Balanced, BalancedNode, ObstacleReport, RebalanceAction};
pub use status::{
    CopiesStatus, Differing, RebalanceStatus, RepairStatus, StorageNodeSummary, VerifyStatus,
};
pub use tenure_core::copies::{
    Checksum, CopiesRefusal as ItemRefusal, CopyOrder, CopyState, ItemName, OrderKind, Reported,
    StoredCopy,
};
pub use types::{CopyOf, ItemCopies, Items, Located, Locations, PlaceItem, StorageNodeAt};

use crate::call::{Plan, Repeat, Route};
use crate::discovery::read_plan;
use crate::shared::Shared;
use crate::{Consistency, Error, Header, call, names};
use std::sync::Arc;
use tenure_core::copies::Accepted;
use tenure_core::values::ServiceName;
use tenure_proto::v1;

/// The items of one service of the kind `copies`. [`Client::copies`](crate::Client::copies) returns
/// it.
///
/// To write an item:
///
/// 1. Call [`Copies::locate`], or [`Copies::place`] for an item without data.
/// 2. Write the data with a higher version to the nodes in `writable`.
/// 3. Call [`Copies::report`] with a checksum, the nodes that have stored it durably, and their
///    [`Locations::directories`].
///
/// The write is done once the cluster accepts the report. The same log entry marks all other copies
/// as stale, and the cluster updates them.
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
    /// As [`Client::copies`](crate::Client::copies), for Tenure's gateway, which has checked the
    /// name.
    #[doc(hidden)]
    #[must_use]
    pub fn new(client: &crate::Client, service: ServiceName) -> Self {
        let shared = client.shared().clone();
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

    /// The route and the timeouts of a change. Every change names the state that it expects, so a
    /// resend is safe.
    fn change(&self) -> Plan {
        Plan {
            route: Route::Leader,
            repeat: Repeat::ById,
            deadline: self.shared.until(self.shared.options.deadline),
            attempt: self.shared.options.attempt,
        }
    }

    /// Returns the nodes to read each item from, and those to write it to. Copies in `zone` come
    /// first, then those on the least busy nodes.
    ///
    /// # Errors
    /// [`Error::Refused`] with `NotFound` when the service does not exist, or with `TooStale` when
    /// no server is up to date enough. [`Error::Invalid`] when there are too many items. A retry is
    /// always safe.
    pub async fn locate(
        &self,
        items: &[ItemName],
        zone: Option<&str>,
        consistency: Consistency,
    ) -> Result<Locations, Error> {
        let zone = zone.map(names::zone).transpose()?;
        let request = v1::LocateRequest {
            service: self.name(),
            items: items.iter().map(|item| item.as_str().to_owned()).collect(),
            zone: zone.map_or_else(String::new, |zone| zone.as_str().to_owned()),
            consistency: consistency.to_wire(),
        };
        let plan = read_plan(&self.shared, consistency);
        let answer = call::ask(&self.shared, &plan, request).await?;
        let found: Result<Vec<_>, Error> = answer.items.into_iter().map(wire::located).collect();
        Ok(Locations {
            header: Header::from_wire(answer.header)?,
            items: same_number(found?, items.len())?,
            storage_nodes: wire::storage_nodes(answer.storage_nodes),
        })
    }

    /// Returns these items with all of their copies, in the given order. Items that do not exist
    /// are left out.
    ///
    /// # Errors
    /// As for [`Copies::locate`].
    pub async fn items(
        &self,
        names: &[ItemName],
        consistency: Consistency,
    ) -> Result<Items, Error> {
        let names = names.iter().map(|name| name.as_str().to_owned()).collect();
        let request = v1::ListItemsRequest {
            names,
            ..self.to_list(consistency)
        };
        self.list_items(request, consistency).await
    }

    /// Returns items with all of their copies, in the order of their names. Starts after the item
    /// `after`. `limit` is the maximum number of items; 0 means 100.
    ///
    /// # Errors
    /// As for [`Copies::locate`].
    pub async fn list(
        &self,
        after: Option<&ItemName>,
        limit: u32,
        consistency: Consistency,
    ) -> Result<Items, Error> {
        let request = v1::ListItemsRequest {
            after: after.map_or_else(String::new, |after| after.as_str().to_owned()),
            limit,
            ..self.to_list(consistency)
        };
        self.list_items(request, consistency).await
    }

    /// Returns the items with too few fresh copies, those with the fewest first. `limit` is their
    /// maximum number; 0 means 100.
    ///
    /// # Errors
    /// As for [`Copies::locate`].
    pub async fn under_replicated(
        &self,
        limit: u32,
        consistency: Consistency,
    ) -> Result<Items, Error> {
        let request = v1::ListItemsRequest {
            under_replicated: true,
            limit,
            ..self.to_list(consistency)
        };
        self.list_items(request, consistency).await
    }

    fn to_list(&self, consistency: Consistency) -> v1::ListItemsRequest {
        v1::ListItemsRequest {
            service: self.name(),
            consistency: consistency.to_wire(),
            ..v1::ListItemsRequest::default()
        }
    }

    async fn list_items(
        &self,
        request: v1::ListItemsRequest,
        consistency: Consistency,
    ) -> Result<Items, Error> {
        let plan = read_plan(&self.shared, consistency);
        let answer = call::ask(&self.shared, &plan, request).await?;
        let items: Result<Vec<_>, Error> = answer.items.into_iter().map(wire::item).collect();
        Ok(Items {
            header: Header::from_wire(answer.header)?,
            items: items?,
            more: answer.more,
            storage_nodes: wire::storage_nodes(answer.storage_nodes),
        })
    }

    /// Creates items, and returns the nodes for their copies. For an existing item, this returns
    /// its current location.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] when there was no answer; a retry is safe. [`Error::Invalid`] when
    /// there are too many items. After all other errors the call had no effect, and
    /// [`Error::is_retryable`] says whether a retry may help.
    pub async fn place(&self, items: &[PlaceItem]) -> Result<Locations, Error> {
        let item = |item: &PlaceItem| v1::place_items_request::Item {
            name: item.name.as_str().to_owned(),
            copies: item.copies.map_or(0, u32::from),
        };
        let request = v1::PlaceItemsRequest {
            service: self.name(),
            items: items.iter().map(item).collect(),
            actor: self.actor(),
        };
        let answer = call::ask(&self.shared, &self.change(), request).await?;
        let placed: Result<Vec<_>, Error> = answer.items.into_iter().map(wire::located).collect();
        Ok(Locations {
            header: Header::from_wire(answer.header)?,
            items: same_number(placed?, items.len())?,
            storage_nodes: wire::storage_nodes(answer.storage_nodes),
        })
    }

    /// Reports which nodes have stored a write, or have caught up with it. The answers are in the
    /// order of the reports.
    ///
    /// # Errors
    /// As for [`Copies::place`]. A retry with the same report is safe. [`Error::OutcomeUnknown`]
    /// also if the client had to send the reports again, and one was refused then: the first
    /// attempt may have been accepted before another writer came. So a refusal always means that
    /// this call had no effect on that item.
    pub async fn report(
        &self,
        items: &[Reported],
    ) -> Result<Vec<Result<Accepted, ItemRefusal>>, Error> {
        let request = v1::ReportCopiesRequest {
            service: self.name(),
            items: items.iter().map(Into::into).collect(),
            actor: self.actor(),
        };
        let sent = call::ask_without_id(&self.shared, &self.change(), request).await?;
        let results: Vec<_> = sent.answer.items.into_iter().map(accepted).collect();
        if sent.sent_before {
            without_refusal(results.iter().filter_map(|result| result.as_ref().err()))?;
        }
        same_number(results, items.len())
    }

    /// Records what an operator has found on the disks: each item gets this version, and exactly
    /// these storage nodes are fresh. The item need not be known. A version below one that the
    /// catalog has, or has removed, is refused.
    ///
    /// # Errors
    /// As for [`Copies::report`].
    pub async fn accept(&self, items: &[Reported]) -> Result<Vec<Result<(), ItemRefusal>>, Error> {
        let request = v1::AcceptCopiesRequest {
            service: self.name(),
            items: items.iter().map(Into::into).collect(),
            actor: self.actor(),
        };
        let answer = call::ask(&self.shared, &self.change(), request).await?;
        let results = answer
            .items
            .into_iter()
            .map(|item| accepted(item).map(drop));
        same_number(results.collect(), items.len())
    }

    /// For a storage node: the highest right of this certificate's owner, or why it has none. This
    /// needs no quorum.
    ///
    /// # Errors
    /// No server answers. A retry is safe.
    #[doc(hidden)]
    #[cfg(feature = "tls")]
    pub async fn right_of(
        &self,
        caller: &tenure_identity::Presented,
    ) -> Result<tenure_proto::copies::CallerAccess, Error> {
        let request = v1::AdmitRequest {
            service: self.name(),
            principal: caller.principal.to_string(),
            key: caller.key.0.to_vec().into(),
        };
        let plan = read_plan(&self.shared, Consistency::Linearizable);
        let answer = call::ask(&self.shared, &plan, request).await?;
        Ok(tenure_proto::copies::admission(answer))
    }

    /// Removes items that still have these versions, and orders their nodes to delete the copies.
    /// The answers are in the order of the items.
    ///
    /// # Errors
    /// As for [`Copies::report`]. A retry is safe, but refuses an item that the first call has
    /// removed with `NoSuchItem`.
    pub async fn remove(
        &self,
        items: &[(ItemName, u64)],
    ) -> Result<Vec<Result<(), ItemRefusal>>, Error> {
        let item = |(name, version): &(ItemName, u64)| v1::remove_items_request::Item {
            name: name.as_str().to_owned(),
            version: *version,
        };
        let request = v1::RemoveItemsRequest {
            service: self.name(),
            items: items.iter().map(item).collect(),
            actor: self.actor(),
        };
        let sent = call::ask_without_id(&self.shared, &self.change(), request).await?;
        let result = |wire: v1::remove_items_response::Result| match wire.refusal {
            Some(refusal) => Err(refusal.into()),
            None => Ok(()),
        };
        let results: Vec<_> = sent.answer.items.into_iter().map(result).collect();
        if sent.sent_before {
            let refusals = results.iter().filter_map(|result| result.as_ref().err());
            without_refusal(
                refusals.filter(|refusal| !matches!(refusal, ItemRefusal::NoSuchItem(_))),
            )?;
        }
        same_number(results, items.len())
    }
}

/// Promise 6: the refusal of a request that was sent again says nothing about the first attempt. A
/// writer that took it for "no effect" would write a second time.
fn without_refusal<'a>(mut refusals: impl Iterator<Item = &'a ItemRefusal>) -> Result<(), Error> {
    refusals.next().map_or(Ok(()), |refusal| {
        let last = format!(
            "the answer to the first attempt was lost, and the retry was refused ({refusal})"
        );
        Err(Error::OutcomeUnknown { last })
    })
}

fn accepted(wire: v1::report_copies_response::Result) -> Result<Accepted, ItemRefusal> {
    match wire.refusal {
        Some(refusal) => Err(refusal.into()),
        None => Ok(Accepted {
            usable: u8::try_from(wire.usable).unwrap_or(u8::MAX),
            missing: u8::try_from(wire.missing).unwrap_or(u8::MAX),
        }),
    }
}

/// Checks that the answer has one entry for each item.
fn same_number<T>(answers: Vec<T>, asked: usize) -> Result<Vec<T>, Error> {
    let answered = answers.len();
    if answered == asked {
        return Ok(answers);
    }
    Err(Error::unreadable(format!(
        "the number of results ({answered}) differs from the number of items in the request ({asked})"
    )))
}
