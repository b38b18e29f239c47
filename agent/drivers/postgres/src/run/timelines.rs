//! Asks the archive which timelines it has, so that a promotion takes none of their numbers.
//!
//! A restore drill, or a primary that no standby has heard of, may have archived a timeline.
//! PostgreSQL would look for that with its `restore_command`, which stays empty
//! (`plan/wanted.rs`). So the agent runs the operator's, and leaves an empty history file for each
//! number that is taken. The real one could make the standby turn to that timeline.

use std::time::Duration;

use tenure_agent::driver::shell::Tasks as _;
use tenure_client::store::WriteAccess;

use crate::Postgres;
use crate::connection::{Connection, Error, within};
use crate::facts::Facts;
use crate::sql;

/// Writers wait meanwhile. If the archive is slower and has the number, the health names the
/// archiver that fails at it.
const ANSWERS_WITHIN: Duration = Duration::from_millis(1_500);

async fn collect(
    connection: &Connection,
    (command, first): (&str, u32),
    taken: &mut Vec<u32>,
    access: &WriteAccess,
) -> Result<(), Error> {
    for timeline in first..u32::MAX {
        let fetch = sql::files::fetch_history(command, timeline, ANSWERS_WITHIN * 2);
        connection.change_patiently(&fetch, access).await?;
        if !connection.ask(&sql::files::has_fetched_history()).await? {
            break;
        }
        taken.push(timeline);
    }
    Ok(())
}

impl Postgres {
    /// A promotion goes on without an answer.
    pub(super) async fn ask_archive(&mut self, facts: &Facts, access: &WriteAccess) {
        let Some((own, command)) = self.own.take().zip(facts.restore_command.as_deref()) else {
            return;
        };
        let wal = &facts.own.wal;
        let newest = wal.announced.as_ref().unwrap_or(&wal.history).timeline();
        let (question, mut taken) = ((command, newest.saturating_add(1)), Vec::new());
        let asking = collect(&own.connection, question, &mut taken, access);
        match within(ANSWERS_WITHIN, asking).await {
            Ok(()) => self.own = Some(own),
            // The server's message quotes the command, which may have a password.
            Err(_) => tracing::warn!(
                within_ms = ANSWERS_WITHIN.as_millis(),
                "restore_command has not shown in time which timelines the archive has, so the promotion goes on \
                 without that. Check that the next base backup restores"
            ),
        }
        self.remember(|memory, _| memory.hear_of_timelines(taken));
    }
}
