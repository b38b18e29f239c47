//! The barrier of the durable proxy: a replicated message, `WAIT`, and a look at the replication id.
//!
//! The message moves the replication offset, so `WAIT` needs fresh acknowledgements. It is no write: Redis takes it while
//! its memory or its disk is full, and reads go on. Each start and each promotion gives Redis a new replication id. So the
//! same id before and after proves one epoch.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use redis::{Pipeline, Value};
use serde::Deserialize;
use tenure_agent::driver::settings::typed;
use tenure_agent::driver::store::{Every, Tls, TlsSettings, host_and_port};
use tenure_agent::driver::{Barrier, Barriers, DriverFuture, SettingsError, Unconfirmed};
use tenure_core::Endpoint;
use tokio::time::{sleep, timeout};

use super::FENCED;
use super::acknowledgers::Acknowledgers;
use super::answer::Answers;
use super::connection::{Connection, Connector, Renamed, ask};
use super::members::Client;
use super::pause;
use super::settings::login;

/// It begins like the probe's key, so a former primary's barriers do not count as writes of its own.
const CHANNEL: &str = "tenure:probe:barrier";
/// The name of the barrier's connection. By it the primary's agent knows the machines of proxies.
const NAME: &str = "tenure-barrier";
/// A connection may have been opened again meanwhile.
const NAME_EVERY: Duration = Duration::from_secs(1);
/// The commands of agents, of monitoring, and of clients that wait for replicas themselves.
const HARMLESS: &str =
    "NULL acl auth client command config hello info latency memory ping role slowlog wait waitaof";
/// How long `WAIT` waits. The proxy then sends another barrier.
const WAIT_MS: u64 = 1_000;
/// After this time the proxy tries a new connection. It is longer than the pause of a switchover.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const CONNECT_WITHIN: Duration = Duration::from_millis(500);
/// A subscriber sends nothing, so it would never notice that a partition has ended its connection.
const SUBSCRIBED_FOR: Duration = Duration::from_secs(60);
const SUBSCRIBE_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// The places of the answers. Those of `INFO` and of the listing follow the last wait.
const FENCE: usize = 0;
const MESSAGE: usize = 1;
const WAIT: usize = 2;

/// The table `proxies.settings`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawSettings {
    username: Option<String>,
    password: Option<String>,
    password_file: Option<PathBuf>,
    tls: Option<TlsSettings>,
    renamed: Renamed,
    wait_aof: bool,
    replication_username: Option<String>,
}

pub(crate) fn barriers(table: toml::Table) -> Result<Barriers, SettingsError> {
    let raw: RawSettings = typed(table)?;
    let login = Arc::new(login("", raw.username, raw.password, raw.password_file)?);
    let (tls, wait_aof) = (raw.tls.map(Tls::load).transpose()?, raw.wait_aof);
    let (renamed, shared_user) = (raw.renamed, raw.replication_username);
    Ok(Arc::new(move |primary: &Endpoint| {
        Box::new(Message {
            connector: Connector::at(primary, login.clone(), tls.clone(), CONNECT_WITHIN)
                .knowing(&renamed),
            warm: None,
            command: "SPUBLISH",
            wait_aof,
            history: None,
            acknowledgers: Acknowledgers::new(shared_user.clone()),
            naming: Every::default(),
        })
    }))
}

struct Message {
    connector: Connector,
    warm: Option<Connection>,
    /// A subscriber of `*` would hear `PUBLISH`, and each message would need another barrier. Redis 6.2 has nothing else.
    command: &'static str,
    wait_aof: bool,
    /// The replication id at the first confirmed barrier.
    history: Option<String>,
    acknowledgers: Acknowledgers,
    naming: Every,
}

impl Barrier for Message {
    fn confirm<'a>(
        &'a mut self,
        acks: u32,
        instances: &'a [Endpoint],
    ) -> DriverFuture<'a, Result<(), Unconfirmed>> {
        Box::pin(async move {
            let mut pipe = Pipeline::new();
            pipe.cmd("CONFIG").arg("GET").arg("min-replicas-to-write");
            pipe.cmd(self.command).arg(CHANNEL).arg("");
            let awaited = self.acknowledgers.awaited(acks);
            pipe.cmd("WAIT").arg(awaited).arg(WAIT_MS);
            // A replica acknowledges before it syncs. Only a second request for acknowledgements shows the sync at once.
            if self.wait_aof {
                pipe.cmd("WAITAOF").arg(1).arg(awaited).arg(WAIT_MS);
            }
            pipe.cmd("INFO").arg("replication");
            self.acknowledgers.add_listing(&mut pipe);
            if self.naming.is_due(NAME_EVERY) {
                pipe.cmd("CLIENT").arg("SETNAME").arg(NAME);
            }
            let answered = ask(&mut self.warm, &self.connector, &pipe, ANSWER_WITHIN).await;
            let values = answered.map_err(not_yet)?;
            self.judge(&Answers::new(&pipe, values), acks, instances)
        })
    }

    fn pause_announced(&mut self) -> DriverFuture<'_, Box<dyn Send>> {
        Box::pin(async {
            loop {
                match timeout(SUBSCRIBED_FOR, pause::announced(&self.connector)).await {
                    Ok(Some(subscribed)) => return Box::new(subscribed) as Box<dyn Send>,
                    Ok(None) => sleep(SUBSCRIBE_AGAIN_AFTER).await,
                    Err(_) => {}
                }
            }
        })
    }
}

