//! The instances of one service as the foreign protocols show them. [`Routing`] decides which are
//! usable.

use std::net::IpAddr;
use std::time::Duration;

use tenure_core::records::{Instance, ServiceKind};
use tenure_core::state::{Routing, State, Usage};
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId, NodeName, ServiceName, Zone};
use tokio::time::Instant;

/// A client that hears "no primary" sleeps, or caches the answer. Most failovers end sooner than
/// that. So the last primary stays listed for this long. Its fence protects the data.
const DOWN_AFTER: Duration = Duration::from_secs(1);

/// The state of a service's primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The primary has confirmed its role.
    Serves,
    /// No primary has served since this moment, less than [`DOWN_AFTER`] ago.
    Changing(Instant),
    /// No primary has served since this moment.
    Down(Instant),
}

impl Standing {
    pub(super) fn at(self, now: Instant) -> Self {
        match self {
            Self::Changing(since) if now >= since + DOWN_AFTER => Self::Down(since),
            Self::Serves | Self::Changing(_) | Self::Down(_) => self,
        }
    }
}

/// The part of a service that a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Group {
    /// The primary, if the service is of that kind. Otherwise the peers.
    Default,
    Primary,
    Replicas,
}

impl Group {
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name {
            "primary" => Some(Self::Primary),
            "replicas" => Some(Self::Replicas),
            _ => None,
        }
    }
}

/// One instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) node: NodeName,
    pub(crate) id: NodeId,
    pub(crate) zone: Option<Zone>,
    pub(crate) endpoint: Endpoint,
    pub(crate) weight: u32,
    pub(crate) may_be_primary: bool,
    /// The offset of the last report in the log. Heartbeats do not update it.
    pub(crate) offset: u64,
    pub(crate) usage: Usage,
}

impl Entry {
    /// Whether clients may use the instance as a replica or peer.
    pub(crate) fn is_usable(&self) -> bool {
        self.usage.takes_requests() && self.usage != Usage::Primary
    }

    /// None if the endpoint has a host name.
    pub(crate) fn ip(&self) -> Option<IpAddr> {
        host_and_port(self.endpoint.as_str()).0.parse().ok()
    }

    pub(crate) fn port(&self) -> u16 {
        host_and_port(self.endpoint.as_str()).1
    }
}

/// Splits a valid endpoint. An IPv6 address loses its brackets.
pub(crate) fn host_and_port(endpoint: &str) -> (&str, u16) {
    let (host, port) = endpoint.rsplit_once(':').unwrap_or_default();
    (host.trim_matches(['[', ']']), port.parse().unwrap_or(0))
}

/// One service, as clients should see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listing {
    pub(crate) kind: ServiceKind,
    /// The last primary that has confirmed, with its epoch. Without such a primary, the assigned
    /// one.
    pub(crate) primary: Option<(Entry, Epoch)>,
    pub(crate) standing: Standing,
    /// All other instances.
    pub(crate) others: Vec<Entry>,
    pub(crate) lease: Millis,
}

impl Listing {
    /// The listing that follows `before`. None if the service does not exist.
    pub(super) fn of(
        state: &State,
        name: &ServiceName,
        before: Option<&Self>,
        now: Instant,
    ) -> Option<Self> {
        let kind = state.services().get(name)?.kind();
        let routing = Routing::of(state, name);
        let entries = routing
            .all()
            .filter_map(|(instance, usage)| entry(state, instance, usage));
        let mut others: Vec<Entry> = entries.collect();
        let place = |node: &NodeName, epoch| {
            Some((others.iter().position(|entry| entry.node == *node)?, epoch))
        };
        let assigned = assigned(state, name);
        let serves = others.iter().any(|entry| entry.usage == Usage::Primary);
        let last = before
            .and_then(|before| before.primary.as_ref())
            .filter(|_| !serves);
        let last = last.and_then(|(entry, epoch)| place(&entry.node, *epoch));
        let standing = match before.map(|before| before.standing) {
            _ if serves => Standing::Serves,
            Some(Standing::Serves) if last.is_some() => Standing::Changing(now),
            Some(Standing::Serves) | None => Standing::Down(now),
            Some(missing @ (Standing::Changing(_) | Standing::Down(_))) => missing,
        };
        let named = last.or_else(|| assigned.and_then(|(node, epoch)| place(node, epoch)));
        Some(Self {
            kind,
            primary: named.map(|(at, epoch)| (published(state, name, others.remove(at)), epoch)),
            standing,
            others,
            lease: state.automation().fast_lease,
        })
    }

    pub(crate) fn is_down(&self) -> bool {
        matches!(self.standing, Standing::Down(_))
    }

    pub(crate) fn is_changing(&self) -> bool {
        matches!(self.standing, Standing::Changing(_))
    }

