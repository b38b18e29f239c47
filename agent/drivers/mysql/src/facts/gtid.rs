//! The transactions that an instance has. MariaDB names the latest transaction of each domain.
//! MySQL names the set of all transactions.
//!
//! The offset of a position is the number of these transactions. For MariaDB it is the sum of the
//! domains' latest sequence numbers, which grow by one with `gtid_strict_mode`. For MySQL it is the
//! size of the set. Within one history both only grow. The epochs in the data tell which history it
//! is ([`super::lineage`]).

use std::collections::BTreeMap;
use std::fmt;

use super::dialect::Dialect;

/// The transactions that an instance has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Gtids {
    /// By domain: the server that wrote the latest transaction, and its sequence number.
    Latest(BTreeMap<u32, (u32, u64)>),
    /// By source: the intervals of transaction numbers, with both ends. They are in ascending order
    /// and do not touch.
    All(BTreeMap<String, Vec<(u64, u64)>>),
}

impl Gtids {
    /// None if the text is not in this dialect's format.
    pub(crate) fn read(dialect: Dialect, text: &str) -> Option<Self> {
        let parts = text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty());
        match dialect {
            Dialect::MariaDb => {
                let mut latest = BTreeMap::new();
                for part in parts {
                    let (domain, server, sequence) = three(part)?;
                    let known = latest.entry(domain).or_insert((server, sequence));
                    if known.1 < sequence {
                        *known = (server, sequence);
                    }
                }
                Some(Self::Latest(latest))
            }
            Dialect::MySql => {
                let mut all: BTreeMap<String, Vec<(u64, u64)>> = BTreeMap::new();
                for part in parts {
                    for (source, interval) in intervals(part)? {
                        all.entry(source).or_default().push(interval);
                    }
                }
                let tidied = all.into_iter().map(|(source, them)| (source, tidy(them)));
                Some(Self::All(tidied.collect()))
            }
        }
    }

    /// The empty set of transactions.
    pub(crate) fn none(dialect: Dialect) -> Self {
        match dialect {
            Dialect::MariaDb => Self::Latest(BTreeMap::new()),
            Dialect::MySql => Self::All(BTreeMap::new()),
        }
    }

    /// The number of transactions.
    pub(crate) fn count(&self) -> u64 {
        match self {
            Self::Latest(latest) => {
                let each = latest.values().map(|(_, sequence)| *sequence);
                each.fold(0, u64::saturating_add)
            }
            Self::All(all) => {
                let each = all.values().flatten();
                let each = each.map(|(from, to)| to.saturating_sub(*from).saturating_add(1));
                each.fold(0, u64::saturating_add)
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count() == 0
    }

    /// Whether this set includes all of `other`. Both must belong to the same history.
    pub(crate) fn has_all_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Latest(own), Self::Latest(other)) => {
                other.iter().all(|(domain, (_, sequence))| {
                    own.get(domain).is_some_and(|(_, own)| own >= sequence) || *sequence == 0
                })
            }
            (Self::All(_), Self::All(_)) => other.without(self).is_empty(),
            (Self::Latest(_), Self::All(_)) | (Self::All(_), Self::Latest(_)) => false,
        }
    }

    /// Whether an earlier reading of the same server had more. `DELETE_DOMAIN_ID` may remove some
    /// domains of MariaDB.
    pub(crate) fn has_shrunk(&self, earlier: &Self) -> bool {
        let (Self::Latest(own), Self::Latest(before)) = (self, earlier) else {
            return !self.has_all_of(earlier);
        };
        let mut kept = before.clone();
        kept.retain(|domain, _| own.contains_key(domain));
        (kept.is_empty() && !earlier.is_empty()) || !self.has_all_of(&Self::Latest(kept))
    }

    /// Whether this set lacks a transaction of `theirs`, although it has a later one from the same
    /// source.
    pub(crate) fn has_hole(&self, theirs: &Self) -> bool {
        let (Self::All(own), Self::All(missing)) = (self, theirs.without(self)) else {
            return false;
        };
        missing.iter().any(|(source, missing)| {
            own.get(source).and_then(|intervals| intervals.last()) > missing.first()
        })
    }

    /// The transactions that one server has written. `server` is its `server_uuid` in MySQL, and
    /// else its `server_id`.
    pub(crate) fn written_by(&self, server: &str) -> Self {
        let mut own = self.clone();
        match &mut own {
            Self::Latest(latest) => latest.retain(|_, (by, _)| by.to_string() == server),
            Self::All(all) => all.retain(|source, _| source.split(':').next() == Some(server)),
        }
        own
    }

    /// The part of this set that is in MariaDB's domains of which `other` has nothing.
    pub(crate) fn outside_domains_of(&self, other: &Self) -> Self {
        let mut outside = self.clone();
        if let (Self::Latest(own), Self::Latest(other)) = (&mut outside, other) {
            own.retain(|domain, _| !other.contains_key(domain));
        }
        outside
    }

    /// The first GTID of each source of MySQL.
    pub(crate) fn first_of_each_source(&self) -> Self {
        let mut first = self.clone();
        if let Self::All(all) = &mut first {
            for intervals in all.values_mut() {
                *intervals = Vec::from_iter(intervals.first().map(|(from, _)| (*from, *from)));
            }
        }
        first
    }

    /// Each GTID of MySQL by itself. None if one has a tag, or if there are more than `most`.
    pub(crate) fn each(&self, most: u64) -> Option<Vec<String>> {
        let Self::All(all) = self else {
            return None;
        };
        let each = all.iter().flat_map(|(source, intervals)| {
            let numbers = intervals.iter().flat_map(|(from, to)| *from..=*to);
            numbers.map(move |number| format!("{source}:{number}"))
        });
        (self.count() <= most && all.keys().all(|source| !source.contains(':')))
            .then(|| each.collect())
    }

    /// The union of this set and `other`. Both must belong to the same history.
    pub(crate) fn with(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::Latest(own), Self::Latest(other)) => {
                let mut both = own.clone();
                for (domain, latest) in other {
                    let known = both.entry(*domain).or_insert(*latest);
                    if known.1 < latest.1 {
                        *known = *latest;
                    }
                }
                Self::Latest(both)
            }
            (Self::All(own), Self::All(other)) => {
                let mut both = own.clone();
                for (source, intervals) in other {
                    let known = both.entry(source.clone()).or_default();
                    known.extend(intervals);
                    *known = tidy(std::mem::take(known));
                }
                Self::All(both)
            }
            (Self::Latest(_), Self::All(_)) | (Self::All(_), Self::Latest(_)) => self.clone(),
        }
    }

    /// The transactions that this set has and `other` lacks. For MariaDB: the latest transaction of
    /// each domain that is ahead of `other`.
    pub(crate) fn without(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::All(own), Self::All(other)) => {
                let mut left = BTreeMap::new();
                for (source, intervals) in own {
                    let taken = other.get(source).map_or(&[][..], Vec::as_slice);
                    let rest = subtract(intervals, taken);
                    if !rest.is_empty() {
                        left.insert(source.clone(), rest);
                    }
                }
                Self::All(left)
            }
            (Self::Latest(own), Self::Latest(other)) => {
                let newer = own.iter().filter(|(domain, (_, sequence))| {
                    other.get(domain).is_none_or(|(_, other)| other < sequence)
                });
                Self::Latest(newer.map(|(domain, latest)| (*domain, *latest)).collect())
            }
            (Self::Latest(_), Self::All(_)) | (Self::All(_), Self::Latest(_)) => self.clone(),
        }
    }
}

