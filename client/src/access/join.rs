//! Turns a join token into a credentials file.

use std::io;
use std::path::Path;
use std::sync::Arc;

use tenure_core::access::AccessRole;
use tenure_core::values::{Endpoint, NodeId, NodeName, ServiceName};
use tenure_host::{pinned::Guarded, secret};
use tenure_identity::{JoinToken, PrivateKey};
use tenure_proto::net::Security;
use tenure_proto::v1;

use super::Access;
use crate::call::Repeat;
use crate::credentials::{local, on_disk};
use crate::shared::Shared;
use crate::{Client, Credentials, Error, Options};

/// The join token that `tenure invite` has printed. It is a secret, so it has no `Debug`.
#[derive(Clone)]
pub struct Invitation(JoinToken);

/// The details that the cluster needs about the joining server, node or user.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinDetails {
    /// No details are needed, because the join token names the node or user.
    Invited,
    /// The name of a node.
    Node(NodeName),
    /// The name of a node. The cluster refuses the join while it hears an agent of that name.
    UnlessHeard(NodeName),
    /// The name of a node, and the id that it had before its cluster was restored.
    Returning(NodeName, NodeId),
    /// The name of a node whose agent has joined since this machine booted, and as which member.
    /// The machine then gets a new key, and does not count as a replacement.
    Running(NodeName, tenure_core::values::Member),
    /// The addresses of a server.
    Server {
        /// The server's address for other servers.
        raft: Endpoint,
        /// The server's address for clients.
        api: Endpoint,
    },
}

/// A new identity.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Enrolled {
    /// The credentials file that was written to the file.
    pub credentials: Credentials,
    /// The name of the node or user, or the id of the server.
    pub name: String,
}

impl Invitation {
    /// Parses a join token.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the text is not a join token, or was miscopied.
    pub fn parse(token: &str) -> Result<Self, Error> {
        JoinToken::parse(token).map(Self).map_err(local)
    }

    /// The role of the new identity.
    #[must_use]
    pub fn role(&self) -> AccessRole {
        self.0.role
    }

    /// Whether the join token names its node or user.
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.0.named
    }

    /// The servers that the join token names.
    #[must_use]
    pub fn servers(&self) -> &[Endpoint] {
        &self.0.servers
    }

    /// The same join token, to be used at these addresses, such as that of a tunnel. An empty list
    /// changes nothing.
    #[must_use]
    pub fn through(mut self, servers: &[Endpoint]) -> Self {
        if !servers.is_empty() {
            self.0.servers = servers.to_vec();
        }
        self
    }

    /// The node whose place the machine of a new server takes.
    #[must_use]
    pub fn successor_of(&self) -> Option<&NodeName> {
        self.0.successor_of.as_ref()
    }

    /// The text of the same join token, for a machine that takes the place of this node.
    #[must_use]
    pub fn text_for_successor_of(mut self, node: NodeName) -> String {
        self.0.successor_of = Some(node);
        self.0.text()
    }

    /// Whether the join token is of the cluster of these credentials. `earlier_cas` has further CAs
    /// of that cluster as PEM, such as those from before a rotation.
    #[must_use]
    pub fn is_of_cluster(&self, credentials: &Credentials, earlier_cas: Option<&str>) -> bool {
        let file = credentials.tls_identity().file();
        let earlier = earlier_cas.and_then(|pem| file.clone().trusting(pem).ok());
        let mut cas = file
            .cas
            .iter()
            .chain(earlier.iter().flat_map(|file| &file.cas));
        cas.any(|certificate| self.0.is_of_ca(certificate))
    }

    /// Makes a key, registers it with the cluster, and writes the credentials file to `path`. Only
    /// a server of the join token's CA gets the secret.
    ///
    /// # Errors
    /// [`Error::Refused`] if the join token is used up or has expired. A retry is safe, also after
    /// a crash. The key is saved beside `path`, and the cluster accepts the same key again.
    pub async fn join(
        &self,
        place: JoinDetails,
        path: &Path,
        options: Options,
    ) -> Result<Enrolled, Error> {
        let (path, waiting) = (path.to_owned(), secret::beside(path, "key"));
        let key = on_disk({
            let waiting = waiting.clone();
            move || waiting_key(&waiting)
        })
        .await?;
        let mut request = v1::EnrolRequest {
            secret: self.0.secret.to_vec().into(),
            public_key: key.public().into_point().into(),
            ..v1::EnrolRequest::default()
        };
        match place {
            JoinDetails::Invited => {}
            JoinDetails::Node(name) => request.node = name.into(),
            JoinDetails::UnlessHeard(name) => {
                (request.node, request.unless_heard) = (name.into(), true)
            }
            JoinDetails::Returning(name, was) => (request.node, request.was) = (name.into(), was.0),
            JoinDetails::Running(name, member) => {
                (request.node, request.was) = (name.into(), member.node.0);
                request.running = Some(member.incarnation.0);
            }
            JoinDetails::Server { raft, api } => {
                (request.raft, request.api) = (raft.into(), api.into())
            }
        }
        let shared = Arc::new(Shared::secured(
            &self.0.servers,
            options,
            Security::Pinned(self.0.pin),
        )?);
        let issued = Access { shared }.ask(Repeat::Harmless, request).await?;
        let name = issued.name.clone();
        let (path, file) = on_disk(move || {
            let file = issued.into_file(key);
            file.write(&path)?;
            std::fs::remove_file(Guarded::new(&waiting)?.path())?;
            Ok((path, file))
        })
        .await?;
        Ok(Enrolled {
            // The owner of the directory may have replaced the file already, and with it the CAs.
            credentials: Credentials::of_file(path, file)?,
            name,
        })
    }
}

impl Access {
    /// Adds an ephemeral node on the word of this client's user, and returns a client with the
    /// node's own key. Waits without a limit while no leader answers.
    pub(crate) async fn sponsor(
        &self,
        node: &NodeName,
        services: &[ServiceName],
    ) -> Result<Client, Error> {
        let options = &self.shared.options;
        let shared = options
            .credentials
            .as_ref()
            .ok_or_else(|| local("the client has no credentials"))?;
        let key = PrivateKey::generate().map_err(local)?;
        let request = v1::SponsorRequest {
            node: node.to_string(),
            services: services.iter().map(ToString::to_string).collect(),
            public_key: key.public().into_point().into(),
        };
        let issued = loop {
            match self.ask(Repeat::Harmless, request.clone()).await {
                Err(why) if why.is_retryable() || why.may_have_happened() => {
                    tracing::warn!(%why, "cannot join the cluster yet; retrying");
                    tokio::time::sleep(options.attempt).await;
                }
                answer => break answer?,
            }
        };
        let own = shared.in_memory(issued.into_file(key))?;
        let servers = self.shared.servers.all();
        Client::new(
            servers.iter().map(|server| server.api().to_owned()),
            options.clone().with_credentials(Some(own)),
        )
    }
}

/// Loads the key of an earlier attempt, or saves a new key. An unwritable directory fails before
/// the join token is used up.
fn waiting_key(path: &Path) -> io::Result<PrivateKey> {
    if !path.exists() {
        secret::write(path, PrivateKey::generate()?.pem().as_bytes())?;
    }
    Ok(PrivateKey::all_in(&secret::read(path)?)?.remove(0))
}
