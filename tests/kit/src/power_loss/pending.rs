//! A file's contents, and the part that survives a power cut.

use super::{
    Fate,
    pages::{PAGE, Pages},
};
use tenure_dice::Dice;

const SECTOR: u64 = 512;

/// A change of a file's contents.
#[derive(Clone, Debug)]
pub enum Change {
    /// Writes bytes at an offset.
    Write(u64, Vec<u8>),
    /// Writes zeros: the offset, then their count.
    Zeros(u64, u64),
    /// Sets the file's length.
    SetLength(u64),
    /// Grows the file to this length, unless it is longer.
    Extend(u64),
}

impl Change {
    fn apply(&self, pages: &mut Pages) {
        match self {
            Self::Write(offset, bytes) => pages.write(*offset, bytes),
            Self::Zeros(offset, length) => pages.write_zeros(*offset, *length),
            Self::SetLength(length) => pages.set_length(*length),
            Self::Extend(length) => pages.set_length(pages.length().max(*length)),
        }
    }

    /// The half-open range of bytes that this change affects.
    fn range(&self) -> (u64, u64) {
        match self {
            Self::Write(offset, bytes) => (*offset, *offset + bytes.len() as u64),
            Self::Zeros(offset, length) => (*offset, *offset + *length),
            Self::SetLength(length) => (*length, u64::MAX),
            Self::Extend(_) => (0, 0),
        }
    }
}

/// A file's contents at its last sync, and every change since.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    synced: Pages,
    changes: Vec<Change>,
    live: Pages,
}

impl Contents {
    /// A file that was read from a disk.
    #[must_use]
    pub fn durable(pages: Pages) -> Self {
        Self {
            live: pages.clone(),
            synced: pages,
            changes: Vec::new(),
        }
    }

    /// The contents as the running program sees them.
    #[must_use]
    pub fn live(&self) -> &Pages {
        &self.live
    }

    /// Records a write or a change of length. It is not durable before the next sync.
    pub fn change(&mut self, change: Change) {
        change.apply(&mut self.live);
        self.changes.push(change);
    }

    /// A sync of this file returned.
    pub fn sync(&mut self) {
        self.synced = self.live.clone();
        self.changes.clear();
    }

    /// The contents on disk after a power cut.
    #[must_use]
    pub fn after_cut(&self, fate: Fate) -> Pages {
        match fate {
            _ if self.changes.is_empty() => self.synced.clone(),
            Fate::Dropped => self.synced.clone(),
            Fate::Kept => self.live.clone(),
            Fate::Partial(seed) => self.in_part(&mut Dice::new(seed)),
        }
    }

    /// Picks a version for the length and for each page. A page may also be torn between two
    /// versions.
    fn in_part(&self, dice: &mut Dice) -> Pages {
        let versions = self.versions();
        // Lengths are metadata, so the journal keeps a prefix of their changes.
        let length_version = if dice.one_in(3) {
            self.changes.len()
        } else {
            dice.up_to(self.changes.len())
        };
        let mut result = versions[length_version].clone();
        let longest = versions.iter().map(Pages::length).max().unwrap_or(0);
        let style = dice.below(4);
        let mut needed = result.length();
        for page in self.touched(longest) {
            let torn = style == 3 || dice.one_in(4);
            let unit = if torn { SECTOR } else { PAGE };
            for start in (page..page + PAGE).step_by(usize::try_from(unit).expect("small")) {
                let version = match style {
                    0 => dice.up_to(self.changes.len()),
                    _ if dice.one_in(2) => self.changes.len(),
                    _ => dice.up_to(self.changes.len()),
                };
                let version = self.reachable(version, length_version, start + unit);
                let source = &versions[version];
                if source.length() > start && source.length() > versions[length_version].length() {
                    needed = needed.max(source.length().min(start + unit));
                }
                result.write(start, &source.read(start..start + unit));
            }
        }
        result.set_length(needed);
        result
    }

