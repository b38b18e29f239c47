//! Reads the events of a binary log, in both dialects. It finds the transaction of each event, and whether
//! the event changes more than the agent's own tables.

use std::io::{self, Read};

use super::harmless::changes_nothing;
use crate::facts::dialect::Dialect;
use crate::facts::gtid::{BinlogState, Gtids};
use crate::facts::lineage::SCHEMA;
use crate::sql::OWN_STATEMENTS;

/// The first bytes of every binary log.
pub(crate) const MAGIC: [u8; 4] = [0xfe, b'b', b'i', b'n'];
const HEADER: usize = 19;
/// Larger than any event that a server writes.
const EVENT_BYTES_MAX: u32 = 1_100_000_000;

const QUERY: u8 = 2;
const FORMAT: u8 = 15;
const TABLE_MAP: u8 = 19;
const GTID_MYSQL: u8 = 33;
/// MySQL's GTID with a tag.
const GTID_TAGGED: u8 = 42;
/// MySQL's compressed transaction.
const PAYLOAD: u8 = 40;
/// The agent's own transactions are much smaller than this. A larger one is not unpacked, and counts as a change.
const UNPACKED_BYTES_MAX: u64 = 1 << 20;
const PREVIOUS_GTIDS: u8 = 35;
const GTID_MARIADB: u8 = 162;
const GTID_LIST: u8 = 163;
const ENCRYPTION: u8 = 164;
const ROTATE: u8 = 4;
const STOP: u8 = 3;
const CHECKPOINT: u8 = 161;
/// Events that only accompany a change. Another event of the same transaction names that change.
///
/// They are values for functions, the text of statements, ends of transactions, and heartbeats. Rows are
/// among them too, because their table map comes before them.
const COMPANIONS: [u8; 24] = [
    5, 13, 14, 16, 23, 24, 25, 27, 28, 29, 30, 31, 32, 36, 38, 39, 41, 160, 166, 167, 168, 169,
    170, 171,
];

/// One event, as it is in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) bytes: Vec<u8>,
}

/// What an event means to the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Describes the format of the log.
    Format,
    /// Begins a transaction.
    Begins(Gtids),
    /// Begins a transaction whose GTID the agent cannot read.
    BeginsUnnamed,
    /// Belongs to the transaction that began last. `changes` is true if it changes more than the agent's own
    /// tables.
    Within { changes: bool },
    /// Belongs to the log itself, and to no transaction.
    Frame,
    /// Nothing after it can be read.
    Encrypted,
}

