//! What a server's files say, which may differ from what it has loaded or has replicated.

use std::collections::BTreeMap;

use serde::Deserialize;
use tenure_core::records::RestartNeed;
use tenure_core::values::grammar;

use super::snapshot::Snapshot;

/// What the configuration files say.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct ConfigFiles {
    /// The first error with which the server would not start, and its place.
    pub(crate) error: Option<String>,
    /// Whether a reload would change nothing at all, because of an error.
    pub(crate) are_ignored: bool,
    /// The settings that only a restart puts in force, each with the operator's value. That
    /// includes the limits that the agent holds up (`host/limits.rs`).
    pending: BTreeMap<String, String>,
    /// The operator's own `restore_command`, which the agent overrides.
    pub(crate) restore_command: Option<String>,
}

impl ConfigFiles {
    /// Why the server would not start again.
    pub(crate) fn problem(&self) -> Option<String> {
        let result = match self.are_ignored {
            true => "the agent can change no setting, and the server would not start again",
            false => "the server would not start again",
        };
        let error = self.error.as_ref()?;
        Some(format!(
            "the configuration has an error, so {result}. Correct it ({error})"
        ))
    }

    /// The value that one of [`Server::limits`](super::snapshot::Server::limits) is to get.
    fn next(&self, name: &str) -> Option<u64> {
        self.pending.get(name)?.trim().parse().ok()
    }

    pub(crate) fn restart_need(&self, own: &Snapshot) -> Option<RestartNeed> {
        let is_lowered =
            |(name, now): (&String, &u64)| self.next(name).is_some_and(|next| next < *now);
        if self.error.is_some() {
            Some(RestartNeed::WouldFail)
        } else if !own.status.in_recovery && own.server.limits.iter().any(is_lowered) {
            Some(RestartNeed::PrimaryFirst)
        } else {
            (!self.pending.is_empty()).then_some(RestartNeed::Pending)
        }
    }

    /// Whether a restart would give a standby each limit that is now below its primary's.
    pub(crate) fn raise_enough(&self, own: &Snapshot, primary: &Snapshot) -> bool {
        let is_enough = |(name, least): (&String, &u64)| {
            let next = self.next(name).or(own.server.limits.get(name).copied());
            next.is_some_and(|next| next >= *least)
        };
        self.error.is_none() && primary.server.limits.iter().all(is_enough)
    }

    pub(crate) fn pending_restart(&self) -> Option<String> {
        let names = Vec::from_iter(self.pending.keys());
        (!names.is_empty()).then(|| {
            format!(
                "a restart is pending for {}. Make the same change on every machine, then run `tenure service restart`",
                grammar::listed(&names)
            )
        })
    }
}

/// What a look at all files of the data has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DataFiles {
    /// The unlogged tables of a primary that have rows, as a phrase.
    pub(crate) unlogged: Option<String>,
    /// The first file that the server's user cannot read.
    pub(crate) unreadable: Option<String>,
}

/// Why no other instance can get its data from a server with such a file.
pub(crate) fn why_not_copied(unreadable: &str) -> String {
    format!(
        "the database's user cannot read {unreadable} in the data directory, so every copy, rewind and backup from \
         there fails. Remove that file, or give it to that user"
    )
}
