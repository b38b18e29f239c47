//! Connections between the agents of a secure cluster, for a driver's own data.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use futures::StreamExt as _;
use tenure_client::Credentials;
use tenure_core::access::Principal;
use tenure_core::values::Endpoint;
use tenure_proto::net::{
    Acceptor, Admission, Connections, HttpVersion, Incoming, Listener, Security, Wire,
};

/// Handshakes that have not finished, and connections of one node.
const CONNECTIONS_MAX: usize = 16;

/// A port that admits only the cluster's nodes. It does not know whether a node's key was revoked.
pub struct NodeListener(Incoming);

impl NodeListener {
    /// Listens with the identity in a node's credentials file, and follows the renewals of that
    /// file.
    ///
    /// # Errors
    /// The file or the address cannot be used. A retry is safe.
    pub async fn bind(at: SocketAddr, credentials: &Path) -> io::Result<Self> {
        let credentials = Credentials::load(credentials).map_err(io::Error::other)?;
        credentials.follow_file();
        let acceptor = Acceptor {
            tls_identity: credentials.tls_identity().clone(),
            preferred: HttpVersion::Two,
            connections: Connections::new(CONNECTIONS_MAX, CONNECTIONS_MAX),
            admit: Box::new(move |remote| {
                let _followed_while_it_lives = &credentials;
                match remote.presented().map(|presented| &presented.principal) {
                    Some(Principal::Node(_)) => Admission::Known,
                    Some(_) | None => Admission::Refused,
                }
            }),
        };
        Ok(Self(
            Listener::bind(at).await?.incoming().through(Some(acceptor)),
        ))
    }

    /// Waits for a node. None if a connection has failed.
    pub async fn accept(&mut self) -> Option<impl Wire + use<>> {
        self.0.next().await?.ok()
    }
}

/// Connects to a [`NodeListener`]. It has no time limit.
///
/// # Errors
/// The file cannot be used, or no node of this cluster answers. A retry is safe.
pub async fn connect_to_node(at: &Endpoint, credentials: &Path) -> io::Result<impl Wire + use<>> {
    let file = credentials.to_owned();
    let credentials = tokio::task::spawn_blocking(|| Credentials::load(file))
        .await?
        .map_err(io::Error::other)?;
    let security = Security::Mutual(
        credentials.tls_identity().clone(),
        Arc::new(|other| match other.principal {
            Principal::Node(_) => Ok(()),
            Principal::Server(_) | Principal::User(_) => {
                Err("no agent answers at this address".to_owned())
            }
        }),
    );
    security.open(at.as_str()).await
}
