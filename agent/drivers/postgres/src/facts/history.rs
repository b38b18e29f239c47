//! The timelines through which a server's data have come, and how two servers' compare.
//!
//! A timeline's number does not identify it: two standbys that are promoted in turn at the same
//! place both choose the next number. PostgreSQL and `pg_rewind` then take their WAL for the same.
//!
//! So the agent names each timeline by its epoch. Just before a promotion it appends a comment to
//! the present history file, and PostgreSQL copies that file to begin the next one. The comment
//! thus stands before the line of the fork, and is in the new file from its first moment, whoever
//! reads or archives it.

use std::collections::BTreeSet;

use tenure_core::values::{Ancestor, Digest, Epoch, HistoryId, Position};

use super::wal::{Lsn, SegmentRange, SegmentSize};

const COMMENT: &str = "# tenure epoch ";

/// The line that names the timeline of the next promotion.
pub(crate) fn comment(epoch: Epoch) -> String {
    format!("{COMMENT}{}", epoch.0)
}

/// A history file as PostgreSQL wrote it, without the comments that were appended since.
pub(crate) fn without_last_comments(mut text: &str) -> &str {
    while let Some(at) = text.rfind(COMMENT)
        && text[at..].lines().count() == 1
    {
        text = &text[..at];
    }
    text
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Timeline {
    number: u32,
    begins: Lsn,
    /// None unless an agent has begun it.
    epoch: Option<Epoch>,
    /// Covers the system identifier and all forks up to here.
    id: HistoryId,
}

/// A server's timeline and its ancestors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct History {
    /// The oldest first.
    ancestors: Vec<Timeline>,
    latest: Timeline,
}

/// How one history relates to that of a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kinship {
    /// Both are on the same timeline.
    Same,
    /// The primary has left this timeline at that place.
    Ancestor(Lsn),
    /// This history has a timeline that the primary's lacks. They have the same WAL up to there.
    Branch(Lsn),
    /// As `Branch`, but the primary uses the same number for another timeline.
    Clash(Lsn),
    /// They have no timeline in common.
    Unrelated,
}

/// Gives the timelines of one history their ids, the oldest first.
struct Namer {
    digest: Digest,
    /// The highest epoch so far. The leader prefers the higher one among diverged survivors.
    rank: u64,
}

impl Namer {
    fn next(&mut self, number: u32, begins: Lsn, epoch: Option<Epoch>) -> Option<Timeline> {
        let own = epoch.map_or(0, |epoch| epoch.0);
        for part in [u64::from(number), begins.0, own] {
            self.digest.update(&part.to_be_bytes());
        }
        // A service that was adopted again counts from 1, but its history files stay.
        self.rank = match own > self.rank {
            true => own,
            false => self.rank.saturating_add(own),
        };
        let name = format!("timeline {number} {:08x}", self.digest.value() >> 32);
        let name = match self.rank {
            0 => name,
            rank => format!("{} {name}", HistoryId::of_epoch(Epoch(rank))),
        };
        Some(Timeline {
            number,
            begins,
            epoch,
            id: HistoryId::new(&name).ok()?,
        })
    }
}

impl History {
    /// Reads the history file of timeline `number`. `text` is empty if there is no such file. None
    /// if a line is neither a comment nor a fork.
    pub(crate) fn parse(system: &str, number: u32, text: &str) -> Option<Self> {
        let mut namer = Namer {
            digest: Digest::new(),
            rank: 0,
        };
        namer.digest.update(system.as_bytes());
        let mut ancestors = Vec::new();
        let (mut begins, mut epoch, mut next_epoch) = (Lsn(0), None, None);
        for line in text.lines().map(str::trim) {
            if let Some(named) = line.strip_prefix(COMMENT) {
                next_epoch = named.parse().ok().map(Epoch);
            } else if !line.is_empty() && !line.starts_with('#') {
                let mut fields = line.split_whitespace();
                ancestors.push(namer.next(fields.next()?.parse().ok()?, begins, epoch)?);
                (begins, epoch) = (Lsn::parse(fields.next()?)?, next_epoch.take());
            }
        }
        let latest = namer.next(number, begins, epoch)?;
        Some(Self { ancestors, latest })
    }

