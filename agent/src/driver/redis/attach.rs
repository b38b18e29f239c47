//! Attaches a replica to its primary, with a login that works only once.
//!
//! Redis reconnects a broken replication link by itself, and copies any data that it finds at the primary's
//! address. If the primary was restarted empty, the replica would lose its data too. So the agent sets
//! another login as soon as the link is up: [`CLOSED`], which every primary refuses. When the link breaks,
//! the agent checks the primary before it attaches the replica again.

use std::time::Duration;

use redis::Pipeline;
use serde::{Deserialize, Serialize};
use tenure_core::{Endpoint, Epoch};
use tokio::time::{Instant, sleep, timeout};

use super::account::{PREFIX, account_of, fresh_secret};
use super::answer::{Answers, text};
use super::connection::{Connection, host_and_port};
use super::info::{Process, Replication, Upstream};
use super::roles::replication;
use super::{Connector, DriverError, NOWHERE, Redis};

/// The login of a replica whose link is up. No primary has such an account.
pub(super) const CLOSED: &str = "tenure-closed";
/// For this long the agent checks the link without a pause. A partial resync takes about a millisecond.
const LOOK_AT_ONCE_FOR: Duration = Duration::from_millis(5);
/// The pause between checks after that.
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// The agent retries a failed attempt after this time. Redis itself would wait for a second.
const KICK_AFTER: Duration = Duration::from_millis(4);
/// The first pause before the agent asks again whether the primary has an account for this instance. Each
/// further pause is twice as long.
const ASK_AGAIN: Duration = Duration::from_millis(2);

/// The primary that an instance was last attached to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Followed {
    pub(super) epoch: Epoch,
    pub(super) primary: Endpoint,
    /// The run id of the primary's process.
    pub(super) run: String,
}

/// What a primary reports about itself.
pub(super) struct PrimaryStatus {
    pub(super) run: String,
    pub(super) replication: Replication,
    /// User and shared password for this instance at the primary. None until the primary's agent has made an
    /// account.
    login: Option<(String, Option<String>)>,
}

impl Redis {
    /// Asks the primary about itself. Waits until the primary has an account for this instance.
    pub(super) async fn ask_primary(
        &mut self,
        primary: &Endpoint,
    ) -> Result<PrimaryStatus, DriverError> {
        let until = Instant::now() + self.settings.link_within;
        let mut pause = ASK_AGAIN;
        loop {
            let theirs = self.ask_once(primary).await?;
            if theirs.login.is_some() {
                return Ok(theirs);
            }
            if Instant::now() + pause > until {
                return Err(DriverError::Refused {
                    what: format!("following {primary}"),
                    answer: "no agent has let this instance in since that process was started; \
                             this instance keeps its data"
                        .to_owned(),
                });
            }
            sleep(pause).await;
            pause *= 2;
        }
    }

    pub(super) async fn ask_once(
        &mut self,
        primary: &Endpoint,
    ) -> Result<PrimaryStatus, DriverError> {
        const WORDS: &[&str] = &["INFO server", "INFO replication", "ACL USERS"];
        let mut pipe = Pipeline::new();
        pipe.cmd("INFO").arg("server");
        pipe.cmd("INFO").arg("replication");
        if self.each_has_an_account() {
            pipe.cmd("ACL").arg("USERS");
        }
        let answers = Answers::new(WORDS, self.send_to_primary(primary, &pipe).await?);
        let run = Process::read(&answers.text(0)?).run;
        let replication = replication(&answers, 1)?;
        if replication.upstream.is_some() {
            return Err(DriverError::Refused {
                what: format!("following {primary}"),
                answer: "that instance is a replica and not promoted yet".to_owned(),
            });
        }
        let shared = &self.settings.replication;
        // The agent would never notice an outdated password, because only Redis logs in with it.
        let _read_again = shared.has_changed();
        let login = match &shared.username {
            Some(user) => Some((user.clone(), shared.secret())),
            None => {
                let (host, port) = host_and_port(&self.announced);
                let account = account_of(&host, port, &run);
                let accounts: Vec<String> = answers.texts(2)?;
                accounts.contains(&account).then_some((account, None))
            }
        };
        Ok(PrimaryStatus {
            run,
            replication,
            login,
        })
    }