impl fmt::Display for Gtids {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text: Vec<String> = match self {
            Self::Latest(latest) => {
                let each = latest.iter();
                each.map(|(domain, (server, sequence))| format!("{domain}-{server}-{sequence}"))
                    .collect()
            }
            Self::All(all) => all
                .iter()
                .map(|(source, intervals)| {
                    let each = intervals.iter().map(|(from, to)| {
                        if from == to {
                            format!(":{from}")
                        } else {
                            format!(":{from}-{to}")
                        }
                    });
                    format!("{source}{}", each.collect::<String>())
                })
                .collect(),
        };
        f.write_str(&text.join(","))
    }
}

/// Everything that MariaDB's log has ever contained: the latest sequence number of each domain and
/// server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct BinlogState(BTreeMap<(u32, u32), u64>);

impl BinlogState {
    /// Reads `gtid_binlog_state`.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let mut written = BTreeMap::new();
        for part in text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
        {
            let (domain, server, sequence) = three(part)?;
            let known = written.entry((domain, server)).or_insert(sequence);
            *known = sequence.max(*known);
        }
        Some(Self(written))
    }

    /// Whether the log has ever contained this transaction.
    pub(crate) fn has(&self, domain: u32, server: u32, sequence: u64) -> bool {
        let latest = self.0.get(&(domain, server));
        latest.is_some_and(|latest| *latest >= sequence)
    }

    /// The latest sequence number of one server in each domain.
    pub(crate) fn of(&self, server: u32) -> impl Iterator<Item = (u32, u64)> + '_ {
        let own = self.0.iter().filter(move |((_, by), _)| *by == server);
        own.map(|((domain, _), sequence)| (*domain, *sequence))
    }

    /// The `gtid_binlog_state` of a log that ends with `end`. In each domain the end comes last.
    pub(crate) fn up_to(&self, end: &Gtids) -> String {
        let Gtids::Latest(end) = end else {
            return String::new();
        };
        let kept = |(domain, server): &(u32, u32), sequence: &u64| {
            let (last, upto) = end.get(domain)?;
            let before = (server != last).then(|| (*sequence).min(upto.saturating_sub(1)));
            before.filter(|before| *before > 0 && before == sequence)
        };
        let before = self.0.iter().filter_map(|(of, sequence)| {
            let kept = kept(of, sequence)?;
            Some((of.0, kept, format!("{}-{}-{kept}", of.0, of.1)))
        });
        let ends = end.iter().map(|(domain, (server, sequence))| {
            (*domain, *sequence, format!("{domain}-{server}-{sequence}"))
        });
        let mut all: Vec<(u32, u64, String)> = before.chain(ends).collect();
        all.sort();
        let texts: Vec<String> = all.into_iter().map(|(_, _, text)| text).collect();
        texts.join(",")
    }

    /// The point at which two logs fork, by domain. That is the latest transaction that both have
    /// from one server.
    pub(crate) fn shared_with(&self, other: &Self) -> Gtids {
        let mut shared: BTreeMap<u32, (u32, u64)> = BTreeMap::new();
        for ((domain, server), own) in &self.0 {
            let Some(other) = other.0.get(&(*domain, *server)) else {
                continue;
            };
            let sequence = *own.min(other);
            let known = shared.entry(*domain).or_insert((*server, sequence));
            if known.1 < sequence {
                *known = (*server, sequence);
            }
        }
        Gtids::Latest(shared)
    }
}

