//! Connections to a server, and the questions that make a [`Snapshot`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tenure_agent::driver::net::{Address, ConnectionError, Denial, PortOwner};
use tenure_agent::driver::settings::Tls;
use tenure_agent::driver::{PortSet, ShownPorts};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Endpoint;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_postgres::config::SslMode;
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::{AsyncMessage, Client, NoTls, SimpleQueryMessage};
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::facts::files::ConfigFiles;
use crate::facts::history::History;
use crate::facts::snapshot::{Retention, Server, Snapshot, Status, WalEnd};
use crate::facts::wal::Lsn;
use crate::settings::{DATABASE, Login, Settings};
use crate::sql::{self, Query, Statement, protection};

/// The major versions that the driver knows.
const VERSIONS: std::ops::RangeInclusive<u32> = 15..=19;
/// The files of PostgreSQL's source that refuse a login for want of a right. Unlike the message,
/// their names do not depend on the server's language.
const RIGHTS_CHECKED_IN: [&str; 2] = ["postinit.c", "miscinit.c"];
/// The message with which a client asks for TLS.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xD2, 0x16, 0x2F];
/// How long a statement may take. `ALTER SYSTEM` syncs a file and its directory.
const STATEMENT_WITHIN: Duration = Duration::from_secs(5);

/// Why a server has not answered, or has not obeyed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// The server is starting up or shutting down.
    #[error("{0}")]
    NotOpen(String),
    /// The server has refused a statement.
    #[error("{message}")]
    Statement { state: SqlState, message: String },
    #[error(transparent)]
    Connection(#[from] ConnectionError),
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        let Some(said) = error.as_db_error() else {
            let cause = std::error::Error::source(&error);
            let why = cause.map_or(error.to_string(), |cause| format!("{error}: {cause}"));
            return ConnectionError::Unreachable(why).into();
        };
        let (state, message) = (said.code().clone(), said.message().to_owned());
        let denied = |denial| ConnectionError::Denied(denial).into();
        let is_error = said.parsed_severity() == Some(Severity::Error);
        match state.code() {
            "57P03" => Self::NotOpen(message),
            "28000" | "28P01" | "3D000" => denied(Denial::Login(message)),
            "53300" => denied(Denial::Full(message)),
            // Only a superuser may choose the settings with which the agent logs in.
            "42501" if !is_error && matches!(said.file(), Some("guc.c" | "guc_funcs.c")) => {
                denied(Denial::Rights(format!("it is not a superuser; {message}")))
            }
            // A login also fails with this code if the server cannot open one of its own files.
            "42501" if is_error || RIGHTS_CHECKED_IN.contains(&said.file().unwrap_or_default()) => {
                denied(Denial::Rights(message))
            }
            _ if is_error => Self::Statement { state, message },
            // A version before 14 lacks a setting of the session.
            "42704" => unsupported("an older version"),
            // The server ends the session after anything worse than an error.
            _ => ConnectionError::Unreachable(message).into(),
        }
    }
}

impl From<Error> for ConnectionError {
    fn from(error: Error) -> Self {
        match error {
            Error::NotOpen(message) | Error::Statement { message, .. } => {
                Self::Server { code: 0, message }
            }
            Error::Connection(error) => error,
        }
    }
}

impl Error {
    /// Turns this into the error of an action. `what` names the action.
    pub(crate) fn about(self, endpoint: &Endpoint, what: &str) -> StoreError {
        ConnectionError::from(self).about(endpoint, what)
    }

    /// Whether the server has answered, if only with an error.
    pub(crate) fn is_answer(&self) -> bool {
        ConnectionError::from(self.clone()).is_answer()
    }
}

fn unusable(message: String) -> Error {
    ConnectionError::Server { code: 0, message }.into()
}

fn unsupported(version: &str) -> Error {
    let (first, last) = VERSIONS.into_inner();
    unusable(format!(
        "Tenure supports PostgreSQL {first} to {last}, but this server has {version}"
    ))
}

pub(crate) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let ended = timeout(limit, work).await;
    ended.unwrap_or(Err(ConnectionError::Timeout(limit).into()))
}

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Session {
    /// The agent's readings and steps at its own server.
    Steps,
    /// Its test writes.
    Probe,
    /// Anything else that the agent or an operator's command does.
    Other,
    /// The barriers of a proxy, which is no superuser.
    Barrier,
}

/// A connection with or without TLS.
pub(crate) type Stream = Box<dyn Wire>;

pub(crate) trait Wire: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Wire for T {}

/// Opens connections to one server.
#[derive(Debug, Clone)]
pub(crate) struct Connector {
    pub(crate) endpoint: Endpoint,
    pub(crate) login: Login,
    pub(crate) tls: Option<Tls>,
    pub(crate) owner: Option<PortOwner>,
    pub(crate) connect_within: Duration,
    pub(crate) answer_within: Duration,
}

