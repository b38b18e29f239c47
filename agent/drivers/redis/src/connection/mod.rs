//! Connections to instances: plain or TLS, for commands or raw.

pub(crate) mod answer;
pub(crate) mod connections;
pub(crate) mod resp;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Pipeline, RedisConnectionInfo};
use tenure_agent::driver::net::{Address, ConnectionError, Denial, PortOwner};
use tenure_agent::driver::settings::{Tls, days_left};
use tenure_client::store::WriteAccess;
use tenure_core::values::Endpoint;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite,
    AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::{self, pki_types::ServerName};

use crate::commands::{self, Change, Query, Signal, Words};
use crate::settings::{Login, Renamed, Settings};
use answer::{Replies, TOO_MANY};

/// Far more than the answers to any signal.
const RECEIVED_BYTES_MAX: usize = 4 << 20;

/// A stream of bytes in both directions, with or without TLS.
trait Wire: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Wire for T {}

/// The commands under the names by which Redis knows them.
fn pipeline(commands: &[Words], renamed: &Renamed) -> Pipeline {
    let mut pipe = Pipeline::new();
    for (name, arguments) in commands.iter().filter_map(|command| command.split_first()) {
        pipe.cmd(renamed.name(name)).arg(arguments);
    }
    pipe
}

/// How to connect to an instance.
#[derive(Debug, Clone)]
pub(crate) struct Connector {
    pub(crate) endpoint: Endpoint,
    place: Address,
    login: Arc<Login>,
    tls: Option<Tls>,
    owner: Option<PortOwner>,
    renamed: Arc<Renamed>,
    pub(crate) within: Duration,
}

impl Connector {
    pub(crate) fn new(settings: &Settings) -> Self {
        let login = Arc::new(settings.login.clone());
        let within = settings.process.connect_within;
        let plain = Self::at(&settings.endpoint, login, settings.tls.clone(), within);
        Self {
            owner: Some(settings.owner.clone()),
            ..plain.knowing(&settings.renamed)
        }
    }

    pub(crate) fn knowing(self, renamed: &Renamed) -> Self {
        let renamed = Arc::new(renamed.clone());
        Self { renamed, ..self }
    }

    pub(crate) fn at(
        endpoint: &Endpoint,
        login: Arc<Login>,
        tls: Option<Tls>,
        within: Duration,
    ) -> Self {
        Self {
            endpoint: endpoint.clone(),
            place: Address::of(endpoint),
            login,
            tls,
            owner: None,
            renamed: Arc::default(),
            within,
        }
    }

    /// The same settings for another instance of the service.
    pub(crate) fn to(&self, endpoint: &Endpoint) -> Self {
        Self {
            endpoint: endpoint.clone(),
            place: Address::of(endpoint),
            ..self.clone()
        }
    }

    pub(crate) fn port(&self) -> u16 {
        self.place.port
    }

    /// Opens a TCP connection, and sends nothing on it.
    pub(crate) async fn tcp(&self) -> Result<TcpStream, ConnectionError> {
        self.place.connect(Instant::now() + self.within).await
    }

    async fn tcp_for_login(&self, until: Instant) -> Result<TcpStream, ConnectionError> {
        if let Some(owner) = &self.owner {
            owner.check(&self.endpoint, until).await?;
        }
        self.place.connect(until).await
    }

    /// Opens a connection, with TLS if that is set, and sends no command on it.
    pub(crate) async fn open_raw(&self) -> Result<RawConnection, ConnectionError> {
        let until = Instant::now() + self.within;
        let stream = self.tcp_for_login(until).await?;
        Ok(RawConnection {
            port: stream.local_addr().map_or(0, |address| address.port()),
            received: Vec::new(),
            wire: BufReader::new(self.secured(stream, until).await?),
            renamed: self.renamed.clone(),
        })
    }

    async fn secured(
        &self,
        stream: TcpStream,
        until: Instant,
    ) -> Result<Box<dyn Wire>, ConnectionError> {
        let Some(tls) = &self.tls else {
            return Ok(Box::new(stream));
        };
        Ok(Box::new(self.handshake(tls, stream, until).await?))
    }