    /// Sends commands to the primary. The connection stays open for the next call.
    async fn send_to_primary(
        &mut self,
        primary: &Endpoint,
        pipe: &Pipeline,
    ) -> Result<Vec<redis::Value>, DriverError> {
        let connector: Connector = self.connector.to(primary);
        let cached = self
            .to_primary
            .take()
            .filter(|(endpoint, _)| endpoint == primary);
        let mut warm = cached.map(|(_, conn)| conn);
        let within = self.settings.answer_within;
        let values = super::ask(&mut warm, &connector, pipe, within).await;
        self.to_primary = warm.map(|conn| (primary.clone(), conn));
        values.map_err(|trouble| trouble.about(primary, "the agent's request"))
    }

    /// Whether the primary has not restarted since it last answered. A connection that is still open proves that.
    fn beyond_stands(&self) -> bool {
        let conn = self.to_primary.as_ref().map(|(_, conn)| conn);
        conn.is_some_and(|conn: &Connection| !conn.is_closed())
    }

    /// The user name and password for the link. An account gets a new password each time.
    async fn login_at(
        &mut self,
        primary: &Endpoint,
        theirs: &PrimaryStatus,
    ) -> Result<(String, String), DriverError> {
        let Some((user, secret)) = theirs.login.clone() else {
            return Ok((CLOSED.to_owned(), CLOSED.to_owned()));
        };
        if let Some(secret) = secret {
            return Ok((user, secret));
        }
        let secret = match self.settings.replication.secret() {
            Some(secret) => secret,
            None => fresh_secret()?,
        };
        let mut pipe = Pipeline::new();
        pipe.cmd("ACL").arg("SETUSER").arg(&user);
        pipe.arg("resetpass").arg(format!(">{secret}"));
        let values = self.send_to_primary(primary, &pipe).await?;
        Answers::new(&["ACL SETUSER at the primary"], values).all_done()?;
        Ok((user, secret))
    }

    /// Whether the instance already follows this primary with a login from its agent. Its link must be up or
    /// coming up.
    pub(super) async fn is_on_its_way(
        &mut self,
        upstream: Option<&Upstream>,
        primary: &Endpoint,
    ) -> Result<bool, DriverError> {
        let to_it = |it: &&Upstream| (it.host.clone(), it.port) == host_and_port(primary);
        if upstream.filter(to_it).is_none() {
            return Ok(false);
        }
        let link = self.link().await?;
        // A replica that an operator attached has another login. It has to attach again with its own account.
        let shared = self.settings.replication.username.as_ref();
        let open = link.user.starts_with(PREFIX) || shared == Some(&link.user);
        Ok(match link.state.as_str() {
            "connect" => false,
            "connected" | "sync" => open || link.is_closed(),
            // If the replica has the `CLOSED` login, the primary will refuse this attempt.
            _ => open,
        })
    }

    pub(super) async fn attach(
        &mut self,
        epoch: Epoch,
        primary: &Endpoint,
        theirs: &PrimaryStatus,
    ) -> Result<(), DriverError> {
        let (user, secret) = self.login_at(primary, theirs).await?;
        let mut pipe = Pipeline::new();
        let mut set = |name: &str, value: &str| {
            pipe.cmd("CONFIG").arg("SET").arg(name).arg(value);
        };
        set("masteruser", &user);
        set("masterauth", &secret);
        let (own_host, own_port) = host_and_port(&self.announced);
        set("replica-announce-ip", &own_host);
        set("replica-announce-port", &own_port.to_string());
        let (host, port) = host_and_port(primary);
        // Redis ignores `REPLICAOF` for the primary that it follows already. So first point the instance at the unused
        // address `NOWHERE`.
        pipe.cmd("REPLICAOF").arg(NOWHERE.0).arg(NOWHERE.1);
        pipe.cmd("REPLICAOF").arg(&host).arg(port);
        // End any pause, so that waiting writers get the error that this instance is a replica.
        pipe.cmd("CLIENT").arg("UNPAUSE");
        // The commands may time out and still take effect. The retry would not come here again, so take notes first.
        self.recovery.aim_at(theirs.replication.track.offset);
        self.attaching = Some(Followed {
            epoch,
            primary: primary.clone(),
            run: theirs.run.clone(),
        });
        let answers = self.send(&["REPLICAOF"], &pipe).await?;
        answers.all_done()?;
        self.supervisor.quiesced_until = None;
        self.followed = self.attaching.take();
        // Errors are ignored here. The next observation notices a link that is down and a login that is still open.
        let _ = timeout(self.settings.link_within, self.linked(&host, port)).await;
        let _ = self.close_login().await;
        Ok(())
    }

