//! The health of one service, from the heartbeats that the leader hears now (promise 10).
//!
//! | severity | the service |
//! |---|---|
//! | critical | does not serve |
//! | unknown | may or may not serve: the evidence is old or missing |
//! | warning | serves, but needs a look, or would not survive the next fault |

use crate::copies::Catalog;
use crate::failover::InstanceStatus;
use crate::failover::controller::Context;
use crate::failover::controller::heard::Heard;
use crate::health::Severity::{Critical, Unknown, Warning};
use crate::health::{Finding, Problem};
use crate::records::{Health, PeersPolicy, Policy, ServiceKind, Subject};
use crate::state::RoutingRecords as _;
use crate::values::count;
use crate::values::{NodeId, Note, ServiceName, Zone};
use std::collections::{BTreeMap, BTreeSet};

/// A health report names this many instances with trouble, and counts the rest.
pub(super) const NAMED_MAX: usize = 10;

impl<'a> Heard<'a> {
    /// All findings, except those on the writes of a primary.
    pub fn findings(&self) -> Vec<Finding> {
        let mut found = match self.service.policy {
            Policy::Primary(_) => Vec::from_iter(self.ctx.state.unreviewed(&self.service.name)),
            Policy::Peers(policy) => Vec::from_iter(self.of_peers(policy)),
            Policy::Copies(policy) => self.of_storage_nodes(policy),
        };
        if found.is_empty() {
            let fatal = self.of_zones().into_iter();
            found.extend(fatal.map(|problem| problem.of(self.subject(), Warning)));
        }
        found.extend(
            self.of_instances()
                .map(|problem| problem.of(self.subject(), Warning)),
        );
        found
    }

    /// The zones without which too few peers or storage nodes would serve.
    fn of_zones(&self) -> Vec<Problem> {
        let need = match self.service.policy {
            Policy::Primary(_) => return Vec::new(),
            Policy::Peers(policy) => policy.healthy_min,
            Policy::Copies(policy) => policy.write_min,
        };
        // This goes by the placement, so that it does not come and go with each restart.
        let is_fatal = |lost: &BTreeSet<NodeId>| {
            count(
                self.statuses
                    .iter()
                    .filter(|(node, _)| !lost.contains(node)),
            ) < need
        };
        fatal_zones(self.ctx, &self.service.name, is_fatal)
    }

    fn subject(&self) -> Subject {
        (&self.service.name).into()
    }

    fn heard(&self) -> impl Iterator<Item = (NodeId, &'a InstanceStatus)> {
        self.statuses
            .iter()
            .filter_map(|(node, status)| Some((*node, (*status)?)))
    }

    /// How many instances on the chosen nodes serve, and how many more may serve.
    fn serving(&self, is_chosen: impl Fn(NodeId) -> bool) -> (u32, u32) {
        let chosen = self.statuses.iter().filter(|(node, _)| is_chosen(*node));
        let healths = chosen.map(|(node, _)| self.health(*node));
        let unknown = count(healths.clone().filter(|health| *health == Health::Unknown));
        (count(healths.filter(|health| health.serves())), unknown)
    }

    /// The finding that fewer than `need` instances are seen to serve.
    fn too_few(&self, (have, unknown): (u32, u32), need: u32, known: Problem) -> Option<Finding> {
        if have >= need {
            return None;
        }
        Some(match have.saturating_add(unknown) >= need {
            true => Problem::TooFewReport {
                have,
                unknown,
                need,
            }
            .of(self.subject(), Unknown),
            false => known.of(self.subject(), Critical),
        })
    }

    /// How many peers are seen to serve, and how many more may serve.
    pub(super) fn serving_peers(&self) -> (u32, u32) {
        self.serving(|node| self.ctx.state.takes_load(node))
    }

    fn of_peers(&self, policy: PeersPolicy) -> Option<Finding> {
        let (serving, need) = (self.serving_peers(), policy.healthy_min);
        self.too_few(
            serving,
            need,
            Problem::TooFewPeers {
                have: serving.0,
                need,
            },
        )
    }