impl Event {
    /// Reads the next event. None at the end of the log, and also if the last event is incomplete.
    pub(crate) fn read(log: &mut impl Read) -> io::Result<Option<Self>> {
        let mut header = [0; HEADER];
        if !fill(log, &mut header)? {
            return Ok(None);
        }
        let size = u32::from_le_bytes([header[9], header[10], header[11], header[12]]);
        let body = usize::try_from(size).unwrap_or(0).checked_sub(HEADER);
        let Some(body) = body.filter(|_| size <= EVENT_BYTES_MAX) else {
            let why = format!("an event has an impossible size of {size} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        };
        let mut bytes = header.to_vec();
        bytes.resize(HEADER + body, 0);
        let whole = fill(log, &mut bytes[HEADER..])?;
        Ok(whole.then_some(Self { bytes }))
    }

    fn body(&self) -> &[u8] {
        self.bytes.get(HEADER..).unwrap_or_default()
    }

    fn server(&self) -> u32 {
        number(&self.bytes, 5, 4)
            .and_then(|it| u32::try_from(it).ok())
            .unwrap_or(0)
    }

    pub(crate) fn kind(&self, dialect: Dialect) -> Kind {
        let body = self.body();
        let kind = self.bytes.get(4).copied().unwrap_or(0);
        match (kind, dialect) {
            (FORMAT, _) => Kind::Format,
            (ENCRYPTION, Dialect::MariaDb) => Kind::Encrypted,
            (ROTATE | STOP | CHECKPOINT | GTID_LIST | PREVIOUS_GTIDS, _) => Kind::Frame,
            (GTID_MARIADB, Dialect::MariaDb) => {
                self.of_mariadb().map_or(Kind::BeginsUnnamed, Kind::Begins)
            }
            (GTID_MYSQL, Dialect::MySql) => {
                of_mysql(body).map_or(Kind::BeginsUnnamed, Kind::Begins)
            }
            (GTID_TAGGED, Dialect::MySql) => {
                of_tagged(body).map_or(Kind::BeginsUnnamed, Kind::Begins)
            }
            (PAYLOAD, Dialect::MySql) => Kind::Within {
                changes: unpacked(body).is_none_or(|events| changes_data(&events)),
            },
            (TABLE_MAP, _) => Kind::Within {
                changes: schema_of_table(body) != Some(SCHEMA.as_bytes()),
            },
            (QUERY, _) => Kind::Within {
                changes: !is_frame(statement(body))
                    && !is_own(statement(body))
                    && !changes_nothing(statement(body)),
            },
            // An unknown event counts as a change. Otherwise transactions in a special form would stay in a
            // replica unseen. MariaDB's compressed statements are an example (165).
            _ => Kind::Within {
                changes: !COMPANIONS.contains(&kind),
            },
        }
    }

    /// The GTIDs that MariaDB had logged before this log file began. None if this event does not list them.
    pub(crate) fn written_before(&self) -> Option<BinlogState> {
        if self.bytes.get(4) != Some(&GTID_LIST) {
            return None;
        }
        // The upper bits of the count are flags.
        let count = number(self.body(), 0, 4)? & 0x0fff_ffff;
        let entries = self.body().get(4..)?.chunks_exact(16);
        let entries = entries.take(usize::try_from(count).ok()?).map(|entry| {
            let domain = number(entry, 0, 4)?;
            let server = number(entry, 4, 4)?;
            Some(format!("{domain}-{server}-{}", number(entry, 8, 8)?))
        });
        BinlogState::read(&entries.collect::<Option<Vec<String>>>()?.join(","))
    }

    fn of_mariadb(&self) -> Option<Gtids> {
        let sequence = number(self.body(), 0, 8)?;
        let domain = number(self.body(), 8, 4)?;
        let text = format!("{domain}-{}-{sequence}", self.server());
        Gtids::read(Dialect::MariaDb, &text)
    }
}

fn of_mysql(body: &[u8]) -> Option<Gtids> {
    gtid(body.get(1..17)?, "", number(body, 17, 8)?)
}

fn gtid(uuid: &[u8], tag: &str, sequence: u64) -> Option<Gtids> {
    let digits = |from, to| {
        Some(
            uuid.get(from..to)?
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>(),
        )
    };
    let groups = [
        digits(0, 4)?,
        digits(4, 6)?,
        digits(6, 8)?,
        digits(8, 10)?,
        digits(10, 16)?,
    ];
    Gtids::read(
        Dialect::MySql,
        &format!("{}{tag}:{sequence}", groups.join("-")),
    )
}

/// Layout (MySQL's `libs/mysql/serialization`): version, size, last needed field, and then each field after its id.
/// The first fields are flags, UUID, sequence number and tag.
fn of_tagged(mut body: &[u8]) -> Option<Gtids> {
    // The low bits of the first byte say in unary how many bytes a number has.
    let mut next = || {
        let length = usize::try_from(body.first()?.trailing_ones()).ok()? + 1;
        let value = if length == 9 {
            number(body, 1, 8)?
        } else {
            number(body, 0, length)? >> length
        };
        body = body.get(length..)?;
        Some(value)
    };
    let head: Vec<u64> = (0..6).map(|_| next()).collect::<Option<_>>()?;
    let uuid: Vec<u8> = (0..16)
        .map(|_| u8::try_from(next()?).ok())
        .collect::<Option<_>>()?;
    let second = next()?;
    let signed = next()?;
    let third = next()?;
    let length = next()?;
    let tag = std::str::from_utf8(body.get(..usize::try_from(length).ok()?)?).ok()?;
    ([head[3], head[5], second, third] == [0, 1, 2, 3])
        .then(|| gtid(&uuid, &format!(":{tag}"), signed >> 1))?
}

/// The events in a compressed transaction. Layout: fields of type, length and value, a zero byte, and a frame of zstd.
fn unpacked(mut body: &[u8]) -> Option<Vec<u8>> {
    while *body.first()? != 0 {
        body = body.get(2 + usize::from(*body.get(1)?)..)?;
    }
    let mut events = Vec::new();
    let frame = ruzstd::decoding::StreamingDecoder::new(body.get(1..)?).ok()?;
    let length = frame
        .take(UNPACKED_BYTES_MAX)
        .read_to_end(&mut events)
        .ok()?;
    (u64::try_from(length).ok()? < UNPACKED_BYTES_MAX).then_some(events)
}

fn changes_data(mut events: &[u8]) -> bool {
    while !events.is_empty() {
        let event = Event::read(&mut events)
            .ok()
            .flatten()
            .filter(|it| it.bytes.get(4) != Some(&PAYLOAD));
        if event.is_none_or(|it| it.kind(Dialect::MySql) != Kind::Within { changes: false }) {
            return true;
        }
    }
    false
}

/// A little-endian number.
fn number(bytes: &[u8], at: usize, length: usize) -> Option<u64> {
    let bytes = bytes.get(at..at.checked_add(length)?)?;
    let each = bytes.iter().rev();
    Some(each.fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}

/// Layout: table id (6 bytes), flags (2), length of the schema's name (1), the name.
fn schema_of_table(body: &[u8]) -> Option<&[u8]> {
    let length = usize::from(*body.get(8)?);
    body.get(9..9_usize.checked_add(length)?)
}

/// Layout: thread (4 bytes), time (4), length of the schema's name (1), error (2), length of the variables
/// (2). Then come the variables, the schema's name, a zero byte, and the statement.
fn statement(body: &[u8]) -> &[u8] {
    let schema = body.get(8).copied().map_or(0, usize::from);
    let variables = number(body, 11, 2)
        .and_then(|it| usize::try_from(it).ok())
        .unwrap_or(0);
    body.get(13 + variables + schema + 1..).unwrap_or_default()
}

/// Whether a statement only begins or ends a transaction. A checksum may follow it.
fn is_frame(statement: &[u8]) -> bool {
    ["BEGIN", "COMMIT", "ROLLBACK"].iter().any(|word| {
        let rest = statement.strip_prefix(word.as_bytes());
        rest.is_some_and(|rest| rest.is_empty() || rest.len() == 4)
    })
}

/// Whether a statement changes the agent's own tables.
fn is_own(statement: &[u8]) -> bool {
    let statement = statement.trim_ascii_start();
    let mut own = OWN_STATEMENTS.iter();
    own.any(|begin| statement.starts_with(begin.as_bytes()))
}

/// Fills the buffer. False if the log ends first.
fn fill(log: &mut impl Read, to: &mut [u8]) -> io::Result<bool> {
    match log.read_exact(to) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn event(kind: u8, server: u32, body: &[u8]) -> Vec<u8> {
        let size = u32::try_from(HEADER + body.len()).unwrap();
        let mut bytes = vec![0, 0, 0, 0, kind];
        bytes.extend(server.to_le_bytes());
        bytes.extend(size.to_le_bytes());
        bytes.extend([0; 6]);
        bytes.extend(body);
        bytes
    }

    pub(crate) fn gtid(domain: u32, server: u32, sequence: u64) -> Vec<u8> {
        let mut body = sequence.to_le_bytes().to_vec();
        body.extend(domain.to_le_bytes());
        body.push(0);
        event(GTID_MARIADB, server, &body)
    }

    pub(crate) fn table(schema: &str) -> Vec<u8> {
        let mut body = vec![0; 8];
        body.push(u8::try_from(schema.len()).unwrap());
        body.extend(schema.as_bytes());
        body.extend([0, 1, b't', 0]);
        event(TABLE_MAP, 1, &body)
    }

    pub(crate) fn query(schema: &str, text: &str) -> Vec<u8> {
        let mut body = vec![0; 8];
        body.push(u8::try_from(schema.len()).unwrap());
        body.extend([0, 0, 2, 0, 7, 7]);
        body.extend(schema.as_bytes());
        body.push(0);
        body.extend(text.as_bytes());
        event(QUERY, 1, &body)
    }

    pub(crate) fn format() -> Vec<u8> {
        event(FORMAT, 1, &[4, 0])
    }

    fn kind(bytes: &[u8]) -> Kind {
        let event = Event::read(&mut &bytes[..]).unwrap().unwrap();
        event.kind(Dialect::MariaDb)
    }

    #[test]
    fn a_transaction_is_identified_by_its_first_event() {
        let Kind::Begins(gtids) = kind(&gtid(0, 7, 42)) else {
            panic!("it begins a transaction");
        };
        assert_eq!(gtids.to_string(), "0-7-42");
        let mut body = vec![1];
        body.extend(0x3e11_fa47_71ca_11e1_9e33_c80a_a942_9562_u128.to_be_bytes());
        body.extend(9_u64.to_le_bytes());
        let found = of_mysql(&body).unwrap().to_string();
        assert_eq!(found, "3e11fa47-71ca-11e1-9e33-c80aa9429562:9");
    }

    /// The agent recognises its own statements by their first words. This test uses the real statements.
    #[test]
    fn the_agents_own_statements_are_recognised() {
        let gtids = Gtids::read(Dialect::MariaDb, "0-1-5").unwrap();
        let epoch = crate::sql::write_epoch(tenure_core::Epoch(7), &gtids);
        let statements = epoch.text().split(';').map(str::trim);
        let changes = statements.filter(|text| !is_frame(text.as_bytes()));
        let changes: Vec<&str> = changes.collect();
        assert_eq!(changes.len(), 3);
        assert!(
            changes.iter().all(|text| is_own(text.as_bytes())),
            "{changes:?}"
        );
    }

    #[test]
    fn only_writes_to_the_agents_tables_do_not_count_as_changes() {
        let table = [
            (table(SCHEMA), false),
            (table("app"), true),
            (query("app", "BEGIN"), false),
            (query("app", "COMMIT"), false),
            (query("app", "DROP TABLE t"), true),
            (query("tenure", "BEGIN\u{1}\u{2}\u{3}\u{4}"), false),
            (event(30, 1, b"rows"), false),
            (query("", "INSERT INTO tenure.progress (id, epoch"), false),
            (
                query("tenure", " DELETE FROM tenure.epochs WHERE epoch < 1"),
                false,
            ),
            (
                query("tenure", "INSERT INTO progress SELECT * FROM app.t"),
                true,
            ),
            (event(40, 1, b"compressed"), true),
            (event(165, 1, b"compressed"), true),
            (event(250, 1, b"not known yet"), true),
        ];
        for (at, (bytes, changes)) in table.into_iter().enumerate() {
            let expected = Kind::Within { changes };
            assert_eq!(kind(&bytes), expected, "{at}");
        }
    }

    #[test]
    fn a_torn_event_is_the_end_and_an_impossible_one_an_error() {
        let whole = gtid(0, 1, 1);
        let torn = &whole[..whole.len() - 1];
        assert_eq!(Event::read(&mut &torn[..]).unwrap(), None);
        let mut wrong = whole;
        wrong[9..13].copy_from_slice(&[3, 0, 0, 0]);
        assert!(Event::read(&mut &wrong[..]).is_err());
    }
}