    /// The days until the certificate that the instance shows now expires. None without TLS.
    pub(crate) async fn certificate_days(&self) -> Result<Option<i64>, ConnectionError> {
        let Some(tls) = &self.tls else {
            return Ok(None);
        };
        let until = Instant::now() + self.within;
        let stream = self.handshake(tls, self.tcp().await?, until).await?;
        let chain = stream.get_ref().1.peer_certificates();
        Ok(chain.and_then(<[_]>::first).and_then(days_left))
    }

    async fn handshake(
        &self,
        tls: &Tls,
        stream: TcpStream,
        until: Instant,
    ) -> Result<TlsStream<TcpStream>, ConnectionError> {
        let name = match &tls.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(self.place.host.clone())
                .map_err(|error| ConnectionError::Unreachable(error.to_string()))?,
        };
        match timeout_at(until, tls.connector().connect(name, stream)).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => {
                // A TLS error is an answer of the instance. Any other error means that the
                // connection broke.
                let refused = error.get_ref().is_some_and(|why| why.is::<rustls::Error>());
                let why = format!("TLS: {error}");
                if refused {
                    return Err(ConnectionError::Denied(Denial::Login(why)));
                }
                Err(ConnectionError::Unreachable(why))
            }
            Err(_) => Err(ConnectionError::Timeout(self.within)),
        }
    }

    /// Opens a connection for commands and logs in. If Redis refuses the login, the password may
    /// have changed. So the agent reads the password's file again, and tries once more if it
    /// differs.
    pub(crate) async fn open(&self) -> Result<Connection, ConnectionError> {
        match self.logged_in().await {
            Err(ConnectionError::Denied(Denial::Login(_))) if self.has_new_login() => {
                self.logged_in().await
            }
            answered => answered,
        }
    }

    /// Reads the files of the password and the certificates again. True if one has changed.
    fn has_new_login(&self) -> bool {
        let password = self.login.has_changed();
        self.tls.as_ref().is_some_and(Tls::has_changed) || password
    }

    /// Finds out why a connection failed. With too many clients, Redis closes a new connection at
    /// once. That looks like a broken connection or a refused login.
    pub(crate) async fn explained(&self, error: ConnectionError) -> ConnectionError {
        if !matches!(
            error,
            ConnectionError::Unreachable(_) | ConnectionError::Denied(Denial::Login(_))
        ) {
            return error;
        }
        let mut stream = match self.tcp().await {
            Ok(stream) => stream,
            Err(ConnectionError::Refused) => return ConnectionError::Refused,
            Err(_) => return error,
        };
        let mut said = [0; 256];
        match timeout(self.within / 4, stream.read(&mut said)).await {
            Ok(Ok(count)) if count > 0 => {
                let said = String::from_utf8_lossy(&said[..count]);
                if said.contains(TOO_MANY) {
                    return ConnectionError::Denied(Denial::Full(said.trim_end().to_owned()));
                }
                if said.starts_with("-DENIED ") {
                    let first = said
                        .trim_start_matches('-')
                        .split(". ")
                        .next()
                        .unwrap_or_default();
                    return ConnectionError::Denied(Denial::Login(first.to_owned()));
                }
                error
            }
            // Without TLS, Redis sends a reason before it closes. A close without a reason comes
            // from a proxy whose Redis is gone.
            Ok(Ok(_) | Err(_)) if self.tls.is_none() => error,
            Ok(Ok(_) | Err(_)) => {
                let why = "Redis closes new connections at once, as it does when maxclients is reached. Close unused \
                     clients, or raise maxclients";
                ConnectionError::Denied(Denial::Full(why.to_owned()))
            }
            Err(_) => error,
        }
    }

    async fn logged_in(&self) -> Result<Connection, ConnectionError> {
        let until = Instant::now() + self.within;
        let stream = self.tcp_for_login(until).await?;
        let wire = self.secured(stream, until).await?;
        let mut info = RedisConnectionInfo::default().set_skip_set_lib_name();
        if let Some(username) = &self.login.username {
            info = info.set_username(username);
        }
        if let Some(password) = self.login.secret() {
            info = info.set_password(password);
        }
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let opening = MultiplexedConnection::new_with_config(&info, wire, config);
        match timeout_at(until, opening).await {
            Ok(Ok((connection, driving))) => Ok(Connection {
                connection,
                driving: tokio::spawn(driving),
                renamed: self.renamed.clone(),
            }),
            Ok(Err(error)) => {
                let why = error.to_string();
                let broke = error.is_io_error() || error.is_connection_dropped();
                // A server that refuses the agent's certificate says so only now.
                if broke && !why.contains("fatal alert") {
                    Err(ConnectionError::Unreachable(why))
                } else if why.contains(TOO_MANY) {
                    Err(ConnectionError::Denied(Denial::Full(why)))
                } else {
                    Err(ConnectionError::Denied(Denial::Login(why)))
                }
            }
            Err(_) => Err(ConnectionError::Timeout(self.within)),
        }
    }

    /// The command that logs in on a raw connection. None if there is no password.
    pub(crate) fn auth(&self) -> Option<Query> {
        Some(commands::auth(
            self.login.username.as_deref(),
            &self.login.secret()?,
        ))
    }

    /// Reads on a new connection, and closes it.
    pub(crate) async fn query_once(
        &self,
        query: &Query,
        within: Duration,
    ) -> Result<Replies, ConnectionError> {
        self.send(&mut None, query.commands(), within).await
    }

    /// Opens a raw connection and logs in. After a refusal, the next attempt uses the files as they
    /// are then.
    pub(crate) async fn open_raw_logged_in(&self) -> Result<RawConnection, ConnectionError> {
        let opening = async {
            let mut connection = self.open_raw().await?;
            let answers = connection
                .signal(&self.auth().unwrap_or_default().into())
                .await?;
            match answers.refusal(0) {
                Some(refusal) => Err(ConnectionError::Denied(Denial::Login(refusal.to_string()))),
                None => Ok(connection),
            }
        };
        opening.await.inspect_err(|_| {
            self.has_new_login();
        })
    }

    /// Sends commands on the open connection in `warm`. Connects first if there is none, or if it
    /// turns out to be closed. After an answer, the open connection is in `warm` again. The
    /// commands may be sent twice, so they must be safe to repeat.
    async fn send(
        &self,
        warm: &mut Option<Connection>,
        commands: &[Words],
        within: Duration,
    ) -> Result<Replies, ConnectionError> {
        if let Some(mut conn) = warm.take().filter(|conn| !conn.is_closed()) {
            match conn.send(commands, within).await {
                Ok(answers) => {
                    *warm = Some(conn);
                    return Ok(answers);
                }
                Err(ConnectionError::Timeout(within)) => {
                    return Err(ConnectionError::Timeout(within));
                }
                Err(
                    ConnectionError::Refused
                    | ConnectionError::Unreachable(_)
                    | ConnectionError::Denied(_)
                    | ConnectionError::Server { .. },
                ) => {}
            }
        }
        let mut conn = self.open().await?;
        let answers = conn.send(commands, within).await?;
        *warm = Some(conn);
        Ok(answers)
    }
}

