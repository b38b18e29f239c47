//! The barrier of the durable proxy: a replicated message, `WAIT`, and a look at the replication
//! id.
//!
//! The message moves the replication offset, so `WAIT` needs fresh acknowledgements. It is no
//! write: Redis takes it while its memory or its disk is full, and reads go on. The same process
//! with the same replication id has lost nothing.
//!
//! Each barrier also reads how many replicas must confirm it (`facts/acks.rs`). It reads that
//! number after the answers that it covers, so it misses no rise that came before one of them.
//!
//! Most barriers are *quick*: they only check that the replicas' connections are those of the
//! latest full barrier. Redis closes these connections whenever its replication id changes. While
//! no reply needs a replica, a quick barrier only reads the fence, the number and the role.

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
    Announcement, Barrier, Barriers, DriverFuture, PortSet, PrimaryId, Sessions, SettingsError,
    ShownPorts, Unconfirmed,
};
use tenure_core::failover::store::Acks;
use tenure_core::values::Endpoint;
use tokio::time::{sleep, timeout};

use super::scripts::Scripts;
use crate::commands::{self, PauseStage, Signal};
use crate::connection::answer::{AnswerError, Replies};
use crate::connection::resp::{strings, take_frame, take_number};
use crate::connection::{Connector, Packed, RawConnection};
use crate::facts::info::{Process, Replication};
use crate::facts::members::clients;
use crate::facts::{FENCED, acks};
use crate::read::acknowledgers::Acknowledgers;
use crate::read::bypass::barrier_name;
use crate::settings::{Renamed, login};

/// How long `WAIT` waits. The proxy then sends another barrier.
const WAIT_FOR: Duration = Duration::from_secs(1);
/// After this time the proxy tries a new connection. It is longer than the pause of a switchover.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const CONNECT_WITHIN: Duration = Duration::from_millis(500);
/// A subscriber sends nothing, so it would never notice that a partition has ended its connection.
const SUBSCRIBED_FOR: Duration = Duration::from_secs(60);
const SUBSCRIBE_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// The places of the answers. The number of acknowledgements, `INFO` and the listing follow the
/// last wait.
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
    let scripts = Arc::<Scripts>::default();
    Ok(Arc::new(move |primary: &Endpoint| {
        Box::new(Message {
            connector: Connector::at(primary, login.clone(), tls.clone(), CONNECT_WITHIN)
                .knowing(&renamed),
            warm: None,
            wait_aof,
            acks: 0,
            bound_to: None,
            acknowledgers: Acknowledgers::new(shared_user.clone()),
            ports: None,
            expects_pause: false,
            scripts: scripts.clone(),
        })
    }))
}

struct Message {
    connector: Connector,
    warm: Option<Warm>,
    wait_aof: bool,
    /// How many replicas the primary demanded at the latest barrier.
    acks: u32,
    /// The data of the confirmed barriers.
    bound_to: Option<Data>,
    acknowledgers: Acknowledgers,
    /// What the next barrier shows in the name of its connection.
    ports: Option<PortSet>,
    expects_pause: bool,
    /// Those of all primaries of the proxy.
    scripts: Arc<Scripts>,
}

struct Warm {
    connection: RawConnection,
    quick: Option<Quick>,
}

struct Data {
    run: String,
    history: String,
    has_backlog: bool,
}

/// A quick barrier, and what the full one before it has found.
struct Quick {
    signal: Packed,
    acks: u32,
    instances: Vec<Endpoint>,
    /// How many replicas were attached. All were members, and online. None if no reply needs one.
    replicas: Option<usize>,
}

