//! The records of primaries, replicas and servers.
//!
//! Some clients read fields by position. So each record has all of Sentinel's fields, in Sentinel's
//! order. The fields about Sentinel's own pings are constants.

use std::fmt::Display;
use std::time::Duration;

use super::resp::{Reply, text};
use crate::api::listings::{Listing, Standing, host_and_port};

/// The number of other servers, and the size of a quorum.
#[derive(Clone, Copy)]
pub(super) struct Counts {
    pub(super) others: usize,
    pub(super) quorum: usize,
}

struct Fields(Vec<(&'static str, Reply)>);

impl Fields {
    /// The fields that all records begin with. Some clients treat an instance as down if a field of
    /// `down` exists.
    fn new(
        listing: &Listing,
        [name, endpoint, id, flags]: [&str; 4],
        down: &[&'static str],
        down_ms: u128,
    ) -> Self {
        let (host, port) = host_and_port(endpoint);
        let fields = Self(Vec::new())
            .and("name", &name)
            .and("ip", &host)
            .and("port", &port)
            .and("runid", &id)
            .and("flags", &flags)
            .and("link-pending-commands", &0)
            .and("link-refcount", &1)
            .and("last-ping-sent", &0)
            .and("last-ok-ping-reply", &down_ms)
            .and("last-ping-reply", &down_ms);
        let fields = down
            .iter()
            .fold(fields, |fields, &name| fields.and(name, &down_ms));
        fields.and("down-after-milliseconds", &listing.lease.0)
    }

    fn and(mut self, name: &'static str, value: &dyn Display) -> Self {
        self.0.push((name, text(value)));
        self
    }

    fn role(self, role: &str) -> Self {
        self.and("info-refresh", &0)
            .and("role-reported", &role)
            .and("role-reported-time", &0)
    }

    fn end(self) -> Reply {
        Reply::Map(self.0)
    }
}

/// The primary's endpoint. The port lists no service without one.
pub(super) fn endpoint(listing: &Listing) -> &str {
    listing
        .primary
        .as_ref()
        .map_or("", |(entry, _)| entry.endpoint.as_str())
}

pub(super) fn primary(name: &str, listing: &Listing, counts: Counts) -> Reply {
    let (flags, down, down_ms): (_, &[_], _) = match listing.standing {
        Standing::Serves | Standing::Changing(_) => ("master", &[], 0),
        Standing::Down(since) => (
            "s_down,o_down,master",
            &["s-down-time", "o-down-time"],
            since.elapsed().as_millis(),
        ),
    };
    let epoch = listing.primary.as_ref().map_or(0, |(_, epoch)| epoch.0);
    Fields::new(listing, [name, endpoint(listing), "", flags], down, down_ms)
        .role("master")
        .and("config-epoch", &epoch)
        .and("num-slaves", &listing.others.len())
        .and("num-other-sentinels", &counts.others)
        .and("quorum", &counts.quorum)
        .and("failover-timeout", &180_000)
        .and("parallel-syncs", &listing.others.len().max(1))
        .end()
}

pub(super) fn replicas(listing: &Listing) -> Reply {
    let (host, port) = host_and_port(endpoint(listing));
    let records = listing.others.iter().map(|entry| {
        let (flags, down): (_, &[_]) = match entry.is_usable() {
            true => ("slave", &[]),
            false => ("s_down,slave,disconnected", &["s-down-time"]),
        };
        let own = entry.endpoint.as_str();
        let is_linked = entry.is_usable() && !listing.is_down();
        Fields::new(listing, [own, own, "", flags], down, 0)
            .role("slave")
            .and("master-link-down-time", &0)
            .and("master-link-status", &if is_linked { "ok" } else { "err" })
            .and("master-host", &host)
            .and("master-port", &port)
            .and("slave-priority", &(100 * u8::from(entry.may_be_primary)))
            .and("slave-repl-offset", &entry.offset)
            .and("replica-announced", &1)
            .end()
    });
    Reply::Array(records.collect())
}

/// `down` is how long the server has not answered.
pub(super) fn server(listing: &Listing, id: &str, endpoint: &str, down: Option<Duration>) -> Reply {
    let (flags, fields): (_, &[_]) = match down {
        None => ("sentinel", &[]),
        Some(_) => ("s_down,sentinel,disconnected", &["s-down-time"]),
    };
    Fields::new(
        listing,
        [id, endpoint, id, flags],
        fields,
        down.unwrap_or_default().as_millis(),
    )
    .and("last-hello-message", &0)
    .and("voted-leader", &"?")
    .and("voted-leader-epoch", &0)
    .end()
}
