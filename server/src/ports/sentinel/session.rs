//! Answers the requests of one client.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenure_core::access::Denied;
use tenure_core::records::Subject;

use super::resp::{Reply, Word, text};
use super::subscriptions::Subscriptions;
use super::verb::{self, Verb};
use super::{Port, VERSION, queries};
use crate::permit::Permit;
use crate::ports::credentials::PortLogin;

/// The pause after a wrong password. It slows guessing on one connection.
const WRONG_PASSWORD_PAUSE: Duration = Duration::from_millis(50);

// Clients match on these errors, so the texts are Sentinel's own.
const NO_AUTH: &str = "NOAUTH Authentication required.";
const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. \
    Are you sure your configuration is correct?";
const WHILE_SUBSCRIBED: &str =
    "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";

/// An `OK` would let a tool believe that it has changed how Tenure fails over.
const NO_SETTINGS: &str =
    "ERR Tenure does not support Sentinel's settings; use `tenure service set`";

pub(super) struct Session {
    port: Arc<Port>,
    credentials: Arc<PortLogin>,
    permit: Permit,
    _counted: Arc<()>,
    from: IpAddr,
    id: usize,
    name: Option<Word>,
    is_authenticated: bool,
    pub(super) resp3: bool,
    pub(super) subscriptions: Subscriptions,
    /// The connection ends after the current reply.
    pub(super) is_over: bool,
}

impl Session {
    pub(super) fn new(
        port: Arc<Port>,
        credentials: Arc<PortLogin>,
        id: usize,
        permit: Permit,
        from: IpAddr,
    ) -> Self {
        Self {
            is_authenticated: !credentials.has_secret(),
            _counted: port.clients.clone(),
            port,
            credentials,
            permit,
            from,
            id,
            name: None,
            resp3: false,
            subscriptions: Subscriptions::default(),
            is_over: false,
        }
    }

    pub(super) async fn answer(&mut self, words: &[Word]) -> Reply {
        let Some((first, rest)) = words.split_first() else {
            return Reply::Several(Vec::new());
        };
        let began = Instant::now();
        let (name, result) = match verb::find(first, rest) {
            Ok((name, verb, arguments)) => (name, self.run(name, verb, arguments).await),
            Err(error) => ("unknown", Err(error)),
        };
        let code = if result.is_ok() { "ok" } else { "error" };
        let meters = self.port.listings.consensus.meters();
        meters.request("sentinel", name, code, began.elapsed());
        if self.is_authenticated && result.is_ok() {
            // A client that finds no free slot stays in its temporary one. So it can still ask for
            // the primary.
            self.permit.keep();
        }
        result.unwrap_or_else(Reply::Error)
    }

    async fn run(&mut self, name: &str, verb: Verb, arguments: &[Word]) -> Result<Reply, String> {
        if !self.is_authenticated && !matches!(verb, Verb::Auth | Verb::Hello | Verb::Quit) {
            return Err(NO_AUTH.into());
        }
        let (port, first) = (&*self.port, arguments.first().cloned());
        let only_listens = !self.resp3 && !self.subscriptions.is_empty();
        let service = String::from_utf8_lossy(arguments.first().map_or(&[][..], Vec::as_slice));
        Ok(match verb {
            Verb::Subscribe(topic) => self.subscriptions.add(port, name, topic, arguments)?,
            Verb::Unsubscribe(topic) => self.subscriptions.remove(name, topic, arguments),
            Verb::Ping if only_listens => {
                Reply::Array(vec![text("pong"), Reply::Bulk(first.unwrap_or_default())])
            }
            Verb::Ping => first.map_or(Reply::Status("PONG".into()), Reply::Bulk),
            Verb::Quit => {
                self.is_over = true;
                Reply::ok()
            }
            _ if only_listens => {
                return Err(format!("ERR Can't execute '{name}': {WHILE_SUBSCRIBED}"));
            }
            Verb::Auth => self.auth(arguments).await?,
            Verb::Hello => self.hello(arguments).await?,
            Verb::Help => verb::help(),
            Verb::ClientId => Reply::Number(self.id),
            Verb::GetName => self.name.clone().map_or(Reply::NoBulk, Reply::Bulk),
            Verb::SetName => {
                self.name = first;
                Reply::ok()
            }
            Verb::SetInfo | Verb::FlushConfig => Reply::ok(),
            Verb::ClientInfo => self.description(),
            Verb::WhoAmI => text(self.username()),
            Verb::CommandCount => verb::count(),
            Verb::Nothing => Reply::Array(Vec::new()),
            Verb::Reset => queries::reset(port, &first.unwrap_or_default()),
            Verb::Set => return Err(NO_SETTINGS.into()),
            Verb::Role => queries::role(port),
            Verb::Info => queries::info(port, arguments),
            Verb::MyId => text(queries::own_id(port)),
            Verb::Config => queries::config(arguments)?,
            Verb::Primaries => queries::primaries(port).await,
            Verb::Address => queries::address(port, &service).await,
            Verb::About(question) => queries::about(port, question, &service, self.from).await?,
        })
    }

