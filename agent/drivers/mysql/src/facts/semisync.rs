//! Whether a primary's commits wait for its replicas.

use serde::{Deserialize, Serialize};
use tenure_agent::driver::release::FoundSettings;

use super::Setup;
use super::accounts::REPLICA_PREFIX;
use super::row::Row;

/// In milliseconds: the longest timeout that both dialects accept.
pub(crate) const SEMI_TIMEOUT: u64 = 4_294_967_295;

/// The words for a primary and a replica in the names of a plug-in and its variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Naming {
    /// That of MariaDB, and of MySQL's older plug-ins.
    Old,
    #[default]
    New,
}

impl Naming {
    pub(crate) fn source(self) -> &'static str {
        match self {
            Self::Old => "master",
            Self::New => "source",
        }
    }

    pub(crate) fn replica(self) -> &'static str {
        match self {
            Self::Old => "slave",
            Self::New => "replica",
        }
    }
}

/// The plug-ins for a primary and for a replica. None while one is not installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Plugins {
    pub(crate) source: Option<Naming>,
    pub(crate) replica: Option<Naming>,
}

impl Plugins {
    pub(crate) fn of_source(self) -> Naming {
        self.source.unwrap_or_default()
    }

    pub(crate) fn of_replica(self) -> Naming {
        self.replica.unwrap_or_default()
    }

    /// Installs the plug-ins that MySQL lacks. It refuses the newer one beside the older one.
    pub(crate) fn missing(self) -> Vec<Setup> {
        let naming = self.source.or(self.replica).unwrap_or_default();
        let mut missing = Vec::new();
        if self.source.is_none() {
            missing.push(Setup::InstallSemiSyncPlugin(naming.source()));
        }
        if self.replica.is_none() {
            missing.push(Setup::InstallSemiSyncPlugin(naming.replica()));
        }
        missing
    }
}

/// The semi-synchronous settings before the agent's first step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Former {
    pub(crate) enabled: bool,
    pub(crate) timeout: u64,
    /// Whether commits wait even while too few replicas are attached.
    pub(crate) waits_alone: bool,
    /// How many replicas a commit waits for.
    pub(crate) count: u64,
    pub(crate) acknowledges: bool,
}

impl Former {
    /// The settings for an instance that is given back as the primary. It may have fewer replicas
    /// than it had, and its commits must not wait for those that are gone.
    pub(crate) fn for_primary(self, own: &SemiSync) -> Self {
        Self {
            enabled: self.enabled && own.clients > 0,
            count: self.count.min(own.clients).max(1),
            ..self
        }
    }

    /// The settings for an instance that is given back as a replica of `primary`, which has its own
    /// settings back already.
    pub(crate) fn for_replica_of(self, primary: &SemiSync) -> Self {
        Self {
            // The applier would wait for replicas that this instance does not have.
            enabled: self.enabled && !self.waits_alone,
            // The primary's commits would stall until its timeout, which can be weeks.
            acknowledges: self.acknowledges || primary.enabled,
            ..self
        }
    }
}

impl Default for Former {
    /// The defaults of both dialects.
    fn default() -> Self {
        Self {
            enabled: false,
            timeout: 10_000,
            waits_alone: true,
            count: 1,
            acknowledges: false,
        }
    }
}

/// How a primary's commits wait for replicas.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct SemiSync {
    pub(crate) enabled: bool,
    /// Whether commits wait now.
    pub(crate) waits: bool,
    /// How many attached replicas acknowledge.
    pub(crate) clients: u64,
    pub(crate) timeout: u64,
    pub(crate) alone: bool,
    pub(crate) point: String,
    pub(crate) count: u64,
    /// Whether the instance acknowledges transactions as a replica.
    pub(crate) acknowledges: bool,
    pub(crate) plugins: Plugins,
}

