//! The barrier of the durable proxy: a replicated message, `WAIT`, and a look at the replication
//! id.
//!
//! The message moves the replication offset, so `WAIT` needs fresh acknowledgements. It is no
//! write: Redis takes it while its memory or its disk is full, and reads go on. The same process
//! with the same replication id has lost nothing.
//!
//! Most barriers are *quick*: they only check that the replicas' connections are those of the
//! latest full barrier. Redis closes these connections whenever its replication id changes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use serde::Deserialize;
use tenure_agent::driver::net::{ConnectionError, Denial, host_and_port};
use tenure_agent::driver::settings::{Tls, TlsSettings, typed};
use tenure_agent::driver::{
    Announcement, Barrier, Barriers, DriverFuture, PortSet, Session, SettingsError, Unconfirmed,
};
use tenure_core::Endpoint;
use tokio::time::{sleep, timeout};

use crate::commands::{self, PauseStage, Signal};
use crate::connection::answer::{AnswerError, Answers};
use crate::connection::resp::{strings, take_frame, take_number};
use crate::connection::{Connector, Packed, RawConnection};
use crate::facts::FENCED;
use crate::facts::info::{HistoryPosition, Process};
use crate::facts::members::clients;
use crate::read::acknowledgers::Acknowledgers;
use crate::read::bypass::ProxyName;
use crate::settings::{Renamed, login};

/// How long `WAIT` waits. The proxy then sends another barrier.
const WAIT_FOR: Duration = Duration::from_secs(1);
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
    let tls = raw.tls.map(Tls::load).transpose()?;
    let wait_aof = raw.wait_aof;
    let renamed = raw.renamed;
    let shared_user = raw.replication_username;
    Ok(Arc::new(move |primary: &Endpoint| {
        Box::new(Message {
            connector: Connector::at(primary, login.clone(), tls.clone(), CONNECT_WITHIN)
                .knowing(&renamed),
            warm: None,
            wait_aof,
            bound_to: None,
            acknowledgers: Acknowledgers::new(shared_user.clone()),
            ports: None,
        })
    }))
}

struct Message {
    connector: Connector,
    warm: Option<Warm>,
    wait_aof: bool,
    /// The data of the confirmed barriers.
    bound_to: Option<Data>,
    acknowledgers: Acknowledgers,
    /// What the next barrier shows in the name of its connection.
    ports: Option<PortSet>,
}

struct Warm {
    connection: RawConnection,
    quick: Option<Quick>,
}

struct Data {
    run: String,
    history: String,
}

/// A quick barrier, and what the full one before it has found.
struct Quick {
    signal: Packed,
    acks: u32,
    instances: Vec<Endpoint>,
    /// How many replicas were attached. All were members, and online.
    replicas: usize,
}

impl Barrier for Message {
    fn confirm<'a>(
        &'a mut self,
        acks: u32,
        instances: &'a [Endpoint],
    ) -> DriverFuture<'a, Result<(), Unconfirmed>> {
        Box::pin(async move {
            let sent = timeout(ANSWER_WITHIN, self.send(acks, instances)).await;
            sent.unwrap_or_else(|_| Err(unanswered(ConnectionError::Timeout(ANSWER_WITHIN))))
        })
    }

    fn pause_announced(&mut self) -> DriverFuture<'_, Box<dyn Announcement>> {
        Box::pin(async {
            loop {
                match timeout(SUBSCRIBED_FOR, announced(&self.connector)).await {
                    Ok(Some(subscribed)) => return Box::new(subscribed) as Box<dyn Announcement>,
                    Ok(None) => sleep(SUBSCRIBE_AGAIN_AFTER).await,
                    Err(_) => {}
                }
            }
        })
    }

    fn recall(&mut self, connections: BTreeSet<SocketAddr>) -> DriverFuture<'_, ()> {
        Box::pin(async move {
            let _reset_without_an_answer = unblock(&self.connector, &connections).await;
        })
    }

    fn show_ports(&mut self, ports: PortSet) {
        self.ports = Some(ports);
    }

    fn sessions(&self) -> fn() -> Box<dyn Session> {
        super::session::new
    }
}

