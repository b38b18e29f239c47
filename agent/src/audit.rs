//! Inspects the node's instance of a service all the time, and logs in at each other instance to
//! compare the two.
//!
//! A replica talks only to its primary. Without this, a closed port or another password between two
//! replicas would show only after a failover.

mod fence;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tenure_client::Client;
use tenure_client::store::WriteAccess;
use tenure_core::failover::{Fault, FaultKind};
use tenure_core::state::{Filter, Key, Record, RecordKind};
use tenure_core::values::{Endpoint, NodeId, NodeName, Note, ServiceName};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::driver::{
    BarrierOffer, Fellows, FenceStage, InspectionFinding, OperatorTools, Profile, ProtectionStage,
};
use crate::vouch::Comparisons;

const EVERY: Duration = Duration::from_secs(4);
/// The pause while something is wrong. A fault is reported once two rounds in a row have found it.
const AGAIN_AFTER: Duration = Duration::from_millis(500);
/// The pause while a reported fault lasts.
const REPEAT_EVERY: Duration = Duration::from_secs(2);
/// The feature level from which the agent changes a store to protect its commits.
const PROTECTS_FROM: u32 = 2;

pub(crate) struct Audit {
    pub(crate) service: ServiceName,
    pub(crate) node: NodeId,
    pub(crate) name: NodeName,
    pub(crate) tools: Box<dyn OperatorTools>,
    pub(crate) faults: watch::Sender<Vec<Fault>>,
    /// What the proxies hear with each voucher.
    pub(crate) barrier: watch::Sender<BarrierOffer>,
    /// What the driver hears of the other instances.
    pub(crate) fellows: watch::Sender<Fellows>,
    /// The audit follows the service's records anyway, so it also notes an order to leave.
    pub(crate) leaving: watch::Sender<BTreeSet<ServiceName>>,
}

/// The instances that serve and are or may become primary, by the log.
#[derive(Debug, Clone, Default)]
struct Others {
    endpoints: BTreeMap<NodeId, Endpoint>,
    primary: Option<NodeId>,
    /// The addresses of all instances, whatever their health.
    all: BTreeSet<Endpoint>,
    /// Whether this node's instance could replace the primary. Otherwise its settings are its
    /// operator's business.
    is_standby: bool,
    /// Whether this node's instance serves. Otherwise its own report says why it cannot be read.
    is_serving: bool,
    is_managed: bool,
    is_finalized: bool,
    fence_duty: fence::Duty,
}

fn is_of_fence(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Fence(_))
}

impl Audit {
    /// Runs until its future is dropped.
    pub(crate) async fn run(self, client: Client, comparisons: Comparisons) {
        let others = watch::Sender::new(Others::default());
        let is_instance = |address: &Endpoint| others.borrow().all.contains(address);
        let stage = watch::Sender::new(fence::Duty::default());
        let report = |why: Option<String>| {
            let fault = why.map(|why| Fault {
                kind: FaultKind::Fence(self.service.clone()),
                why: Note::truncated(&why),
            });
            self.replace_faults(is_of_fence, fault);
        };
        tokio::join!(
            self.follow(&client, &others, &stage),
            self.repeat(&others),
            fence::repeat(self.tools.as_ref(), stage.subscribe(), report),
            comparisons.answer(&*self.tools, is_instance),
        );
    }

    fn replace_faults(
        &self,
        is_outdated: fn(&Fault) -> bool,
        new: impl IntoIterator<Item = Fault>,
    ) {
        self.faults.send_modify(|all| {
            all.retain(|fault| !is_outdated(fault));
            all.extend(new);
            // A heartbeat has room for only so many.
            all.sort_by_key(|fault| !is_of_fence(fault));
        });
    }

    async fn follow(
        &self,
        client: &Client,
        others: &watch::Sender<Others>,
        stage: &watch::Sender<fence::Duty>,
    ) {
        let filter = Filter {
            kinds: [
                RecordKind::Assignment,
                RecordKind::Instance,
                RecordKind::Pause,
                RecordKind::Settings,
            ]
            .into(),
            services: [self.service.clone()].into(),
        };
        loop {
            let mut mirror = client.mirror(&filter);
            while let Ok(records) = mirror.next().await {
                others.send_replace(self.others(records));
                let is_finalized = others.borrow().is_finalized;
                self.fellows
                    .send_replace(Fellows::of(self.node, records, is_finalized));
                let now = others.borrow().fence_duty;
                stage.send_if_modified(|before| std::mem::replace(before, now) != now);
                let is_order = |record: &Record| matches!(record, Record::Pause(record) if record.leaving() == Some(&self.service));
                self.leaving
                    .send_if_modified(|all| match records.values().any(is_order) {
                        true => all.insert(self.service.clone()),
                        false => all.remove(&self.service),
                    });
            }
            sleep(EVERY).await;
        }
    }