impl Barrier for Message {
    fn confirm<'a>(
        &'a mut self,
        instances: &'a [Endpoint],
    ) -> DriverFuture<'a, Result<(), Unconfirmed>> {
        Box::pin(async move {
            let sending = async {
                let awaited = self.acks;
                match self.send(instances).await {
                    // This barrier has only found out that it must wait for more replicas.
                    Err(Unconfirmed::Lagging(_)) if self.acks > awaited => {
                        self.send(instances).await
                    }
                    result => result,
                }
            };
            let sent = timeout(ANSWER_WITHIN, sending).await;
            sent.unwrap_or_else(|_| Err(unanswered(ConnectionError::Timeout(ANSWER_WITHIN))))
        })
    }

    /// The id of a run is random, and in hexadecimal.
    fn primary(&self) -> PrimaryId {
        let digits = self.bound_to.as_ref().and_then(|data| data.run.get(..16));
        PrimaryId(digits.map_or(0, |digits| u64::from_str_radix(digits, 16).unwrap_or(0)))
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

    fn expect_pause(&mut self, is_announced: bool) {
        self.expects_pause = is_announced;
    }

    fn show_ports(&mut self, ports: PortSet) {
        self.ports = Some(ports);
    }

    fn sessions(&self) -> Sessions {
        let scripts = self.scripts.clone();
        Box::new(move || super::session::new(scripts.clone()))
    }
}

impl Message {
    /// The connection is kept only once all answers have arrived. The next barrier would take a
    /// late one for its own.
    async fn send(&mut self, instances: &[Endpoint]) -> Result<(), Unconfirmed> {
        let mut warm = match self.warm.take() {
            Some(warm) => warm,
            None => Warm {
                connection: Box::pin(self.connector.open_raw_logged_in())
                    .await
                    .map_err(unanswered)?,
                quick: None,
            },
        };
        // Only the message waits in a pause.
        let needs_full = self.ports.is_some() || (self.expects_pause && self.acks == 0);
        warm.quick
            .take_if(|quick| needs_full || quick.instances != instances);
        if let Some(quick) = &warm.quick
            && let Some(have) = quick.confirmations(
                warm.connection
                    .exchange(&quick.signal)
                    .await
                    .map_err(silent)?,
            )
        {
            warm.quick.take_if(|_| have < self.acks);
            self.warm = Some(warm);
            return self.require(have);
        }
        let mut full = self
            .message_and_wait()
            .and(commands::info("replication"))
            .and(self.acknowledgers.listing())
            .and(commands::info("server"));
        if let Some(ports) = self.ports.take() {
            let shown = ShownPorts {
                own: warm.connection.port,
                clients: ports,
            };
            full.push(commands::name_connection(&barrier_name(shown)));
        }
        let answers = warm.connection.signal(&full).await.map_err(unanswered)?;
        let result = self.judge(&answers, instances);
        warm.quick = match result {
            Ok(()) if !self.wait_aof => self.quick(&warm.connection, instances),
            Ok(()) | Err(_) => None,
        };
        self.warm = Some(warm);
        result
    }

    /// The quick barrier after a confirmed full one. None while other replicas are attached than
    /// members that are online.
    fn quick(&self, connection: &RawConnection, instances: &[Endpoint]) -> Option<Quick> {
        let (signal, replicas) = match self.acks {
            // A message would wake each replica for nothing.
            0 => {
                let signal = Signal::from(commands::get_parameter("min-replicas-to-write"))
                    .and(commands::get_parameter(acks::PARAMETER));
                (signal.and(commands::role()), None)
            }
            1.. => {
                let signal = self.message_and_wait().and(commands::role());
                let replicas = self.acknowledgers.online_members()?;
                (signal.and(self.acknowledgers.listing()), Some(replicas))
            }
        };
        Some(Quick {
            signal: connection.pack(&signal),
            acks: self.acks,
            instances: instances.to_vec(),
            replicas,
        })
    }

    fn message_and_wait(&self) -> Signal {
        let awaited = match self.acks {
            0 => 0,
            acks => self.acknowledgers.awaited(acks),
        };
        let mut signal = Signal::from(commands::get_parameter("min-replicas-to-write"))
            .and(commands::barrier())
            .and(commands::wait(awaited, WAIT_FOR));
        // A replica acknowledges before it syncs. Only a second request for acknowledgements shows
        // the sync at once.
        if self.wait_aof {
            signal.push(commands::wait_for_sync(awaited, WAIT_FOR));
        }
        signal.and(commands::get_parameter(acks::PARAMETER))
    }

