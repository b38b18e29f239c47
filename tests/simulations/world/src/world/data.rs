//! What stores and clients do with data: replication, writes, acknowledgements.

use super::{Event, Place, World, checks::Ack, prober::Taken};
use crate::store::Process;
use tenure_core::values::{Moment, NodeId};

impl World {
    pub(super) fn data(&mut self) {
        for service in 0..self.services.len() {
            self.with_driver(service, |driver, world| driver.tick(world));
            for node in self.node_ids() {
                self.replicate_to(node, service);
            }
            for node in self.node_ids() {
                self.acknowledge(node, service);
            }
            if self.writing {
                self.write(service);
            }
        }
        self.items_go_on();
        self.probe();
        self.tell_permitted();
        self.later(super::DATA, Event::Data);
    }

    /// The node that a replica is linked to, if any.
    pub fn upstream(&self, node: u64, service: usize) -> Option<u64> {
        let NodeId(from) = self.store_of(node, service)?.follows?;
        let up = |node: u64| {
            self.runs(node)
                && self
                    .store_of(node, service)
                    .is_some_and(|store| store.process == Process::Running)
        };
        let primary = self.store_of(from, service)?;
        let permitted = primary.permits.as_ref();
        let permitted = permitted.is_none_or(|permitted| permitted.contains(&NodeId(node)));
        let talk = self.net.talk(Place::Node(from), Place::Node(node));
        (up(node) && up(from) && primary.writable && permitted && talk).then_some(from)
    }

    /// Delivers recent writes to a replica. The acknowledgement reaches the primary a moment later.
    fn replicate_to(&mut self, node: u64, service: usize) {
        if self
            .store_of(node, service)
            .is_none_or(|store| store.follows.is_none())
        {
            return;
        }
        let Some(from) = self.upstream(node, service) else {
            let store = self.node_mut(node).stores[service]
                .as_mut()
                .expect("the store exists");
            store.unlink();
            return;
        };
        let nothing = self.chance(self.net.weather.lag);
        let (a, b) = (
            usize::try_from(from).expect("in range") - 1,
            usize::try_from(node).expect("in range") - 1,
        );
        let Ok([upper, lower]) = self.nodes.get_disjoint_mut([a, b]) else {
            return;
        };
        let (Some(primary), Some(replica)) =
            (&mut upper.stores[service], &mut lower.stores[service])
        else {
            return;
        };
        if !replica.linked {
            if !replica.barred {
                replica.attach(self.now, primary);
            }
            return;
        }
        primary.acks.insert(node, replica.log.len());
        primary.acked_at.insert(node, self.now);
        if !nothing {
            replica.receive(self.now, primary);
        }
    }

    /// A replica that detaches still acknowledges the writes that it has.
    pub(super) fn last_word(&mut self, node: u64, service: usize) {
        let Some(from) = self.upstream(node, service) else {
            return;
        };
        let replica = self.store_of(node, service).expect("the store exists");
        if replica.linked {
            let has = replica.log.len();
            let primary = self.node_mut(from).stores[service]
                .as_mut()
                .expect("the store exists");
            primary.acks.insert(node, has);
        }
    }

    /// A client writes to every store that takes writes.
    fn write(&mut self, service: usize) {
        for node in self.node_ids() {
            let now = self.now;
            if !self.runs(node) {
                continue;
            }
            let (number, has_agent) = (self.next_write, self.node(node).agent.is_some());
            let has_lease = self.believes(node, service).is_some();
            let Some(store) = &mut self.node_mut(node).stores[service] else {
                continue;
            };
            if store.takes_writes(now) && !store.is_stateless {
                store.log.push(number);
                store.pending.push_back((number, store.log.len()));
                let (epoch, when) = (store.epoch, now);
                let taken = self.prober.taken.entry(service).or_default();
                taken.push(Taken {
                    number,
                    epoch,
                    when,
                    has_agent,
                    has_lease,
                });
                self.next_write += 1;
            }
        }
    }

    /// A client counts a write as done once the replicas have it for which the store itself waits.
    /// A client that waited for more would hide a proof which counts acknowledgements that are not
    /// in force.
    fn acknowledge(&mut self, node: u64, service: usize) {
        let now = self.now;
        if !self.runs(node) {
            return;
        }
        let Some(store) = &mut self.node_mut(node).stores[service] else {
            return;
        };
        if store.pending.is_empty() || store.process != Process::Running {
            return;
        }
        let mut acked: Vec<Ack> = Vec::new();
        while let Some((number, at)) = store.pending.front().copied() {
            let has = store.acks.values().filter(|has| **has >= at).count();
            if has < store.acks_needed {
                break;
            }
            store.pending.pop_front();
            acked.push(Ack {
                number,
                at,
                node,
                epoch: store.epoch,
                when: now,
                waited_for: store.acks_needed,
            });
        }
        for ack in acked {
            self.note_ack(service, ack);
        }
    }

    fn note_ack(&mut self, service: usize, ack: Ack) {
        if service == 0 {
            if self.checks.last_ack > Moment(0) {
                let gap = self.now.since(self.checks.last_ack);
                self.checks.longest_gap = self.checks.longest_gap.max(gap);
            }
            self.checks.last_ack = self.now;
        }
        self.check_acked(service, ack);
    }
}
