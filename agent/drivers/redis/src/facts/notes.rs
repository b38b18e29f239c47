//! What the agent keeps in its journal, because Redis cannot tell it after a restart of the agent.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_agent::driver::rejoin::PendingRejoin;
use tenure_agent::driver::release::{FoundSettings, OperatorSettings};
use tenure_agent::driver::runs::RunRecord;
use tenure_core::values::{Endpoint, Epoch};

use super::account::PREFIX;
use super::received::Received;
use super::status::Status;
use super::synced::SyncedWrite;
use super::{CLOSED, FENCED, Pause, acks};

/// The parameters that the agent sets, with the defaults of Redis.
pub(crate) const CHANGED: [(&str, &str); 8] = [
    ("min-replicas-to-write", "0"),
    ("min-replicas-max-lag", "10"),
    ("replica-read-only", "yes"),
    ("replica-ignore-maxmemory", "yes"),
    ("replica-announce-ip", ""),
    ("replica-announce-port", "0"),
    ("masteruser", ""),
    ("masterauth", ""),
];

/// The role that the agent gave the instance last. A former primary keeps its role until its link
/// is up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    /// A write needs `acks` replicas.
    Primary {
        epoch: Epoch,
        acks: u32,
    },
    Replica,
}

/// The primary that an instance was last attached to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Followed {
    pub(crate) epoch: Epoch,
    pub(crate) primary: Endpoint,
    /// The run id of the primary's process.
    pub(crate) run: String,
}

/// Where the instance's writes part from those of a primary. Reading them replaces the replication
/// id that shows this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fork {
    /// The epoch of that primary.
    pub(crate) epoch: Epoch,
    /// The instance's replication id at the comparison.
    pub(crate) history: String,
    /// The last offset that both have. None if they have nothing in common.
    pub(crate) offset: Option<u64>,
}

/// An operator's order to replace all data by those of the primary of an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Rebuild {
    Ordered(Epoch),
    /// The instance has left its history, so its next link proves the copy.
    Begun(Epoch),
}

/// What a restarted agent must still know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    /// It names a process by Redis's run id.
    pub(crate) runs: RunRecord,
    pub(crate) role: Option<Role>,
    pub(crate) followed: Option<Followed>,
    /// The replication id at the latest link. An append-only file does not keep it.
    pub(crate) linked_history: Option<String>,
    /// Without its offset, which changes with every write.
    pub(crate) received: Received,
    pub(crate) fork: Option<Fork>,
    pub(crate) rejoin: PendingRejoin,
    /// [`Status::rejected`](super::status::Status::rejected) for the present data.
    /// `CONFIG RESETSTAT` and a restart reset Redis's own count.
    pub(crate) rejected: u64,
    pub(crate) former: OperatorSettings<Parameters>,
    /// The highest id among the replicas' connections when the agent first listed them. An operator
    /// has set those up.
    pub(crate) adopted_up_to: Option<u64>,
    /// The run of the latest report.
    #[serde(default)]
    pub(crate) reported_run: u64,
    /// Set if the latest process was a primary that synced each write.
    pub(crate) synced: Option<SyncedWrite>,
    pub(crate) rebuild: Option<Rebuild>,
    /// Redis's count of rejected commands when the latest rebuild began. Those concern the data
    /// before.
    #[serde(default)]
    pub(crate) rejected_before: u64,
    /// Whether the replica lacks a database, a module or a command of its primary.
    #[serde(default)]
    pub(crate) may_reject: bool,
    /// Whether it may have rejected commands that no agent has counted.
    #[serde(default)]
    pub(crate) is_count_lost: bool,
    /// The `repl-backlog-size` that the agent has set.
    pub(crate) backlog_size: Option<u64>,
    /// The operator's `repl-diskless-sync-delay`, while the agent has set it to 0.
    pub(crate) sync_delay: Option<String>,
    /// Whether Redis's configuration has ever included the agent's file. The agent adds that line
    /// only once, because it must not fight with a program that owns the configuration.
    #[serde(default)]
    pub(crate) was_included: bool,
    /// Whether Redis has saved data with a test write. Until then, a restart may load a snapshot
    /// from before the adoption.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_test_write_saved: bool,
}

impl Notes {
    pub(crate) fn as_primary(&self) -> Option<(Epoch, u32)> {
        match self.role? {
            Role::Primary { epoch, acks } => Some((epoch, acks)),
            Role::Replica => None,
        }
    }

