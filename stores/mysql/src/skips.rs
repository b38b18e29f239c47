//! Notices that somebody has made a replica of MariaDB skip transactions, by `gtid_slave_pos` or
//! `sql_slave_skip_counter`. Its GTIDs show no hole, because they name only the latest transaction.
//!
//! The applier counts the transactions that it begins. Its position minus this count is its *lead*. Three things raise the
//! lead: a skip, a gap in the primary's numbers, and the instance's own transactions. A skip needs a restart of the applier.

use super::status::Status;

/// What one reading says about the applier.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Applier {
    /// The number of transactions up to its position.
    position: u64,
    /// No transaction beyond this number has begun.
    limit: u64,
    begun: u64,
    /// How often anybody has started replication.
    starts: u64,
    is_running: bool,
    /// Whether it is linked, and has applied all that was received.
    is_idle: bool,
}

impl Applier {
    /// None for MySQL, and for an instance that follows nobody. None also after a transaction of the instance has taken a
    /// number of the primary: the repair of that moves the position, and would look like a skip.
    pub(crate) fn of(own: &Status) -> Option<Self> {
        let replica = own
            .replica()
            .filter(|it| !it.apply_error.contains("out-of-order"))?;
        let (position, begun) = replica.applied.as_ref()?;
        let starts = ["com_start_slave", "com_start_all_slaves"].map(|it| own.values.number(it));
        let done = position.with(&own.replication.done);
        Some(Self {
            position: position.count(),
            limit: match replica.applies {
                // It may begin a transaction that has arrived only in part.
                true => done.with(&replica.received).count().saturating_add(1),
                false => done.count(),
            },
            begun: *begun,
            starts: starts.into_iter().flatten().fold(0, u64::saturating_add),
            is_running: replica.applies,
            is_idle: replica.is_linked() && position.has_all_of(&replica.received),
        })
    }

    /// Whether a first reading may serve for later comparisons. The agent may still move the position of a stopped applier.
    pub(crate) fn may_be_first(self) -> bool {
        self.is_running
    }

    /// The least and the most that the lead can be.
    fn lead(self) -> (i128, i128) {
        let minus_begun = |it| i128::from(it) - i128::from(self.begun);
        (minus_begun(self.position), minus_begun(self.limit))
    }
}

/// What earlier readings of one server process have shown.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Skips {
    lead_max: i128,
    /// The restarts that are known to have skipped nothing.
    starts: u64,
    /// The count of the applier at the previous reading.
    begun: u64,
}

impl Skips {
    /// Takes a reading. Returns the new state, and whether transactions were skipped.
    pub(crate) fn after(before: Option<Self>, now: Applier) -> (Self, bool) {
        let (least, most) = now.lead();
        let anew = Self {
            lead_max: most,
            starts: now.starts,
            begun: now.begun,
        };
        // `RESET SLAVE ALL` sets the count back.
        let Some(before) = before.filter(|it| it.begun <= now.begun) else {
            return (anew, false);
        };
        let has_jumped = least > before.lead_max;
        let was_restarted = now.starts != before.starts;
        let has_worked = now.begun > before.begun;
        if has_jumped && (was_restarted || now.is_running) {
            return (anew, was_restarted);
        }
        let next = Self {
            // A stopped applier's limit includes what the instance has logged itself. The agent moves the position there.
            lead_max: match now.is_running || has_jumped {
                true => before.lead_max.min(most),
                false => most,
            },
            starts: match now.is_idle && has_worked {
                true => now.starts,
                false => before.starts,
            },
            begun: now.begun,
        };
        (next, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each reading is position, limit, begun transactions and starts. An idle applier's limit is its position plus one.
    /// A stopped one's is its position, or smaller to stand for an own log that is as much ahead.
    fn skips(readings: &[[u64; 4]]) -> bool {
        let mut known = None;
        readings.iter().any(|&[position, limit, begun, starts]| {
            let is_idle = limit == position + 1;
            let now = Applier {
                position,
                limit: position + position.abs_diff(limit),
                begun,
                starts,
                is_running: limit > position,
                is_idle,
            };
            let (next, has_skipped) = Skips::after(known, now);
            known = Some(next);
            has_skipped
        })
    }

    #[test]
    #[rustfmt::skip]
    fn only_a_jump_across_a_restart_is_a_skip() {
        const IDLE: [u64; 4] = [60, 61, 10, 1];
        let table: [(&str, &[[u64; 4]], bool); 11] = [
            ("two transactions of its own", &[IDLE, [60, 58, 10, 1], [62, 63, 10, 2]], false),
            ("a skip beyond these", &[IDLE, [60, 58, 10, 1], [65, 66, 10, 2]], true),
            ("a restart", &[IDLE, [62, 62, 12, 1], [70, 90, 22, 2], [90, 91, 40, 2]], false),
            ("transactions that were tried again", &[IDLE, [62, 62, 20, 5], [90, 91, 48, 6]], false),
            ("a later position", &[IDLE, [99, 99, 12, 1], [105, 106, 18, 2]], true),
            ("the same between two readings", &[IDLE, [105, 106, 18, 2]], true),
            ("a position that was put back in time", &[IDLE, [99, 99, 10, 1], [65, 66, 15, 2]], false),
            ("one failed transaction is skipped", &[IDLE, [60, 60, 13, 3], [70, 71, 22, 4]], true),
            ("a skip shows only after the backlog", &[IDLE, [60, 60, 10, 1], [70, 99, 23, 2], [99, 100, 48, 2]], true),
            ("the primary leaves numbers out", &[IDLE, [65, 66, 15, 2], [500, 501, 20, 2], [505, 506, 25, 3]], false),
            ("the count was reset", &[IDLE, [62, 63, 2, 2], [70, 71, 10, 2]], false),
        ];
        for (what, readings, is_skip) in table {
            assert_eq!(skips(readings), is_skip, "{what}");
        }
    }
}
