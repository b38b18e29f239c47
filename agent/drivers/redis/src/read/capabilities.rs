//! Finds out whether a replica could reject a write of its primary.
//!
//! A replica acknowledges a command that it rejects, and counts the rejection only in memory. If it
//! restarts while its agent is away, only this comparison is left to say that it may lack a write.

use std::collections::BTreeSet;
use std::time::Duration;

use redis::Value;
use tenure_agent::driver::health::Every;
use tenure_core::values::Endpoint;
use tokio::task::JoinSet;

use crate::commands;
use crate::connection::Connector;

/// `MODULE LOAD` can change the result at any time.
const COMPARE_EVERY: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The writes that operators often disable or rename. A replica rejects one that only its primary
/// knows.
pub(crate) const OFTEN_RENAMED: [&str; 11] = [
    "del",
    "flushall",
    "flushdb",
    "move",
    "pexpireat",
    "rename",
    "renamenx",
    "restore",
    "srem",
    "swapdb",
    "unlink",
];

/// Which writes an instance accepts.
#[derive(Debug, Clone)]
struct Capabilities {
    databases: u32,
    modules: BTreeSet<String>,
    /// None without the optional right `+command|info`.
    renamed: Option<BTreeSet<&'static str>>,
}

impl Capabilities {
    async fn read(connector: &Connector) -> Option<Self> {
        let query = commands::get_parameter("databases")
            .and(commands::info("modules"))
            .and(commands::describe_commands(&OFTEN_RENAMED));
        let answers = connector.query_once(&query, ANSWER_WITHIN).await.ok()?;
        Some(Self {
            databases: answers.parameter(0).ok()?.parse().ok()?,
            modules: modules(&answers.text(1).ok()?),
            renamed: answers.get(2).ok().and_then(renamed_commands),
        })
    }

    /// The settings in which this instance has less than the primary, by their names in
    /// `may_differ`.
    fn lacks(&self, primary: &Self) -> Vec<&'static str> {
        let renamed = self.renamed.as_ref().zip(primary.renamed.as_ref());
        let all = [
            ("databases", self.databases < primary.databases),
            ("modules", !self.modules.is_superset(&primary.modules)),
            (
                "rename-command",
                renamed.is_some_and(|(own, theirs)| !own.is_subset(theirs)),
            ),
        ];
        all.into_iter()
            .filter_map(|(name, has_less)| has_less.then_some(name))
            .collect()
    }
}

/// Those of [`OFTEN_RENAMED`] that the instance does not know, from its description of them.
pub(crate) fn renamed_commands(described: &Value) -> Option<BTreeSet<&'static str>> {
    let all = OFTEN_RENAMED.into_iter().zip(described.as_sequence()?);
    let unknown = all.filter(|(_, description)| **description == Value::Nil);
    Some(unknown.map(|(name, _)| name).collect())
}

/// The names in `INFO modules`.
pub(crate) fn modules(info: &str) -> BTreeSet<String> {
    let lines = info
        .lines()
        .filter_map(|line| line.strip_prefix("module:name="));
    lines
        .filter_map(|line| line.split(',').next())
        .map(str::to_owned)
        .collect()
}

/// Compares a replica with its primary. It works in the background, because a frozen primary must
/// not delay an observation.
#[derive(Debug, Default)]
pub(super) struct CapabilityCheck {
    every: Every,
    running: JoinSet<Option<Vec<&'static str>>>,
}

impl CapabilityCheck {
    /// Returns [what the replica lacks](Capabilities::lacks) if a comparison has just ended, and
    /// begins one if it is due.
    pub(super) fn poll(
        &mut self,
        own: &Connector,
        primary: &Endpoint,
    ) -> Option<Vec<&'static str>> {
        if self.running.is_empty() && self.every.is_due(COMPARE_EVERY) {
            let (own, primary) = (own.clone(), own.to(primary));
            self.running.spawn(async move {
                let own = Capabilities::read(&own).await?;
                Some(own.lacks(&Capabilities::read(&primary).await?))
            });
        }
        self.running.try_join_next()?.ok()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_instance_with_less_may_reject_a_write() {
        let full = Capabilities {
            databases: 16,
            modules: modules("module:name=json,ver=1"),
            renamed: Some(BTreeSet::new()),
        };
        let less = Capabilities {
            databases: 2,
            modules: BTreeSet::new(),
            renamed: Some(["flushdb"].into()),
        };
        assert_eq!(
            less.lacks(&full),
            ["databases", "modules", "rename-command"]
        );
        assert!(full.lacks(&less).is_empty() && less.lacks(&less).is_empty());
    }
}