/// A connection for commands, used by one caller at a time. A caller that stops waiting for an
/// answer must drop the connection, unless it has only read. Otherwise its commands could take
/// effect at any later time.
#[derive(Debug)]
pub(crate) struct Connection {
    connection: MultiplexedConnection,
    driving: JoinHandle<()>,
    renamed: Arc<Renamed>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driving.abort();
    }
}

impl Connection {
    /// Whether the connection is known to be closed.
    pub(crate) fn is_closed(&self) -> bool {
        self.driving.is_finished()
    }

    pub(crate) async fn query(
        &mut self,
        query: &Query,
        within: Duration,
    ) -> Result<Replies, ConnectionError> {
        self.send(query.commands(), within).await
    }

    pub(crate) async fn execute(
        &mut self,
        change: &Change,
        within: Duration,
        _: &WriteAccess,
    ) -> Result<Replies, ConnectionError> {
        self.send(change.commands(), within).await
    }

    pub(crate) async fn signal(
        &mut self,
        signal: &Signal,
        within: Duration,
    ) -> Result<Replies, ConnectionError> {
        self.send(signal.commands(), within).await
    }

    /// Sends commands together, and returns all answers. An error of one command is among the
    /// answers.
    async fn send(
        &mut self,
        commands: &[Words],
        within: Duration,
    ) -> Result<Replies, ConnectionError> {
        let pipe = pipeline(commands, &self.renamed);
        let asking = self.connection.send_packed_commands(&pipe, 0, pipe.len());
        match timeout(within, asking).await {
            Ok(Ok(values)) => Ok(Replies::new(commands, values)),
            Ok(Err(error)) => Err(ConnectionError::Unreachable(error.to_string())),
            Err(_) => Err(ConnectionError::Timeout(within)),
        }
    }
}

