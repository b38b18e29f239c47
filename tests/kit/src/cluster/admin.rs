//! The administrator of a cluster under test, who gives every other process the identity that it
//! needs.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tenure_client::access::{Invitation, JoinDetails, TokenOptions};
use tenure_client::{Client, Consistency, Credentials};
use tenure_core::access::AccessRole;
use tenure_core::records::Automation;
use tenure_core::values::ServiceName;
use tenure_identity::CredentialsFile;
use tenure_proto::net::{Security, TlsIdentity};

use super::{Access, Options, Timing};
use crate::Error;
use crate::deployment::config::AgentFile;
use crate::wait::Wait;

const WAIT: Wait = Wait::seconds(60).every_ms(5);

/// A client with the role `admin`, and the directory in which it keeps the credentials files that
/// it hands out.
#[derive(Clone, Debug)]
pub struct Admin {
    client: Client,
    dir: PathBuf,
}

impl Admin {
    /// An admin without a credentials file, which is enough for an open cluster. It connects at its
    /// first call.
    pub(super) fn anonymous(
        apis: &[SocketAddr],
        dir: &Path,
        timing: Timing,
    ) -> Result<Self, Error> {
        Self::with_credentials(apis, dir, timing, None)
    }

    fn with_credentials(
        apis: &[SocketAddr],
        dir: &Path,
        timing: Timing,
        credentials: Option<Credentials>,
    ) -> Result<Self, Error> {
        let options = timing.client_options().with_credentials(credentials);
        let client = Client::new(apis.iter().map(ToString::to_string), options);
        Ok(Self {
            client: client.map_err(Error::failed("making a client"))?,
            dir: dir.to_path_buf(),
        })
    }

    /// Waits until a new cluster has formed, gets a credentials file from its first server, and
    /// applies the timing of `options`.
    pub(super) async fn set_up(
        apis: &[SocketAddr],
        dir: &Path,
        options: &Options,
    ) -> Result<Self, Error> {
        let credentials = match options.access {
            Access::Open => None,
            // A server's own credentials file is an admin too, but tests remove and wipe servers.
            Access::Secure => {
                let server = Self::with_credentials(
                    apis,
                    dir,
                    options.timing,
                    Some(server_credentials(dir).await?),
                )?;
                server.wait_for_keys(apis.len()).await?;
                Some(server.enrol(AccessRole::Admin, "admin", &[]).await?)
            }
        };
        let admin = Self::with_credentials(apis, dir, options.timing, credentials)?;
        if options.timing != Timing::Production {
            let wanted = options.timing.automation();
            admin
                .change_automation(|settings| *settings = wanted)
                .await?;
        }
        Ok(admin)
    }

    /// Until the state has the keys of all servers, a call that changes something may be refused.
    async fn wait_for_keys(&self, servers: usize) -> Result<(), Error> {
        let check = async || match self.client.access().who().await {
            Ok(all) if all.len() >= servers => Ok(()),
            other => Err(format!("{other:?}")),
        };
        WAIT.until("the keys of all servers", check).await
    }

    /// The admin's client.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The admin's credentials file. None in an open cluster.
    #[must_use]
    pub fn credentials(&self) -> Option<Credentials> {
        self.client.credentials().cloned()
    }

    /// The TLS settings for raw calls as the admin.
    #[must_use]
    pub fn security(&self) -> Security {
        let credentials = self.client.credentials();
        credentials.map_or(Security::Plain, |credentials| {
            credentials.tls_identity().to_servers()
        })
    }

    /// The file in which [`enrol`](Self::enrol) keeps the credentials file of this name.
    #[must_use]
    pub fn credentials_file(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.pem"))
    }

    /// Invites a node or a user with rights for these services, and joins as it.
    ///
    /// # Errors
    /// The cluster is open, has no leader, or refuses the name.
    pub async fn enrol(
        &self,
        role: AccessRole,
        name: &str,
        services: &[&str],
    ) -> Result<Credentials, Error> {
        self.enrol_into(&self.credentials_file(name), role, name, services)
            .await
    }