    /// Notes that Redis has another process than the one that was observed last.
    pub(crate) fn note_new_process(&mut self) {
        self.fork = None;
        self.rejected_before = 0;
        // The new process numbers its connections from the start.
        self.adopted_up_to = self.adopted_up_to.map(|_| 0);
    }

    /// Notes that Redis has restarted while no agent read its count of rejected commands.
    pub(crate) fn note_unwatched_restart(&mut self) {
        self.is_count_lost |= self.may_reject;
    }

    /// Notes that the data which lacked the rejected commands are gone.
    pub(crate) fn forget_rejections(&mut self) {
        (self.rejected, self.is_count_lost) = (0, false);
    }

    /// Notes a promotion. All that is known of the instance as a replica ends with it.
    pub(crate) fn note_promotion(&mut self, epoch: Epoch, acks: u32) {
        self.runs.serve();
        *self = Self {
            runs: std::mem::take(&mut self.runs),
            role: Some(Role::Primary { epoch, acks }),
            former: self.former.clone(),
            adopted_up_to: self.adopted_up_to,
            reported_run: self.reported_run,
            synced: self.synced.take(),
            rejected_before: self.rejected_before,
            backlog_size: self.backlog_size,
            sync_delay: self.sync_delay.take(),
            was_included: self.was_included,
            is_test_write_saved: self.is_test_write_saved,
            ..Self::default()
        };
    }

    /// Notes that the link is up, so that the instance has nothing of its own any more.
    pub(crate) fn note_link(&mut self, own: &Status) {
        self.linked_history = Some(own.replication.track.history.clone());
        self.role = Some(Role::Replica);
        self.fork = None;
        if self
            .rebuild
            .take_if(|rebuild| matches!(rebuild, Rebuild::Begun(_)))
            .is_some()
        {
            self.forget_rejections();
        }
    }

    /// Whether an operator has given up the instance's data in favour of this epoch's primary.
    pub(crate) fn is_given_up(&self, epoch: Epoch) -> bool {
        matches!(self.rebuild, Some(Rebuild::Ordered(noted) | Rebuild::Begun(noted)) if noted == epoch)
    }

    pub(crate) fn follows(&self, epoch: Epoch, primary: &Endpoint) -> bool {
        self.followed
            .as_ref()
            .is_some_and(|followed| followed.epoch == epoch && followed.primary == *primary)
    }
}

/// The values of [`CHANGED`], by their names.
pub(crate) type Parameters = BTreeMap<String, String>;

/// Judges the values of [`CHANGED`]. `value` reads one by its index there.
pub(crate) fn found_settings(value: impl Fn(usize) -> Option<String>) -> FoundSettings<Parameters> {
    let read = |(at, (name, _)): (usize, (&str, _))| Some((name.to_owned(), value(at)?));
    let found: Option<Parameters> = CHANGED.into_iter().enumerate().map(read).collect();
    let is_marked = |value: &String| {
        [FENCED, CLOSED].contains(&value.as_str())
            || value.starts_with(PREFIX)
            || acks::read(value.as_bytes()).is_some()
    };
    match found {
        None => FoundSettings::Incomplete,
        Some(found) if found.values().any(is_marked) => FoundSettings::Marked,
        Some(found) => FoundSettings::Unmarked(found),
    }
}

impl Status {
    /// The endless pause during which an earlier agent has ended, as the settings show it.
    pub(crate) fn inherited_pause(&self, notes: &Notes) -> Option<Pause> {
        let (_, acks) = notes.as_primary()?;
        if self.replication.upstream.is_some() {
            return None;
        }
        if self.is_fenced() && self.get("min-replicas-max-lag") == "0" {
            return Some(Pause::SwitchoverFence);
        }
        (acks > 0 && self.get("min-replicas-to-write") == "0").then_some(Pause::WaitingForReplicas)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_an_agents_settings_nor_half_of_them_are_taken_for_the_operators() {
        let with_first = |first: Option<&str>| {
            found_settings(|at| if at == 0 { first } else { Some("1") }.map(str::to_owned))
        };
        assert!(matches!(with_first(Some("2")), FoundSettings::Unmarked(_)));
        assert_eq!(with_first(Some(FENCED)), FoundSettings::Marked);
        assert_eq!(with_first(None), FoundSettings::Incomplete);
    }
}