impl SemiSync {
    /// Reads the variables and the state, by their own names.
    pub(crate) fn read(values: &Row) -> Self {
        let has = |word: &str| {
            !values
                .text(&format!("rpl_semi_sync_{word}_enabled"))
                .is_empty()
        };
        let namings = [Naming::Old, Naming::New];
        let plugins = Plugins {
            source: namings.into_iter().find(|naming| has(naming.source())),
            replica: namings.into_iter().find(|naming| has(naming.replica())),
        };
        let source = plugins.of_source().source();
        let replica = plugins.of_source().replica();
        let name = |rest: &str| format!("rpl_semi_sync_{source}_{rest}");
        Self {
            enabled: values.is_on(&name("enabled")),
            waits: values.is_on(&name("status")),
            clients: values.number(&name("clients")).unwrap_or(0),
            timeout: values.number(&name("timeout")).unwrap_or(0),
            alone: values.is_on(&name(&format!("wait_no_{replica}"))),
            point: values.text(&name("wait_point")).to_owned(),
            count: values
                .number(&name(&format!("wait_for_{replica}_count")))
                .unwrap_or(0),
            acknowledges: values.is_on(&format!(
                "rpl_semi_sync_{}_enabled",
                plugins.of_replica().replica()
            )),
            plugins,
        }
    }

    /// Whether these settings may be the operator's. `epoch` is the latest that Tenure has written
    /// into the data, and `account` the one with which the instance replicates.
    pub(crate) fn former(
        &self,
        epoch: Option<u64>,
        account: Option<&str>,
    ) -> FoundSettings<Former> {
        let is_marked = (epoch.is_some() && self.timeout == SEMI_TIMEOUT)
            || account.is_some_and(|account| account.starts_with(REPLICA_PREFIX));
        if is_marked {
            return FoundSettings::Marked;
        }
        let as_primary = self.plugins.source.map(|_| Former {
            enabled: self.enabled,
            timeout: self.timeout,
            waits_alone: self.alone,
            count: self.count,
            ..Former::default()
        });
        FoundSettings::Unmarked(Former {
            acknowledges: self.acknowledges,
            ..as_primary.unwrap_or_default()
        })
    }

    /// For how many replicas the commits of an instance wait before its adoption.
    ///
    /// A wait that would end in a timeout counts only while enough replicas acknowledge. Otherwise
    /// the adoption would turn it into one that stops all writes.
    pub(crate) fn waits_for(&self) -> u32 {
        let count = u32::try_from(self.count).unwrap_or(u32::MAX);
        let is_served = self.enabled && self.waits && self.clients >= self.count;
        if is_served || self.gap(count).is_none() {
            count
        } else {
            0
        }
    }

