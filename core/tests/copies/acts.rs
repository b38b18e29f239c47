//! The single actions of the random walk over copies.

use super::walk::{Counts, NODES_MIN, World};
use super::{REFUSE, sum, zone};
use std::collections::BTreeSet;
use tenure_core::copies::repair::{Assign, RepairPlan, plan};
use tenure_core::copies::{Checked, CopiesRefusal, CopyState, ItemId, ItemName, Reported};
use tenure_core::values::NodeId;

impl World {
    pub(super) fn write(&mut self, counts: &mut Counts) {
        let item = self.any_item();
        let Some(id) = self.catalog.find(&item) else {
            let wanted = 1 + self.dice.below(4) as u8;
            let nodes = self.catalog.propose(&item, wanted, &BTreeSet::new());
            let placed = self.step(false, "place", |catalog| {
                catalog.place(&item, wanted, &nodes)
            });
            let too_few = nodes.len() < usize::from(wanted.min(2));
            assert_eq!(placed.is_err(), too_few, "{placed:?} {nodes:?}");
            return counts.see("placed");
        };
        let known = self.catalog.item(id).unwrap();
        let miss = self.dice.below(40);
        let kept = known.copies.iter();
        let kept = kept.filter(|(_, state)| *state != CopyState::Dropping);
        let reached = kept.map(|(node, _)| *node);
        let storage_nodes: Vec<NodeId> = reached
            .filter(|node| !self.lost.contains_key(node) && !self.dice.percent(miss))
            .collect();
        let (version, of) = (
            known.version + 1 + self.dice.below(3),
            self.dice.below(1 << 40),
        );
        let reported = Reported {
            item: item.clone(),
            replaces: known.version,
            version,
            checksum: Some(sum(of)),
            size: self.dice.below(5_000),
            storage_nodes: storage_nodes.clone(),
            directories: Vec::new(),
        };
        let answers = self
            .step(true, "write", |catalog| catalog.report(&[reported]))
            .unwrap();
        match &answers[0] {
            Ok(_) => {
                counts.see("written");
                for node in storage_nodes {
                    self.disks.insert((node, item.clone()), (version, of));
                }
            }
            Err(refusal) => {
                assert!(
                    matches!(refusal, CopiesRefusal::TooFewCopies { .. }),
                    "{refusal:?}"
                );
                counts.see("writes that reached too few");
            }
        }
    }

    /// Corrupts a copy, and lets a verification find it. Spares the last readable fresh copy.
    pub(super) fn rot(&mut self, counts: &mut Counts) {
        let item = self.any_item();
        let Some(known) = self
            .catalog
            .find(&item)
            .and_then(|id| self.catalog.item(id))
        else {
            return;
        };
        let fresh = known.copies.iter().filter(|(node, state)| {
            matches!(state, CopyState::InSync | CopyState::Leaving) && !self.lost.contains_key(node)
        });
        let fresh: Vec<NodeId> = fresh.map(|(node, _)| *node).collect();
        if fresh.len() < 2 {
            return;
        }
        let node = self.dice.pick(fresh).unwrap();
        self.disks
            .insert((node, item.clone()), (known.version, u64::MAX));
        let (version, checksum) = (known.version, sum(u64::MAX));
        let checked = Checked {
            item,
            node,
            version,
            found: Some(checksum),
        };
        let answers = self
            .step(true, "verify", |catalog| catalog.verify(&[checked]))
            .unwrap();
        assert_eq!(answers, [Ok(false)]);
        counts.see("found rotten");
    }

    pub(super) fn lose_or_regain(&mut self, counts: &mut Counts) {
        let node = self.any_node();
        if self.lost.remove(&node).is_some() {
            counts.see("returned");
            self.step(false, "regain", |catalog| catalog.regain(node))
                .unwrap();
        } else if self.lost.len() < 2 {
            counts.see("lost");
            self.lost.insert(node, self.now);
            self.attempts.lost(node, self.now, &self.limits);
            self.transfers
                .retain(|transfer| transfer.from != node && transfer.to != node);
            self.step(true, "lose", |catalog| catalog.lose(node))
                .unwrap();
        }
    }

    pub(super) fn drain_or_not(&mut self, counts: &mut Counts) {
        let node = self.any_node();
        if self.catalog.storage_node(node).unwrap().is_draining() {
            self.step(false, "stop drain", |catalog| catalog.stop_drain(node))
                .unwrap();
            return counts.see("drains stopped");
        }
        let drained = self.step(false, "drain", |catalog| catalog.drain(node, REFUSE));
        counts.see(if drained.is_ok() {
            "drained"
        } else {
            "drains refused"
        });
    }

