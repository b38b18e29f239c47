//! Whether a primary's commits wait for its replicas.

use super::connection::{Row, Statement};
use super::dialect::Dialect;
use super::release::Former;

/// In milliseconds: the longest timeout that both dialects accept.
const SEMI_TIMEOUT: u64 = 4_294_967_295;

/// The words for a primary and a replica in the names of a plug-in and its variables.
type Words = (&'static str, &'static str);
/// Those of MariaDB, and of MySQL's older plug-ins.
const OLD: Words = ("master", "slave");
const NEW: Words = ("source", "replica");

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
    /// The words of the plug-ins for a primary and for a replica. None while one is not installed.
    pub(crate) plugins: (Option<Words>, Option<Words>),
}

impl SemiSync {
    /// Reads the variables and the state, by their own names.
    pub(crate) fn read(values: &Row) -> Self {
        let has = |word: &str| {
            !values
                .text(&format!("rpl_semi_sync_{word}_enabled"))
                .is_empty()
        };
        let plugins = (
            [OLD, NEW].into_iter().find(|it| has(it.0)),
            [OLD, NEW].into_iter().find(|it| has(it.1)),
        );
        let (source, replica) = plugins.0.unwrap_or(NEW);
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
                plugins.1.unwrap_or(NEW).1
            )),
            plugins,
        }
    }

    /// Installs the plug-ins that MySQL lacks. It refuses the newer one beside the older one.
    pub(crate) fn installing(&self) -> Vec<Statement> {
        let words = self.plugins.0.or(self.plugins.1).unwrap_or(NEW);
        let missing = [(self.plugins.0, words.0), (self.plugins.1, words.1)]
            .into_iter()
            .filter(|it| it.0.is_none());
        let install =
            |word| format!("INSTALL PLUGIN rpl_semi_sync_{word} SONAME 'semisync_{word}.so'");
        missing
            .map(|(_, word)| Statement::new("INSTALL PLUGIN", install(word)))
            .collect()
    }

    fn source(&self, rest: &str) -> String {
        let (source, replica) = self.plugins.0.unwrap_or(NEW);
        format!(
            "SET GLOBAL rpl_semi_sync_{source}_{}",
            rest.replace("REPLICA", replica)
        )
    }

    fn replica(&self, on: u8) -> String {
        format!(
            "SET GLOBAL rpl_semi_sync_{}_enabled = {on}",
            self.plugins.1.unwrap_or(NEW).1
        )
    }

    /// The operator's settings. None without a plug-in.
    pub(crate) fn former(&self) -> Option<Former> {
        self.plugins.0.and(Some(Former {
            enabled: self.enabled,
            timeout: self.timeout,
            acknowledges: self.acknowledges,
        }))
    }

    pub(crate) fn restoring(&self, former: Former) -> String {
        let timeout = self.source(&format!("timeout = {}", former.timeout));
        let enabled = self.source(&format!("enabled = {}", u8::from(former.enabled)));
        format!(
            "{timeout}; {enabled}; {}",
            self.replica(former.acknowledges.into())
        )
    }

    /// Sets how many replicas MySQL waits for.
    pub(crate) fn counting(&self, count: u64) -> String {
        self.source(&format!("wait_for_REPLICA_count = {count}"))
    }

    /// Makes each commit wait until `acks` replicas have it. With 0 no commit waits. The timeout is the
    /// longest possible (49 days), because after the timeout commits would succeed without a replica.
    pub(crate) fn waiting_for(&self, dialect: Dialect, acks: u32) -> String {
        let mut all = vec![self.replica(0)];
        if acks > 0 {
            let settings = [
                &format!("timeout = {SEMI_TIMEOUT}"),
                "wait_no_REPLICA = 1",
                "wait_point = AFTER_SYNC",
            ];
            all.extend(settings.map(|it| self.source(it)));
            all.extend((dialect == Dialect::MySql).then(|| self.counting(acks.into())));
        }
        all.push(self.source(&format!("enabled = {}", u8::from(acks > 0))));
        all.join("; ")
    }

    /// Makes a replica acknowledge what it has written to its relay log. The agent sets this only while the
    /// server runs. A server that recovers from a crash with this set discards transactions that no replica
    /// had acknowledged. It does not save them (MDEV-21117).
    ///
    /// When MariaDB stops receiving, it first tries to end its connection at the primary. A frozen primary
    /// delays that until the timeout: 5 s by default, and 1 s at least.
    pub(crate) fn acknowledging(&self, dialect: Dialect) -> String {
        let also = dialect
            .let_in()
            .unwrap_or("SET GLOBAL rpl_semi_sync_slave_kill_conn_timeout = 1");
        format!(
            "{}; {also}; {}",
            self.source("enabled = 0"),
            self.replica(1)
        )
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
                tenure_core::Millis(self.timeout)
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
            // The agent reads this status after the settings. An operator may have switched the wait off in between.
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

    #[test]
    fn the_older_plug_ins_keep_their_names() {
        let old = SemiSync::read(&Row::of(&[("rpl_semi_sync_master_enabled", "ON")]));
        assert!(old.enabled && old.installing()[0].text.ends_with("'semisync_slave.so'"));
        assert!(
            old.waiting_for(Dialect::MySql, 2)
                .contains("master_wait_for_slave_count = 2")
        );
        let none = SemiSync::read(&Row::default());
        assert_eq!(none.installing().len(), 2);
        assert!(
            none.waiting_for(Dialect::MySql, 0)
                .ends_with("source_enabled = 0")
        );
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
}