fn three(text: &str) -> Option<(u32, u32, u64)> {
    let mut parts = text.split('-');
    let three = (
        parts.next()?.parse().ok()?,
        parts.next()?.parse().ok()?,
        parts.next()?.parse().ok()?,
    );
    parts.next().is_none().then_some(three)
}

/// Reads `UUID:1-5:7:TAG:1-2:OTHER_TAG:4`. A tag counts for the intervals after it, and makes a
/// source of its own. `gtid_owned` puts `#THREAD` after each number.
fn intervals(text: &str) -> Option<Vec<(String, (u64, u64))>> {
    let mut parts = text.split(':').map(str::trim);
    let uuid = parts.next()?.to_lowercase();
    if uuid.len() != 36
        || !uuid
            .chars()
            .all(|character| character == '-' || character.is_ascii_hexdigit())
    {
        return None;
    }
    let mut source = uuid.clone();
    let mut found = Vec::new();
    let mut ends_with_numbers = false;
    for part in parts {
        ends_with_numbers = part.starts_with(|character: char| character.is_ascii_digit());
        if ends_with_numbers {
            let part = part.split('#').next()?;
            let (from, to) = part.split_once('-').unwrap_or((part, part));
            let interval = (from.trim().parse().ok()?, to.trim().parse().ok()?);
            found.push((
                source.clone(),
                (interval.0 <= interval.1).then_some(interval)?,
            ));
        } else if !part.is_empty()
            && part
                .chars()
                .all(|character| character == '_' || character.is_ascii_alphanumeric())
        {
            source = format!("{uuid}:{}", part.to_lowercase());
        } else {
            return None;
        }
    }
    ends_with_numbers.then_some(found)
}

/// Sorts intervals, and joins those that overlap or touch.
fn tidy(mut intervals: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    intervals.sort_unstable();
    let mut tidied: Vec<(u64, u64)> = Vec::new();
    for (from, to) in intervals {
        match tidied.last_mut() {
            Some(last) if from <= last.1.saturating_add(1) => last.1 = last.1.max(to),
            Some(_) | None => tidied.push((from, to)),
        }
    }
    tidied
}