    fn username(&self) -> &str {
        self.port.config.username.as_deref().unwrap_or("default")
    }

    /// This connection, as `CLIENT INFO` shows it.
    fn description(&self) -> Reply {
        let name = String::from_utf8_lossy(self.name.as_deref().unwrap_or_default());
        let (id, from, user) = (
            self.id,
            std::net::SocketAddr::new(self.from, 0),
            self.username(),
        );
        text(format!(
            "id={id} addr={from} name={name} flags=N db=0 user={user}\n"
        ))
    }

    async fn auth(&mut self, arguments: &[Word]) -> Result<Reply, String> {
        let admitted = match arguments {
            [_] if !self.credentials.has_secret() => return Err(NO_PASSWORD.into()),
            [password] => self.admits(b"default", password),
            [username, password] => self.admits(username, password),
            _ => return Err("ERR syntax error".into()),
        };
        if !admitted {
            if let Some(access) = self.port.listings.consensus.access() {
                let what = "the Sentinel port, with a wrong password";
                access
                    .audit
                    .refused(self.from, &Subject::Caller, what, &Denied::Anonymous);
            }
            tokio::time::sleep(WRONG_PASSWORD_PAUSE).await;
            return Err(WRONG_PASSWORD.into());
        }
        self.is_authenticated = true;
        Ok(Reply::ok())
    }

    fn admits(&self, username: &[u8], password: &[u8]) -> bool {
        let wanted = self.port.config.username.as_deref().unwrap_or("default");
        self.credentials.admits(password) && username == wanted.as_bytes()
    }

    async fn hello(&mut self, mut arguments: &[Word]) -> Result<Reply, String> {
        let version = arguments.split_off_first();
        let resp3 = match version.map(|version| String::from_utf8_lossy(version).parse::<i64>()) {
            None => self.resp3,
            Some(Ok(version @ (2 | 3))) => version == 3,
            Some(Ok(_)) => return Err("NOPROTO unsupported protocol version".into()),
            Some(Err(_)) => {
                return Err("ERR Protocol version is not an integer or out of range".into());
            }
        };
        while let Some(option) = arguments.split_off_first() {
            if option.eq_ignore_ascii_case(b"auth")
                && let Some(login) = arguments.split_off(..2)
            {
                self.auth(login).await?;
            } else if option.eq_ignore_ascii_case(b"setname") && !arguments.is_empty() {
                self.name = arguments.split_off_first().cloned();
            } else {
                let option = String::from_utf8_lossy(option);
                return Err(format!("ERR Syntax error in HELLO option '{option:.128}'"));
            }
        }
        if !self.is_authenticated {
            return Err(NO_AUTH.into());
        }
        self.resp3 = resp3;
        Ok(Reply::Map(vec![
            ("server", text("redis")),
            ("version", text(VERSION)),
            ("proto", Reply::Number(if resp3 { 3 } else { 2 })),
            ("id", Reply::Number(self.id)),
            ("mode", text("sentinel")),
            ("modules", Reply::Array(Vec::new())),
        ]))
    }
}