    /// The credentials file for a process of this name, which is enrolled at the first call. None
    /// in an open cluster.
    ///
    /// # Errors
    /// The cluster has no leader, or refuses the name.
    pub async fn credentials_for(
        &self,
        role: AccessRole,
        name: &str,
        services: &[&str],
    ) -> Result<Option<Credentials>, Error> {
        self.enrol_once(&self.credentials_file(name), role, name, services)
            .await
    }

    /// Puts a node's credentials file into its agent's state directory, unless it is there or the
    /// cluster is open. The credentials file allows only the services that `tables` configures.
    ///
    /// # Errors
    /// The cluster has no leader, or refuses the name.
    pub async fn enrol_agent(&self, config: &AgentFile, tables: &str) -> Result<(), Error> {
        let tables: toml::Table = tables
            .parse()
            .map_err(Error::failed("reading an agent's tables"))?;
        let services = tables.get("services").and_then(toml::Value::as_array);
        let services: Vec<&str> = services
            .into_iter()
            .flatten()
            .filter_map(|service| service.get("name")?.as_str())
            .collect();
        let file = config.state_dir.join("credentials.pem");
        self.enrol_once(&file, AccessRole::Node, config.node.as_str(), &services)
            .await?;
        Ok(())
    }

    async fn enrol_once(
        &self,
        file: &Path,
        role: AccessRole,
        name: &str,
        services: &[&str],
    ) -> Result<Option<Credentials>, Error> {
        if self.client.credentials().is_none() {
            return Ok(None);
        }
        if file.exists() {
            return Credentials::load(file)
                .map(Some)
                .map_err(Error::failed("reading a credentials file"));
        }
        self.enrol_into(file, role, name, services).await.map(Some)
    }

    async fn enrol_into(
        &self,
        file: &Path,
        role: AccessRole,
        name: &str,
        services: &[&str],
    ) -> Result<Credentials, Error> {
        let services: Result<_, _> = services.iter().map(|name| ServiceName::new(name)).collect();
        let services = services.map_err(Error::failed("naming a service"))?;
        let options = TokenOptions::new(role, name).with_services(services);
        let invite = async || {
            let line = self.client.access().invite(&options).await;
            line.map_err(|error| error.to_string())
        };
        let line = WAIT
            .until(format!("a join token for {name}"), invite)
            .await?;
        let invitation =
            Invitation::parse(&line).map_err(Error::failed("reading the join token"))?;
        let joined = invitation.join(JoinDetails::Invited, file, Timing::Relaxed.client_options());
        Ok(joined.await.map_err(Error::failed("joining"))?.credentials)
    }

    /// Changes the cluster's automation settings. `change` runs again if the leader changes
    /// meanwhile.
    ///
    /// # Errors
    /// The cluster has no leader, or refuses the settings.
    pub async fn change_automation(&self, change: impl Fn(&mut Automation)) -> Result<(), Error> {
        let admin = self.client.admin();
        let attempt = async || {
            let mut settings = admin.automation(Consistency::Linearizable).await?;
            let expected = settings.modified;
            change(&mut settings);
            admin.set_automation(expected, settings).await
        };
        let settled = WAIT.until(
            "a change of the automation settings",
            async || match attempt().await {
                Err(error) if error.is_retryable() || error.may_have_happened() => {
                    Err(error.to_string())
                }
                answer => Ok(answer),
            },
        );
        let answer = settled.await?;
        answer
            .map(drop)
            .map_err(Error::failed("changing the automation settings"))
    }
}

/// Waits for the credentials file that server 1 writes at its first start.
///
/// # Errors
/// The server has written none in time.
pub async fn server_credentials(dir: &Path) -> Result<Credentials, Error> {
    let file = tenure_server::ServerConfig::credentials_file_in(&dir.join("server-1"));
    let load = async || Credentials::load(&file).map_err(|error| error.to_string());
    WAIT.until("the credentials file of server 1", load).await
}

/// The TLS settings for raw calls to servers, with the key that the credentials file has now. Later
/// renewals do not change it.
///
/// # Errors
/// The file cannot be read.
pub fn security_of(credentials: &Credentials) -> Result<Security, Error> {
    let tls_identity = CredentialsFile::read(credentials.path()).and_then(TlsIdentity::new);
    Ok(tls_identity
        .map_err(Error::file("read", credentials.path()))?
        .to_servers())
}