impl Message {
    /// The connection is kept only once all answers have arrived. The next barrier would take a
    /// late one for its own.
    async fn send(&mut self, acks: u32, instances: &[Endpoint]) -> Result<(), Unconfirmed> {
        let mut warm = match self.warm.take() {
            Some(warm) => warm,
            None => Warm {
                connection: Box::pin(self.connector.open_raw_logged_in())
                    .await
                    .map_err(unanswered)?,
                quick: None,
            },
        };
        warm.quick.take_if(|quick| {
            self.ports.is_some() || quick.acks != acks || quick.instances != instances
        });
        if let Some(quick) = &warm.quick
            && let Some(have) = quick.confirmations(
                warm.connection
                    .exchange(&quick.signal)
                    .await
                    .map_err(silent)?,
            )
        {
            warm.quick.take_if(|_| have < acks);
            self.warm = Some(warm);
            return self.require(have, acks);
        }
        let mut full = self
            .message_and_wait(acks)
            .and(commands::info("replication"))
            .and(self.acknowledgers.listing())
            .and(commands::info("server"));
        if let Some(ports) = self.ports.take() {
            let name = ProxyName {
                own_port: warm.connection.port,
                ports,
            };
            full.push(commands::name_connection(&name.to_string()));
        }
        let answers = warm.connection.signal(&full).await.map_err(unanswered)?;
        let result = self.judge(&answers, acks, instances);
        let replicas = self
            .acknowledgers
            .online_members()
            .filter(|_| result.is_ok() && !self.wait_aof);
        warm.quick = replicas.map(|replicas| {
            let signal = self
                .message_and_wait(acks)
                .and(commands::role())
                .and(self.acknowledgers.listing());
            Quick {
                signal: warm.connection.pack(&signal),
                acks,
                instances: instances.to_vec(),
                replicas,
            }
        });
        self.warm = Some(warm);
        result
    }

    fn message_and_wait(&self, acks: u32) -> Signal {
        let awaited = self.acknowledgers.awaited(acks);
        let mut signal = Signal::from(commands::get_parameter("min-replicas-to-write"))
            .and(commands::barrier())
            .and(commands::wait(awaited, WAIT_FOR));
        // A replica acknowledges before it syncs. Only a second request for acknowledgements shows
        // the sync at once.
        if self.wait_aof {
            signal.push(commands::wait_for_sync(awaited, WAIT_FOR));
        }
        signal
    }

    fn judge(
        &mut self,
        answers: &Answers,
        acks: u32,
        instances: &[Endpoint],
    ) -> Result<(), Unconfirmed> {
        let wait = WAIT + usize::from(self.wait_aof);
        let now = answers.replication(wait + 1).map_err(unusable)?;
        let run = Process::read(&answers.text(wait + 3).map_err(unusable)?).run;
        if self
            .bound_to
            .as_mut()
            .is_some_and(|data| !data.follow(&run, &now.track))
        {
            return Err(Unconfirmed::Ended);
        }
        if let Some(upstream) = &now.upstream {
            let has_successor = self.bound_to.is_some() && upstream.linked;
            return Err(if has_successor {
                Unconfirmed::Ended
            } else {
                refused("the instance is a replica")
            });
        }
        // After a switchover, a replica without an agent may stay attached here while the successor
        // takes writes.
        if answers.parameter(FENCE).map_err(unusable)? == FENCED {
            return Err(refused("the instance is fenced"));
        }
        answers.get(MESSAGE).map_err(unusable)?;
        // `WAITAOF` counts the primary's own file first.
        let counts = answers.get(wait).map_err(unusable)?;
        let (&[Value::Int(have)] | &[Value::Int(1..), Value::Int(have)]) =
            counts.as_sequence().unwrap_or(std::slice::from_ref(counts))
        else {
            return Err(Unconfirmed::Lagging(
                "the primary has not synced its append-only file".to_owned(),
            ));
        };
        let have = u32::try_from(have).unwrap_or(0);
        let listing = answers.text(wait + 2).map_err(unusable)?;
        let is_instance = |address: &str| {
            let mut addresses = instances.iter().map(host_and_port);
            addresses.any(|(host, port)| address == format!("{host}:{port}"))
        };
        let have = self
            .acknowledgers
            .members_among(have, &listing, &now.attached, is_instance);
        let have = have.ok_or_else(|| {
            Unconfirmed::Lagging("the primary's replicas have changed".to_owned())
        })?;
        self.require(have, acks)?;
        // Redis counts its good replicas only once a second. After a stall it would refuse the
        // requests that have waited.
        let info = answers.text(wait + 1).map_err(unusable)?;
        let good = info.lines().find_map(|line| {
            line.strip_prefix("min_slaves_good_slaves:")?
                .parse::<u32>()
                .ok()
        });
        if good.is_some_and(|good| good < acks) {
            return Err(Unconfirmed::Lagging(
                "the primary still counts its replicas as lagging".to_owned(),
            ));
        }
        self.bound_to = Some(Data {
            run,
            history: now.track.history,
        });
        Ok(())
    }

    fn require(&self, have: u32, acks: u32) -> Result<(), Unconfirmed> {
        if have >= acks {
            return Ok(());
        }
        let outsiders = match self.acknowledgers.outsiders() {
            0 => String::new(),
            count => format!(
                "; {count} more did not log in with a member's account (if the agents have a \
                 replication_username, set it in proxies.settings too)"
            ),
        };
        Err(Unconfirmed::Lagging(format!(
            "only {have} of {} acknowledged the write{outsiders}",
            tenure_core::wording::counted(acks, "required replica")
        )))
    }
}