    fn others(&self, records: &BTreeMap<Key, Record>) -> Others {
        let mut others = Others::default();
        for record in records.values() {
            if let Record::Assignment(assignment) = record {
                others.primary = assignment.primary.map(|primary| primary.node);
            }
            if let Record::Settings(settings) = record {
                others.is_finalized = settings.feature_level >= PROTECTS_FROM;
            }
        }
        for record in records.values() {
            let Record::Instance(instance) = record else {
                continue;
            };
            others.all.insert(instance.endpoint.clone());
            let is_standby = instance.preference > 0 && !instance.report.facts.never_primary;
            if instance.node == self.node {
                others.is_standby = is_standby;
                others.is_serving = instance.report.health.serves();
                let has_primary = others.primary.is_some();
                others.is_managed = FenceStage::of(instance, has_primary) == FenceStage::Managed;
                others.fence_duty = fence::Duty::of(instance, has_primary);
            } else if instance.report.health.serves()
                && (is_standby || others.primary == Some(instance.node))
            {
                others
                    .endpoints
                    .insert(instance.node, instance.endpoint.clone());
            }
        }
        others
    }

    async fn repeat(&self, others: &watch::Sender<Others>) {
        let (mut before, mut pause) = (Vec::new(), REPEAT_EVERY);
        loop {
            sleep(pause).await;
            let others = others.borrow().clone();
            let mut found = self.round(&others).await;
            let kinds = Vec::from_iter(found.iter().map(|fault| fault.kind.clone()));
            found.retain(|fault| before.contains(&fault.kind));
            pause = match kinds.len() {
                0 => EVERY,
                all if all > found.len() => AGAIN_AFTER,
                _ => REPEAT_EVERY,
            };
            before = kinds;
            self.replace_faults(|fault| !is_of_fence(fault), found);
        }
    }

    /// Returns the commits that are still at risk.
    async fn protect_commits(&self, others: &Others) -> Vec<InspectionFinding> {
        if !others.is_serving {
            return Vec::new();
        }
        let stage = ProtectionStage {
            is_finalized: others.is_finalized,
            is_managed: others.is_managed,
        };
        let access = WriteAccess::for_protection();
        match self.tools.protect_commits(stage, &access).await {
            Ok(protection) => {
                self.barrier.send_replace(protection.barrier);
                protection.lacks
            }
            Err(why) => vec![InspectionFinding::warning(format!(
                "the agent cannot make sure that each commit waits for a replica ({why})"
            ))],
        }
    }

    async fn round(&self, others: &Others) -> Vec<Fault> {
        let mut at_risk = self.protect_commits(others).await;
        let theirs = join_all(
            others
                .endpoints
                .values()
                .map(|endpoint| self.tools.profile(Some(endpoint))),
        );
        let (own, theirs) = tokio::join!(self.tools.profile(None), theirs);
        let mut faults = Vec::new();
        let mut add = |kind: &FaultKind, why: &str| {
            let (kind, why) = (kind.clone(), Note::truncated(why));
            faults.push(Fault { kind, why });
        };
        let own = own.unwrap_or_else(|why| {
            // Both failures have one cause.
            at_risk.clear();
            if others.is_serving {
                let why = format!("its rights and settings cannot be checked ({why})");
                add(&FaultKind::Instance(self.service.clone()), &why);
            }
            Profile::default()
        });
        let of_others = theirs.iter().flatten().flat_map(|profile| &profile.lacks);
        for lack in own.lacks.iter().chain(&at_risk).chain(of_others) {
            add(
                &FaultKind::Instance(self.service.clone()),
                &self.with_advice(lack),
            );
        }
        for ((&other, endpoint), profile) in others.endpoints.iter().zip(theirs) {
            let service = self.service.clone();
            let profile = match profile {
                Ok(profile) => profile,
                Err(why) => {
                    add(
                        &FaultKind::Unreachable { service, other },
                        &format!("{endpoint}: {why}"),
                    );
                    continue;
                }
            };
            let mismatch = FaultKind::Mismatch { service, other };
            own.clashes(&profile)
                .iter()
                .for_each(|clash| add(&mismatch, clash));
            if others.is_standby && others.primary == Some(other) {
                own.differences(&profile)
                    .iter()
                    .for_each(|difference| add(&mismatch, difference));
            }
        }
        faults
    }

    fn with_advice(&self, lack: &InspectionFinding) -> String {
        let what = lack.what.split(". Run this").next().unwrap_or_default();
        if lack.statements.is_empty() {
            return what.to_owned();
        }
        let statements = Vec::from_iter(
            lack.statements
                .iter()
                .map(|statement| statement.trim_end_matches(';')),
        );
        let whole = format!("{what}. On {}, run `{}`", self.name, statements.join("; "));
        // Half a statement could do harm.
        match Note::new(&whole) {
            Ok(_) => whole,
            Err(_) => format!(
                "{what}. Run `tenure check` on {} for the statements",
                self.name
            ),
        }
    }
}