    pub(super) fn remove_or_add(&mut self, counts: &mut Counts) {
        if self.catalog.storage_nodes().count() <= NODES_MIN || self.dice.percent(20) {
            let (node, zone) = (NodeId(self.next_node), zone(self.dice.below(4)));
            self.next_node += 1;
            self.step(false, "add", |catalog| catalog.add_node(node, zone, 100))
                .unwrap();
            return counts.see("added");
        }
        let node = self.any_node();
        let removed = self.step(false, "remove", |catalog| catalog.remove_node(node, REFUSE));
        if removed.is_err() {
            return counts.see("removals refused");
        }
        counts.see("removed");
        self.lost.remove(&node);
        self.disks.retain(|(on, _), _| *on != node);
        self.attempts.lost(node, self.now, &self.limits);
        self.transfers
            .retain(|transfer| transfer.from != node && transfer.to != node);
    }

    fn name_of(&self, item: ItemId) -> Option<ItemName> {
        Some(self.catalog.item(item)?.name)
    }

    pub(super) fn assign(&mut self, assign: Assign) {
        let Some(item) = self.name_of(assign.item) else {
            return;
        };
        let given = self.step(false, "assign", |catalog| catalog.assign(&item, assign.to));
        assert!(given.is_ok(), "{given:?}");
    }

    pub(super) fn repair(&mut self, counts: &mut Counts) -> RepairPlan {
        let plan = plan(
            &self.catalog,
            &self.views(),
            &self.limits,
            &self.attempts,
            self.now,
        );
        for transfer in &plan.transfer {
            self.attempts.started(transfer);
            self.transfers.push(*transfer);
        }
        for assign in &plan.assign {
            self.assign(*assign);
        }
        for gone in &plan.drop {
            let item = self.name_of(gone.item).unwrap();
            let dropped = self.step(false, "drop", |catalog| catalog.drop_copy(&item, gone.to));
            assert!(dropped.is_ok(), "{dropped:?}");
            self.transfers
                .retain(|transfer| (transfer.item, transfer.to) != (gone.item, gone.to));
            self.attempts.ended(gone.item, gone.to);
            counts.see("let go");
        }
        for gone in &plan.delete {
            // Sometimes the node is slow, and still has the copy at the next plan.
            if self.dice.percent(30) {
                continue;
            }
            let item = self.name_of(gone.item).unwrap();
            self.disks.remove(&(gone.to, item.clone()));
            let dropped = self.step(false, "dropped", |catalog| catalog.dropped(&item, gone.to));
            assert!(dropped.is_ok(), "{dropped:?}");
            counts.see("dropped");
        }
        assert!(self.attempts.running() <= self.limits.cluster as usize);
        plan
    }

    /// Ends one transfer. On success the node has the ordered version, which may be outdated by
    /// now.
    pub(super) fn transfer(&mut self, fails: u64, counts: &mut Counts) {
        let Some(at) = self.dice.pick(0..self.transfers.len()) else {
            return;
        };
        let transfer = self.transfers.swap_remove(at);
        let item = self.name_of(transfer.item);
        let copied = item.and_then(|item| {
            let found = self.disks.get(&(transfer.from, item.clone())).copied();
            found.map(|found| (item, found))
        });
        let (Some((item, (version, of))), false) = (copied, self.dice.percent(fails)) else {
            counts.see("transfers failed");
            return self
                .attempts
                .failed(transfer.item, transfer.to, self.now, &self.limits);
        };
        let has = self.disks.get(&(transfer.to, item.clone())).copied();
        let is_newer = has.is_some_and(|(has, _)| has > transfer.version);
        if is_newer || (version, Some(sum(of))) != (transfer.version, transfer.checksum) {
            counts.see("transfers discarded");
            return self.attempts.ended(transfer.item, transfer.to);
        }
        self.disks
            .insert((transfer.to, item.clone()), (version, of));
        let reported = Reported {
            item,
            replaces: version,
            version,
            checksum: Some(sum(of)),
            size: 0,
            storage_nodes: vec![transfer.to],
            directories: Vec::new(),
        };
        let answers = self
            .step(false, "caught up", |catalog| catalog.report(&[reported]))
            .unwrap();
        counts.see(if answers[0].is_ok() {
            "caught up"
        } else {
            "overtaken"
        });
        self.attempts.ended(transfer.item, transfer.to);
    }
}
