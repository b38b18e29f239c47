//! What a store supplies so that a proxy can hold its answers until replicas have them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use serde::Deserialize;
use tenure_core::values::Endpoint;

use super::net::{ConnectionError, Denial};
use super::settings::{StoreLogin, Tls, TlsSettings, read_secret, typed};
use super::{DriverFuture, LentLogin, Opaque, PrimaryId, Sessions, SettingsError};

/// Proves that replicas have all that one primary has done so far.
///
/// The first confirmed barrier binds this value to the data of one process. A restart ends that
/// bond, and so does a time as another instance's replica.
pub trait Barrier: Send {
    /// Sends one barrier, and returns within a bounded time. `Ok` proves two things of as many of
    /// the `instances` as the primary demands. They have everything that the primary had answered
    /// before this call. And they still followed it after this call began.
    ///
    /// Promise 3: that number must come from the primary, after this call began. A proxy that is
    /// cut off from the servers would otherwise go on with a lower number than a failover counts
    /// on.
    ///
    /// # Errors
    /// [`Unconfirmed`] says whether a retry can help. A retry is always safe.
    fn confirm<'a>(
        &'a mut self,
        instances: &'a [Endpoint],
    ) -> DriverFuture<'a, Result<(), Unconfirmed>>;

    /// The process of the confirmed barriers.
    fn primary(&self) -> PrimaryId {
        PrimaryId::default()
    }

    /// Returns when the primary's agent announces a pause, in which no barrier can be confirmed.
    /// The agent delays the pause for a bounded time, until the returned value is dropped. Never
    /// returns if the store has no such pause.
    fn pause_announced(&mut self) -> DriverFuture<'_, Box<dyn Announcement>> {
        Box::pin(std::future::pending())
    }

    /// Says whether a pause has been announced. Only then must a barrier wait in that pause, as a
    /// write does. The proxy would otherwise take it for a sign that the switchover is cancelled.
    fn expect_pause(&mut self, _is_announced: bool) {}

    /// Asks the primary to answer the blocked requests on the connections from these addresses now.
    /// It may fail or take long. Only an answer on the connection itself proves anything.
    fn recall(&mut self, _connections: BTreeSet<SocketAddr>) -> DriverFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Shows the primary's agent, from the next barrier on, which connections are the proxy's.
    fn show_ports(&mut self, _ports: PortSet) {}

    /// The function that makes a [`Session`](super::Session) for each client.
    fn sessions(&self) -> Sessions {
        Box::new(|| Box::new(Opaque::default()))
    }
}

/// A pause that waits for this proxy.
pub trait Announcement: Send {
    /// Says that this proxy forwards no more requests, and returns once no other proxy does. Until
    /// then another proxy's write can still wake a blocked client of this one. It may never return.
    fn all_have_stopped(&mut self) -> DriverFuture<'_, ()>;
}

/// Why a [`Barrier`] proves nothing. Each text says what is in the way.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unconfirmed {
    /// The instance acts as a primary, but too few replicas have caught up.
    #[error("{0}")]
    Lagging(String),
    /// The instance does not answer, or is busy with a long command.
    #[error("{0}")]
    Silent(String),
    /// The instance does not act as a primary now, or refuses the barrier.
    #[error("{0}")]
    Refused(String),
    /// The instance does not let the barrier's account log in.
    #[error("{0}")]
    LoginDenied(String),
    /// What the primary has answered may be lost, so no retry can help.
    #[error("the primary was restarted or replaced")]
    Ended,
}

impl From<ConnectionError> for Unconfirmed {
    fn from(error: ConnectionError) -> Self {
        let refusal = format!("the primary refuses the proxy's barrier ({error})");
        if let ConnectionError::Denied(Denial::Login(_) | Denial::Rights(_)) = error {
            return Self::LoginDenied(refusal);
        }
        match error.is_answer() {
            true => Self::Refused(refusal),
            false => Self::Silent(format!(
                "the primary does not answer the proxy's barrier ({error})"
            )),
        }
    }
}

/// The source ports of a proxy's connections, as a Bloom filter with one hash function. It is small
/// enough for the name of a connection. A port that it does not contain is certainly not the
/// proxy's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PortSet([u128; 2]);

impl PortSet {
    /// A port sets the bit of its remainder by this. It is a prime, because Linux prefers even
    /// ports.
    pub const BITS: u16 = 251;

    /// Adds a port.
    pub fn insert(&mut self, port: u16) {
        let bit = usize::from(port % Self::BITS);
        self.0[bit / 128] |= 1 << (bit % 128);
    }

    /// Whether the port may have been added.
    #[must_use]
    pub fn may_contain(self, port: u16) -> bool {
        let mut with = self;
        with.insert(port);
        with == self
    }

    fn parse(text: &str) -> Option<Self> {
        let (low, high) = text.split_once('.')?;
        let half = |digits| u128::from_str_radix(digits, 16).ok();
        Some(Self([half(low)?, half(high)?]))
    }
}