impl Message {
    fn judge(
        &mut self,
        answers: &Answers,
        acks: u32,
        instances: &[Endpoint],
    ) -> Result<(), Unconfirmed> {
        let wait = WAIT + usize::from(self.wait_aof);
        let now = answers.replication(wait + 1).map_err(not_yet)?;
        if self
            .history
            .as_ref()
            .is_some_and(|it| *it != now.track.history)
        {
            return Err(Unconfirmed::Ended);
        }
        // A replica has the id of its primary.
        if now.upstream.is_some() {
            return Err(not_yet("the instance is a replica"));
        }
        // After a switchover, a replica without an agent may stay attached here while the successor takes writes.
        if answers.parameter(FENCE).map_err(not_yet)? == FENCED {
            return Err(not_yet("the instance is fenced"));
        }
        if let Err(error) = answers.get(MESSAGE) {
            if error.to_string().contains("unknown command") {
                self.command = "PUBLISH";
            }
            return Err(not_yet(error));
        }
        // `WAITAOF` counts the primary's own file first.
        let counts = answers.get(wait).map_err(not_yet)?;
        let (&[Value::Int(have)] | &[Value::Int(1..), Value::Int(have)]) =
            counts.as_sequence().unwrap_or(std::slice::from_ref(counts))
        else {
            return Err(not_yet("the primary has not synced its append-only file"));
        };
        let (have, listing) = (
            u32::try_from(have).unwrap_or(0),
            answers.text(wait + 2).map_err(not_yet)?,
        );
        let is_instance = |address: &str| {
            let mut addresses = instances.iter().map(host_and_port);
            addresses.any(|(host, port)| address == format!("{host}:{port}"))
        };
        let have = self
            .acknowledgers
            .members_among(have, &listing, &now.attached, is_instance);
        let have = have.ok_or_else(|| not_yet("the primary's replicas have changed"))?;
        if have < acks {
            let outsiders = match self.acknowledgers.outsiders() {
                0 => String::new(),
                count => format!(
                    "; {count} more did not log in with a member's account (if the agents have a \
                     replication_username, set it in proxies.settings too)"
                ),
            };
            return Err(not_yet(format!(
                "only {have} of {} acknowledged the write{outsiders}",
                tenure_core::wording::counted(acks, "required replica")
            )));
        }
        self.history.get_or_insert(now.track.history);
        Ok(())
    }
}

/// The machines whose clients use the primary past the durable proxies. Empty if no proxy is connected. Redis shows only
/// a client's address, so this misses clients on the machine of a proxy or of the agent.
pub(crate) fn past_the_proxies(clients: &[Client]) -> BTreeSet<String> {
    if clients.iter().all(|it| it.name != NAME) {
        return BTreeSet::new();
    }
    let ours = clients.iter().filter(|it| it.name.starts_with("tenure-"));
    let ours = BTreeSet::from_iter(ours.map(|it| &it.host));
    let is_harmless = |client: &Client| {
        HARMLESS
            .split(' ')
            .any(|it| client.command.split('|').next() == Some(it))
    };
    let others = clients
        .iter()
        .filter(|it| !ours.contains(&it.host) && !is_harmless(it));
    others.map(|it| it.host.clone()).collect()
}

fn not_yet(why: impl ToString) -> Unconfirmed {
    let why = why.to_string();
    let is_denied = ["NOAUTH", "NOPERM", "WRONGPASS", "uthentication"];
    Unconfirmed::NotYet(match is_denied.iter().any(|it| why.contains(it)) {
        true => format!(
            "{why}. Give the proxy a Redis login in proxies.settings (see docs/guides/proxy.md)"
        ),
        false => why,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::members::clients;

    #[test]
    fn only_clients_on_machines_without_a_proxy_are_named() {
        let list = "id=1 addr=10.0.0.1:1 name=tenure-agent cmd=role\nid=2 addr=10.0.0.1:2 name= cmd=set\n\
            id=3 addr=10.0.0.2:1 name= cmd=acl|users\nid=4 addr=10.0.0.3:1 name= cmd=wait\n\
            id=5 addr=10.0.0.4:1 name= cmd=lpush\nid=6 addr=10.0.0.5:1 name= cmd=set\n";
        assert_eq!(past_the_proxies(&clients(list)), [].into());
        let list = format!("{list}id=7 addr=10.0.0.5:2 name={NAME} cmd=info\n");
        assert_eq!(
            past_the_proxies(&clients(&list)),
            ["10.0.0.4".to_owned()].into()
        );
    }
}