impl Connector {
    /// For the agent's own server.
    pub(crate) fn new(settings: &Settings) -> Self {
        let common = &settings.common;
        Self {
            endpoint: common.endpoint.clone(),
            login: settings.login.clone(),
            tls: common.tls.clone(),
            owner: Some(common.owner.clone()),
            connect_within: common.process.connect_within,
            answer_within: common.answer_within,
        }
    }

    /// For another server, with the same login.
    pub(crate) fn to(&self, endpoint: &Endpoint) -> Self {
        Self {
            endpoint: endpoint.clone(),
            ..self.clone()
        }
    }

    /// Logs in. After a refusal it tries once more if the password or a certificate has changed.
    pub(crate) async fn open(&self, session: Session) -> Result<Connection, Error> {
        self.open_in(DATABASE, session).await
    }

    /// As [`Self::open`], at another database.
    pub(crate) async fn open_in(
        &self,
        database: &str,
        session: Session,
    ) -> Result<Connection, Error> {
        let has_changed =
            || self.login.has_changed() | self.tls.as_ref().is_some_and(Tls::has_changed);
        match self.open_once(database, session).await {
            Err(Error::Connection(ConnectionError::Denied(Denial::Login(_)))) if has_changed() => {
                self.open_once(database, session).await
            }
            opened => opened,
        }
    }

    /// A connection to the server, with its TLS, and its source port.
    pub(crate) async fn stream(&self) -> Result<(Stream, u16), Error> {
        let address = Address::of(&self.endpoint);
        let until = Instant::now() + self.connect_within;
        if let Some(owner) = &self.owner {
            owner.check(&self.endpoint, until).await?;
        }
        let stream = address.connect(until).await?;
        let port = stream.local_addr().map_or(0, |own| own.port());
        let Some(tls) = &self.tls else {
            return Ok((Box::new(stream), port));
        };
        let securing = async { Ok(secure(stream, tls, address.host).await?) };
        Ok((Box::new(within(self.answer_within, securing).await?), port))
    }

    async fn open_once(&self, database: &str, session: Session) -> Result<Connection, Error> {
        let (stream, port) = self.stream().await?;
        within(
            self.answer_within,
            self.log_in(stream, port, database, session),
        )
        .await
    }

    async fn log_in(
        &self,
        stream: Stream,
        port: u16,
        database: &str,
        session: Session,
    ) -> Result<Connection, Error> {
        let (name, options): (_, &[&str]) = match session {
            Session::Steps => (sql::STEPS, &[sql::SESSION, sql::QUIET_SESSION]),
            Session::Other => (sql::OTHER, &[sql::SESSION, sql::QUIET_SESSION]),
            Session::Probe => (
                sql::PROBE,
                &[sql::SESSION, sql::QUIET_SESSION, sql::WAITING_SESSION],
            ),
            Session::Barrier => (sql::OTHER, &[sql::SESSION, sql::WAITING_SESSION]),
        };
        let mut config = tokio_postgres::Config::new();
        config
            .user(&self.login.username)
            .password(self.login.secret().unwrap_or_default())
            .dbname(database)
            .application_name(name)
            .options(options.join(" "))
            // The stream has its TLS already.
            .ssl_mode(SslMode::Disable);
        let (client, mut wire) = config.connect_raw(stream, NoTls).await?;
        let version = wire.parameter("server_version").unwrap_or_default();
        let major = version
            .split(|character: char| !character.is_ascii_digit())
            .next();
        let major = major.and_then(|major| major.parse().ok());
        if !major.is_some_and(|major| VERSIONS.contains(&major)) {
            return Err(unsupported(version));
        }
        if session != Session::Barrier && wire.parameter("is_superuser") != Some("on") {
            let why = format!("{} is not a superuser", self.login.username);
            return Err(ConnectionError::Denied(Denial::Rights(why)).into());
        }
        let has_warned = Arc::new(AtomicBool::new(false));
        let (warned, mut task) = (Arc::clone(&has_warned), JoinSet::new());
        task.spawn(async move {
            while let Some(Ok(message)) = std::future::poll_fn(|cx| wire.poll_message(cx)).await {
                warned.fetch_or(matches!(message, AsyncMessage::Notice(_)), Ordering::SeqCst);
            }
        });
        // The statements of a step are too short for that timeout, and a failover waits for them.
        if major >= Some(17) && session != Session::Steps {
            client.batch_execute(sql::NO_TRANSACTION_TIMEOUT).await?;
        }
        Ok(Connection {
            client,
            port,
            task,
            has_warned,
            within: self.answer_within,
            prepared: None,
            history: None,
        })
    }
}