    pub(crate) fn timeline(&self) -> u32 {
        self.latest.number
    }

    /// Where the present timeline begins.
    pub(crate) fn fork(&self) -> Lsn {
        self.latest.begins
    }

    /// The numbers of the ancestors that have this history's WAL up to [`Self::fork`], the parent
    /// first. There are several if nothing was written between two promotions.
    pub(crate) fn reaching_fork(&self) -> impl Iterator<Item = u32> {
        let parents = self.ancestors.iter().rev().zip(self.timelines().rev());
        let reaching = parents.take_while(|(_, child)| child.begins >= self.fork());
        reaching.map(|(parent, _)| parent.number)
    }

    /// The epoch in which the present timeline was begun, if an agent did that.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.latest.epoch
    }

    fn timelines(&self) -> impl DoubleEndedIterator<Item = &Timeline> + Clone {
        self.ancestors.iter().chain([&self.latest])
    }

    /// The position of data that reach up to `end` on the present timeline.
    pub(crate) fn position(&self, end: Lsn) -> Position {
        let parents = self.ancestors.iter().rev().zip(self.timelines().rev());
        let ancestry = parents.map(|(parent, child)| Ancestor {
            history: parent.id.clone(),
            until: child.begins.0,
        });
        Position::descended(self.latest.id.clone(), end.0, ancestry)
    }

    pub(crate) fn kinship(&self, primary: &Self) -> Kinship {
        let pairs = self.timelines().zip(primary.timelines());
        let shared = pairs.take_while(|(own, theirs)| own == theirs).count();
        let (own, theirs) = (
            self.timelines().skip(shared),
            primary.timelines().skip(shared),
        );
        // A standby that is promoted while it catches up forks before its parent has begun.
        let forks = own.clone().chain(theirs.clone());
        let fork = forks.map(|timeline| timeline.begins).min();
        let is_taken = |own: &Timeline| theirs.clone().any(|other| other.number == own.number);
        match fork {
            _ if shared == 0 => Kinship::Unrelated,
            None => Kinship::Same,
            Some(fork) if shared > self.ancestors.len() => Kinship::Ancestor(fork),
            Some(fork) if own.clone().any(is_taken) => Kinship::Clash(fork),
            Some(fork) => Kinship::Branch(fork),
        }
    }

    /// Whether a server with segments of the timelines `present` can send a standby the WAL from
    /// `place` on.
    ///
    /// It reads the end of each timeline from the first segment of the next. A standby that was
    /// promoted just after it had turned to a timeline has never received that segment.
    pub(crate) fn can_send_from(&self, place: Lsn, present: &BTreeSet<u32>) -> bool {
        let later = self.timelines().rev();
        let mut later = later.take_while(|timeline| timeline.begins > place);
        later.all(|timeline| present.contains(&timeline.number))
    }

    /// The files that have this history's WAL, from the segment numbered `first` to just before
    /// `end`. The segment of a fork belongs to the later timeline, which has a copy of its
    /// beginning.
    pub(crate) fn segments(
        &self,
        size: SegmentSize,
        first: u64,
        mut end: u64,
    ) -> Vec<SegmentRange> {
        let mut ranges = Vec::new();
        for timeline in self.timelines().rev() {
            let begins = size.number_of(timeline.begins).max(first);
            if begins < end {
                ranges.push(SegmentRange {
                    timeline: timeline.number,
                    first: begins,
                    end,
                });
                end = begins;
            }
        }
        ranges.reverse();
        ranges
    }

    /// The numbers between `timeline` and the present one that are not part of this history.
    pub(crate) fn skipped_after(&self, timeline: u32) -> Vec<u32> {
        let is_own = |number: u32| self.ancestors.iter().any(|own| own.number == number);
        let between = timeline.saturating_add(1)..self.timeline();
        between.filter(|number| !is_own(*number)).collect()
    }

    /// The numbers of the earlier timelines that have begun at or after a place.
    pub(crate) fn ancestors_since(&self, place: Lsn) -> Vec<u32> {
        let later = self.ancestors.iter().skip(1);
        let later = later.filter(|timeline| timeline.begins >= place);
        later.map(|timeline| timeline.number).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tenure_core::values::Comparison;

    use super::*;

    /// Reads a history such as `1 2@50e7`: timeline 2 has left timeline 1 at byte 50, in epoch 7.
    pub(crate) fn history(short: &str) -> History {
        let (mut text, mut parent) = (String::new(), 1);
        for fork in short.split(' ').skip(1) {
            let (number, rest) = fork.split_once('@').unwrap();
            let (at, epoch) = rest.split_once('e').unwrap_or((rest, ""));
            if let Ok(epoch) = epoch.parse() {
                text += &format!("{}\n\n", comment(Epoch(epoch)));
            }
            text += &format!("{parent}\t{}\tno reason\n", Lsn(at.parse().unwrap()));
            parent = number.parse().unwrap();
        }
        History::parse("7", parent, &text).unwrap()
    }

    #[test]
    fn two_timelines_with_one_number_are_told_apart() {
        let (first, second) = (history("1 2@50e2"), history("1 2@50e3"));
        let positions = (first.position(Lsn(60)), second.position(Lsn(90)));
        assert_eq!(positions.0.compare(&positions.1), Comparison::Diverged);
        assert_eq!(first.kinship(&second), Kinship::Clash(Lsn(50)));
    }

    #[test]
    fn histories_compare_by_their_forks() {
        for (own, primary, expected) in [
            ("1", "1", Kinship::Same),
            ("1", "1 2@50e2 3@70e3", Kinship::Ancestor(Lsn(50))),
            ("1", "1 2@50e2 3@40e3", Kinship::Ancestor(Lsn(40))),
            ("1 2@50e2", "1 2@50e2 3@70e3", Kinship::Ancestor(Lsn(70))),
            ("1 2@50", "1", Kinship::Branch(Lsn(50))),
            ("1 2@50e2", "1 3@60e3", Kinship::Branch(Lsn(50))),
            ("1 2@50", "1 2@60e2 3@70e3", Kinship::Clash(Lsn(50))),
        ] {
            let found = history(own).kinship(&history(primary));
            assert_eq!(found, expected, "{own} with {primary}");
        }
        let foreign = History::parse("8", 1, "").unwrap();
        assert_eq!(foreign.kinship(&history("1")), Kinship::Unrelated);
    }

    #[test]
    fn a_comment_without_a_promotion_names_nothing() {
        let written = "# tenure epoch 2\n\n1\t0/32\tno reason\n";
        let appended = format!("{written}# tenure epoch 3\n# tenure epoch 4\n");
        assert_eq!(History::parse("7", 2, &appended), Some(history("1 2@50e2")));
        assert_eq!(without_last_comments(&appended), written);
        assert_eq!(without_last_comments(written), written);
        assert_eq!(History::parse("7", 2, "1 garbage\n"), None);
    }

    #[test]
    fn a_later_timeline_has_a_later_epoch_also_after_another_adoption() {
        let name = |short| history(short).latest.id.to_string();
        assert!(name("1").starts_with("timeline 1 "));
        assert!(name("1 2@50e7").starts_with("epoch 7 timeline 2 "));
        assert!(name("1 2@50e7 3@60e2").starts_with("epoch 9 timeline 3 "));
    }

    #[test]
    fn the_segment_of_a_fork_belongs_to_the_later_timeline() {
        let size = SegmentSize::try_from(1 << 20).unwrap();
        let forks = format!("1 2@{}e2 3@{}e3", (5 << 20) + 9, (5 << 20) + 99);
        let range = |timeline, first, end| SegmentRange {
            timeline,
            first,
            end,
        };
        let found = history(&forks).segments(size, 3, 7);
        assert_eq!(found, [range(1, 3, 5), range(3, 5, 7)]);
    }

    #[test]
    fn the_end_of_a_timeline_cannot_be_sent_without_a_segment_of_the_next() {
        let history = History::parse("1", 3, "1\t0/500\tnone\n2\t0/500\tnone\n").unwrap();
        let can_send = |place, present: &[u32]| {
            history.can_send_from(Lsn(place), &present.iter().copied().collect())
        };
        assert!(can_send(0x400, &[1, 2, 3]));
        assert!(!can_send(0x400, &[1, 3]));
        assert!(can_send(0x500, &[1, 3]));
    }
}
