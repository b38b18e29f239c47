//! Notices that a replica has discarded transactions which it had received but not applied.
//!
//! The replica has acknowledged these transactions. If its data kept their identity, its
//! position could prove a failover complete that loses them. MariaDB discards its relay log
//! whenever somebody starts replication while both threads are stopped. An operator's
//! `STOP SLAVE; START SLAVE` is enough. So the agent compares each reading with the previous one.

use crate::facts::gtid::Gtids;
use crate::facts::status::Replication;

/// What the agent knows of a replica's relay log.
#[derive(Debug, Clone, Default)]
pub(crate) struct RelayLog {
    /// All transactions of the replica at the previous reading. None if it had applied them all.
    received: Option<Gtids>,
}

impl RelayLog {
    /// Records a reading. True if transactions of the previous reading are gone.
    pub(crate) fn has_lost(&mut self, own: &Replication) -> bool {
        let all = own.all();
        let lost = self
            .received
            .as_ref()
            .is_some_and(|received| !all.has_all_of(received));
        self.received = own.unapplied().map(|_| all);
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::dialect::Dialect;
    use crate::facts::row::Row;

    fn reading(received: u64, applied: u64) -> Replication {
        let received = format!("0-1-{received}");
        let done = format!("0-1-{applied}");
        let replica = Row::of(&[
            ("master_host", "10.0.0.1"),
            ("master_port", "3306"),
            ("gtid_io_pos", &received),
        ]);
        let answers = vec![vec![replica], vec![Row::of(&[("done", &done)])]];
        Replication::read(Dialect::MariaDb, &answers).unwrap()
    }

    #[test]
    fn a_discarded_relay_log_is_noticed_once() {
        let mut log = RelayLog::default();
        assert!(!log.has_lost(&reading(9, 7)));
        assert!(log.has_lost(&reading(8, 7)));
        assert!(!log.has_lost(&reading(8, 7)));
    }

    #[test]
    fn transactions_that_were_applied_or_received_again_are_not_lost() {
        for (received, applied) in [(9, 7), (12, 7), (1, 9)] {
            let mut log = RelayLog::default();
            assert!(!log.has_lost(&reading(9, 7)));
            assert!(!log.has_lost(&reading(received, applied)));
        }
    }
}
