//! Pauses and resumes a PgBouncer at its admin console, where the agent logs in as at the database.

use std::time::Duration;

use tenure_agent::driver::clients::Pooler;
use tenure_agent::driver::net::{ConnectionError, host_and_port};
use tenure_agent::driver::settings::CommonSettings;
use tenure_agent::driver::{DriverFuture, SettingsError};
use tenure_client::store::StoreError;
use tenure_core::values::Endpoint;
use tokio_postgres::NoTls;
use tokio_postgres::config::SslMode;

use crate::connection::{Connector, Error};
use crate::settings::Login;

/// The name of the console, which no command pauses.
const CONSOLE: &str = "pgbouncer";
/// A pooler on another machine is further away than the agent's own server.
const CONNECT_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct PgBouncer {
    connector: Connector,
    /// The entry of its section `[databases]`. None for all.
    database: Option<String>,
}

impl PgBouncer {
    /// Reads `HOST:PORT` or `HOST:PORT/DATABASE`.
    pub(crate) fn parse(
        text: &str,
        common: &CommonSettings,
        login: &Login,
    ) -> Result<Self, SettingsError> {
        let (address, database) = match text.split_once('/') {
            Some((address, database)) => (address, Some(database.to_owned())),
            None => (text, None),
        };
        let is_name = |name: &String| !name.is_empty() && !name.contains(['"', ';', '/', '\0']);
        let endpoint = Endpoint::new(address).ok();
        // The value may be a URL with a password, so the message leaves it out.
        let endpoint = endpoint.filter(|_| database.as_ref().is_none_or(is_name)).ok_or_else(|| {
            let why = "pooler has an address that is not of the form \"HOST:PORT\" or \"HOST:PORT/DATABASE\"";
            SettingsError(why.to_owned())
        })?;
        let (host, _) = host_and_port(&endpoint);
        let is_local = host == "localhost"
            || host
                .parse()
                .is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
        let connector = Connector {
            owner: Some(common.owner.of_pooler(&endpoint)),
            endpoint,
            login: login.clone(),
            tls: common.tls.clone().filter(|_| !is_local),
            connect_within: CONNECT_WITHIN,
            answer_within: common.answer_within,
        };
        Ok(Self {
            connector,
            database,
        })
    }

    fn command(&self, verb: &str) -> String {
        match &self.database {
            Some(database) => format!("{verb} \"{database}\""),
            None => verb.to_owned(),
        }
    }

    /// An error that contains `harmless` says that the command had nothing to do.
    async fn send(&self, command: &str, harmless: &str) -> Result<(), Error> {
        let (login, (stream, _)) = (&self.connector.login, self.connector.stream().await?);
        let mut config = tokio_postgres::Config::new();
        config
            .user(&login.username)
            .password(login.secret().unwrap_or_default())
            .dbname(CONSOLE)
            // The stream has its TLS already.
            .ssl_mode(SslMode::Disable);
        let (client, wire) = config.connect_raw(stream, NoTls).await?;
        let sending = async move { client.batch_execute(command).await };
        match tokio::join!(sending, wire).0 {
            Err(why)
                if why
                    .as_db_error()
                    .is_none_or(|said| !said.message().contains(harmless)) =>
            {
                Err(why.into())
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn about(&self, why: Error) -> StoreError {
        let user = &self.connector.login.username;
        StoreError::Local {
            what: format!("PgBouncer at {}", self.connector.endpoint),
            why: format!(
                "{why}. It must run, know the password of {user}, and have {user} in admin_users"
            ),
        }
    }
}

impl Pooler for PgBouncer {
    fn pause(&self) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            let sent = self.send(&self.command("PAUSE"), "already").await;
            sent.map_err(|why| self.about(why))
        })
    }

    fn resume<'a>(&'a self, _: Option<&'a Endpoint>) -> DriverFuture<'a, Result<(), StoreError>> {
        Box::pin(async {
            match self.send(&self.command("RESUME"), "not paused").await {
                // A pause does not outlast its process.
                Ok(()) | Err(Error::Connection(ConnectionError::Refused)) => Ok(()),
                Err(why) => Err(self.about(why)),
            }
        })
    }

    /// Only an admin gets as far as being told that the console is not paused.
    fn check(&self) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            let sent = self.send(&format!("RESUME {CONSOLE}"), "not paused").await;
            sent.map_err(|why| self.about(why))
        })
    }
}
