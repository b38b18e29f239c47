//! The barrier of the durable proxy: a replicated message, `WAIT`, and a look at the replication id.
//!
//! The message moves the replication offset, so `WAIT` needs fresh acknowledgements. It is no write: Redis takes it while
//! its memory or its disk is full, and reads go on. Each start and each promotion gives Redis a new replication id. So the
//! same id before and after proves one epoch.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use serde::Deserialize;
use tenure_agent::driver::health::Every;
use tenure_agent::driver::net::{ConnectionError, Denial, host_and_port};
use tenure_agent::driver::settings::{Tls, TlsSettings, typed};
use tenure_agent::driver::{Barrier, Barriers, DriverFuture, SettingsError, Unconfirmed};
use tenure_core::Endpoint;
use tokio::io::AsyncBufReadExt as _;
use tokio::time::{sleep, timeout};

use crate::commands::{self, BARRIER_NAME, Signal};
use crate::connection::answer::{AnswerError, Answers, Refusal};
use crate::connection::{Connection, Connector, RawConnection};
use crate::facts::FENCED;
use crate::read::acknowledgers::Acknowledgers;
use crate::settings::{Renamed, login};

/// A connection may have been opened again meanwhile.
const NAME_EVERY: Duration = Duration::from_secs(1);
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
            message: commands::barrier(),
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
    message: Signal,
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
            let mut barrier = Signal::from(commands::get_parameter("min-replicas-to-write"));
            barrier.push(self.message.clone());
            let awaited = self.acknowledgers.awaited(acks);
            barrier.push(commands::wait(awaited, WAIT_FOR));
            // A replica acknowledges before it syncs. Only a second request for acknowledgements shows the sync at once.
            if self.wait_aof {
                barrier.push(commands::wait_for_sync(awaited, WAIT_FOR));
            }
            barrier.push(commands::info("replication"));
            barrier.push(self.acknowledgers.listing());
            if self.naming.is_due(NAME_EVERY) {
                barrier.push(commands::name_connection(BARRIER_NAME));
            }
            let answers = self
                .connector
                .signal(&mut self.warm, &barrier, ANSWER_WITHIN)
                .await;
            self.judge(&answers.map_err(unanswered)?, acks, instances)
        })
    }

    fn pause_announced(&mut self) -> DriverFuture<'_, Box<dyn Send>> {
        Box::pin(async {
            loop {
                match timeout(SUBSCRIBED_FOR, announced(&self.connector)).await {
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
        let now = answers.replication(wait + 1).map_err(unusable)?;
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
        if answers.parameter(FENCE).map_err(unusable)? == FENCED {
            return Err(not_yet("the instance is fenced"));
        }
        if let Err(error) = answers.get(MESSAGE) {
            if error.refusal().is_some_and(Refusal::is_unknown_command) {
                self.message = commands::barrier_before_7();
            }
            return Err(unusable(error));
        }
        // `WAITAOF` counts the primary's own file first.
        let counts = answers.get(wait).map_err(unusable)?;
        let (&[Value::Int(have)] | &[Value::Int(1..), Value::Int(have)]) =
            counts.as_sequence().unwrap_or(std::slice::from_ref(counts))
        else {
            return Err(not_yet("the primary has not synced its append-only file"));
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

/// Waits until the primary's agent announces a pause, and returns the connection that is subscribed. None if Redis
/// refuses, or closes it.
async fn announced(connector: &Connector) -> Option<RawConnection> {
    let mut connection = connector.open_raw().await.ok()?;
    let subscribe = connector
        .auth()
        .unwrap_or_default()
        .and(commands::subscribe_to_pauses());
    connection.query(&subscribe).await.ok()?;
    loop {
        match connection
            .reader()
            .lines()
            .next_line()
            .await
            .ok()??
            .as_str()
        {
            "message" => return Some(connection),
            line if line.starts_with('-') => return None,
            _ => {}
        }
    }
}

fn not_yet(why: impl ToString) -> Unconfirmed {
    Unconfirmed::NotYet(why.to_string())
}

fn lacks_login(why: impl std::fmt::Display) -> Unconfirmed {
    not_yet(format!(
        "{why}. Give the proxy a Redis login in proxies.settings, with the rights that docs/guides/proxy.md lists"
    ))
}

fn unanswered(error: ConnectionError) -> Unconfirmed {
    if matches!(error, ConnectionError::Denied(Denial::Login(_))) {
        return lacks_login(error);
    }
    not_yet(error)
}

fn unusable(error: AnswerError) -> Unconfirmed {
    if error.has_code(&["NOAUTH", "NOPERM", "WRONGPASS", "DENIED"]) {
        return lacks_login(error);
    }
    not_yet(error)
}
