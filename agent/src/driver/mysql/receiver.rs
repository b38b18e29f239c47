//! Stops the thread with which a replica receives transactions from its primary.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::dialect::Dialect;
use super::{DriverError, Mysql};

/// How long a killed receiver thread may take to end.
const RECEIVER_GONE_WITHIN: Duration = Duration::from_millis(200);
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// How long a replica of a frozen primary takes to stop receiving. MariaDB 11 and later first try for a
/// second to end their connection at the primary.
const STOPS_RECEIVING_WITHIN: Duration = Duration::from_millis(1_500);

impl Mysql {
    /// Stops receiving. While the primary is silent, MariaDB's receiver thread takes two seconds to notice
    /// the statement. The same happens if the thread is just ending. So the agent first kills the thread and
    /// waits until it is gone.
    pub(super) async fn receives_no_more(&mut self, dialect: Dialect) -> Result<(), DriverError> {
        if dialect == Dialect::MariaDb {
            self.end_receiver().await?;
        }
        // With a shorter timeout, the next attempt would have to wait until this one ends.
        let within = self.settings.answer_within.max(STOPS_RECEIVING_WITHIN);
        let asked = self
            .acting
            .ask(&self.connector, dialect.stop_receiving(), within);
        let what = "stopping the receiver";
        match asked.await {
            Ok(_) => Ok(()),
            Err(trouble) => Err(trouble.about(&self.connector.endpoint, what)),
        }
    }

    async fn end_receiver(&mut self) -> Result<(), DriverError> {
        const THREADS: &str = "SELECT ID AS id FROM information_schema.PROCESSLIST \
                               WHERE COMMAND = 'Slave_IO'";
        let until = Instant::now() + RECEIVER_GONE_WITHIN;
        let mut ended = BTreeSet::new();
        loop {
            let answers = self.send("the query for receiver threads", THREADS).await?;
            let receivers = answers.iter().flatten().filter_map(|row| row.number("id"));
            let receivers: Vec<u64> = receivers.collect();
            if receivers.is_empty() || Instant::now() >= until {
                return Ok(());
            }
            for id in receivers {
                if ended.insert(id) {
                    self.end_connection(id).await?;
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }
}