    fn judge(&mut self, answers: &Replies, instances: &[Endpoint]) -> Result<(), Unconfirmed> {
        let wait = WAIT + usize::from(self.wait_aof);
        let now = answers.replication(wait + 2).map_err(unusable)?;
        let run = Process::read(&answers.text(wait + 4).map_err(unusable)?).run;
        let min_replicas = answers.parameter(FENCE).map_err(unusable)?;
        let shown = answers.parameter(wait + 1).map_err(unusable)?;
        let acks = acks::read(shown.as_bytes());
        if self
            .bound_to
            .as_mut()
            .is_some_and(|data| !data.follow(&run, &now, acks))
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
        if min_replicas == FENCED {
            return Err(refused("the instance is fenced"));
        }
        answers.get(MESSAGE).map_err(unusable)?;
        self.acks = acks.ok_or_else(|| refused("no agent has made this Redis the primary"))?;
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
        let listing = answers.text(wait + 3).map_err(unusable)?;
        let is_instance = |address: &str| {
            let mut addresses = instances.iter().map(host_and_port);
            addresses.any(|(host, port)| address == format!("{host}:{port}"))
        };
        let have = self
            .acknowledgers
            .members_among(have, &listing, &now.attached, is_instance);
        let have = have.or((self.acks == 0).then_some(0)).ok_or_else(|| {
            Unconfirmed::Lagging("the primary's replicas have changed".to_owned())
        })?;
        self.require(have)?;
        // Redis counts its good replicas only once a second. After a stall it would refuse the
        // requests that have waited.
        let info = answers.text(wait + 2).map_err(unusable)?;
        let good = info.lines().find_map(|line| {
            line.strip_prefix("min_slaves_good_slaves:")?
                .parse::<u32>()
                .ok()
        });
        if good.is_some_and(|good| good < self.acks) {
            return Err(Unconfirmed::Lagging(
                "the primary still counts its replicas as lagging".to_owned(),
            ));
        }
        self.bound_to = Some(Data {
            run,
            has_backlog: now.backlog_from.is_some(),
            history: now.track.history,
        });
        Ok(())
    }

    fn require(&self, have: u32) -> Result<(), Unconfirmed> {
        if have >= self.acks {
            return Ok(());
        }
        if self.acks == Acks::RefuseWrites.replicas() {
            return Err(Unconfirmed::Lagging(
                "the primary only passes its data on to its successor".to_owned(),
            ));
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
            tenure_core::values::grammar::counted(self.acks, "required replica")
        )))
    }
}

impl Data {
    /// Whether the instance still has these data. A primary that resumes after a fence takes a new
    /// replication id, and remembers the old one. A full resync, which alone discards data in a
    /// running process, makes it forget that.
    ///
    /// Redis also takes a new id, and remembers none, when it makes a backlog for its first
    /// replica, and when it drops the backlog long after its last one.
    fn follow(&mut self, run: &str, now: &Replication, acks: Option<u32>) -> bool {
        let continues = now.track.history == self.history
            || match &now.track.before {
                Some((history, _)) => *history == self.history,
                None => now.upstream.is_none() && (!self.has_backlog || acks == Some(0)),
            };
        let is_kept = continues && run == self.run;
        if is_kept {
            self.history.clone_from(&now.track.history);
            self.has_backlog = now.backlog_from.is_some();
        }
        is_kept
    }
}

impl Quick {
    /// How many members have confirmed the barrier. None if anything differs from the full barrier.
    fn confirmations(&self, mut answers: &[u8]) -> Option<u32> {
        let answers = &mut answers;
        let fence = strings(take_frame(answers)?).nth(1)?;
        let mut have = 0;
        if self.replicas.is_some() {
            let _subscribers = take_number(answers, b':')?;
            have = take_number(answers, b':')?;
        }
        let shown = strings(take_frame(answers)?).nth(1)?;
        if fence == FENCED.as_bytes() || acks::read(shown) != Some(self.acks) {
            return None;
        }
        let mut role = take_frame(answers)?.strip_prefix(b"*3\r\n$6\r\nmaster\r\n")?;
        let Some(replicas) = self.replicas else {
            return Some(0);
        };
        let _offset = take_number(&mut role, b':')?;
        let online = take_number(&mut role, b'*')?;
        let length = take_number(answers, b'$')?;
        let listed = answers
            .get(..length)?
            .split_inclusive(|byte| *byte == b'\n')
            .count();
        let is_unchanged = online == replicas && listed == replicas;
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