impl Data {
    /// Whether the instance still has these data. A primary that resumes after a fence takes a new
    /// replication id, and remembers the old one. A full resync, which alone discards data in a
    /// running process, makes it forget that.
    fn follow(&mut self, run: &str, now: &HistoryPosition) -> bool {
        let continues = now.history == self.history
            || now
                .before
                .as_ref()
                .is_some_and(|(history, _)| *history == self.history);
        let is_kept = continues && run == self.run;
        if is_kept {
            self.history.clone_from(&now.history);
        }
        is_kept
    }
}

impl Quick {
    /// How many members have confirmed the barrier. None if anything differs from the full barrier.
    fn confirmations(&self, mut answers: &[u8]) -> Option<u32> {
        let answers = &mut answers;
        let fence = strings(take_frame(answers)?).nth(1)?;
        let _subscribers = take_number(answers, b':')?;
        let have = take_number(answers, b':')?;
        let mut role = take_frame(answers)?.strip_prefix(b"*3\r\n$6\r\nmaster\r\n")?;
        let _offset = take_number(&mut role, b':')?;
        let online = take_number(&mut role, b'*')?;
        let length = take_number(answers, b'$')?;
        let listed = answers
            .get(..length)?
            .split_inclusive(|byte| *byte == b'\n')
            .count();
        let is_unchanged =
            fence != FENCED.as_bytes() && online == self.replicas && listed == self.replicas;
        u32::try_from(have).ok().filter(|_| is_unchanged)
    }
}

/// A connection that is subscribed to both stages of a pause. The agent goes on once a stage has no
/// subscriber left.
struct Subscribed(RawConnection);

impl Subscribed {
    /// None if Redis refuses, or closes the connection.
    async fn until(&mut self, stage: PauseStage) -> Option<()> {
        loop {
            let mut words = strings(self.0.receive(1).await.ok()?);
            if (words.next()?, words.next()?) == (b"message", stage.channel().as_bytes()) {
                return Some(());
            }
        }
    }
}

impl Announcement for Subscribed {
    fn all_have_stopped(&mut self) -> DriverFuture<'_, ()> {
        Box::pin(async {
            if self
                .0
                .query(&commands::leave_stage(PauseStage::Stop))
                .await
                .is_ok()
            {
                self.until(PauseStage::Deliver).await;
            }
        })
    }
}

async fn announced(connector: &Connector) -> Option<Subscribed> {
    let mut subscribed = Subscribed(connector.open_raw_logged_in().await.ok()?);
    subscribed
        .0
        .query(&commands::subscribe_to_pauses())
        .await
        .ok()?;
    subscribed.until(PauseStage::Stop).await?;
    Some(subscribed)
}

/// None if Redis refuses, or knows none of these addresses, as behind address translation.
async fn unblock(connector: &Connector, connections: &BTreeSet<SocketAddr>) -> Option<()> {
    let mut conn = connector.open().await.ok()?;
    let listed = conn.query(&commands::list_clients(), ANSWER_WITHIN).await;
    let own = clients(&listed.ok()?.text(0).ok()?)
        .into_iter()
        .filter(|client| {
            let address = client
                .host
                .parse()
                .map(|ip| SocketAddr::new(ip, client.port));
            address.is_ok_and(|address| connections.contains(&address))
        });
    let signal = own
        .map(|client| commands::unblock(client.id))
        .reduce(Signal::and)?;
    conn.signal(&signal, ANSWER_WITHIN).await.ok().map(drop)
}

fn refused(why: impl ToString) -> Unconfirmed {
    Unconfirmed::Refused(why.to_string())
}

fn silent(why: impl ToString) -> Unconfirmed {
    Unconfirmed::Silent(why.to_string())
}

fn lacks_login(why: impl std::fmt::Display) -> Unconfirmed {
    refused(format!(
        "{why}. Give the proxy a Redis login in proxies.settings, with the rights that docs/guides/proxy.md lists"
    ))
}

fn unanswered(error: ConnectionError) -> Unconfirmed {
    match error {
        ConnectionError::Denied(Denial::Login(_)) => lacks_login(error),
        ConnectionError::Timeout(ANSWER_WITHIN) => silent(error),
        // A busy Redis still accepts connections, because Linux does that for it.
        ConnectionError::Timeout(_)
        | ConnectionError::Refused
        | ConnectionError::Unreachable(_)
        | ConnectionError::Denied(_)
        | ConnectionError::Server { .. } => refused(error),
    }
}

fn unusable(error: AnswerError) -> Unconfirmed {
    if error.has_code(&["NOAUTH", "NOPERM", "WRONGPASS", "DENIED"]) {
        return lacks_login(error);
    }
    if error.has_code(&["BUSY"]) {
        silent(error)
    } else {
        refused(error)
    }
}
