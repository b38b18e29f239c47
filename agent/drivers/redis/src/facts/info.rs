//! Reads the answers to `INFO`: the role, the position and history of the data, and the attached
//! replicas.

use std::collections::BTreeMap;

use tenure_core::values::{Ancestor, HistoryId, Position};

use super::NOWHERE;

/// One section's fields.
struct Fields<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Fields<'a> {
    fn read(text: &'a str) -> Self {
        Self(
            text.lines()
                .filter_map(|line| line.split_once(':'))
                .collect(),
        )
    }

    fn text(&self, key: &str) -> Option<&'a str> {
        self.0.get(key).copied()
    }

    fn number(&self, key: &str) -> Option<u64> {
        self.text(key)?.parse().ok()
    }

    fn is(&self, key: &str, value: &str) -> bool {
        self.text(key) == Some(value)
    }
}

/// What `INFO server` says of the process.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Process {
    pub(crate) version: String,
    /// Valkey shows the `version` of Redis from which it was forked.
    pub(crate) is_valkey: bool,
    /// The random id of this run of the process.
    pub(crate) run: String,
    pub(crate) id: Option<i32>,
    pub(crate) uptime_s: u64,
    /// The configuration file that Redis was started with; empty if there was none.
    pub(crate) file: String,
}

impl Process {
    /// The run id as a number, which is never 0.
    pub(crate) fn number(run: &str) -> u64 {
        let digits = run.get(..16).unwrap_or(run);
        u64::from_str_radix(digits, 16).unwrap_or(1).max(1)
    }

    pub(crate) fn read(text: &str) -> Self {
        let fields = Fields::read(text);
        let owned = |key| fields.text(key).unwrap_or_default().to_owned();
        Self {
            version: owned("redis_version"),
            is_valkey: fields.text("valkey_version").is_some(),
            run: owned("run_id"),
            file: owned("config_file"),
            id: fields.text("process_id").and_then(|id| id.parse().ok()),
            uptime_s: fields.number("uptime_in_seconds").unwrap_or(0),
        }
    }
}

/// What `INFO persistence` says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Persistence {
    pub(crate) loading: bool,
    /// The latest write to the append-only file failed.
    pub(crate) has_append_failed: bool,
    /// The latest save of all data failed.
    pub(crate) has_save_failed: bool,
    /// Whether Redis keeps an append-only file.
    pub(crate) is_appending: bool,
    /// Whether a rewrite of that file is running or due.
    pub(crate) is_rewriting: bool,
    /// When the latest snapshot was saved, in seconds of the wall clock. None while one is saved.
    pub(crate) saved_at: Option<u64>,
}

impl Persistence {
    pub(crate) fn read(text: &str) -> Self {
        let fields = Fields::read(text);
        Self {
            loading: fields.is("loading", "1") || fields.is("async_loading", "1"),
            has_append_failed: fields.is("aof_last_write_status", "err"),
            has_save_failed: fields.is("rdb_last_bgsave_status", "err"),
            is_appending: fields.is("aof_enabled", "1"),
            is_rewriting: fields.is("aof_rewrite_in_progress", "1")
                || fields.is("aof_rewrite_scheduled", "1"),
            saved_at: (fields.number("rdb_last_save_time"))
                .filter(|_| fields.is("rdb_bgsave_in_progress", "0")),
        }
    }

    /// Whether the latest save or append failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.has_save_failed || self.has_append_failed
    }
}

/// The position of a data set, and the histories that it belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HistoryPosition {
    /// The present history: a replication id.
    pub(crate) history: String,
    pub(crate) offset: u64,
    /// The previous history, and the last offset that both histories share.
    pub(crate) before: Option<(String, u64)>,
}

impl HistoryPosition {
    pub(crate) fn position(&self) -> Position {
        let parent = self.before.as_ref().and_then(|(history, until)| {
            let history = HistoryId::new(history).ok()?;
            Some(Ancestor {
                history,
                until: *until,
            })
        });
        HistoryId::new(&self.history).map_or(Position::Unknown, |history| {
            Position::descended(history, self.offset, parent)
        })
    }
}

/// A replica as its primary sees it: under the address that the replica announces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Attached {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) state: LinkState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkState {
    /// The replica waits for the primary to save its data for a full resync.
    Waiting,
    Loading,
    /// `WAIT` counts only such replicas.
    Online,
}

impl Attached {
    pub(crate) fn waits(&self) -> bool {
        self.state == LinkState::Waiting
    }