/// A connection whose caller reads the bytes that arrive, such as a replication stream.
pub(crate) struct RawConnection {
    wire: BufReader<Box<dyn Wire>>,
    renamed: Arc<Renamed>,
    /// The source port.
    pub(crate) port: u16,
    received: Vec<u8>,
}

/// A signal that is encoded once and sent often.
pub(crate) struct Packed {
    bytes: Vec<u8>,
    commands: usize,
}

impl RawConnection {
    pub(crate) fn pack(&self, signal: &Signal) -> Packed {
        Packed {
            bytes: pipeline(signal.commands(), &self.renamed).get_packed_pipeline(),
            commands: signal.commands().len(),
        }
    }

    /// Sends a signal, and returns its answers as they arrived. It has no time limit.
    pub(crate) async fn exchange(&mut self, signal: &Packed) -> io::Result<&[u8]> {
        self.wire.write_all(&signal.bytes).await?;
        self.wire.flush().await?;
        self.receive(signal.commands).await
    }

    /// Waits for this many frames.
    pub(crate) async fn receive(&mut self, mut frames: usize) -> io::Result<&[u8]> {
        self.received.clear();
        let mut scanner = resp::Scanner::default();
        while frames > 0 {
            let bytes = self.wire.fill_buf().await?;
            if bytes.is_empty() || self.received.len() > RECEIVED_BYTES_MAX {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let count = scanner.advance(bytes).map_err(io::Error::other)?;
            self.received.extend_from_slice(&bytes[..count]);
            self.wire.consume(count);
            frames -= usize::from(scanner.is_between_frames());
        }
        Ok(&self.received)
    }

    /// As [`Self::exchange`], with parsed answers.
    pub(crate) async fn signal(&mut self, signal: &Signal) -> Result<Replies, ConnectionError> {
        let broken = |why: &dyn std::fmt::Display| ConnectionError::Unreachable(why.to_string());
        let mut bytes = self
            .exchange(&self.pack(signal))
            .await
            .map_err(|why| broken(&why))?;
        let values =
            std::iter::from_fn(|| resp::take_frame(&mut bytes)).map(redis::parse_redis_value);
        let values = values
            .collect::<Result<_, _>>()
            .map_err(|why| broken(&why))?;
        Ok(Replies::new(signal.commands(), values))
    }

    pub(crate) async fn query(&mut self, query: &Query) -> io::Result<()> {
        self.send(query.commands()).await
    }

    pub(crate) async fn execute(&mut self, change: &Change, _: &WriteAccess) -> io::Result<()> {
        self.send(change.commands()).await
    }

    async fn send(&mut self, commands: &[Words]) -> io::Result<()> {
        let bytes = pipeline(commands, &self.renamed).get_packed_pipeline();
        self.wire.write_all(&bytes).await?;
        self.wire.flush().await
    }

    pub(crate) fn reader(&mut self) -> &mut (impl AsyncBufRead + Unpin + Send + use<>) {
        &mut self.wire
    }
}
