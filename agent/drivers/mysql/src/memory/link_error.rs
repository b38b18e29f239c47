//! Keeps the reason why a replica cannot follow its primary.
//!
//! The server shows only the latest error of its link, and none just after a start of the receiver.
//! A replica that does not link soon loses its membership, so that error would say only that its
//! account is locked, which is Tenure's own doing.

use crate::facts::gtid::Gtids;
use crate::facts::status::{LinkFailure, Replication};
use tenure_agent::driver::rejoin::RESEED;

/// The latest error of a link that Tenure has not caused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LinkError {
    text: String,
    /// Whether the primary does not send the logs, so that a copy of all data would help.
    lacks_logs: bool,
    /// The error is over once the replica has another primary, or has received anything.
    primary: (String, u16),
    had: Gtids,
}

impl LinkError {
    /// The error to keep after one more reading.
    pub(super) fn after(kept: Option<Self>, now: &Replication) -> Option<Self> {
        let replica = now.replica.as_ref()?;
        let primary = || (replica.host.clone(), replica.port);
        let text = match (replica.failure, replica.receive_error.as_str()) {
            (LinkFailure::NoLogs, "") => "the error is in this replica's log",
            (LinkFailure::Locked, _) | (_, "") => {
                return kept.filter(|kept| kept.primary == primary() && kept.had == now.all());
            }
            (_, text) => text,
        };
        Some(Self {
            text: text.to_owned(),
            lacks_logs: replica.failure == LinkFailure::NoLogs && !replica.was_displaced(),
            primary: primary(),
            had: now.all(),
        })
    }

    /// The error in parentheses, without advice.
    pub(super) fn quoted(&self) -> String {
        format!(" ({})", self.text)
    }

    /// The end of a sentence that says that the link is down.
    ///
    /// Only purged logs start a copy by themselves. Any other such error may come from the
    /// primary's disk and hit all replicas, which must not all drop their data then.
    pub(super) fn describe(&self) -> String {
        let text = &self.text;
        if !self.lacks_logs {
            return self.quoted();
        }
        // A long note is cut off, so the remedy comes first.
        format!(
            ", because the primary cannot send the binary logs that this replica needs. If they are gone, copy all \
             data with {RESEED} ({text})"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::dialect::Dialect;
    use crate::facts::row::Row;

    fn reading(host: &str, done: &str, (errno, error): (&str, &str)) -> Replication {
        let link = Row::of(&[
            ("master_host", host),
            ("master_port", "3306"),
            ("last_io_errno", errno),
            ("last_io_error", error),
        ]);
        let answers = vec![vec![link], vec![Row::of(&[("done", done)])]];
        Replication::read(Dialect::MariaDb, &answers).unwrap()
    }

    #[test]
    fn an_error_stays_until_the_link_works_or_has_another_that_tenure_has_not_caused() {
        let (none, locked) = (("0", ""), ("4151", "locked"));
        let first = reading("a", "0-1-5", ("1236", "no file"));
        for (next, text, names_reseed) in [
            (reading("a", "0-1-5", locked), Some("no file"), true),
            (reading("a", "0-1-5", none), Some("no file"), true),
            (reading("a", "0-1-5", ("2003", "down")), Some("down"), false),
            (reading("a", "0-1-6", none), None, false),
            (reading("b", "0-1-5", locked), None, false),
        ] {
            let kept = LinkError::after(LinkError::after(None, &first), &next);
            assert_eq!(kept.as_ref().map(|kept| &*kept.text), text, "{next:?}");
            let said = kept.map(|kept| kept.describe()).unwrap_or_default();
            assert_eq!(said.contains(RESEED), names_reseed, "{said}");
        }
    }
}