fn subtract(own: &[(u64, u64)], taken: &[(u64, u64)]) -> Vec<(u64, u64)> {
    let mut left = own.to_vec();
    for (from, to) in taken {
        let cut = left.iter().flat_map(|(start, end)| {
            let before = (start < from).then(|| (*start, *end.min(&from.saturating_sub(1))));
            let after = (end > to).then(|| (*start.max(&to.saturating_add(1)), *end));
            let apart = end < from || start > to;
            if apart {
                vec![(*start, *end)]
            } else {
                before.into_iter().chain(after).collect()
            }
        });
        left = cut.collect();
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
    const B: &str = "4e11fa47-71ca-11e1-9e33-c80aa9429562";

    fn maria(text: &str) -> Gtids {
        Gtids::read(Dialect::MariaDb, text).unwrap()
    }

    fn mysql(text: &str) -> Gtids {
        Gtids::read(Dialect::MySql, text).unwrap()
    }

    #[test]
    fn both_dialects_are_read_and_shown() {
        assert_eq!(maria("0-1-5, 1-2-7").to_string(), "0-1-5,1-2-7");
        assert_eq!((maria("0-1-5,1-2-7").count(), maria("").count()), (12, 0));
        let text = format!("{A}:1-5:7,\n{B}:1-3:4-6");
        let set = mysql(&text);
        assert_eq!(set.to_string(), format!("{A}:1-5:7,{B}:1-6"));
        assert_eq!(set.count(), 12);
        assert_eq!(
            mysql(&format!("{A}:tag:1-2")).to_string(),
            format!("{A}:tag:1-2")
        );
    }

    #[test]
    fn sets_are_compared_and_not_counted() {
        const A: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let set = |rest: &str| Gtids::read(Dialect::MySql, &format!("{A}:{rest}")).unwrap();
        let tagged = set("1-300:repair:1:5-6:z_2:7");
        assert_eq!(tagged.count(), 304);
        assert_eq!(
            Gtids::read(Dialect::MySql, &tagged.to_string()),
            Some(tagged.clone())
        );
        assert_eq!(
            (tagged.written_by(A), tagged.each(1_000)),
            (tagged.clone(), None)
        );
        assert_eq!(set("7#41:8#42"), set("7-8"));
        assert!(set("1-3:5-9").has_hole(&set("1-9")) && set("5-9").has_hole(&set("1-9")));
        assert!(!set("1-3").has_hole(&set("1-9")) && !set("1-3:5-7").has_hole(&set("1-3:5-9")));
        assert!(set("1-2:10-90").has_shrunk(&set("1-3")) && !set("1-4").has_shrunk(&set("1-3")));
        for (now, has_shrunk) in [
            ("", true),
            ("0-1-2", true),
            ("0-1-9", false),
            ("0-1-9,1-1-4", false),
        ] {
            assert_eq!(
                maria(now).has_shrunk(&maria("0-1-9,1-1-4")),
                has_shrunk,
                "{now}"
            );
        }
    }

    #[test]
    fn invalid_gtids_are_refused() {
        for text in ["0-1", "0-1-2-3", "a-b-c", "0:1-5"] {
            assert_eq!(Gtids::read(Dialect::MariaDb, text), None, "{text}");
        }
        for text in ["0-1-5", "x:1", A, &format!("{A}:5-1"), &format!("{A}:1:x")] {
            assert_eq!(Gtids::read(Dialect::MySql, text), None, "{text}");
        }
    }

    #[test]
    fn gtid_sets_are_compared_and_subtracted() {
        let both = mysql(&format!("{A}:1-10:20,{B}:1"));
        let less = mysql(&format!("{A}:3-4:8-10"));
        assert!(both.has_all_of(&less) && !less.has_all_of(&both));
        let left = both.without(&less);
        assert_eq!(left.to_string(), format!("{A}:1-2:5-7:20,{B}:1"));
        assert_eq!(left.with(&less), both);
        assert!(
            maria("0-2-9").has_all_of(&maria("0-1-8"))
                && !maria("0-1-8").has_all_of(&maria("0-1-9"))
        );
        assert!(maria("").has_all_of(&maria("")) && !maria("0-1-1").has_all_of(&maria("1-1-1")));
        assert_eq!(
            maria("0-1-8").with(&maria("0-2-9,1-1-1")).to_string(),
            "0-2-9,1-1-1"
        );
    }

    #[test]
    fn a_log_that_is_cut_ends_with_what_is_kept() {
        let written = BinlogState::read("0-1-104,0-2-120,0-3-90").unwrap();
        assert_eq!(written.up_to(&maria("0-2-118")), "0-3-90,0-1-104,0-2-118");
        // Server 2 wrote beyond the end. Whether it also wrote before the end is not known, so it
        // is left out.
        assert_eq!(written.up_to(&maria("0-1-100")), "0-3-90,0-1-100");
        assert_eq!(written.up_to(&maria("")), "");
    }

    #[test]
    fn mariadb_logs_fork_at_their_latest_common_transaction() {
        let table = [
            // The successor continues where the old primary stopped.
            ("0-1-104", "0-1-104,0-2-120", "0-1-104"),
            // The old primary has transactions of its own.
            ("0-1-110", "0-1-104,0-2-120", "0-1-104"),
            // The old primary lacks its latest transactions.
            ("0-1-90", "0-1-104,0-2-120", "0-1-90"),
            // The old primary was promoted itself, and no other instance has what it wrote then.
            ("0-1-104,0-2-105", "0-1-104,0-3-107", "0-1-104"),
            ("0-2-1", "0-1-5", ""),
        ];
        for (own, theirs, shared) in table {
            let own = BinlogState::read(own).unwrap();
            let theirs = BinlogState::read(theirs).unwrap();
            assert_eq!(own.shared_with(&theirs).to_string(), shared);
        }
    }
}