async fn secure(
    mut stream: TcpStream,
    tls: &Tls,
    host: String,
) -> Result<TlsStream<TcpStream>, ConnectionError> {
    let broken = |why: std::io::Error| ConnectionError::Unreachable(why.to_string());
    let refused = |why: &dyn std::fmt::Display| {
        ConnectionError::Denied(Denial::Login(format!("TLS cannot be used ({why})")))
    };
    stream.write_all(&SSL_REQUEST).await.map_err(broken)?;
    if stream.read_u8().await.map_err(broken)? != b'S' {
        return Err(refused(&"the server does not offer it"));
    }
    let name = tls
        .server_name
        .clone()
        .map_or(ServerName::try_from(host), Ok);
    let name = name.map_err(|why| refused(&why))?;
    let secured = tls.connector().connect(name, stream).await;
    secured.map_err(|why| match why.kind() == std::io::ErrorKind::InvalidData {
        true if why.to_string().contains("UnsupportedCertVersion") => refused(
            &"the server's certificate is of version 1, and so has no subjectAltName. Issue it again with one",
        ),
        true => refused(&why),
        false => broken(why),
    })
}

/// How much a reading asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    Usual,
    WithRetention,
    /// Also the configuration files.
    Whole,
}

/// One session. Drop it after a timeout, or if a call was cancelled.
pub(crate) struct Connection {
    client: Client,
    /// Its source port.
    port: u16,
    /// Reads and writes the socket. Dropping the set closes that.
    task: JoinSet<()>,
    has_warned: Arc<AtomicBool>,
    within: Duration,
    /// Set by the first reading. A session never outlives its server's process.
    prepared: Option<(Arc<Server>, tokio_postgres::Statement)>,
    /// The history that was read last. It changes only with its timeline, or by a restart.
    history: Option<History>,
}

/// The answer to [`sql::wal_end`].
#[derive(Deserialize)]
struct ListedEnd {
    timeline: u32,
    received: Option<Lsn>,
    replayed: Lsn,
    timeline_after: u32,
    newest_history: Option<u32>,
}

/// The answer to [`sql::retention`], which has the names of files without their timelines.
#[derive(Deserialize)]
struct ListedRetention {
    oldest: String,
    timelines: std::collections::BTreeSet<u32>,
    unarchived: Option<String>,
    archiver_fails_at: Option<String>,
    checkpoint: Lsn,
    checkpoint_timeline: u32,
}

fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Error> {
    serde_json::from_str(json)
        .map_err(|why| unusable(format!("the server's answer cannot be read ({why})")))
}

impl Connection {
    pub(crate) fn is_open(&self) -> bool {
        !self.client.is_closed()
    }

    pub(crate) fn answering_within(self, within: Duration) -> Self {
        Self { within, ..self }
    }

    /// Waits until the server has ended the session.
    pub(crate) async fn ended(&mut self) {
        self.task.join_next().await;
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, query: &Query) -> Result<T, Error> {
        let asking = async { Ok(self.client.simple_query(query.text()).await?) };
        let answer = within(self.within, asking).await?;
        let value = answer.iter().find_map(|message| {
            let SimpleQueryMessage::Row(row) = message else {
                return None;
            };
            row.try_get(0).ok().flatten()
        });
        parse(value.unwrap_or("null"))
    }

    pub(crate) async fn change(
        &self,
        statement: &Statement,
        access: &WriteAccess,
    ) -> Result<(), Error> {
        within(STATEMENT_WITHIN, self.change_patiently(statement, access)).await
    }

    /// As [`Self::change`], without a time limit.
    pub(crate) async fn change_patiently(
        &self,
        statement: &Statement,
        _: &WriteAccess,
    ) -> Result<(), Error> {
        Ok(self.client.batch_execute(statement.text()).await?)
    }

    /// Commits, and returns whether the standbys have that commit. It has no time limit.
    pub(crate) async fn test_write(&self) -> Result<bool, Error> {
        self.commit(sql::TEST_WRITE).await
    }

    /// The same, for a proxy whose connections come from these ports.
    pub(crate) async fn barrier(&self, clients: PortSet) -> Result<bool, Error> {
        let own = self.port;
        self.commit(&protection::barrier(ShownPorts { own, clients }))
            .await
    }

    async fn commit(&self, statement: &str) -> Result<bool, Error> {
        self.has_warned.store(false, Ordering::SeqCst);
        self.client.batch_execute(statement).await?;
        // A commit whose wait is cancelled succeeds, with nothing but a warning.
        Ok(!self.has_warned.load(Ordering::SeqCst))
    }

    /// Reads a part of a file in the data directory.
    pub(crate) async fn read_file(
        &self,
        path: &str,
        offset: u64,
        length: u64,
    ) -> Result<Vec<u8>, Error> {
        let (offset, length) = (offset.cast_signed(), length.cast_signed());
        within(STATEMENT_WITHIN, async {
            let row = self
                .client
                .query_one(sql::READ_FILE, &[&path, &offset, &length])
                .await?;
            Ok(row.try_get(0)?)
        })
        .await
    }