    /// The file before any of the changes, after the first of them, and so on.
    fn versions(&self) -> Vec<Pages> {
        let mut versions = vec![self.synced.clone()];
        for change in &self.changes {
            let mut next = versions[versions.len() - 1].clone();
            change.apply(&mut next);
            versions.push(next);
        }
        versions
    }

    /// The offsets of the pages that any change affects.
    fn touched(&self, longest: u64) -> Vec<u64> {
        let mut pages = Vec::new();
        for change in &self.changes {
            let (start, end) = change.range();
            let (start, end) = (start / PAGE * PAGE, end.min(longest).max(start));
            let mut page = start;
            while page < end {
                pages.push(page);
                page += PAGE;
            }
        }
        pages.sort_unstable();
        pages.dedup();
        pages
    }

    /// The possible version nearest to `wanted`, for a piece of the file that ends at `end`. The
    /// journal has the first `length_version` changes.
    ///
    /// A truncation outside the journal keeps the old blocks, so no later write can appear there. A
    /// truncation in the journal has removed the earlier contents.
    fn reachable(&self, wanted: usize, length_version: usize, end: u64) -> usize {
        let cuts = |change: &Change| matches!(change, Change::SetLength(length) if *length < end);
        let last_done = self.changes[..length_version]
            .iter()
            .rposition(cuts)
            .map_or(0, |at| at + 1);
        let first_open = self.changes[length_version..].iter().position(cuts);
        let limit = first_open.map_or(self.changes.len(), |at| length_version + at);
        wanted.clamp(last_done, limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> Contents {
        let mut file = Contents::default();
        file.change(Change::Write(0, vec![1; 3 * 4096]));
        file.sync();
        file.change(Change::Write(4096, vec![2; 4096]));
        file.change(Change::Write(3 * 4096, vec![3; 4096]));
        file
    }

    #[test]
    fn dropped_gives_the_last_sync_and_kept_gives_every_change() {
        let file = file();
        assert_eq!(
            file.after_cut(Fate::Dropped).read(0..3 * 4096),
            vec![1; 3 * 4096]
        );
        assert_eq!(file.after_cut(Fate::Dropped).length(), 3 * 4096);
        assert_eq!(&file.after_cut(Fate::Kept), file.live());
    }

    #[test]
    fn partial_cuts_reach_every_combination_and_keep_synced_data() {
        let file = file();
        let (mut old, mut new, mut torn, mut short, mut long_zero) = (0, 0, 0, 0, 0);
        for seed in 0..400 {
            let image = file.after_cut(Fate::Partial(seed));
            assert_eq!(image.read(0..4096), vec![1; 4096], "seed {seed}");
            assert_eq!(image.read(8192..12288), vec![1; 4096], "seed {seed}");
            let page = image.read(4096..8192);
            assert!(
                page.chunks(512)
                    .all(|sector| sector == [1; 512] || sector == [2; 512]),
                "seed {seed}"
            );
            match (page.contains(&1), page.contains(&2)) {
                (true, false) => old += 1,
                (false, true) => new += 1,
                _ => torn += 1,
            }
            short += u32::from(image.length() == 3 * 4096);
            long_zero +=
                u32::from(image.length() == 4 * 4096 && !image.read(12288..16384).contains(&3));
        }
        assert!(
            old.min(new).min(torn).min(short).min(long_zero) > 0,
            "{old} {new} {torn} {short} {long_zero}"
        );
    }

    #[test]
    fn a_write_after_a_truncation_survives_only_with_that_truncation() {
        let mut file = Contents::default();
        file.change(Change::Write(0, vec![1; 8192]));
        file.sync();
        file.change(Change::SetLength(4096));
        file.change(Change::Write(4096, vec![2; 2048]));
        for seed in 0..400 {
            let image = file.after_cut(Fate::Partial(seed));
            let page = image.read(4096..8192);
            assert!(!(page.contains(&1) && page.contains(&2)), "seed {seed}");
        }
    }
}