    fn of_storage_nodes(&self, policy: crate::records::CopiesPolicy) -> Vec<Finding> {
        let (serving, need) = (self.serving(|_| true), policy.write_min);
        let have = serving.0;
        let lacking = (have < policy.copies).then(|| {
            let need = policy.copies;
            Problem::TooFewStorageNodes { have, need }.of(self.subject(), Warning)
        });
        let too_few = self.too_few(
            serving,
            need,
            Problem::TooFewStorageNodesToWrite { have, need },
        );
        let disks = self.heard().filter_map(|(node, status)| {
            let storage_node = status.storage_node.as_ref()?;
            let (free, total) = storage_node.free.zip(storage_node.total)?;
            let subject = Subject::Node(self.ctx.state.named(node));
            crate::copies::is_disk_low(free, total)
                .then(|| Problem::DiskLow { free, total }.of(subject, Warning))
        });
        let first = too_few.or(lacking).into_iter().chain(self.of_items());
        first.chain(disks).collect()
    }

    /// For each storage node that the catalog still counts although it fails or has just fallen
    /// silent, the number of its up-to-date copies.
    fn counted_in_vain(&self, catalog: &Catalog) -> Vec<u64> {
        let down = catalog.storage_nodes().filter(|storage_node| {
            !storage_node.is_lost() && !self.health(storage_node.node()).serves()
        });
        let copies = down.map(|storage_node| storage_node.fresh().0);
        copies.filter(|copies| *copies > 0).collect()
    }

    /// How many up-to-date copies each item has at least, and a new item would get.
    pub fn fewest_copies(&self, policy: crate::records::CopiesPolicy) -> u32 {
        let (with_room, _) = self.serving_peers();
        let of_new_item = with_room.min(policy.copies);
        let catalog = self.ctx.state.catalog(&self.service.name);
        let of_items = catalog.and_then(|catalog| {
            let (danger, _) = catalog.census().next()?;
            let down = count(self.counted_in_vain(catalog).iter());
            let by_census = u32::from(danger.usable).saturating_sub(down);
            Some(by_census.max(self.nodes_with_all_items(catalog)))
        });
        of_items.map_or(of_new_item, |fewest| of_new_item.min(fewest))
    }

    /// How many storage nodes serve, and have an up-to-date copy of every item.
    fn nodes_with_all_items(&self, catalog: &Catalog) -> u32 {
        let written: u64 = catalog.census().map(|(_, items)| items).sum();
        count(catalog.storage_nodes().filter(|storage_node| {
            !storage_node.is_lost()
                && storage_node.fresh().0 >= written
                && self.health(storage_node.node()).serves()
        }))
    }

    fn of_items(&self) -> Option<Finding> {
        let catalog = self.ctx.state.catalog(&self.service.name)?;
        let (items, in_vain) = (catalog.summary(), self.counted_in_vain(catalog));
        let down = u8::try_from(in_vain.len()).unwrap_or(u8::MAX);
        // Without this, `may-stop` would let a second node go before the first counts as lost.
        let lacking = in_vain.into_iter().fold(items.under_replicated, u64::max);
        let at_most = |copies| {
            items
                .by_usable
                .range(..=copies)
                .map(|(_, count)| count)
                .sum()
        };
        let (what, severity) = match (at_most(0), at_most(down), lacking) {
            (unreadable @ 1.., _, _) => (Problem::ItemsUnreadable(unreadable), Critical),
            (0, suspect @ 1.., _) => (Problem::ItemsSuspect(suspect), Unknown),
            (0, 0, lacking @ 1..) => (Problem::ItemsLackCopies(lacking), Warning),
            (0, 0, 0) => return None,
        };
        Some(what.of(self.subject(), severity))
    }

