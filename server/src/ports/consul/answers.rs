//! The listings in the JSON of Consul's API.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Map, Value, json};
use tenure_core::records::ServiceKind;
use tenure_core::state::Usage;
use tenure_core::values::ServiceName;

use super::query::{Route, Subject};
use crate::api::listings::{Entry, Listing, Listings, host_and_port};
use crate::config::ports::Consul;
use crate::consensus::Consensus;

/// The version of Consul whose answers this port gives. Clients choose their requests by it.
const VERSION: &str = "1.7.0";
/// The tags that Patroni gives. Its older clients ask for `master`.
const PRIMARY_TAGS: &[&str] = &["primary", "master"];
const REPLICA_TAGS: &[&str] = &["replica"];

/// The listings at one index.
pub(super) struct Catalog<'a> {
    pub(super) listings: &'a Listings,
    pub(super) consensus: &'a Consensus,
    pub(super) config: &'a Consul,
    pub(super) index: u64,
    /// Whether a quorum has lately confirmed this server's state.
    pub(super) has_leader: bool,
}

/// One instance, which is a service with one check to Consul's clients.
struct Registered<'a> {
    service: &'a ServiceName,
    entry: &'a Entry,
    tags: &'static [&'static str],
    is_passing: bool,
}

impl<'a> Registered<'a> {
    fn all_of(service: &'a ServiceName, listing: &'a Listing) -> impl Iterator<Item = Self> {
        let primary = listing.primary.iter().map(move |(entry, _)| Self {
            service,
            entry,
            tags: PRIMARY_TAGS,
            is_passing: !listing.is_down(),
        });
        let tags = match listing.kind {
            ServiceKind::Primary => REPLICA_TAGS,
            ServiceKind::Peers | ServiceKind::Copies => &[],
        };
        primary.chain(listing.others.iter().map(move |entry| Self {
            service,
            entry,
            tags,
            is_passing: entry.is_usable(),
        }))
    }

    fn id(&self) -> String {
        format!("{}/{}", self.service, self.entry.node)
    }

    fn host(&self) -> &str {
        host_and_port(self.entry.endpoint.as_str()).0
    }

    /// Clients tell nodes apart by this, and some expect the form of a UUID.
    fn node_id(&self) -> String {
        uuid(0, self.entry.id.0)
    }

    fn node_meta(&self) -> Value {
        self.entry
            .zone
            .iter()
            .map(|zone| ("zone", zone.as_str()))
            .collect()
    }

    fn has_meta(&self, pair: &str) -> bool {
        let zone = self.entry.zone.as_ref();
        zone.is_some_and(|zone| pair.strip_prefix("zone:") == Some(zone.as_str()))
    }

    /// Consul allows no weight of 0 for a passing instance.
    fn weights(&self) -> Value {
        json!({ "Passing": self.entry.weight.max(1), "Warning": 1 })
    }

    fn status(&self) -> &'static str {
        if self.is_passing {
            "passing"
        } else {
            "critical"
        }
    }

    /// The agent's own note may quote the store, and this port may be public.
    fn output(&self) -> &'static str {
        match (self.entry.usage, self.is_passing) {
            (Usage::LastResort, _) => {
                "no agent reports it, and no other instance is known to serve"
            }
            (_, true) => "it takes requests",
            (Usage::Drained, false) => "its node is out of service",
            (Usage::Failing, false) => "it fails its check",
            (Usage::Unknown, false) => "no agent reports it",
            (Usage::NotReady | Usage::Primary | Usage::Serves, false) => "it is not ready",
        }
    }
}

fn uuid(kind: u32, number: u64) -> String {
    let (high, low) = (number >> 48, number & 0xffff_ffff_ffff);
    format!("{kind:08x}-0000-0000-{high:04x}-{low:012x}")
}

