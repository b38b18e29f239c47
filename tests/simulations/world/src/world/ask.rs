//! Queries and operator commands for tests.

use super::{World, service};
use std::sync::Arc;
use tenure_core::failover::controller::{Moved, OperatorRequest};
use tenure_core::failover::decision::{Blocker, ProofGap};
use tenure_core::health::{Explanation, Forecast};
use tenure_core::records::{
    Assignment, Cause, Mode, NodeRef, PassedOver, Policy, PrimaryPolicy, Receipt, Service,
};
use tenure_core::state::{Command, Outcome};
use tenure_core::values::{Epoch, Millis, NodeId, Note, Revision, ServiceName};

impl World {
    pub fn assignment_of(&self, service: &ServiceName) -> &Assignment {
        self.state
            .assignment(service)
            .expect("the assignment exists")
    }

    pub fn assignment(&self) -> &Assignment {
        self.assignment_of(&self.services[0])
    }

    pub fn primary(&self) -> u64 {
        self.assignment()
            .primary
            .map_or(0, |primary| primary.node.0)
    }

    pub fn epoch(&self) -> u64 {
        self.assignment().epoch.0
    }

    /// The receipt of the first service's present epoch.
    pub fn receipt(&self) -> Receipt {
        let epoch = self.assignment().epoch;
        self.receipt_of(epoch.0)
    }

    pub fn receipt_of(&self, epoch: u64) -> Receipt {
        let found = self.state.receipt(&self.services[0], Epoch(epoch));
        found.expect("the epoch has a receipt").as_ref().clone()
    }

    pub fn cause(&self) -> Cause {
        self.receipt().account.cause
    }

    /// Whether the first service's assigned primary knows its role and takes writes.
    pub fn serves(&self) -> bool {
        self.serves_as(0)
    }

    pub fn serves_as(&self, index: usize) -> bool {
        let now = self.assignment_of(&self.services[index]);
        let Some(node) = now.primary.map(|primary| primary.node.0) else {
            return false;
        };
        self.believes(node, index) == Some(now.epoch)
            && self.runs(node)
            && self
                .store_of(node, index)
                .is_some_and(|store| store.takes_writes(self.now))
    }

    /// Whether the primary of the first service serves, and all replicas follow it in sync.
    pub fn is_whole(&self) -> bool {
        let now = self.assignment();
        let primary = self.primary();
        let mut others = self.node_ids().filter(|node| *node != primary);
        let replicas = u32::try_from(now.acknowledgers().count()).expect("in range");
        let wanted = || {
            let most = self.store(primary).facts.acks_max.unwrap_or(u32::MAX);
            self.first_policy().1.wanted_acks().min(most)
        };
        self.serves()
            && now.acks >= wanted().min(replicas)
            && others.all(|node| {
                self.store_of(node, 0).is_none_or(|store| {
                    store.linked
                        && now.in_sync.contains(&NodeId(node))
                        && self.has_logged_data(node)
                })
            })
    }

    /// Whether the log names the data that a node's store of the first service has now.
    pub fn has_logged_data(&self, node: u64) -> bool {
        let (machine, store) = (self.node(node), self.store(node));
        let saved = machine
            .kept
            .as_ref()
            .and_then(|kept| kept.services.get(&self.services[0]));
        let known = saved
            .and_then(|saved| saved.data)
            .filter(|_| store.shown == store.run);
        let id = known.and_then(|known| known.id_in(saved?.run, self.member(node).incarnation));
        store.is_stateless || self.assignment().names(NodeId(node), id)
    }

    /// Whether the mode of the first service permits no loss.
    pub fn is_strict(&self) -> bool {
        self.is_strict_of(&self.services[0])
    }

    /// Whether the service is in `epoch` and its primary serves.
    pub fn moved_to(&self, epoch: u64) -> bool {
        self.epoch() == epoch && self.serves()
    }

    pub fn explain_of(&self, service: &ServiceName) -> Option<Explanation> {
        let leader = self.leader()?;
        let now = self.server_clock(leader);
        let controller = &self.server(leader).controller;
        controller.explain(now, self.wall(), &self.state, service)
    }