    /// Notes the run id of the primary's process that this replica is linked to.
    pub(super) async fn remember_followed(
        &mut self,
        epoch: Epoch,
        primary: &Endpoint,
    ) -> Result<(), DriverError> {
        let run = self.ask_once(primary).await?.run;
        self.followed = Some(Followed {
            epoch,
            primary: primary.clone(),
            run,
        });
        Ok(())
    }

    /// Waits until the link is up. Retries a failed attempt while the primary's process is still the same.
    async fn linked(&mut self, host: &str, port: u16) -> Result<(), DriverError> {
        let began = Instant::now();
        let mut tried = began;
        loop {
            match self.link().await?.state.as_str() {
                // A full resync can take long, so the agent does not wait for its end.
                "connected" | "sync" => return Ok(()),
                "connect" if !self.beyond_stands() => return Ok(()),
                "connect" if tried.elapsed() >= KICK_AFTER => {
                    let mut pipe = Pipeline::new();
                    pipe.cmd("REPLICAOF").arg(NOWHERE.0).arg(NOWHERE.1);
                    pipe.cmd("REPLICAOF").arg(host).arg(port);
                    self.send(&["REPLICAOF nowhere", "REPLICAOF"], &pipe)
                        .await?;
                    tried = Instant::now();
                }
                _ => {}
            }
            if began.elapsed() > LOOK_AT_ONCE_FOR {
                sleep(LOOK_EVERY).await;
            }
        }
    }

    async fn link(&mut self) -> Result<Link, DriverError> {
        const WORDS: &[&str] = &["ROLE", "CONFIG GET masteruser"];
        let mut pipe = Pipeline::new();
        pipe.cmd("ROLE");
        pipe.cmd("CONFIG").arg("GET").arg("masteruser");
        let answers = self.send(WORDS, &pipe).await?;
        Link::read(&answers, 0, 1)
    }

    /// Replaces the replica's login with [`CLOSED`], so that Redis cannot reconnect a broken link by itself.
    /// Does nothing while the replica still needs the login.
    pub(super) async fn close_login(&mut self) -> Result<(), DriverError> {
        const WORDS: &[&str] = &[
            "ROLE",
            "CONFIG GET masteruser",
            "CONFIG GET repl-rdb-channel",
            "CONFIG GET dual-channel-replication-enabled",
        ];
        let mut pipe = Pipeline::new();
        pipe.cmd("ROLE");
        for name in WORDS.iter().filter_map(|it| it.strip_prefix("CONFIG GET ")) {
            pipe.cmd("CONFIG").arg("GET").arg(name);
        }
        let answers = self.send(WORDS, &pipe).await?;
        let link = Link::read(&answers, 0, 1)?;
        // Some versions send a full resync over a second connection, which has to log in too.
        let second = (2..4).any(|it| answers.parameter(it).is_ok_and(|value| value == "yes"));
        if link.is_closed() || link.needs_login(second) {
            return Ok(());
        }
        let mut pipe = Pipeline::new();
        for name in ["masteruser", "masterauth"] {
            pipe.cmd("CONFIG").arg("SET").arg(name).arg(CLOSED);
        }
        self.send(&["CONFIG SET masteruser", "CONFIG SET masterauth"], &pipe)
            .await?
            .all_done()
    }
}

/// The state of a replica's link, and the login that Redis uses for the next attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Link {
    /// As `ROLE` shows it: `connect` while Redis waits to try again, `connected` when the link is up.
    state: String,
    user: String,
}

impl Link {
    fn read(answers: &Answers, role: usize, user: usize) -> Result<Self, DriverError> {
        let state = answers
            .get(role)?
            .as_sequence()
            .and_then(|role| role.get(3));
        Ok(Self {
            state: state
                .and_then(text)
                .ok_or_else(|| answers.unreadable(role, "the role of a replica"))?,
            user: answers.parameter(user)?,
        })
    }

    fn is_closed(&self) -> bool {
        self.user == CLOSED
    }

    /// Whether a connection that is being made still has to log in.
    fn needs_login(&self, second: bool) -> bool {
        match self.state.as_str() {
            "connected" | "connect" => false,
            "sync" => second,
            _ => true,
        }
    }
}
