//! The routes of `/v1`, and the operation that each one calls.

use crate::{
    callers::{Caller, Lane},
    failed, invalid,
    openapi::Api,
    refused,
};
use axum::{
    Extension, Json, Router,
    extract::Query,
    http::{HeaderMap, Method, StatusCode, Uri},
    response::Response,
    routing::get,
};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use std::{collections::BTreeSet, fmt::Display, num::NonZeroU32, str::FromStr};
use tenure_client::{
    Error,
    ops::{
        End, NodeView, Ops, OpsError, OpsErrorKind, RehearsalKind, RehearsalView, Scoped,
        Selection, Unlisted, WhichNodes, topology,
    },
};
use tenure_core::copies::ItemName;
use tenure_core::records::NodeRef;
use tenure_core::values::{Epoch, Note, Period, Revision, ServiceName, Timestamp, Zone};

/// A value in the form that the command line takes.
#[derive(JsonSchema)]
#[schemars(inline, bound = "", rename = "Text", description = "")]
struct Text<T>(#[schemars(with = "String")] T);

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for Text<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let parsed = String::deserialize(from)?.parse();
        parsed.map(Self).map_err(serde::de::Error::custom)
    }
}

/// Declares the parameters of routes. A parameter that a route does not know is an error.
macro_rules! parameters {
    ($(struct $name:ident $fields:tt)*) => {
        $(#[derive(Deserialize, JsonSchema)] #[serde(deny_unknown_fields)] struct $name $fields)*
    };
}

parameters! {
    struct Nothing {}
    struct OfService { service: ServiceName }
    struct OfAnyService { service: Option<ServiceName> }
    struct OfNode {
        /// The name of the node, or its number as id:7.
        node: Text<NodeRef>,
    }
    struct Receipts { service: Option<ServiceName>, limit: Option<NonZeroU32> }
    struct History { limit: Option<NonZeroU32> }
    struct Nodes {
        /// Also list removed nodes.
        #[serde(default)]
        removed: bool,
    }
    struct Items {
        service: Option<ServiceName>,
        /// List only this item.
        item: Option<Text<ItemName>>,
        /// List only the items that lack copies, those with the fewest first.
        #[serde(default)]
        under_replicated: bool,
        /// Start after this item.
        after: Option<Text<ItemName>>,
        limit: Option<NonZeroU32>,
    }
    struct Locate {
        service: Option<ServiceName>,
        item: Text<ItemName>,
        /// The zone of the reader; its copies come first.
        zone: Option<Zone>,
    }
    struct Obstacles { node: Text<NodeRef>, limit: Option<NonZeroU32> }
    struct Plan {
        /// The text of a topology file.
        topology: String,
        /// Also remove what the topology does not name.
        #[serde(default)]
        remove: bool,
    }
    struct Switchover {
        service: ServiceName,
        /// The node of the new primary; by default the leader chooses.
        to: Option<Text<NodeRef>>,
        /// What the move may lose, such as `unlogged_tables,slots`.
        discard: Option<tenure_core::records::Discard>,
        reason: Option<Note>,
    }
    struct Rehearse {
        service: ServiceName,
        /// Fence the primary as after a fault, in place of a switchover.
        #[serde(default)]
        failover: bool,
    }
    struct OfZone {
        zone: tenure_core::values::Zone,
    }
    struct Review {
        service: ServiceName,
        /// Review the failovers up to this epoch; by default all.
        epoch: Option<Epoch>,
    }
    struct Pause {
        service: Option<ServiceName>,
        node: Option<Text<NodeRef>>,
        #[serde(default)]
        cluster: bool,
        /// End after this time, such as 1h.
        r#for: Option<Text<Period>>,
        /// End at this time in UTC, such as 2025-03-04T05:06:07Z.
        until: Option<Text<Timestamp>>,
        reason: Note,
        /// Change only if the pause is still at this revision.
        expected: Option<Revision>,
    }
    struct Resume {
        service: Option<ServiceName>,
        node: Option<Text<NodeRef>>,
        #[serde(default)]
        cluster: bool,
        /// Change only if the pause is still at this revision.
        expected: Option<Revision>,
    }
}

/// The value of `limit`, or a default.
fn limit(given: Option<NonZeroU32>, default: u32) -> u32 {
    given.map_or(default, NonZeroU32::get)
}

#[rustfmt::skip]
fn operations(api: &mut Api) {
    use Lane::{Change, Lookup, Read};
    api.add(Read, "status", "The health of the cluster, with each primary, the servers and every problem", |ops, Nothing {}| async move { ops.status().await });
    api.add(Lookup, "primary/{service}", "The primary of a service", |ops, request: OfService| async move { ops.primary(&request.service).await });
    api.add(Read, "explain/{service}", "What Tenure is doing about a service, or why it is not failing over", |ops, request: OfService| async move { ops.explain(&request.service).await });
    api.add(Read, "what-if/node/lost/{node}", "What the leader would decide if a node were lost now", |ops, request: OfNode| async move { ops.what_if_lost(&request.node.0).await });
    api.add(Read, "what-if/zone/lost/{zone}", "What would happen if all nodes of a zone were lost now", |ops, request: OfZone| async move { ops.what_if_zone_lost(&request.zone).await });
    api.add(Read, "receipts", "The latest changes of primary, newest first", |ops, request: Receipts| async move { ops.receipts(request.service.as_deref(), limit(request.limit, 10).min(1_000)).await });
    api.add(Read, "history", "The latest changes, newest first", |ops, request: History| async move { ops.history(limit(request.limit, 50)).await });
    api.add(Read, "services", "All services", |ops, Nothing {}| async move { ops.services().await });
    api.add(Lookup, "services/{service}", "One service with its instances", |ops, request: OfService| async move { ops.service(&request.service).await });
    api.add(Read, "nodes", "All nodes", nodes);
    api.add(Lookup, "nodes/{node}", "One node with its instances", |ops, request: OfNode| async move { ops.node(&request.node.0).await });
    api.add(Read, "cluster", "The settings of the cluster, and all pauses", |ops, Nothing {}| async move { ops.cluster().await });
    api.add(Read, "balance", "How many primaries each node has, and the switchovers that would balance them",
        |ops, Nothing {}| async move { ops.balance().await });
    api.add(Read, "versions", "The version of each server and agent",
        |ops, Nothing {}| async move { ops.versions().await });
    api.add(Read, "access/who", "Servers, nodes, users and open join tokens", |ops, Nothing {}| async move { ops.who().await });
    api.add(Read, "raft/digest", "The digest of each server's state", |ops, Nothing {}| async move { ops.digests().await });
    api.add(Read, "copies/status", "How many items lack copies, and the progress of the repair", |ops, request: OfAnyService| async move { ops.copies_status(request.service.as_deref()).await });
    api.add(Read, "copies/list", "Items with the state of each copy", items);
    api.add(Lookup, "copies/locate", "The addresses to read an item from, and to write it to", |ops, request: Locate| async move { ops.locate(request.service.as_deref(), request.item.0, request.zone.as_deref()).await });
    api.add(Read, "copies/obstacles/{node}", "The items that prevent the drain or the removal of a node", |ops, request: Obstacles| async move { ops.obstacles(&request.node.0, limit(request.limit, 20)).await });
    api.add(Read, "copies/rebalance", "What a rebalance would move", |ops, request: OfAnyService| async move { ops.rebalance_dry_run(request.service.as_deref()).await });
    api.add(Lane::Plan, "plan", "The steps that bring the cluster to a topology; this changes nothing", plan);
    api.add(Change, "switchover/{service}", "Move a working primary, without losing a write", |ops, request: Switchover| async move { ops.switchover_discarding(&request.service, request.to.map(|to| to.0), request.discard.unwrap_or_default(), request.reason.unwrap_or_default()).await });
    api.add(Change, "rehearse/{service}", "Move a primary on purpose while all is well, and measure the outage", rehearse);
    api.add(Change, "balance/step", "Carry out the next switchover that spreads the primaries; null if none is left",
        |ops, Nothing {}| async move { ops.balance_step().await });
    api.add(Change, "finalize", "Finalize an upgrade, after which it cannot be rolled back; null if there is nothing to finalize",
        |ops, Nothing {}| async move { ops.finalize().await });
    api.add(Change, "review/{service}", "Mark a failover as reviewed, which clears its warning", |ops, request: Review| async move { ops.review(&request.service, request.epoch).await });
    api.add(Change, "pause", "Pause automatic failover and repair for a service, a node or the cluster", pause);
    api.add(Change, "resume", "End a pause", |ops, request: Resume| async move { ops.resume(&scope(request.service, request.node, request.cluster)?, request.expected).await });
}

async fn nodes(ops: Ops, request: Nodes) -> Result<Vec<NodeView>, Error> {
    let which = if request.removed {
        WhichNodes::PresentAndRemoved
    } else {
        WhichNodes::Present
    };
    ops.nodes(which).await
}

async fn rehearse(ops: Ops, request: Rehearse) -> Result<RehearsalView, Error> {
    let kind = if request.failover {
        RehearsalKind::Failover
    } else {
        RehearsalKind::Switchover
    };
    ops.rehearse(&request.service, kind).await
}

async fn items(ops: Ops, request: Items) -> Result<tenure_client::ops::ItemsView, Error> {
    let limit = limit(request.limit, 100);
    let which = match (request.item, request.under_replicated, request.after) {
        (Some(item), false, None) => Selection::Named(vec![item.0]),
        (None, true, None) => Selection::UnderReplicated { limit },
        (None, false, after) => Selection::All {
            after: after.map(|after| after.0),
            limit,
        },
        _ => {
            return Err(Error::Invalid(
                "specify at most one of `item`, `under_replicated` and `after`".to_owned(),
            ));
        }
    };
    ops.items(request.service.as_deref(), which).await
}

async fn plan(ops: Ops, request: Plan) -> Result<tenure_client::ops::PlanView, Error> {
    // Parsing a large text here would stall the thread that feeds all pages.
    let parsed =
        tokio::task::spawn_blocking(move || topology::parse("topology", &request.topology));
    let parsed = parsed
        .await
        .map_err(|why| Error::Invalid(why.to_string()))?;
    let unlisted = if request.remove {
        Unlisted::Remove
    } else {
        Unlisted::Keep
    };
    ops.plan(&parsed?, unlisted).await
}

async fn pause(ops: Ops, request: Pause) -> Result<tenure_client::ops::DoneView, Error> {
    let end = End::of(
        request.r#for.map(|duration| duration.0),
        request.until.map(|until| until.0),
    )?;
    ops.pause(
        &scope(request.service, request.node, request.cluster)?,
        end,
        request.reason,
        request.expected,
    )
    .await
}

fn scope(
    service: Option<ServiceName>,
    node: Option<Text<NodeRef>>,
    cluster: bool,
) -> Result<Scoped, Error> {
    Scoped::of(service, node.map(|node| node.0), cluster)
}

pub(crate) fn router() -> Router {
    let mut api = Api::default();
    operations(&mut api);
    let (router, described) = api.finish();
    let described = get(move || std::future::ready(Json(described.clone())));
    let live = async |Extension(caller): Extension<Caller>| {
        let feed = caller.page_feed().await.map_err(failed)?;
        feed.stream(BTreeSet::new(), None).await.map_err(failed)
    };
    let about =
        async |Extension(caller): Extension<Caller>| caller.about().await.map(Json).map_err(failed);
    let watch = async |Extension(caller): Extension<Caller>, uri: Uri, headers: HeaderMap| {
        watch(caller, uri, headers).await.map_err(failed)
    };
    router
        .route("/v1", described.clone())
        .route("/v1/openapi.json", described)
        .route("/v1/watch", get(watch))
        .route("/page/live", get(live))
        .route("/page/caller", get(about))
        .method_not_allowed_fallback(async |method: Method, uri: Uri| {
            refused(
                StatusCode::METHOD_NOT_ALLOWED,
                format!("{} does not support the method {method}", uri.path()),
            )
        })
        .fallback(async |uri: Uri| {
            let why = format!(
                "there is no route {}. See /v1/openapi.json for all routes",
                uri.path()
            );
            failed(OpsError::new(OpsErrorKind::NotFound, why))
        })
}

async fn watch(caller: Caller, uri: Uri, headers: HeaderMap) -> Result<Response, OpsError> {
    let Query(mut given) = Query::<Vec<(String, String)>>::try_from_uri(&uri).map_err(invalid)?;
    if let Some(id) = headers.get("last-event-id").filter(|id| !id.is_empty()) {
        given.push(("after".to_owned(), id.to_str().unwrap_or("?").to_owned()));
    }
    let (mut services, mut after) = (BTreeSet::new(), None);
    for (name, value) in given {
        let wrong = |why: &dyn Display| invalid(format!("{name}={value}: {why}"));
        match name.as_str() {
            "service" => {
                services.insert(ServiceName::new(&value).map_err(|error| wrong(&error))?);
            }
            "after" => {
                after = Some(
                    value
                        .parse()
                        .map_err(|_| wrong(&"the value must be a revision number"))?,
                )
            }
            _ => {
                return Err(wrong(
                    &"this route has only the parameters `service` and `after`",
                ));
            }
        }
    }
    caller.shared_feed().await?.stream(services, after).await
}