    pub(crate) async fn snapshot(&mut self, depth: Depth) -> Result<Snapshot, Error> {
        let (server, statement) = match self.prepared.clone() {
            Some(prepared) => prepared,
            None => {
                let (server, status) = (sql::server(), sql::status());
                let preparing = within(self.within, async {
                    Ok(self.client.prepare(status.text()).await?)
                });
                let (server, statement) = tokio::try_join!(self.ask(&server), preparing)?;
                self.prepared.insert((Arc::new(server), statement)).clone()
            }
        };
        // A promotion may end, or a standby change its timeline, between two parts of a reading.
        // The next reading does not meet the same event.
        let (status, wal) = match self.read_once(&server, &statement).await {
            Ok(Some(read)) => read,
            Ok(None) | Err(Error::Statement { .. }) => {
                let again = self.read_once(&server, &statement).await?;
                again
                    .ok_or_else(|| unusable("the server keeps changing its timeline".to_owned()))?
            }
            Err(error) => return Err(error),
        };
        let retention = match depth {
            Depth::Usual => None,
            Depth::WithRetention | Depth::Whole => Some(self.retention(&server).await?),
        };
        let files = match depth {
            Depth::Usual | Depth::WithRetention => None,
            Depth::Whole => Some(self.config_files().await?),
        };
        Ok(Snapshot {
            server,
            status,
            wal,
            retention,
            files,
        })
    }

    /// None if the parts do not fit together.
    async fn read_once(
        &mut self,
        server: &Server,
        statement: &tokio_postgres::Statement,
    ) -> Result<Option<(Status, WalEnd)>, Error> {
        let asking = async { Ok(self.client.query_one(statement, &[]).await?) };
        let status: Status = parse(within(self.within, asking).await?.try_get(0)?)?;
        let streaming = status
            .receiver
            .as_ref()
            .filter(|receiver| receiver.is_streaming);
        let streaming = streaming.and_then(|receiver| receiver.timeline.zip(receiver.flushed));
        let at = |timeline, received| ListedEnd {
            timeline,
            received,
            replayed: status.lsn,
            timeline_after: timeline,
            newest_history: None,
        };
        let end = match (status.in_recovery, status.timeline, streaming) {
            (false, Some(timeline), _) => at(timeline, None),
            (true, None, Some((timeline, flushed))) => at(timeline, Some(flushed)),
            (true, None, None) => self.ask(&sql::wal_end()).await?,
            (true, Some(_), _) | (false, None, _) => return Ok(None),
        };
        if end.timeline != end.timeline_after {
            return Ok(None);
        }
        let announced = match end.newest_history.filter(|newest| *newest > end.timeline) {
            Some(newest) => Some(self.read_history(server, newest).await?),
            None => None,
        };
        let history = match self
            .history
            .take()
            .filter(|known| known.timeline() == end.timeline)
        {
            Some(known) => known,
            None => self.read_history(server, end.timeline).await?,
        };
        self.history = Some(history.clone());
        let wal = WalEnd {
            history,
            announced,
            received: end.received,
            replayed: end.replayed,
        };
        Ok(Some((status, wal)))
    }

    async fn read_history(&self, server: &Server, timeline: u32) -> Result<History, Error> {
        let text: String = self.ask(&sql::history(timeline)).await?;
        History::parse(&server.system, timeline, &text).ok_or_else(|| {
            unusable(format!(
                "the history file of timeline {timeline} is damaged"
            ))
        })
    }

    async fn config_files(&self) -> Result<ConfigFiles, Error> {
        let mut files: ConfigFiles = self.ask(&sql::config_files()).await?;
        // That question fails if the server cannot open the file.
        let of_admissions = match self.ask(&sql::files::admission_error()).await {
            Err(
                Error::Statement { message, .. }
                | Error::Connection(ConnectionError::Denied(Denial::Rights(message))),
            ) => Some(message),
            answer => answer?,
        };
        files.error = files.error.or(of_admissions);
        Ok(files)
    }

    async fn retention(&self, server: &Server) -> Result<Retention, Error> {
        let listed: ListedRetention = self.ask(&sql::retention()).await?;
        let start = |digits: &str| {
            let start = server.segment_size.start_of_file(digits);
            start.ok_or_else(|| unusable(format!("{digits} is not the number of a WAL segment")))
        };
        Ok(Retention {
            oldest: start(&listed.oldest)?,
            timelines: listed.timelines,
            unarchived: listed.unarchived.as_deref().map(start).transpose()?,
            archiver_fails_at: listed.archiver_fails_at,
            checkpoint: listed.checkpoint,
            checkpoint_timeline: listed.checkpoint_timeline,
        })
    }
}