    /// Data that an agent has set aside, unless a receipt tells of them.
    fn replaced(&self, node: NodeId, status: &InstanceStatus) -> Option<Problem> {
        let returned = status.returned.as_ref();
        let returned = returned.filter(|returned| returned.has_extra_writes())?;
        let receipt = self.ctx.state.receipt(&self.service.name, returned.epoch);
        let is_reported = receipt.is_some_and(|receipt| receipt.tells_of(node, returned));
        let (node, tail) = (self.ctx.name_of(node), returned.tail.clone());
        (!is_reported).then_some(Problem::DataReplaced { node, tail })
    }

    /// Whether an instance with this health is a finding by itself.
    fn is_unwell(&self, health: Health) -> bool {
        match health {
            Health::Healthy => false,
            Health::Degraded | Health::Failing => true,
            // A replica or a storage node that is not ready shows as missing redundancy. Peers have
            // no such finding, so one whose checks never pass twice in a row would go unnoticed.
            Health::Starting | Health::Unknown => self.service.kind() == ServiceKind::Peers,
        }
    }

    fn of_instances(&self) -> impl Iterator<Item = Problem> {
        let problems = self.heard().flat_map(|(node, status)| {
            let report = &status.report;
            let is_unwell = self.is_unwell(report.health);
            let unwell = is_unwell.then(|| {
                let (node, why) = (self.ctx.name_of(node), report.note.clone());
                match status.has_process() || report.health == Health::Unknown {
                    true => Problem::InstanceUnhealthy {
                        node,
                        health: report.health,
                        why,
                    },
                    false => Problem::InstanceDown { node, why },
                }
            });
            let warning = report.facts.warning.as_ref().map(Note::as_str);
            let warning =
                warning.filter(|warning| !is_unwell || !report.note.as_str().contains(warning));
            let warns = warning.map(|warning| Problem::InstanceWarns {
                node: self.ctx.name_of(node),
                warning: warning.to_owned(),
            });
            unwell
                .into_iter()
                .chain(warns)
                .chain(self.replaced(node, status))
        });
        // With a primary, the lack of a replica or of writes shows this.
        let left_out = self
            .left_out()
            .filter(|_| self.service.kind() != ServiceKind::Primary);
        let left_out = left_out.map(|node| Problem::NotReported {
            node: self.ctx.name_of(node),
        });
        bounded(problems.chain(left_out))
    }
}

/// The zones with several instances of a service, whose loss it would not survive. A cluster in a
/// single zone does not try to survive that.
pub(super) fn fatal_zones(
    ctx: Context<'_>,
    service: &ServiceName,
    is_fatal: impl Fn(&BTreeSet<NodeId>) -> bool,
) -> Vec<Problem> {
    let mut zones = BTreeMap::<&Zone, BTreeSet<NodeId>>::new();
    let nodes = ctx
        .state
        .instances(service)
        .filter_map(|instance| ctx.state.nodes().get(&instance.node));
    for node in nodes {
        if let Some(zone) = &node.zone {
            zones.entry(zone).or_default().insert(node.id);
        }
    }
    let has_other_zone = |zone: &Zone| {
        let mut present = ctx.state.nodes().values().filter(|node| node.is_present());
        present.any(|node| node.zone.as_ref().is_some_and(|other| other != zone))
    };
    zones
        .into_iter()
        .filter(|(zone, nodes)| nodes.len() > 1 && is_fatal(nodes) && has_other_zone(zone))
        .map(|(zone, _)| Problem::ZoneStopsService(zone.clone()))
        .collect()
}

/// The first problems, and the number of the others.
pub(super) fn bounded(
    mut problems: impl Iterator<Item = Problem>,
) -> impl Iterator<Item = Problem> {
    let named: Vec<Problem> = problems.by_ref().take(NAMED_MAX).collect();
    let more = count(problems);
    named
        .into_iter()
        .chain((more > 0).then_some(Problem::MoreInstances(more)))
}