    /// The severity and the code of each finding, as the leader puts them together.
    pub fn health(&self) -> Vec<String> {
        let leader = self.leader().expect("a leader");
        let (now, controller) = (self.server_clock(leader), &self.server(leader).controller);
        let own = self.findings_of(0).expect("it leads");
        let heard = controller
            .hearing(now, self.wall(), &self.state)
            .expect("it leads");
        let unheard = heard
            .iter()
            .flat_map(|hearing| hearing.findings(&self.state));
        let all = own.into_iter().chain(unheard).chain(self.state.findings());
        all.map(|finding| {
            format!(
                "{} {}",
                finding.severity,
                serde_json::json!(finding.what)["code"]
                    .as_str()
                    .expect("a code")
            )
        })
        .collect()
    }

    /// The findings of the first service and of the nodes, arranged as `tenure status` shows them.
    pub fn stories(&self) -> Vec<tenure_core::health::story::Story> {
        let leader = self.leader().expect("a leader");
        let (now, controller) = (self.server_clock(leader), &self.server(leader).controller);
        let own = controller.summarized_health(now, self.wall(), &self.state, &self.services[0]);
        let (health, summary) = own.expect("it leads");
        let of_nodes = controller
            .node_findings(now, self.wall(), &self.state, &[])
            .expect("it leads");
        let all = [health.findings, of_nodes, self.state.findings()].concat();
        tenure_core::health::story::tell(&all, &[summary], &std::collections::BTreeMap::new())
    }

    /// The current hold of the first service.
    pub fn blocked(&self) -> Option<Blocker> {
        self.explain_of(&self.services[0])?.decision.err()
    }

    /// What the first service's proof of completeness lacks, outside a storm.
    pub fn gap(&self) -> Option<ProofGap> {
        let mut blocked = self.blocked()?;
        if let Blocker::Unguarded { blocker } = blocked {
            blocked = *blocker;
        }
        let Blocker::NotProven { gap, storm, .. } = blocked else {
            return None;
        };
        (!storm).then_some(gap)
    }

    /// Whether the first service's primary has restarted, while no other instance has finished its
    /// copy of all data. No instance can prove anything then, but the leader only says that it has
    /// no candidate.
    pub fn has_only_unfinished_copies(&self) -> bool {
        let Some(Blocker::NoCandidate { excluded }) = self.blocked() else {
            return false;
        };
        let are_unfinished = excluded
            .iter()
            .all(|exclusion| exclusion.why == PassedOver::SuspectData);
        are_unfinished && !excluded.is_empty() && !self.store(self.primary()).writable
    }

    pub fn what_if_lost(&self, node: u64) -> Vec<Forecast> {
        self.what_if_all_lost(&[NodeId(node)].into())
    }

    pub fn what_if_all_lost(&self, nodes: &std::collections::BTreeSet<NodeId>) -> Vec<Forecast> {
        let leader = self.leader().expect("there is a leader");
        let now = self.server_clock(leader);
        let controller = &self.server(leader).controller;
        let forecasts = controller.what_if_lost(now, self.wall(), &self.state, nodes);
        forecasts.expect("there is a leader")
    }

    pub fn switchover(&mut self, to: Option<u64>) -> u64 {
        self.request(OperatorRequest::Switchover {
            service: service(),
            discard: Default::default(),
            to: to.map(|node| NodeRef::Id(NodeId(node))),
            reason: Note::default(),
        })
    }

    pub fn failover(&mut self, to: Option<u64>, accept_loss: bool, fenced: bool) -> u64 {
        self.request(OperatorRequest::Failover {
            service: service(),
            to: to.map(|node| NodeRef::Id(NodeId(node))),
            accept_loss,
            fenced,
            reason: Note::default(),
        })
    }

    pub fn reseed(&mut self, from: u64) -> u64 {
        self.request(OperatorRequest::Reseed {
            service: service(),
            from: NodeRef::Id(NodeId(from)),
            fenced: false,
            reason: Note::default(),
        })
    }

