//! The client with which this node reaches its cluster, and the credentials that it presents.

use tenure_client::{Client, Credentials, Error as ClientError, Options};
use tenure_core::access::Principal;
use tenure_core::values::Endpoint;

use super::AgentConfig;
use crate::error::Error;

impl AgentConfig {
    /// A client with this node's credentials file. It connects to nothing yet.
    ///
    /// # Errors
    /// The credentials file cannot be used. A retry is safe.
    pub fn client(&self) -> Result<Client, Error> {
        crate::config::client::client(self, crate::config::client::credentials(self)?)
    }

    /// As [`Self::client`], but it trusts only these CAs and their successors, and not those in the
    /// credentials file, which the agent's user can replace. None stands for an open cluster.
    ///
    /// # Errors
    /// The credentials file cannot be used. A retry is safe.
    pub fn client_trusting(&self, cas_pem: Option<&str>) -> Result<Client, Error> {
        let trusting =
            |cas_pem| tenure_client::Credentials::load(self.credentials_file())?.trusting(cas_pem);
        let credentials = cas_pem.map(trusting).transpose();
        crate::config::client::client(self, credentials.map_err(Error::Credentials)?)
    }
}

/// The node's credentials file. None in an open cluster: the configuration names no file, and the
/// usual one does not exist.
pub(crate) fn credentials(config: &AgentConfig) -> Result<Option<Credentials>, Error> {
    let file = config.credentials_file();
    if config.credentials.is_none() && !file.exists() {
        return Ok(None);
    }
    let credentials = Credentials::load(&file).map_err(Error::Credentials)?;
    let (who, cluster) = (credentials.principal(), credentials.cluster());
    if !matches!(who, Principal::Node(_)) || cluster != config.cluster {
        let why = format!(
            "{} belongs to {who} of cluster {cluster}, but the agent needs the credentials file of a node of cluster \
             {}",
            file.display(),
            config.cluster
        );
        return Err(Error::Credentials(ClientError::Invalid(why)));
    }
    Ok(Some(credentials))
}

pub(crate) fn client(
    config: &AgentConfig,
    credentials: Option<Credentials>,
) -> Result<Client, Error> {
    let mut options = Options::default()
        .with_actor(format!("agent of {}", config.node))
        .with_credentials(credentials);
    if config
        .services
        .iter()
        .all(|service| service.driver == "peer")
    {
        options.keepalive = Options::KEEPALIVE_SLOW;
    }
    // The configuration may list only the servers that existed when the node joined.
    let learnt = options
        .credentials
        .as_ref()
        .map(|credentials| credentials.servers())
        .unwrap_or_default();
    let servers = config
        .servers
        .iter()
        .chain(&learnt)
        .map(Endpoint::to_string);
    Client::new(servers, options).map_err(Error::Refused)
}
