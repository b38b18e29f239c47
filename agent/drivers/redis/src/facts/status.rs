//! What an instance says of itself in one round trip.

use std::collections::BTreeMap;

use tenure_agent::driver::former_primary::FormerState;
use tenure_core::failover::store::Acks;
use tenure_core::records::TestWrite;

use super::info::{MemoryUse, Persistence, Process, Replication};
use super::{CLOSED, FENCED};

/// The parameters with which a full resync takes a second connection, in Redis and in Valkey.
pub(crate) const SECOND_CHANNEL: [&str; 2] =
    ["repl-rdb-channel", "dual-channel-replication-enabled"];

/// What an instance says of itself in one round trip. A [brief](super::answers::Scope::Brief)
/// reading has only `process`, `replication`, `persistence`, `keys` and a part of `config`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) process: Process,
    pub(crate) replication: Replication,
    pub(crate) persistence: Persistence,
    pub(crate) memory: MemoryUse,
    pub(crate) keys: u64,
    /// How many commands of a primary it has answered with an error. It has acknowledged them all
    /// the same.
    pub(crate) rejected: u64,
    /// How many keys it has deleted by itself, because they had expired or memory was full.
    pub(crate) dropped_keys: u64,
    /// Whether somebody has begun a `FAILOVER`. Until it ends, Redis holds writes back and refuses
    /// `REPLICAOF`.
    pub(crate) is_failing_over: bool,
    /// Whether the probe's key is among them. A replica without a link may refuse reads; then the
    /// key counts as data.
    pub(crate) is_probed: bool,
    /// Whether Redis has said that it does not have that key.
    pub(crate) lacks_probe: bool,
    /// The value of the probe's key. None if there is none, or if the reading did not ask for it.
    pub(crate) test_write: Option<TestWrite>,
    /// As `ROLE` shows it: `connect` while Redis waits to try again, `connected` when the link is
    /// up.
    pub(crate) link: String,
    /// For how many seconds a link that is up has delivered nothing.
    pub(crate) link_silent_s: u64,
    pub(crate) config: BTreeMap<&'static str, String>,
}

impl Status {
    pub(crate) fn get(&self, parameter: &str) -> &str {
        self.config.get(parameter).map_or("", String::as_str)
    }

    pub(crate) fn backlog_size(&self) -> Option<u64> {
        self.get("repl-backlog-size").parse().ok()
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.get("min-replicas-to-write") == FENCED
    }

    /// What has become of the primary of the epoch with this replication id.
    pub(crate) fn as_former_primary(&self, history: &str) -> FormerState {
        if self.replication.upstream.is_some() || self.replication.track.history != history {
            FormerState::MovedOn
        } else if !self.is_fenced() {
            FormerState::Writable
        } else if self.get("min-replicas-max-lag") == "0" {
            FormerState::Paused
        } else {
            FormerState::Fenced
        }
    }

    /// Whether Redis would end itself at the first write of a primary, because it cannot write to
    /// its disk. Versions before 7.0 go on, and lack the parameter.
    pub(crate) fn would_crash_as_replica(&self) -> bool {
        let stops_for_save = self.persistence.has_save_failed
            && self.get("stop-writes-on-bgsave-error") == "yes"
            && !self.get("save").is_empty();
        (stops_for_save || self.persistence.has_append_failed)
            && self.get("replica-ignore-disk-write-errors") == "no"
    }

    pub(crate) fn takes_writes(&self) -> bool {
        self.replication.upstream.is_none() && !self.is_fenced() && !self.persistence.loading
    }

    /// How many replicas Redis demands for a write, by an operator's settings.
    pub(crate) fn min_replicas(&self) -> u32 {
        let count = self.get("min-replicas-to-write").parse().unwrap_or(0);
        // A larger number is the fence of an earlier agent.
        let is_demanded =
            count < Acks::RefuseWrites.replicas() && self.get("min-replicas-max-lag") != "0";
        if is_demanded { count } else { 0 }
    }

    /// Whether Redis has neither save points nor an append-only file.
    pub(crate) fn is_volatile(&self) -> bool {
        !self.persistence.is_appending && self.config.get("save").is_some_and(String::is_empty)
    }

    pub(crate) fn syncs_each_write(&self) -> bool {
        self.persistence.is_appending
            && self.get("appendfsync") == "always"
            && self.get("no-appendfsync-on-rewrite") == "no"
    }

    pub(crate) fn has_replicas(&self, count: u32) -> bool {
        self.replication.has_replicas(count)
    }

    /// How many replicas are attached, without those that wait for their data.
    pub(crate) fn replicas(&self) -> usize {
        self.replication.replicas()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys <= u64::from(self.is_probed)
    }

    pub(crate) fn is_linked(&self) -> bool {
        self.replication
            .upstream
            .as_ref()
            .is_some_and(|upstream| upstream.linked)
    }

    /// Whether the instance has a primary, with or without a link.
    pub(crate) fn follows(&self) -> bool {
        self.replication
            .upstream
            .as_ref()
            .is_some_and(|upstream| !upstream.is_nowhere())
    }

    /// Whether Redis could reconnect a broken link by itself, and no connection that is being made
    /// needs the login.
    pub(crate) fn has_spare_login(&self) -> bool {
        // Some versions send a full resync over a second connection, which has to log in too.
        let has_second = SECOND_CHANNEL
            .iter()
            .any(|parameter| self.get(parameter) == "yes");
        let is_needed = match self.link.as_str() {
            "connected" | "connect" => false,
            "sync" => has_second,
            _ => true,
        };
        self.follows() && self.get("masteruser") != CLOSED && !is_needed
    }
}