    /// The address that the replica announces.
    pub(crate) fn address(&self) -> (String, u16) {
        (self.host.clone(), self.port)
    }
}

/// What a replica says of its primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Upstream {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) linked: bool,
    /// A full resync is running: the primary sends all data, or the replica loads them.
    pub(crate) syncing: bool,
    /// Whether the replica refuses clients' writes, as it must.
    pub(crate) read_only: bool,
}

impl Upstream {
    /// Whether the instance is a replica of [`NOWHERE`], and so follows no primary.
    pub(crate) fn is_nowhere(&self) -> bool {
        (self.host.as_str(), self.port) == NOWHERE
    }

    /// Whether the replica has a primary, but receives nothing from it now.
    pub(crate) fn is_down(&self) -> bool {
        !self.linked && !self.syncing && !self.is_nowhere()
    }
}

/// What `INFO replication` says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replication {
    /// The primary that the instance follows; None if the instance is a primary itself.
    pub(crate) upstream: Option<Upstream>,
    pub(crate) track: HistoryPosition,
    /// The attached replicas, in the order in which they attached.
    pub(crate) attached: Vec<Attached>,
    /// The oldest offset in the backlog. A replica that lacks older data needs a full resync.
    pub(crate) backlog_from: Option<u64>,
    /// Whether the data are still those with which the present history began: `master_repl_offset`
    /// is 0.
    pub(crate) is_at_start: bool,
}

impl Replication {
    /// Reads the section `replication` of `INFO`. None if the text is not such a section.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let fields = Fields::read(text);
        let upstream = match fields.text("role")? {
            "master" => None,
            _ => Some(Upstream {
                host: fields.text("master_host")?.to_owned(),
                port: fields.number("master_port")?.try_into().ok()?,
                linked: fields.is("master_link_status", "up"),
                syncing: fields.is("master_sync_in_progress", "1"),
                read_only: fields.is("slave_read_only", "1"),
            }),
        };
        // A replica shows 1 if its link broke while the stream was blocked, as by `CLIENT PAUSE`.
        // Redis frees the backlog before a full resync touches the data, so with a backlog the data
        // are still those of the other offset.
        let has_forgotten_link =
            fields.is("slave_repl_offset", "1") && fields.is("repl_backlog_active", "1");
        let offset = match &upstream {
            Some(upstream) if !upstream.linked && has_forgotten_link => {
                fields.number("master_repl_offset")?
            }
            Some(_) => fields.number("slave_repl_offset")?,
            None => fields.number("master_repl_offset")?,
        };
        // `second_repl_offset` is -1 if there is no previous history.
        let before = fields.number("second_repl_offset").and_then(|second| {
            let history = fields.text("master_replid2")?.to_owned();
            Some((history, second.saturating_sub(1)))
        });
        Some(Self {
            upstream,
            track: HistoryPosition {
                history: fields.text("master_replid")?.to_owned(),
                offset,
                before,
            },
            attached: (0..)
                .map_while(|index| fields.text(&format!("slave{index}")))
                .filter_map(attached)
                .collect(),
            backlog_from: fields
                .number("repl_backlog_first_byte_offset")
                .filter(|_| fields.is("repl_backlog_active", "1")),
            is_at_start: fields.is("master_repl_offset", "0"),
        })
    }

    /// Whether this many replicas are attached.
    pub(crate) fn has_replicas(&self, count: u32) -> bool {
        self.replicas() >= count as usize
    }

    /// How many replicas are attached, without those that wait for their data.
    pub(crate) fn replicas(&self) -> usize {
        let attached = self.attached.iter();
        attached.filter(|replica| !replica.waits()).count()
    }

    /// Whether the backlog still has all that was written after this offset.
    pub(crate) fn has_backlog_after(&self, offset: u64) -> bool {
        self.backlog_from
            .is_some_and(|from| from <= offset.saturating_add(1))
    }

    /// The instance's position. Unknown for a replica that has not received anything from a primary
    /// yet. A former primary (`was_primary`) that follows nowhere keeps its own history, so it
    /// always has a position.
    pub(crate) fn position(&self, was_primary: bool) -> Position {
        let without = self
            .upstream
            .as_ref()
            .is_some_and(|upstream| !upstream.linked);
        // A replica of a new primary may be in sync at offset 0. Without a position it could never
        // take over. Only a finished sync gives a replica a backlog.
        let is_synced = self.track.offset == 0 && self.backlog_from.is_some();
        if without && self.track.offset <= 1 && !was_primary && !is_synced {
            return Position::Unknown;
        }
        self.track.position()
    }
}