    /// Why a commit could succeed with fewer than `acks` replicas. None if it cannot.
    pub(crate) fn gap(&self, acks: u32) -> Option<String> {
        if acks == 0 {
            return None;
        }
        let why = if !self.enabled {
            "it is switched off".to_owned()
        } else if self.timeout < SEMI_TIMEOUT {
            format!(
                "it falls back to asynchronous after {}",
                tenure_core::values::Millis(self.timeout)
            )
        } else if !self.alone {
            "it does not wait when too few replicas are attached".to_owned()
        } else if self.point != "AFTER_SYNC" {
            format!(
                "it waits at {}, when other clients can already see the write",
                self.point
            )
        } else if self.count < u64::from(acks) {
            format!("it waits for only {} of {acks} replicas", self.count)
        } else if !self.waits {
            // The agent reads this status after the settings. An operator may have switched the
            // wait off in between.
            "it is switched off, or has fallen back to asynchronous".to_owned()
        } else {
            return None;
        };
        Some(format!("semi-synchronous replication is not safe ({why})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::dialect::Dialect;
    use crate::sql;

    #[test]
    fn the_older_plug_ins_keep_their_names() {
        let old = SemiSync::read(&Row::of(&[("rpl_semi_sync_master_enabled", "ON")]));
        assert!(old.enabled);
        assert_eq!(
            old.plugins.missing(),
            [Setup::InstallSemiSyncPlugin("slave")]
        );
        let waiting = sql::wait_for_replicas(Dialect::MySql, old.plugins, 2);
        assert!(waiting.text().contains("master_wait_for_slave_count = 2"));
        let none = SemiSync::read(&Row::default());
        assert_eq!(none.plugins.missing().len(), 2);
        let not_waiting = sql::wait_for_replicas(Dialect::MySql, none.plugins, 0);
        assert!(not_waiting.text().ends_with("source_enabled = 0"));
    }

    #[test]
    fn tenures_own_settings_are_not_taken_for_the_operators() {
        let firm = SemiSync {
            timeout: SEMI_TIMEOUT,
            ..SemiSync::read(&Row::of(&[("rpl_semi_sync_master_enabled", "ON")]))
        };
        let found = firm.former(None, Some("by-hand"));
        assert!(matches!(found, FoundSettings::Unmarked(former) if former.enabled));
        assert_eq!(firm.former(Some(3), None), FoundSettings::Marked);
        // A replica that was never primary has no timeout of Tenure's.
        let replica = SemiSync::read(&Row::of(&[("rpl_semi_sync_slave_enabled", "ON")]));
        let found = replica.former(Some(3), Some("tenure-replica-1"));
        assert_eq!(found, FoundSettings::Marked);
    }

    #[test]
    fn a_former_primary_does_not_wait_for_replicas_as_a_replica() {
        let of = |waits_alone| Former {
            enabled: true,
            acknowledges: true,
            waits_alone,
            ..Former::default()
        };
        let primary = SemiSync::default();
        assert!(!of(true).for_replica_of(&primary).enabled);
        assert_eq!(of(false).for_replica_of(&primary), of(false));
    }

    #[test]
    fn a_released_primary_waits_for_no_more_replicas_than_it_has() {
        let former = Former {
            enabled: true,
            count: 2,
            ..Former::default()
        };
        let with = |clients| {
            former.for_primary(&SemiSync {
                clients,
                ..SemiSync::default()
            })
        };
        assert_eq!(with(3), former);
        assert_eq!(with(1), Former { count: 1, ..former });
        assert!(!with(0).enabled);
    }

    #[test]
    fn a_wait_that_could_fall_back_is_reported() {
        let weak = SemiSync {
            enabled: true,
            waits: true,
            clients: 2,
            timeout: 10_000,
            alone: true,
            point: "AFTER_SYNC".to_owned(),
            count: 1,
            ..SemiSync::default()
        };
        let gap = weak.gap(1).unwrap();
        let expected = "falls back to asynchronous after 10 s";
        assert!(gap.contains(expected), "{gap}");
        assert_eq!(weak.gap(0), None);
        let firm = SemiSync {
            timeout: SEMI_TIMEOUT,
            ..weak
        };
        assert_eq!(firm.gap(1), None);
        assert!(firm.gap(2).unwrap().contains("1 of 2"));
    }

    #[test]
    fn an_adoption_keeps_a_wait_unless_that_would_stop_writes() {
        let waits_for = |change: fn(&mut SemiSync)| {
            let mut semi = SemiSync {
                enabled: true,
                waits: true,
                clients: 2,
                timeout: 10_000,
                alone: true,
                point: "AFTER_SYNC".to_owned(),
                count: 2,
                ..SemiSync::default()
            };
            change(&mut semi);
            semi.waits_for()
        };
        assert_eq!(waits_for(|_| ()), 2);
        assert_eq!(waits_for(|semi| semi.enabled = false), 0);
        assert_eq!(waits_for(|semi| semi.waits = false), 0);
        assert_eq!(waits_for(|semi| semi.clients = 1), 0);
        assert_eq!(
            waits_for(|semi| (semi.clients, semi.timeout) = (0, SEMI_TIMEOUT)),
            2
        );
    }
}