    /// The instances of a group that clients may use.
    pub(crate) fn group(&self, group: Group) -> Vec<&Entry> {
        match (group, self.kind == ServiceKind::Primary) {
            (Group::Default | Group::Primary, true) => {
                let primary = self.primary.iter().filter(|_| !self.is_down());
                primary.map(|(entry, _)| entry).collect()
            }
            (Group::Replicas, true) | (Group::Default, false) => self
                .others
                .iter()
                .filter(|entry| entry.is_usable())
                .collect(),
            (Group::Primary | Group::Replicas, false) => Vec::new(),
        }
    }
}

/// A primary's entry, with the address of its published proxy if it has one.
fn published(state: &State, name: &ServiceName, mut entry: Entry) -> Entry {
    let instance = state
        .instances(name)
        .find(|instance| instance.endpoint == entry.endpoint);
    if let Some(address) = instance.and_then(|instance| instance.report.facts.published.clone()) {
        entry.endpoint = address;
    }
    entry
}

/// The assigned primary and its epoch.
fn assigned<'a>(state: &'a State, name: &ServiceName) -> Option<(&'a NodeName, Epoch)> {
    let assignment = state.assignment(name)?;
    let node = state.nodes().get(&assignment.primary?.node)?;
    Some((&node.name, assignment.epoch))
}

fn entry(state: &State, instance: &Instance, usage: Usage) -> Option<Entry> {
    let node = state.nodes().get(&instance.node)?;
    Some(Entry {
        node: node.name.clone(),
        id: node.id,
        zone: node.zone.clone(),
        endpoint: instance.endpoint.clone(),
        weight: node.weight,
        may_be_primary: instance.preference > 0,
        offset: instance.report.position.offset().unwrap_or(0),
        usage,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tenure_core::records::{
        Assignment, Health, InstanceRole, NodeRecord, Policy, PrimaryPolicy, Report, Service,
    };
    use tenure_core::state::Record;
    use tenure_core::values::{Attributes, Incarnation, Note, Revision};

    /// Two instances with these roles. The node whose number equals the epoch is assigned.
    fn state(
        service: &ServiceName,
        epoch: u64,
        roles: [Option<(InstanceRole, Epoch)>; 2],
    ) -> State {
        let (mut state, created, modified) = (State::default(), Revision(1), Revision(1));
        let (name, policy) = (service.clone(), Policy::Primary(PrimaryPolicy::default()));
        state.put(Record::Service(Arc::new(Service {
            name,
            policy,
            created,
            modified,
        })));
        for (number, role) in (1..).zip(roles) {
            state.put(Record::Node(Arc::new(NodeRecord {
                id: NodeId(number),
                name: NodeName::new(&format!("db-{number}")).unwrap(),
                zone: None,
                labels: Attributes::default(),
                weight: 100,
                incarnation: Incarnation(1),
                lifecycle: tenure_core::records::Lifecycle::Active,
                reason: Note::default(),
                created,
                modified,
                replaced: None,
                proxies: None,
            })));
            state.put(Record::Instance(Arc::new(Instance {
                service: service.clone(),
                node: NodeId(number),
                endpoint: Endpoint::new(&format!("db:{number}")).unwrap(),
                preference: 100,
                report: Report {
                    health: Health::Healthy,
                    role,
                    ..Report::default()
                },
                reported_in: Incarnation(1),
                created,
                modified,
            })));
        }
        state.put(Record::Assignment(Arc::new(Assignment {
            primary: Some(state.nodes()[&NodeId(epoch)].member()),
            epoch: Epoch(epoch),
            ..Assignment::vacant(service.clone(), modified)
        })));
        state
    }

    #[test]
    fn a_new_primary_is_listed_only_after_it_has_confirmed() {
        let (service, now) = (ServiceName::new("redis").unwrap(), Instant::now());
        let (primary, replica) = (
            |epoch| Some((InstanceRole::Primary, Epoch(epoch))),
            Some((InstanceRole::Replica, Epoch(1))),
        );
        let mut before = None;
        for (epoch, roles, named, standing) in [
            (1, [primary(1), replica], 1, Standing::Serves),
            (1, [None, replica], 1, Standing::Changing(now)),
            (2, [None, replica], 1, Standing::Changing(now)),
            (2, [None, primary(1)], 1, Standing::Changing(now)),
            (2, [primary(1), primary(2)], 2, Standing::Serves),
        ] {
            let listing = Listing::of(
                &state(&service, epoch, roles),
                &service,
                before.as_ref(),
                now,
            )
            .unwrap();
            assert_eq!(
                (listing.group(Group::Primary)[0].port(), listing.standing),
                (named, standing)
            );
            before = Some(listing);
        }
        assert!(before.unwrap().group(Group::Replicas).is_empty());
    }
}
