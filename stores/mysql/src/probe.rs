//! The probe's write to MariaDB or MySQL: a commit to one of the agent's own tables.
//!
//! The probe has its own account, which cannot write while the instance is read-only. So a fence stops the
//! probe too.

use std::time::Duration;

use tenure_core::Epoch;

use super::commit_group::waits_for_replicas;
use super::connection::{Connection, Connector, StoreError};
use tenure_agent::driver::store::{ProbeOutcome, ProbeWriter, Wait};

/// How long a commit may wait for attached replicas before the wait counts as a stall. The replicas may only be slow.
/// After this time a failover may help, because one of them could take over.
const REPLICAS_MAY_TAKE: Duration = Duration::from_secs(10);

/// What a commit waits for. `state` is the state of its thread. `attached` says whether enough replicas are
/// attached to acknowledge it.
pub(crate) fn wait(state: &str, attached: bool) -> Wait {
    let (why, excused) = match (waits_for_replicas(state), attached) {
        (true, true) => (
            "commits are waiting, because no attached replica sends a semi-synchronous acknowledgement. Check the \
             replicas' disks and network".to_owned(),
            REPLICAS_MAY_TAKE,
        ),
        // Another primary would wait for the same replicas.
        (true, false) => (
            "commits are waiting, because too few replicas are attached for semi-synchronous replication. Check the \
             replicas".to_owned(),
            Duration::MAX,
        ),
        (false, _) => (format!("the test write gets no reply (its thread's state is \"{state}\")"), Duration::ZERO),
    };
    Wait { why, excused }
}

/// The statement that writes a row of the probe's table.
pub(crate) fn writing(row: u8, epoch: Epoch) -> String {
    format!(
        "INSERT INTO tenure.progress (id, epoch, written) VALUES ({row}, {epoch}, 1) \
         ON DUPLICATE KEY UPDATE epoch = {epoch}, written = written + 1"
    )
}

/// Writes the probe's row. Its connections use the probe's account.
#[derive(Clone)]
pub(crate) struct RowWriter(pub(crate) Connector);

impl ProbeWriter for RowWriter {
    const WRITE: &'static str = "the test write";

    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, StoreError> {
        self.0.open().await
    }

    async fn write(
        &mut self,
        mut conn: Connection,
        epoch: Epoch,
    ) -> (ProbeOutcome, Option<Connection>) {
        match conn.ask(&writing(1, epoch), Duration::MAX).await {
            Ok(_) => (ProbeOutcome::Written, Some(conn)),
            Err(StoreError::Server { code, message }) => (classify(code, &message), Some(conn)),
            // A fence ends the probe's connection. That is not a fault of the instance.
            Err(StoreError::Unreachable(why))
                if matches!(self.0.open().await, Ok(_) | Err(StoreError::Denied(_))) =>
            {
                let why = format!("the connection of the test write was closed ({why})");
                (ProbeOutcome::Untested(why), None)
            }
            Err(error) => {
                let why = format!("the test write gets no reply ({error})");
                (ProbeOutcome::Stuck(why), None)
            }
        }
    }

    async fn close(conn: Connection) {
        conn.close().await;
    }

    fn is_open(_conn: &Connection) -> bool {
        true
    }

    fn number(conn: &Connection) -> Option<u32> {
        Some(conn.id())
    }
}

/// What a refusal means. The instance is stuck only if another instance could do better. That is not so for a
/// missing right, or for a limit that is the same everywhere.
fn classify(code: u16, message: &str) -> ProbeOutcome {
    match code {
        // Either `read_only` or MySQL's `super_read_only` is on.
        1290 | 1836 => ProbeOutcome::Buffered("the instance is read-only".to_owned()),
        1205 => ProbeOutcome::Stuck(format!(
            "the test write timed out waiting for a lock ({message})"
        )),
        // The disk is full or fails. The server and its storage engine have different errors for this.
        3 | 1021 | 1026 | 1030 | 1114 | 1180 | 1598 | 1950 => ProbeOutcome::Stuck(format!(
            "commits fail because of the disk (error {code}, {message})"
        )),
        _ => ProbeOutcome::Untested(format!(
            "the test write was refused (error {code}, {message})"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_faults_that_a_failover_would_fix_count_as_stuck() {
        for code in [3, 1021, 1114, 1205] {
            assert!(
                matches!(classify(code, "x"), ProbeOutcome::Stuck(_)),
                "{code}"
            );
        }
        for code in [1045, 1142, 1290, 1836] {
            assert!(
                matches!(
                    classify(code, "x"),
                    ProbeOutcome::Buffered(_) | ProbeOutcome::Untested(_)
                ),
                "{code}"
            );
        }
    }

    #[test]
    fn the_semi_sync_wait_is_recognised_in_both_dialects() {
        for state in [
            "Waiting for semi-sync ACK from slave",
            "Waiting for semi-sync ACK from replica",
        ] {
            assert_eq!(wait(state, false).excused, Duration::MAX);
            assert_eq!(wait(state, true).excused, REPLICAS_MAY_TAKE);
        }
        for attached in [true, false] {
            assert!(wait("Waiting for backup lock", attached).excused.is_zero());
        }
    }
}
