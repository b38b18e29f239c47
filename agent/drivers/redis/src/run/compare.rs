//! Compares the keys of an instance with those of its primary, where their histories cannot be
//! compared.
//!
//! An append-only file has no replication id. So a primary that was restarted from one, as by a
//! package upgrade, cannot show that it has no writes of its own. But if its successor has exactly
//! the same keys, values and times of expiry, then replacing its data destroys nothing. That is the
//! only conclusion drawn here. Any difference or error proves nothing, and the data are saved.

use std::time::Duration;

use redis::Value;
use tokio::time::timeout;

use crate::commands::{self, Query};
use crate::connection::Connector;
use crate::connection::answer::{Replies, text};
use crate::connection::connections::Connections;
use crate::facts::KEY_PREFIX;
use crate::facts::info::{Process, databases};
use crate::facts::tail::DataMatch;

/// Saving all data is faster than a comparison that takes longer.
const COMPARED_WITHIN: Duration = Duration::from_secs(30);
/// The instance is not promoted during a comparison, so that must end soon if the primary freezes.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);
/// Redis serves nobody while it serializes values. So the agent asks for at most about this many
/// bytes at once.
const BATCH_BYTES_MAX: i64 = 8 * 1024 * 1024;

/// The instance must refuse writes meanwhile. `primary_run` is the run id of the primary's process.
pub(super) async fn compare(own: Connector, primary: Connector, primary_run: &str) -> DataMatch {
    let mut sides = Sides {
        own: Connections::new(own, ANSWERED_WITHIN),
        primary: Connections::new(primary, ANSWERED_WITHIN),
    };
    match timeout(COMPARED_WITHIN, sides.all_match(primary_run)).await {
        Ok(Some(())) => DataMatch::Same,
        Ok(None) | Err(_) => DataMatch::NotProven,
    }
}

/// The methods return None at the first difference or error.
///
/// The agent closes all connections of a former primary's clients, and so this one too. Each
/// request therefore selects its database again, so that it can be repeated on a new connection.
struct Sides {
    own: Connections,
    primary: Connections,
}

async fn ask(connections: &mut Connections, query: &Query) -> Option<Replies> {
    let answers = connections.query(query).await.ok()?;
    answers.all_done().is_ok().then_some(answers)
}

async fn are_small(connections: &mut Connections, sizes: &Query) -> Option<()> {
    let mut total: i64 = 0;
    for answer in ask(connections, sizes).await?.values() {
        if let Value::Int(bytes) = answer {
            total = total.saturating_add(*bytes);
        }
    }
    (total <= BATCH_BYTES_MAX).then_some(())
}

impl Sides {
    async fn all_match(&mut self, primary_run: &str) -> Option<()> {
        let keyspace = commands::info("keyspace");
        let own = databases(&ask(&mut self.own, &keyspace).await?.text(0).ok()?);
        // A key that only the primary has may be one that the instance has deleted.
        if own != databases(&ask(&mut self.primary, &keyspace).await?.text(0).ok()?) {
            return None;
        }
        self.same_answers(&commands::dump_functions()).await?;
        for database in own.into_keys() {
            self.keys_match(database).await?;
        }
        // The run id was read before the comparison too, so all answers are from this one process.
        let server = ask(&mut self.primary, &commands::info("server")).await?;
        (Process::read(&server.text(0).ok()?).run == primary_run).then_some(())
    }

    async fn keys_match(&mut self, database: u32) -> Option<()> {
        let mut cursor = "0".to_owned();
        loop {
            let page = ask(
                &mut self.own,
                &commands::select(database).and(commands::scan(&cursor)),
            )
            .await?;
            let [next, keys] = page.get(1).ok()?.as_sequence()? else {
                return None;
            };
            let mut sizes = commands::select(database);
            let mut query = commands::select(database);
            for key in keys.as_sequence()? {
                let Value::BulkString(key) = key else {
                    return None;
                };
                // A key that is no text would be asked for under another name, which is missing on
                // both sides.
                let key = str::from_utf8(key).ok()?;
                query.push(commands::get_expiry(key));
                // The test writes of the new primary have replaced the value of the probe's key.
                if !key.starts_with(KEY_PREFIX) {
                    sizes.push(commands::memory_usage(key));
                    query.push(commands::dump_key(key));
                }
            }
            are_small(&mut self.own, &sizes).await?;
            are_small(&mut self.primary, &sizes).await?;
            self.same_answers(&query).await?;
            cursor = text(next)?;
            if cursor == "0" {
                return Some(());
            }
        }
    }

    async fn same_answers(&mut self, query: &Query) -> Option<()> {
        let own = ask(&mut self.own, query).await?;
        let theirs = ask(&mut self.primary, query).await?;
        (own.values() == theirs.values()).then_some(())
    }
}
