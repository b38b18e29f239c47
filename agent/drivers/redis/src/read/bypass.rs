//! Finds applications that write to a primary past the durable proxies, and do not send `WAIT`. A
//! failover can lose the last ones.
//!
//! Redis does not say who has written. So the agent samples the latest command of each connection.
//! For connections that are too short for that, it compares Redis's counts of commands with what
//! Tenure itself has sent, and while the proxies have clients too, it has `short_connections.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redis::Value;
use tenure_agent::driver::health::Every;
use tenure_agent::driver::{PortSet, ShownPorts};

use super::short_connections::{Sample, ShortConnections};
use crate::commands::{self, BARRIER_NAME};
use crate::connection::answer::text;
use crate::connection::connections::Connections;
use crate::facts::members::{Client, clients};

/// How often a primary's agent lists all clients. Redis serves nobody meanwhile.
const CLIENTS_EVERY: Duration = Duration::from_secs(4);
/// A proxy shows a new connection sooner than this.
const SHOWN_AFTER_S: u64 = 3;
/// A connection that is idle for this long has stopped writing.
const QUIET_AFTER_S: u64 = 60;
/// By how much two counts may differ because commands are under way.
const UNDER_WAY: u64 = 2;
/// Redis does not mark these as writes, because that depends on what they run.
const MAY_WRITE: [&str; 4] = ["eval", "evalsha", "fcall", "exec"];
/// The writes to go by if the agent may not ask Redis.
const USUAL_WRITES: [&str; 12] = [
    "set", "setex", "del", "incr", "incrby", "hset", "lpush", "rpush", "brpop", "sadd", "zadd",
    "xadd",
];

/// The name of a barrier's connection.
pub(crate) fn barrier_name(ports: ShownPorts) -> String {
    format!("{BARRIER_NAME}:{ports}")
}

fn shown_in(name: &str) -> Option<ShownPorts> {
    ShownPorts::parse(name.strip_prefix(BARRIER_NAME)?.strip_prefix(':')?)
}

/// How often the primary has run commands of these kinds.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    writes: u64,
    waits: u64,
    /// Each barrier has one of these, and one wait.
    messages: u64,
    /// Each has one write and one wait.
    test_writes: u64,
    /// How many connections it has accepted.
    connections: u64,
}

/// What the samples of one process have shown.
#[derive(Debug, Default)]
pub(crate) struct Bypass {
    listing: Every,
    /// For each command that Redis has run, whether it writes.
    is_write: BTreeMap<String, bool>,
    counts: Option<Counts>,
    /// The direct connections that were seen writing.
    writers: BTreeSet<u64>,
    /// The machines of those that were direct in two samples. One sample may miss a proxy that
    /// reconnects.
    hosts: BTreeSet<String>,
    /// In how many intervals in a row applications have written while no proxy had a client.
    unexplained: u32,
    short: ShortConnections,
}

impl Bypass {
    /// `test_writes` is the number of the agent's own writes so far.
    pub(crate) async fn look(
        &mut self,
        connections: &mut Connections,
        test_writes: u64,
    ) -> Option<()> {
        self.listing.is_due(CLIENTS_EVERY).then_some(())?;
        let query = commands::info("commandstats")
            .and(commands::list_clients())
            .and(commands::info("stats"));
        let answers = connections.query(&query).await.ok()?;
        let stats = answers.text(0).ok()?;
        let calls = BTreeMap::from_iter(stats.lines().filter_map(calls_in));
        self.learn(connections, calls.keys().copied()).await?;
        let of = |name| calls.get(name).copied().unwrap_or(0);
        let writes = calls
            .iter()
            .filter(|(name, _)| self.is_write.get(**name) == Some(&true));
        let counts = Counts {
            writes: writes.map(|(_, calls)| calls).sum(),
            waits: of("wait") + of("waitaof"),
            messages: of("publish"),
            test_writes,
            connections: connections_in(&answers.text(2).ok()?)?,
        };
        let sample = self.short.take_sample();
        if let Some(accepted) = self.note(counts, &clients(&answers.text(1).ok()?), sample) {
            self.short.sample_if_due(&connections.connector, accepted);
        }
        Some(())
    }