impl Catalog<'_> {
    pub(super) fn render(&self, subject: &Subject) -> Bytes {
        let value = self.value(subject);
        match subject.is_pretty {
            true => format!("{value:#}\n").into(),
            false => value.to_string().into(),
        }
    }

    fn value(&self, subject: &Subject) -> Value {
        let selected = self.selected(subject);
        let on = |node: &'_ str, instance: &Registered<'_>| instance.entry.node.as_str() == node;
        match &subject.route {
            Route::Datacenters => json!([self.config.datacenter()]),
            Route::Services => services(selected),
            Route::CatalogService(_) => selected.map(|one| self.catalog_service(&one)).collect(),
            Route::Nodes => {
                let by_name = BTreeMap::from_iter(selected.map(|one| (&one.entry.node, one)));
                by_name.values().map(|one| self.node(one)).collect()
            }
            Route::Node(node) => {
                let own = Vec::from_iter(selected.filter(|one| on(node, one)));
                let services = own.iter().map(|one| (one.id(), self.service(one)));
                self.with_node(&own, services.collect())
            }
            Route::NodeServices(node) => {
                let own = Vec::from_iter(selected.filter(|one| on(node, one)));
                self.with_node(&own, own.iter().map(|one| self.service(one)).collect())
            }
            Route::HealthService(_) => {
                let wanted = selected.filter(|one| one.is_passing || !subject.only_passing);
                wanted.map(|one| self.health(&one)).collect()
            }
            Route::ChecksOfService(_) => selected.map(|one| self.check(&one)).collect(),
            Route::ChecksOfNode(node) => {
                let own = selected.filter(|one| on(node, one));
                own.map(|one| self.check(&one)).collect()
            }
            Route::ChecksInState(state) => {
                let wanted = selected.filter(|one| state == "any" || one.status() == state);
                wanted.map(|one| self.check(&one)).collect()
            }
            Route::Agent => self.agent(),
            Route::Leader => {
                let leader = self
                    .consensus
                    .group()
                    .servers
                    .into_iter()
                    .find(|server| server.leader);
                let leader = leader.filter(|_| self.has_leader);
                json!(leader.map_or_default(|leader| leader.peer.raft.to_string()))
            }
            Route::Peers => {
                let voters = self
                    .consensus
                    .group()
                    .servers
                    .into_iter()
                    .filter(|server| server.voter);
                voters.map(|voter| voter.peer.raft.to_string()).collect()
            }
        }
    }

    /// The instances of the route's service, or of all, that have the wanted tags and nodes.
    fn selected<'s>(&'s self, subject: &'s Subject) -> impl Iterator<Item = Registered<'s>> {
        let (all, only) = (&self.listings.services, subject.route.service());
        let one = only.and_then(|name| all.get_key_value(&ServiceName::new(name).ok()?));
        let listings = one
            .into_iter()
            .chain(only.is_none().then_some(all).into_iter().flatten());
        let instances = listings.flat_map(|(name, listing)| Registered::all_of(name, listing));
        instances.filter(|one| {
            subject
                .tags
                .iter()
                .all(|tag| one.tags.contains(&tag.as_str()))
                && subject.node_meta.iter().all(|pair| one.has_meta(pair))
        })
    }

    /// Null for a node without instances.
    fn with_node(&self, own: &[Registered<'_>], services: Value) -> Value {
        let node = own.first().map(|first| self.node(first));
        json!(node.map(|node| json!({ "Node": node, "Services": services })))
    }

    fn node(&self, one: &Registered<'_>) -> Value {
        json!({
            "ID": one.node_id(),
            "Node": one.entry.node,
            "Address": one.host(),
            "Datacenter": self.config.datacenter(),
            "TaggedAddresses": { "lan": one.host(), "wan": one.host() },
            "Meta": one.node_meta(),
            "CreateIndex": 1,
            "ModifyIndex": self.index,
        })
    }

    fn service(&self, one: &Registered<'_>) -> Value {
        json!({
            "ID": one.id(),
            "Service": one.service,
            "Tags": one.tags,
            "Address": one.host(),
            "Port": one.entry.port(),
            "Meta": {},
            "Weights": one.weights(),
            "EnableTagOverride": false,
            "CreateIndex": 1,
            "ModifyIndex": self.index,
        })
    }

    fn check(&self, one: &Registered<'_>) -> Value {
        json!({
            "Node": one.entry.node,
            "CheckID": format!("service:{}", one.id()),
            "Name": format!("Service '{}' check", one.service),
            "Status": one.status(),
            "Notes": "",
            "Output": one.output(),
            "ServiceID": one.id(),
            "ServiceName": one.service,
            "ServiceTags": one.tags,
            "Type": "",
            "Definition": {},
            "CreateIndex": 1,
            "ModifyIndex": self.index,
        })
    }

    fn health(&self, one: &Registered<'_>) -> Value {
        json!({ "Node": self.node(one), "Service": self.service(one), "Checks": [self.check(one)] })
    }

    fn catalog_service(&self, one: &Registered<'_>) -> Value {
        json!({
            "ID": one.node_id(),
            "Node": one.entry.node,
            "Address": one.host(),
            "Datacenter": self.config.datacenter(),
            "TaggedAddresses": { "lan": one.host(), "wan": one.host() },
            "NodeMeta": one.node_meta(),
            "ServiceKind": "",
            "ServiceID": one.id(),
            "ServiceName": one.service,
            "ServiceTags": one.tags,
            "ServiceAddress": one.host(),
            "ServicePort": one.entry.port(),
            "ServiceMeta": {},
            "ServiceWeights": one.weights(),
            "ServiceEnableTagOverride": false,
            "CreateIndex": 1,
            "ModifyIndex": self.index,
        })
    }

    fn agent(&self) -> Value {
        let (id, listen) = (self.consensus.id().0, self.config.listen);
        let (name, datacenter) = (format!("server-{id}"), self.config.datacenter());
        json!({
            "Config": {
                "Datacenter": datacenter,
                "PrimaryDatacenter": datacenter,
                "NodeName": name,
                "NodeID": uuid(1, id),
                "Server": true,
                "Revision": "tenure",
                "Version": VERSION,
            },
            "DebugConfig": {},
            "Member": {
                "Name": name,
                "Addr": listen.ip(),
                "Port": listen.port(),
                "Tags": { "dc": datacenter, "role": "consul" },
                "Status": 1,
            },
            "Meta": {},
        })
    }
}

/// The tags of each service that has an instance.
fn services<'a>(all: impl Iterator<Item = Registered<'a>>) -> Value {
    let mut tags = BTreeMap::<&ServiceName, Vec<&str>>::new();
    for one in all {
        let known = tags.entry(one.service).or_default();
        if !one.tags.iter().all(|tag| known.contains(tag)) {
            known.extend(one.tags);
        }
    }
    let entries = tags
        .into_iter()
        .map(|(name, tags)| (name.to_string(), json!(tags)));
    Map::from_iter(entries).into()
}
