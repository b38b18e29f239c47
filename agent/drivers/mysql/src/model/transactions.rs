//! Gives each entry of the world's logs a GTID, and says what it has changed.

use std::collections::BTreeMap;

use tenure_world::Dice;

use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::row::Row;

/// The name of one transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Gtid {
    /// MariaDB's `server_id`, or the number in MySQL's `server_uuid`.
    pub(super) author: u32,
    /// MariaDB counts the transactions of all authors together. MySQL counts those of each.
    pub(super) number: u64,
}

/// The GTIDs of a log. It has no gaps, so the highest number of each author describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct GtidState {
    highest: BTreeMap<u32, u64>,
    latest: Option<Gtid>,
}

impl GtidState {
    /// Reads the value of `gtid_binlog_state` or `gtid_purged`.
    pub(super) fn read(dialect: Dialect, text: &str) -> Self {
        let mut state = Self::default();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            state.add(Gtid::last_of(dialect, part));
        }
        state
    }

    pub(super) fn add(&mut self, gtid: Gtid) {
        let highest = self.highest.entry(gtid.author).or_default();
        *highest = gtid.number.max(*highest);
        self.latest = Some(gtid);
    }

    pub(super) fn has(&self, gtid: Gtid) -> bool {
        self.highest_of(gtid.author) >= gtid.number
    }

    fn highest_of(&self, author: u32) -> u64 {
        self.highest.get(&author).copied().unwrap_or(0)
    }

    /// The GTID that a server with this log gives its next transaction.
    pub(super) fn next(&self, dialect: Dialect, author: u32) -> Gtid {
        let before = match dialect {
            Dialect::MariaDb => self.latest.map_or(0, |latest| latest.number),
            Dialect::MySql => self.highest_of(author),
        };
        Gtid {
            author,
            number: before + 1,
        }
    }

    /// The GTIDs of MySQL that `other` lacks.
    pub(super) fn beyond(&self, other: &Self) -> Vec<Gtid> {
        let mut beyond = Vec::new();
        for (&author, &highest) in &self.highest {
            let numbers = other.highest_of(author) + 1..=highest;
            beyond.extend(numbers.map(|number| Gtid { author, number }));
        }
        beyond
    }

    /// The GTIDs as a server shows them.
    pub(super) fn shown(&self, dialect: Dialect) -> Gtids {
        self.shown_since(dialect, &Self::default())
    }

    /// As [`Self::shown`], but MySQL leaves out those of `start`.
    pub(super) fn shown_since(&self, dialect: Dialect, start: &Self) -> Gtids {
        if dialect == Dialect::MariaDb {
            let latest = self.latest.map(|gtid| (0, (gtid.author, gtid.number)));
            return Gtids::Latest(latest.into_iter().collect());
        }
        let mut all = BTreeMap::new();
        for (&author, &highest) in &self.highest {
            let first = start.highest_of(author) + 1;
            if first <= highest {
                all.insert(uuid(author), vec![(first, highest)]);
            }
        }
        Gtids::All(all)
    }

    /// MariaDB's `gtid_binlog_state`.
    pub(super) fn binlog_state(&self) -> String {
        let each = self.highest.iter();
        let each = each.map(|(author, number)| format!("0-{author}-{number}"));
        Vec::from_iter(each).join(",")
    }
}

impl Gtid {
    /// The last GTID of a text such as `0-2-17` or `UUID:5-17`.
    pub(super) fn last_of(dialect: Dialect, text: &str) -> Self {
        let author = match dialect {
            Dialect::MariaDb => text.split('-').nth(1),
            Dialect::MySql => text.split('-').next(),
        };
        let number = text.rsplit(['-', ':']).next();
        Self {
            author: author.unwrap().parse().unwrap(),
            number: number.unwrap().parse().unwrap(),
        }
    }

    pub(super) fn alone(self, dialect: Dialect) -> Gtids {
        match dialect {
            Dialect::MariaDb => Gtids::Latest([(0, (self.author, self.number))].into()),
            Dialect::MySql => {
                Gtids::All([(uuid(self.author), vec![(self.number, self.number)])].into())
            }
        }
    }
}

/// MySQL's `server_uuid`.
pub(super) fn uuid(author: u32) -> String {
    format!("{author:08}-0000-0000-0000-000000000000")
}

/// A transaction that an agent has committed.
#[derive(Debug, Clone)]
struct OfAgent {
    gtid: Gtid,
    /// The row that it adds to `tenure.epochs`. None for an empty transaction.
    row: Option<Row>,
}

/// All transactions that any instance of a service has committed.
#[derive(Debug, Clone)]
pub(super) struct Transactions {
    pub(super) dialect: Dialect,
    /// How many of a hundred writes are the probe's, which change no data. An idle service has
    /// nothing else.
    test_write_percent: u64,
    /// By the number of the write.
    writes: Vec<Option<Gtid>>,
    /// By the entry in the log. The world counts these entries down from the highest number.
    of_agents: BTreeMap<u64, OfAgent>,
}

impl Transactions {
    pub(super) fn new(dialect: Dialect, test_write_percent: u64) -> Self {
        Self {
            dialect,
            test_write_percent,
            writes: Vec::new(),
            of_agents: BTreeMap::new(),
        }
    }

    fn is_write(entry: u64) -> bool {
        entry < u64::MAX / 2
    }

    /// None for a write that its primary has only just taken.
    pub(super) fn known_gtid(&self, entry: u64) -> Option<Gtid> {
        if Self::is_write(entry) {
            *self.writes.get(usize::try_from(entry).unwrap())?
        } else {
            Some(self.of_agents[&entry].gtid)
        }
    }

    pub(super) fn gtid(&self, entry: u64) -> Gtid {
        self.known_gtid(entry).expect("its primary has named it")
    }

    pub(super) fn name_write(&mut self, entry: u64, gtid: Gtid) {
        let index = usize::try_from(entry).unwrap();
        self.writes.resize(self.writes.len().max(index + 1), None);
        self.writes[index] = Some(gtid);
    }

    pub(super) fn add_epoch(&mut self, entry: u64, gtid: Gtid, row: Row) {
        let row = Some(row);
        self.of_agents.insert(entry, OfAgent { gtid, row });
    }

    pub(super) fn add_empty(&mut self, entry: u64, gtid: Gtid) {
        self.of_agents.insert(entry, OfAgent { gtid, row: None });
    }

    /// The row that a transaction adds to `tenure.epochs`.
    pub(super) fn row(&self, entry: u64) -> Option<&Row> {
        self.of_agents.get(&entry)?.row.as_ref()
    }

    pub(super) fn is_empty(&self, entry: u64) -> bool {
        self.of_agents
            .get(&entry)
            .is_some_and(|transaction| transaction.row.is_none())
    }

    /// Whether a transaction changes the data of clients.
    pub(super) fn is_change(&self, entry: u64) -> bool {
        Self::is_write(entry) && !Dice::new(entry).percent(self.test_write_percent)
    }

    /// The GTIDs of a log that has `start` and goes on with these entries.
    pub(super) fn after(&self, start: &GtidState, entries: &[u64]) -> GtidState {
        let mut state = start.clone();
        for entry in entries {
            state.add(self.gtid(*entry));
        }
        state
    }
}
