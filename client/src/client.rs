//! The client: a handle that is cheap to clone.

use crate::servers::Server;
use crate::shared::Shared;
use crate::{Error, Options, ServerAddress};
use futures_util::{StreamExt, stream::FuturesUnordered};
use std::sync::Arc;
use tenure_core::values::Endpoint;

/// A client of one cluster. All clones share their connections and their state.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("servers", &self.servers())
            .finish_non_exhaustive()
    }
}

impl Client {
    /// The address that is tried if nothing names a cluster: a server on this machine, without TLS.
    pub const LOCAL_SERVER: &str = "127.0.0.1:7400";

    /// Connects with the default options to the cluster that the environment names.
    /// `TENURE_CREDENTIALS` is the path of a credentials file, which names its servers.
    /// `TENURE_SERVERS` is `HOST:PORT,..`. Without both, it tries [`Client::LOCAL_SERVER`].
    ///
    /// # Errors
    /// As for [`Client::connect`]. [`Error::Invalid`] also when the credentials file cannot be
    /// used.
    pub async fn from_env() -> Result<Self, Error> {
        let options = Options::default();
        #[cfg(feature = "tls")]
        let options = options.with_credentials(crate::Credentials::from_env()?);
        let has_credentials = std::env::var_os("TENURE_CREDENTIALS").is_some();
        if has_credentials && !cfg!(feature = "tls") {
            return Err(Error::Invalid(
                "TENURE_CREDENTIALS is set, but TLS is not built in. Build tenure-client with its \
                 feature `tls`"
                    .to_owned(),
            ));
        }
        let servers = match std::env::var("TENURE_SERVERS") {
            Ok(named) => named.split(',').map(str::to_owned).collect(),
            Err(_) if has_credentials => Vec::new(),
            Err(_) => vec![Self::LOCAL_SERVER.to_owned()],
        };
        Self::connect(servers, options).await
    }

    /// Connects to a cluster. `endpoints` (`HOST:PORT`) names one or more of its servers; the
    /// client learns the others from them. Name several, so that the program can start while one
    /// server is down. Without any, the client takes those of its credentials file.
    ///
    /// # Errors
    /// [`Error::Invalid`] when there is no endpoint, or when an endpoint or an option is invalid.
    /// [`Error::Unreachable`] when no server answers within the deadline; a retry is safe.
    pub async fn connect(
        endpoints: impl IntoIterator<Item = String>,
        options: Options,
    ) -> Result<Self, Error> {
        let client = Self::new(endpoints, options)?;
        reach(&client.shared).await?;
        Ok(client)
    }

    /// Creates a client without contacting the servers at `endpoints` (`HOST:PORT`). Use it in a
    /// program that must start even if no server answers. Call it within a Tokio runtime.
    ///
    /// # Errors
    /// [`Error::Invalid`] when there is no endpoint, or when an endpoint or an option is invalid.
    pub fn new(
        endpoints: impl IntoIterator<Item = String>,
        options: Options,
    ) -> Result<Self, Error> {
        options.check()?;
        let parsed: Result<Vec<Endpoint>, Error> = endpoints.into_iter().map(parse).collect();
        let parsed = parsed?;
        #[cfg(feature = "tls")]
        let parsed = options
            .credentials
            .as_ref()
            .filter(|_| parsed.is_empty())
            .map_or(parsed, crate::Credentials::servers);
        if parsed.is_empty() {
            return Err(Error::Invalid(
                "no server address was given. Specify at least one, as HOST:PORT".to_owned(),
            ));
        }
        let shared = Arc::new(Shared::new(&parsed, options)?);
        Ok(Self { shared })
    }

    /// A client of the same cluster whose connections belong to the present runtime.
    #[doc(hidden)]
    pub fn with_own_connections(&self) -> Result<Self, Error> {
        let servers = self.shared.servers.all();
        Self::new(
            servers.iter().map(|server| server.api().to_owned()),
            self.shared.options.clone(),
        )
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// The identity of this client. None in an open cluster.
    #[must_use]
    #[cfg(feature = "tls")]
    pub fn credentials(&self) -> Option<&crate::Credentials> {
        self.shared.options.credentials.as_ref()
    }

    /// The servers that this client knows. Servers whose id is still unknown are left out.
    #[must_use]
    pub fn servers(&self) -> Vec<ServerAddress> {
        let all = self.shared.servers.all();
        let address = |server: &Arc<Server>| {
            server.id().map(|id| ServerAddress {
                id,
                api: server.api().to_owned(),
            })
        };
        all.iter().filter_map(address).collect()
    }

    /// The last known leader. None until a call has needed the leader.
    #[must_use]
    pub fn leader(&self) -> Option<ServerAddress> {
        let leader = self.shared.servers.leader()?;
        Some(ServerAddress {
            id: leader.id()?,
            api: leader.api().to_owned(),
        })
    }

    /// Whether a leader answers the heartbeats that a node sends with this client.
    #[must_use]
    pub fn hears_leader(&self) -> bool {
        let (_, allegiance) = *self.shared.heartbeat.lock();
        allegiance.contact == tenure_core::recovery::LeaderContact::Present
    }

    /// Removes the registration of this client and its clones from the cluster. Call it after the
    /// last change. Otherwise the cluster drops the registration only when it has too many
    /// registrations.
    ///
    /// # Errors
    /// As for any change. A retry is not needed.
    pub async fn close(self) -> Result<(), Error> {
        self.admin().close().await
    }
}

fn parse(text: String) -> Result<Endpoint, Error> {
    let bare = text.strip_prefix("http://").unwrap_or(&text);
    let bare = bare.strip_suffix('/').unwrap_or(bare);
    Endpoint::new(bare)
        .map_err(|why| Error::Invalid(format!("a server address is invalid ({why})")))
}

/// How often a single address is tried. A balancer may send the first connections to servers that
/// are down, and two of five may be.
const TRIES_AT_BALANCER: usize = 3;

async fn reach(shared: &Arc<Shared>) -> Result<(), Error> {
    let may_be_balancer = shared.options.relay && shared.servers.count() == 1;
    for _ in (1..TRIES_AT_BALANCER).filter(|_| may_be_balancer) {
        if reach_once(shared).await.is_ok() {
            return Ok(());
        }
    }
    reach_once(shared).await
}

/// Succeeds as soon as one server gives any answer. Even without a leader, the cluster can still be
/// read.
async fn reach_once(shared: &Arc<Shared>) -> Result<(), Error> {
    let all = shared.servers.all();
    let ask = |server: &Arc<Server>| {
        let (shared, server) = (shared.clone(), server.clone());
        async move {
            let answer = shared.refresh(&server, shared.options.deadline).await;
            (server, answer)
        }
    };
    let mut asked: FuturesUnordered<_> = all.iter().map(ask).collect();
    let mut last = String::new();
    while let Some((server, answer)) = asked.next().await {
        let Err(status) = answer else {
            return Ok(());
        };
        match crate::classify::classify(&status) {
            crate::classify::Classified::Broken { why, .. } => {
                server.avoid(false);
                last = why;
            }
            crate::classify::Classified::Final(_)
            | crate::classify::Classified::Elsewhere(..)
            | crate::classify::Classified::NotNow(_) => return Ok(()),
        }
    }
    let tried = all.iter().map(|server| server.api().to_owned()).collect();
    Err(Error::Unreachable { tried, last })
}