    pub fn rebuild(&mut self, from: u64, replica: u64) -> u64 {
        self.request(OperatorRequest::Rebuild {
            service: service(),
            from: NodeRef::Id(NodeId(from)),
            replica: NodeRef::Id(NodeId(replica)),
        })
    }

    /// Waits for the answer to an operator's request.
    pub fn answer(&mut self, ask: u64, within: Millis) -> Result<Moved, Blocker> {
        self.run_until(within, |world| world.answers.contains_key(&ask));
        self.answers[&ask].clone()
    }

    /// An operator names the primary in the log, without a fence.
    pub fn set_primary(&mut self, to: u64, accept_loss: bool) -> Outcome {
        self.commit(Command::SetPrimary {
            service: service(),
            to: NodeRef::Id(NodeId(to)),
            succeeds: self.assignment().epoch,
            accept_loss,
            reason: Note::default(),
        })
    }

    pub(super) fn first_policy(&self) -> (Arc<Service>, PrimaryPolicy) {
        let known = self.state.services()[&self.services[0]].clone();
        let Policy::Primary(policy) = known.policy else {
            panic!("the first service has a primary");
        };
        (known, policy)
    }

    pub fn mode(&self) -> Mode {
        self.first_policy().1.mode
    }

    /// Changes the mode of the first service. Every receipt that admits no loss is still checked.
    pub fn set_mode(&mut self, mode: Mode) {
        self.change_policy(|policy| policy.mode = mode);
    }

    /// Changes the policy of the first service.
    pub fn change_policy(&mut self, edit: impl FnOnce(&mut PrimaryPolicy)) {
        let (known, mut policy) = self.first_policy();
        edit(&mut policy);
        self.must(Command::UpdateService {
            name: known.name.clone(),
            expected: known.modified,
            policy: Policy::Primary(policy),
        });
    }

    /// Changes the policy `lease` of a service.
    pub fn set_lease(&mut self, service: &ServiceName, lease_ms: Millis) {
        let known = self.state.services()[service].clone();
        let Policy::Primary(policy) = known.policy else {
            panic!("{service} has no primary");
        };
        self.longest_lease = self.longest_lease.max(lease_ms);
        self.must(Command::UpdateService {
            name: known.name.clone(),
            expected: known.modified,
            policy: Policy::Primary(PrimaryPolicy { lease_ms, ..policy }),
        });
    }

    pub fn revision_of(&self, node: u64) -> Revision {
        self.state.nodes()[&NodeId(node)].modified
    }

    /// The first line of [`Self::describe`].
    pub const DESCRIPTION: &str = "What has happened:";

    /// The notes and the current state, for debugging.
    pub fn describe(&self) -> String {
        let notes = self.notes.join("\n");
        format!("{}\n{notes}\n{}", Self::DESCRIPTION, self.picture())
    }

    /// The current state of all servers and nodes.
    pub fn picture(&self) -> String {
        let terms: Vec<_> = self
            .servers
            .values()
            .map(|server| (server.up, server.leads))
            .collect();
        let mut text = format!("at {}: servers {terms:?}\n", self.now.0 / 1_000);
        for (index, name) in self.services.iter().enumerate() {
            if let Some(now) = self.state.assignment(name) {
                text += &format!(
                    "{name}: primary {:?} epoch {} in sync {:?} syncing {:?}\n",
                    now.primary, now.epoch, now.in_sync, now.syncing
                );
            }
            for node in self.node_ids() {
                let Some(store) = self.store_of(node, index) else {
                    continue;
                };
                text += &format!(
                    "n{node}: agent {} runs {} believes {:?} {:?} writable {} fenced {} follows {:?} \
                     linked {} permits {:?} {:?} {} acks {:?}\n",
                    self.node(node).agent.is_some(),
                    self.runs(node),
                    self.believes(node, index),
                    store.process,
                    store.writable,
                    store.fenced,
                    store.follows,
                    store.linked,
                    store.permits,
                    store.position(self.now),
                    store.log.len(),
                    store.acks,
                );
            }
            text += &format!("{:#?}\n", self.explain_of(name));
        }
        text + &self.items_picture()
    }
}
