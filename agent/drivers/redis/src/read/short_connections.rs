//! Finds the writers whose connections are too short for a list of clients, by a sample of
//! `MONITOR`.
//!
//! That slows Redis down. So a sample is small, and is taken only when connections come more often
//! than at the latest sample that found nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::commands;
use crate::connection::Connector;
use crate::facts::KEY_PREFIX;

const LASTS: Duration = Duration::from_secs(1);
const BYTES_MAX: u64 = 256 << 10;
/// By how many connections in one interval the usual number may vary.
const VARIES_BY: u64 = 8;
/// In intervals: the time between two samples while nothing has changed, and while a writer is
/// known, and the time for which that stays known.
const ROUTINE_AFTER: u32 = 75;
const AGAIN_AFTER: u32 = 4;
const KNOWN_FOR: u32 = 15;

/// The commands of each client, in lower case.
pub(super) type Sample = BTreeMap<SocketAddr, BTreeSet<String>>;

#[derive(Debug, Default)]
pub(super) struct ShortConnections {
    sampling: JoinSet<Sample>,
    /// The connections in one interval, when a sample has last found nobody.
    usual: u64,
    /// The intervals since the latest sample.
    waited: u32,
    /// For each machine that was seen writing: in how many samples, and how many intervals ago.
    writers: BTreeMap<String, (u32, u32)>,
}

impl ShortConnections {
    /// The sample that has ended since the last call. The proxies have shown its ports by now.
    pub(super) fn take_sample(&mut self) -> Option<Sample> {
        self.sampling.try_join_next()?.ok()
    }

    /// Notes one interval, in which Redis has accepted this many connections. `direct` are the
    /// machines that have written past the proxies, if there was a sample.
    pub(super) fn note(&mut self, connections: u64, direct: Option<BTreeSet<String>>) {
        self.waited += 1;
        self.writers.retain(|_, (_, age)| {
            *age += 1;
            *age < KNOWN_FOR
        });
        if direct.as_ref().is_some_and(BTreeSet::is_empty) {
            self.usual = connections;
        }
        for host in direct.into_iter().flatten() {
            let (samples, age) = self.writers.entry(host).or_default();
            (*samples, *age) = (samples.saturating_add(1), 0);
        }
    }

    /// Begins a sample if one is due.
    pub(super) fn sample_if_due(&mut self, connector: &Connector, connections: u64) {
        let is_due = match self.hosts().next() {
            Some(_) => self.waited >= AGAIN_AFTER,
            None => {
                connections > self.usual + self.usual / 4 + VARIES_BY
                    || !self.writers.is_empty()
                    || self.waited >= ROUTINE_AFTER
            }
        };
        if is_due && self.sampling.is_empty() {
            self.waited = 0;
            let connector = connector.clone();
            self.sampling.spawn(async move {
                let mut sample = Sample::new();
                let _ends_anyway = timeout(LASTS, listen(&connector, &mut sample)).await;
                sample
            });
        }
    }

    /// The machines that two samples have shown. One may miss a proxy that reconnects.
    pub(super) fn hosts(&self) -> impl Iterator<Item = &String> {
        let seen_twice = self.writers.iter().filter(|(_, (samples, _))| *samples > 1);
        seen_twice.map(|(host, _)| host)
    }
}

async fn listen(connector: &Connector, sample: &mut Sample) -> Option<()> {
    let mut connection = connector.open_raw_logged_in().await.ok()?;
    connection.query(&commands::monitor()).await.ok()?;
    let mut lines = connection.reader().take(BYTES_MAX).lines();
    while let Some(line) = lines.next_line().await.ok()? {
        if let Some((client, command)) = command_in(&line) {
            sample.entry(client).or_default().insert(command);
        }
    }
    Some(())
}

/// Reads a line of `MONITOR`. None for the agent's own test write, and for a script's command.
fn command_in(line: &str) -> Option<(SocketAddr, String)> {
    let (origin, words) = line.split_once("] \"")?;
    let (command, arguments) = words.split_once('"')?;
    let is_own = arguments
        .trim_start_matches([' ', '"'])
        .starts_with(KEY_PREFIX);
    let client = origin
        .rsplit(' ')
        .next()?
        .parse()
        .ok()
        .filter(|_| !is_own)?;
    Some((client, command.to_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_its_client_and_its_command() {
        let own = format!(r#"+1.5 [0 10.0.0.1:7] "SET" "{KEY_PREFIX}db" "1""#);
        for (line, found) in [
            (
                r#"+1.5 [0 10.0.0.1:7] "SET" "a" "] \"""#,
                Some("10.0.0.1:7 set"),
            ),
            (r#"+1.5 [3 [::1]:7] "exec""#, Some("[::1]:7 exec")),
            (r#"+1.5 [0 lua] "set" "a" "1""#, None),
            ("+OK", None),
            (&own, None),
        ] {
            let said = command_in(line).map(|(client, command)| format!("{client} {command}"));
            assert_eq!(said.as_deref(), found, "{line}");
        }
    }
}
