//! Clients that place, write, report and remove items. A report comes late, twice or never.

use super::{ITEMS, Pending, World, name};
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::copies::{
    Checksum, CopiesCommand, ItemName, Located, Placing, Reader, Removing, Reported,
};
use tenure_core::state::{Command, Outcome};
use tenure_core::values::{Moment, NodeId};

impl World {
    pub(super) fn ask(&mut self, what: CopiesCommand) -> Option<Outcome> {
        let leads = self.leader().is_some_and(|leader| self.has_quorum(leader));
        let service = self.services[self.items.service?].clone();
        leads.then(|| self.commit(Command::Copies { service, what }))
    }

    pub(super) fn located(&self, item: &ItemName) -> Option<Located> {
        let loads = BTreeMap::new();
        let reader = Reader {
            zone: None,
            loads: &loads,
        };
        let located = self.catalog()?.locate(std::slice::from_ref(item), reader);
        located.ok()?.pop()?.ok()
    }

    /// A client writes to the item's nodes. It reports the nodes that it reached a moment later, or
    /// never.
    pub(super) fn write_item(&mut self) {
        let number = self.dice.below(ITEMS);
        let item = name(number);
        self.repeat_a_removal();
        if self
            .located(&item)
            .is_some_and(|located| located.checksum.is_none())
        {
            self.place_item(item.clone());
        }
        let Some(located) = self.located(&item) else {
            return self.place_item(item);
        };
        if self.dice.percent(3) {
            return self.remove_item(item, located.version);
        }
        let sum = Checksum::new(&self.items.number().to_be_bytes()).expect("it is short");
        let used = self.items.used.get(&item).copied().unwrap_or_default();
        let version = located.version.max(used) + 1;
        let mut storage_nodes = Vec::new();
        for node in located.writable {
            if !self.holds(node.0) || self.dice.percent(10) {
                continue;
            }
            if !self
                .items
                .local_store(node.0)
                .keep(&item, version, sum, false)
            {
                self.items.used.insert(item, version);
                return self.count("version taken");
            }
            storage_nodes.push(node);
        }
        let (late, report) = (self.dice.below(300), self.dice.percent(90));
        if report {
            let directory = |node: &NodeId| Some(self.catalog()?.storage_node(*node)?.directory());
            let directories = storage_nodes
                .iter()
                .map(|node| directory(node).unwrap_or_default())
                .collect();
            let report = Reported {
                item,
                replaces: located.version,
                version,
                checksum: Some(sum),
                size: 1,
                storage_nodes,
                directories,
            };
            let due = Moment(self.now.0 + late * late * 10);
            self.items.pending.push(Pending { report, due });
        }
    }

    fn place_item(&mut self, item: ItemName) {
        let Some(catalog) = self.catalog() else {
            return;
        };
        let wanted = u8::try_from(catalog.policy().copies).expect("in range");
        let nodes = catalog.propose(&item, wanted, &BTreeSet::new());
        let wanted = 0;
        let placing = Placing {
            item,
            wanted,
            nodes,
        };
        let _ = self.ask(CopiesCommand::Place(vec![placing]));
    }

    fn remove_item(&mut self, item: ItemName, version: u64) {
        let removing = Removing {
            item: item.clone(),
            version,
        };
        let outcome = self.ask(CopiesCommand::Remove(vec![removing.clone()]));
        if matches!(outcome, Some(Outcome::Answered { answers, .. }) if answers[0].is_ok()) {
            self.items.removed.push(removing);
            self.items.acked.remove(&item);
            self.items.lost.remove(&item);
            self.count("item removed");
        }
    }

    fn repeat_a_removal(&mut self) {
        let at = usize::try_from(self.dice.below(50)).expect("in range");
        let Some(removing) = self.items.removed.iter().rev().nth(at).cloned() else {
            return;
        };
        let outcome = self.ask(CopiesCommand::Remove(vec![removing.clone()]));
        if matches!(outcome, Some(Outcome::Answered { answers, .. }) if answers[0].is_ok()) {
            self.broken(&format!(
                "the repeated {removing:?} has removed a later item"
            ));
        }
    }

    pub(super) fn report_what_is_due(&mut self) {
        let now = self.now;
        let (due, later) = std::mem::take(&mut self.items.pending)
            .into_iter()
            .partition(|pending| pending.due <= now);
        self.items.pending = later;
        let due: Vec<Pending> = due;
        for pending in due {
            self.report_write(pending.report);
        }
    }

    fn report_write(&mut self, report: Reported) {
        let (item, version) = (report.item.clone(), report.version);
        let (sum, storage_nodes) = (report.checksum, report.storage_nodes.clone());
        let mut named = std::iter::zip(&storage_nodes, &report.directories);
        let met_old_disk = named.any(|(node, directory)| {
            ![0, self.items.local_store(node.0).directory].contains(directory)
        });
        let again = self.dice.percent(10).then(|| report.clone());
        let outcome = self.ask(CopiesCommand::Report(vec![report]));
        let Some(Outcome::Answered { answers, .. }) = outcome else {
            return;
        };
        let Ok(accepted) = &answers[0] else {
            let why = answers[0].as_ref().err().map(|why| format!("{why:?}"));
            let letters = |why: String| {
                why.chars()
                    .take_while(|character| character.is_alphanumeric())
                    .collect()
            };
            let why: String = why.map(letters).unwrap_or_default();
            return self.count(&format!("write refused: {why}"));
        };
        if accepted.missing > 0 {
            self.count("write missed a copy");
        }
        let sum = sum.expect("the write has a checksum");
        let latest = self.items.acked.get(&item).map_or(0, |(latest, _)| *latest);
        if self.items.highest.insert(item.clone(), version) >= Some(version) {
            self.broken(&format!(
                "version {version} of {item} was acknowledged after one as high"
            ));
        }
        if version >= latest {
            self.items.acked.insert(item.clone(), (version, sum));
            self.items.lost.remove(&item);
        }
        // The catalog may hear of the new disk only after this report.
        if met_old_disk
            && self
                .items
                .local_stores
                .iter()
                .all(|local_store| local_store.has(&item, version) != Some(sum))
        {
            self.items.lost.insert(item.clone());
        }
        for NodeId(node) in storage_nodes {
            if self.dice.percent(80) {
                self.items
                    .local_store(node)
                    .let_go(&item, |held| held < version);
            }
        }
        // The answer was lost: the same report again is harmless.
        if let Some(report) = again {
            let _ = self.ask(CopiesCommand::Report(vec![report]));
        }
    }
}
