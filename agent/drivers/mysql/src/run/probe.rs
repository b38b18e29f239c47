//! The probe's write to MariaDB or MySQL: a commit to one of the agent's own tables.
//!
//! The probe has its own account, which cannot write while the instance is read-only. So a fence
//! stops the probe too.

use tenure_agent::driver::health::{ProbeOutcome, ProbeWriter};
use tenure_agent::driver::net::ConnectionError;
use tenure_core::values::Epoch;

use crate::connection::{Connection, Connector};

/// Writes the probe's row. Its connections use the probe's account.
#[derive(Clone)]
pub(crate) struct RowWriter(pub(crate) Connector);

impl ProbeWriter for RowWriter {
    const WRITE: &'static str = "the test write";

    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, ConnectionError> {
        self.0.open().await
    }

    async fn write(
        &mut self,
        mut conn: Connection,
        epoch: Epoch,
    ) -> (ProbeOutcome, Option<Connection>) {
        match conn.test_write(epoch).await {
            Ok(()) => (ProbeOutcome::Written, Some(conn)),
            Err(ConnectionError::Server { code, message }) => {
                (classify(code, &message), Some(conn))
            }
            // A fence ends the probe's connection. That is not a fault of the instance.
            Err(ConnectionError::Unreachable(why))
                if matches!(self.0.open().await, Ok(_) | Err(ConnectionError::Denied(_))) =>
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

/// What a refusal means. The instance is stuck only if another instance could do better. That is
/// not so for a missing right, or for a limit that is the same everywhere.
fn classify(code: u16, message: &str) -> ProbeOutcome {
    match code {
        // Either `read_only` or MySQL's `super_read_only` is on.
        1290 | 1836 => ProbeOutcome::Buffered("the instance is read-only".to_owned()),
        1205 => ProbeOutcome::Stuck(format!(
            "the test write timed out waiting for a lock ({message})"
        )),
        // The disk is full or fails. The server and its storage engine have different errors for
        // this.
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
}