fn attached(line: &str) -> Option<Attached> {
    let pairs = line.split(',').filter_map(|pair| pair.split_once('='));
    let fields = Fields(pairs.collect());
    // A backup such as `redis-cli --rdb` names no port, and never acknowledges anything.
    if fields.is("port", "0") && fields.is("offset", "0") {
        return None;
    }
    Some(Attached {
        host: fields.text("ip")?.to_owned(),
        port: fields.number("port")?.try_into().ok()?,
        state: match fields.text("state") {
            Some("wait_bgsave") => LinkState::Waiting,
            Some("online") => LinkState::Online,
            Some(_) | None => LinkState::Loading,
        },
    })
}

/// What `INFO memory` says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct MemoryUse {
    /// `maxmemory` in bytes; 0 for none.
    pub(crate) limit: u64,
    /// The memory of the machine.
    installed: u64,
    used: u64,
    evicts: bool,
}

impl MemoryUse {
    pub(crate) fn read(text: &str) -> Self {
        let fields = Fields::read(text);
        let bytes = |key: &str| fields.number(key).unwrap_or(0);
        Self {
            limit: bytes("maxmemory"),
            installed: bytes("total_system_memory"),
            used: bytes("used_memory").saturating_sub(bytes("mem_not_counted_for_evict")),
            evicts: !fields.is("maxmemory_policy", "noeviction"),
        }
    }

    /// How many bytes of the machine's memory Redis does not use.
    pub(crate) fn room(&self) -> u64 {
        self.installed.saturating_sub(self.used)
    }

    /// Clients' buffers change the memory use all the time. So 99% of `maxmemory` already counts.
    pub(crate) fn is_at_limit(&self) -> bool {
        self.limit > 0 && self.used >= self.limit - self.limit / 100
    }

    /// Whether Redis would refuse writes, or would evict much at its promotion. A cache is always
    /// at its limit. Only a replica gets far beyond it.
    pub(crate) fn is_full(&self) -> bool {
        self.is_at_limit()
            && (!self.evicts || self.used >= self.limit.saturating_add(self.limit / 4))
    }
}

/// How many commands of a primary have failed here, by `INFO stats`.
pub(crate) fn rejected(stats: &str) -> u64 {
    Fields::read(stats)
        .number("unexpected_error_replies")
        .unwrap_or(0)
}

/// How many keys Redis has expired or evicted, by `INFO stats`.
pub(crate) fn dropped_keys(stats: &str) -> u64 {
    let fields = Fields::read(stats);
    let count = |name| fields.number(name).unwrap_or(0);
    count("expired_keys").saturating_add(count("evicted_keys"))
}

/// How many writes Redis has answered with `READONLY`, by `INFO errorstats`.
pub(crate) fn refused_writes(errorstats: &str) -> u64 {
    let mut lines = errorstats.lines();
    let count = lines.find_map(|line| line.strip_prefix("errorstat_READONLY:count="));
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// For how many seconds a replica has received nothing, by `INFO replication`. 0 without a link.
pub(crate) fn link_silent_s(replication: &str) -> u64 {
    Fields::read(replication)
        .number("master_last_io_seconds_ago")
        .unwrap_or(0)
}

/// Whether a `FAILOVER` waits for its replica, by `INFO replication`.
pub(crate) fn is_failing_over(replication: &str) -> bool {
    let state = Fields::read(replication).text("master_failover_state");
    state.is_some_and(|state| state != "no-failover")
}

/// The number of keys in each database that has any, by `INFO keyspace`.
pub(crate) fn databases(keyspace: &str) -> BTreeMap<u32, u64> {
    let database = |line: &str| {
        let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
        Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
    };
    keyspace.lines().filter_map(database).collect()
}

/// The number of keys in all databases, by `INFO keyspace`.
pub(crate) fn keys(keyspace: &str) -> u64 {
    databases(keyspace)
        .into_values()
        .fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_detached_replica_at_offset_0_has_a_position_only_after_a_sync() {
        for (offset, backlog, position) in [(1, 0, None), (0, 0, None), (0, 1, Some(0))] {
            let text = format!(
                "role:slave\nmaster_host:127.0.0.1\nmaster_port:1\nmaster_link_status:down\nmaster_replid:a\n\
                 slave_repl_offset:{offset}\nrepl_backlog_active:{backlog}\nrepl_backlog_first_byte_offset:{backlog}"
            );
            let found = Replication::read(&text).unwrap().position(false);
            assert_eq!(found.offset(), position);
        }
    }
}