impl std::fmt::Display for PortSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:x}.{:x}", self.0[0], self.0[1])
    }
}

/// What a barrier's connection shows the primary's agent of its proxy's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShownPorts {
    /// The source port of the barrier's connection.
    pub own: u16,
    /// Those of the clients' connections.
    pub clients: PortSet,
}

impl ShownPorts {
    /// Reads the text that `to_string` makes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (own, clients) = text.split_once(':')?;
        Some(Self {
            own: own.parse().ok()?,
            clients: PortSet::parse(clients)?,
        })
    }

    /// Whether a connection from the proxy's machine may be the proxy's. Both ports are as the
    /// store sees them. If the barrier's is not its own, something in between translates them all.
    #[must_use]
    pub fn may_cover(self, barrier_port: u16, client_port: u16) -> bool {
        barrier_port != self.own || self.clients.may_contain(client_port)
    }
}

impl std::fmt::Display for ShownPorts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.own, self.clients)
    }
}

/// Makes a [`Barrier`] for the primary at an endpoint. It connects to nothing yet.
pub type Barriers = Arc<dyn Fn(&Endpoint) -> Box<dyn Barrier> + Send + Sync>;

/// Whether the proxies of a kind of store are durable.
#[derive(Debug, Clone, Copy)]
pub enum ProxyBarriers {
    /// The store answers a write only when its replicas have it, or it has no replicas.
    None,
    /// A failover can lose any write without them. A proxy may use the login of its node's agent.
    Usual(MakeBarriers),
    /// Only some instances need them. The agent of such an instance lends the proxies a login.
    Lent(MakeBarriers),
    /// The same, but a service can also ask for them with `durable_proxies`. A proxy then needs a
    /// login of its own.
    Optional(MakeBarriers),
}

impl ProxyBarriers {
    /// The function that makes the barriers, if the store has any.
    #[must_use]
    pub fn maker(self) -> Option<MakeBarriers> {
        match self {
            Self::None => None,
            Self::Usual(make) | Self::Lent(make) | Self::Optional(make) => Some(make),
        }
    }

    /// Whether a proxy is durable unless its operator says otherwise.
    #[must_use]
    pub fn are_usual(self) -> bool {
        matches!(self, Self::Usual(_))
    }
}

/// Checks a proxy's table `settings`, and makes its barriers.
pub type MakeBarriers = fn(toml::Table) -> Result<Barriers, SettingsError>;

/// Makes the barriers of one driver for one proxy.
pub(crate) struct BarrierSource {
    make: MakeBarriers,
    settings: toml::Table,
    /// Those with the proxy's own login. All its connections share what they remember.
    own: OnceLock<Barriers>,
}

impl BarrierSource {
    pub(crate) fn new(make: MakeBarriers, settings: toml::Table) -> Self {
        let own = OnceLock::new();
        Self {
            make,
            settings,
            own,
        }
    }

    #[cfg(test)]
    pub(crate) fn of(barriers: Barriers) -> Self {
        Self {
            own: barriers.into(),
            ..Self::new(|_| unreachable!("no login is lent"), toml::Table::new())
        }
    }

    /// The barriers with a login that an agent has lent, or else with the proxy's own.
    pub(crate) fn with(&self, lent: Option<&LentLogin>) -> Result<Barriers, SettingsError> {
        let mut settings = self.settings.clone();
        match (lent, self.own.get()) {
            (None, Some(own)) => Ok(own.clone()),
            (None, None) => (self.make)(settings).map(|made| self.own.get_or_init(|| made).clone()),
            (Some(login), _) => {
                settings.remove("password_file");
                settings.insert("username".to_owned(), login.username.clone().into());
                settings.insert("password".to_owned(), login.password.clone().into());
                (self.make)(settings)
            }
        }
    }
}

/// The table `proxies.settings`, for a barrier that needs only a login. Every driver with barriers
/// reads the same table, and that of Redis refuses the unknown keys.
#[derive(Deserialize)]
pub struct BarrierSettings {
    username: Option<String>,
    password: Option<String>,
    password_file: Option<PathBuf>,
    tls: Option<TlsSettings>,
}

impl BarrierSettings {
    /// The login and the TLS of a table. `usual_user` stands in for a missing `username`.
    ///
    /// # Errors
    /// [`SettingsError`] names the key, the value and the right form.
    pub fn read(
        table: toml::Table,
        usual_user: &str,
    ) -> Result<(StoreLogin<String>, Option<Tls>), SettingsError> {
        let raw: Self = typed(table)?;
        let login = StoreLogin {
            username: raw.username.unwrap_or(usual_user.to_owned()),
            password: read_secret("password", raw.password, raw.password_file.as_ref())?,
        };
        Ok((login, raw.tls.map(Tls::load).transpose()?))
    }
}
