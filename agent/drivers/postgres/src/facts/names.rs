//! The names by which a primary knows its standbys, and the list of those that acknowledge.
//!
//! A standby has one slot for good, and one `application_name` for each epoch. Its agent gives it
//! that name only after it has compared the two histories. So a standby that is still attached from
//! an earlier epoch acknowledges nothing.

use std::collections::BTreeSet;

use tenure_agent::driver::net::host_and_port;
use tenure_core::failover::store::{PrimaryGoal, ReplicaKind};
use tenure_core::values::{Digest, Endpoint, Epoch};

/// How every name of the agents begins.
pub(crate) const PREFIX: &str = "tenure_";
/// The slot that keeps the WAL which the primary has yet to archive. No standby uses it.
pub(crate) const ARCHIVE_SLOT: &str = "tenure_archive";
/// A name that no standby has. An empty list would let commits succeed without any.
const NOBODY: &str = "tenure_nobody";

/// The slot of the instance at an endpoint, such as `tenure_10_0_0_2_5432`.
pub(crate) fn slot_of(instance: &Endpoint) -> String {
    let (host, port) = host_and_port(instance);
    let plain = |character: char| match character.is_ascii_alphanumeric() {
        true => character.to_ascii_lowercase(),
        false => '_',
    };
    if host.parse::<std::net::Ipv4Addr>().is_ok() {
        return format!(
            "{PREFIX}{}_{port}",
            String::from_iter(host.chars().map(plain))
        );
    }
    // A name has at most 63 bytes, and the epoch takes up to 22 of them.
    let mut digest = Digest::new();
    digest.update(instance.as_str().as_bytes());
    let beginning = String::from_iter(host.chars().map(plain).take(24));
    format!("{PREFIX}{beginning}_{:08x}", digest.value() >> 32)
}

/// The `application_name` with which an instance follows the primary of an epoch.
pub(crate) fn standby_name(instance: &Endpoint, epoch: Epoch, kind: ReplicaKind) -> String {
    match kind {
        ReplicaKind::Member => format!("{}_e{}", slot_of(instance), epoch.0),
        ReplicaKind::Reader => format!("{}_reader", slot_of(instance)),
    }
}

/// The slot that goes with an `application_name` of [`standby_name`].
pub(crate) fn slot_of_name(name: &str) -> &str {
    name.rsplit_once('_').map_or(name, |(slot, _)| slot)
}

/// A value of `synchronous_standby_names`.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub(crate) struct StandbyList(String);

impl StandbyList {
    pub(crate) fn new(text: &str) -> Self {
        Self(text.trim().to_owned())
    }

    /// The list with which each commit waits for as many members as the goal says.
    pub(crate) fn of(goal: &PrimaryGoal) -> Self {
        let name = |member| standby_name(member, goal.epoch, ReplicaKind::Member);
        let names = BTreeSet::from_iter(goal.members.values().map(name));
        match (goal.acks.replicas(), Vec::from_iter(names).join(", ")) {
            (0, _) => Self(String::new()),
            (count, names) if names.is_empty() => Self(format!("ANY {count} ({NOBODY})")),
            (count, names) => Self(format!("ANY {count} ({names})")),
        }
    }

    /// The list with which no commit succeeds.
    pub(crate) fn nobody() -> Self {
        Self(format!("ANY 1 ({NOBODY})"))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// For how many standbys a commit waits, in any of PostgreSQL's forms.
    pub(crate) fn count(&self) -> u32 {
        let before = self.0.split_once('(').map(|(before, _)| before);
        let number = before.and_then(|before| before.split_whitespace().next_back()?.parse().ok());
        number.unwrap_or(u32::from(!self.0.is_empty()))
    }

    /// The names in a list that an agent has written.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let words = self.0.split(['(', ',', ' ', ')']);
        words.filter(|word| word.starts_with(PREFIX) && *word != NOBODY)
    }

    pub(crate) fn is_of_agent(&self) -> bool {
        self.0.contains(PREFIX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_fits_into_postgresql_and_leads_to_its_slot() {
        let long = format!("{}.example.org:5432", "Db-1".repeat(15));
        let mut slots = BTreeSet::new();
        for endpoint in ["10.0.0.2:5432", "[::1]:5432", "a-b:1", "a.b:1", &long] {
            let endpoint = Endpoint::new(endpoint).unwrap();
            let name = standby_name(&endpoint, Epoch(u64::MAX), ReplicaKind::Member);
            assert!(name.len() <= 63, "{name}");
            assert_eq!(slot_of_name(&name), slot_of(&endpoint));
            assert!(slots.insert(slot_of(&endpoint)));
        }
        assert!(slots.contains("tenure_10_0_0_2_5432"));
    }

    #[test]
    fn the_count_is_read_from_every_form_of_the_list() {
        for (text, count) in [
            ("", 0),
            ("*", 1),
            ("a, b", 1),
            ("2 (a, b)", 2),
            ("FIRST 2(a, b)", 2),
            ("any 3 (a, \"b (2)\", c)", 3),
        ] {
            assert_eq!(StandbyList::new(text).count(), count, "{text}");
        }
    }
}