    async fn learn<'a>(
        &mut self,
        connections: &mut Connections,
        names: impl Iterator<Item = &'a str>,
    ) -> Option<()> {
        let mut new = Vec::from_iter(names);
        new.retain(|name| !self.is_write.contains_key(*name));
        if new.is_empty() {
            return Some(());
        }
        let answers = connections
            .query(&commands::describe_commands(&new))
            .await
            .ok()?;
        let described = answers
            .get(0)
            .ok()
            .and_then(Value::as_sequence)
            .unwrap_or_default();
        for (at, name) in new.into_iter().enumerate() {
            let flags = described
                .get(at)
                .and_then(|description| description.as_sequence()?.get(2)?.as_sequence());
            let is_write =
                flags.map(|flags| flags.iter().filter_map(text).any(|flag| flag == "write"));
            self.is_write.insert(
                name.to_owned(),
                is_write.unwrap_or(USUAL_WRITES.contains(&name)),
            );
        }
        Some(())
    }

    /// Returns the number of new connections, if applications have written without `WAIT`.
    fn note(&mut self, now: Counts, clients: &[Client], sample: Option<Sample>) -> Option<u64> {
        let before = self.counts.replace(now).unwrap_or(now);
        let grown = |count: fn(&Counts) -> u64| count(&now).saturating_sub(count(&before));
        let own = grown(|counts| counts.test_writes);
        let have_written = grown(|counts| counts.writes) > own + UNDER_WAY;
        let have_waited =
            grown(|counts| counts.waits) > own + grown(|counts| counts.messages) + UNDER_WAY;

        let proxies = Vec::from_iter(
            clients
                .iter()
                .filter_map(|client| Some((client, shown_in(&client.name)?))),
        );
        let is_proxied = |host: &str, port: u16| {
            proxies
                .iter()
                .any(|(barrier, shown)| barrier.host == host && shown.may_cover(barrier.port, port))
        };
        let accepted = grown(|counts| counts.connections);
        let direct = sample.map(|sample| {
            let writers = sample
                .iter()
                .filter(|(_, commands)| self.writes_without_wait(commands));
            let writers = writers.map(|(client, _)| (client.ip().to_string(), client.port()));
            let direct = writers.filter(|(host, port)| !have_waited && !is_proxied(host, *port));
            direct.map(|(host, _)| host).collect()
        });
        self.short.note(accepted, direct);
        let known = std::mem::take(&mut self.writers);
        self.hosts.clear();
        for client in clients {
            let is_active = client.age_s >= SHOWN_AFTER_S && client.idle_s < QUIET_AFTER_S;
            if !is_active
                || client.name.starts_with("tenure-")
                || is_proxied(&client.host, client.port)
            {
                continue;
            }
            // The sample may fall between a write and its `WAIT`.
            let may_wait = client.command.starts_with("wait") || (have_waited && client.idle_s < 2);
            let writes = self.is_write.get(&client.command) == Some(&true)
                || (have_written && MAY_WRITE.contains(&client.command.as_str()));
            if !may_wait && (writes || known.contains(&client.id)) {
                self.writers.insert(client.id);
                self.hosts
                    .extend(known.contains(&client.id).then(|| client.host.clone()));
            }
        }
        let are_proxies_idle = proxies
            .iter()
            .all(|(_, shown)| shown.clients == PortSet::default());
        let is_unexplained = have_written && !have_waited && are_proxies_idle;
        self.unexplained = if is_unexplained {
            self.unexplained.saturating_add(1)
        } else {
            0
        };
        (have_written && !have_waited).then_some(accepted)
    }

    fn writes_without_wait(&self, commands: &BTreeSet<String>) -> bool {
        let writes = |command: &String| {
            self.is_write.get(command) == Some(&true) || MAY_WRITE.contains(&command.as_str())
        };
        commands.iter().any(writes) && !commands.iter().any(|command| command.starts_with("wait"))
    }

    /// The warning about applications whose writes are not covered.
    pub(crate) fn warning(&self) -> Option<String> {
        let hosts = BTreeSet::from_iter(self.hosts.iter().chain(self.short.hosts()));
        let place = match Vec::from_iter(hosts.into_iter().take(3).map(String::as_str)).as_slice() {
            [] if self.unexplained < 2 => return None,
            [] => String::new(),
            hosts => format!(" at {}", hosts.join(", ")),
        };
        Some(format!(
            "applications{place} write directly to Redis without WAIT, so their writes wait for no replica, and a \
             failover can lose their last writes. Connect them to the durable proxy, whose address `tenure adopt` prints"
        ))
    }
}

fn connections_in(stats: &str) -> Option<u64> {
    let mut lines = stats.lines();
    lines.find_map(|line| {
        line.strip_prefix("total_connections_received:")?
            .parse()
            .ok()
    })
}

/// Reads a line of `INFO commandstats`.
fn calls_in(line: &str) -> Option<(&str, u64)> {
    let (name, rest) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
    Some((name, rest.split(',').next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The warning after three samples, between which applications have sent so many writes and
    /// waits.
    fn warning(list: &str, writes: u64, waits: u64) -> Option<String> {
        let mut bypass = Bypass {
            is_write: [("set".to_owned(), true)].into(),
            ..Bypass::default()
        };
        for round in 1..=3 {
            let (test_writes, messages) = (16 * round, 6 * round);
            let counts = Counts {
                writes: test_writes + writes * round,
                waits: test_writes + messages + waits * round,
                messages,
                test_writes,
                connections: 0,
            };
            bypass.note(counts, &clients(list), None);
        }
        Some(bypass.warning()?.split(" write").next()?.to_owned())
    }

    #[test]
    fn only_direct_writers_without_wait_are_named() {
        let mut ports = PortSet::default();
        ports.insert(40_002);
        let proxy = |own| {
            let name = barrier_name(ShownPorts {
                own,
                clients: ports,
            });
            format!("id=1 addr=a:40000 name={name}\n")
        };
        let client = |address: &str, command: &str| {
            format!("id=2 addr={address} age=9 idle=0 cmd={command}\n")
        };
        #[rustfmt::skip]
        let cases = [
            (String::new(), 0, 0, None),
            (String::new(), 50, 0, Some("applications")),
            (String::new(), 50, 5, None),
            (client("b:7", "set"), 50, 0, Some("applications at b")),
            (client("b:7", "set"), 50, 50, None),
            (proxy(40_000) + &client("a:40002", "set"), 50, 0, None),
            (proxy(40_000) + &client("a:40004", "set"), 50, 0, Some("applications at a")),
            (proxy(40_000) + &client("b:40002", "evalsha"), 50, 0, Some("applications at b")),
            (proxy(40_000) + &client("b:7", "get"), 50, 0, None),
            (proxy(50_000) + &client("a:40004", "set"), 50, 0, None),
        ];
        for (list, writes, waits, named) in cases {
            assert_eq!(
                warning(&list, writes, waits).as_deref(),
                named,
                "{list} {writes} {waits}"
            );
        }
    }
}
