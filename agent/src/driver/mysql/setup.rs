//! What an instance needs before it can be primary or replica: the agent's own tables, and accounts.
//!
//! The tables are replicated like any others. The accounts are not, for two reasons. A replica must log in
//! before anything can be replicated to it. And a primary that locks out a replica must not lock it out at
//! every other instance.

use tenure_core::{Endpoint, Epoch};

use super::accounts::{Admitted, PROBE, REPLICA_PREFIX, quoted_secret, requirement};
use super::connection::{host_and_port, quoted};
use super::dialect::Dialect;
use super::gtid::Gtids;
use super::settings::Login;
use super::{DriverError, Mysql, tls};

/// The schemas that every server has from the start.
const OWN_SCHEMAS: &str = "'mysql', 'sys', 'information_schema', 'performance_schema', 'tenure'";

pub(super) const TABLES: &str = "CREATE DATABASE IF NOT EXISTS tenure; \
     CREATE TABLE IF NOT EXISTS tenure.epochs (epoch BIGINT UNSIGNED PRIMARY KEY, \
     began BIGINT UNSIGNED NOT NULL, gtids TEXT NOT NULL, \
     at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4; \
     CREATE TABLE IF NOT EXISTS tenure.progress (id TINYINT PRIMARY KEY, \
     epoch BIGINT UNSIGNED NOT NULL, written BIGINT UNSIGNED NOT NULL) ENGINE=InnoDB";

/// The account with which the instance at an endpoint logs in at its primary. The name contains a digest of the
/// endpoint, because MySQL allows only short names.
pub(super) fn replica_user(endpoint: &Endpoint) -> String {
    let mut digest = tenure_core::Digest::new();
    digest.update(endpoint.as_str().as_bytes());
    format!("{REPLICA_PREFIX}{digest}")
}

impl Mysql {
    /// The login of the progress probe.
    pub(super) fn probe_login(settings: &super::Settings) -> Login {
        Login {
            username: PROBE.to_owned(),
            password: Some(settings.replication_password.of_account(PROBE)),
        }
    }

    /// The password of an account that the agent makes.
    pub(super) fn password_of(&self, user: &str) -> String {
        self.settings.replication_password.of_account(user).text()
    }

    /// The statements that create a replica's account if it is missing.
    pub(super) fn making_replica(&self, user: &str) -> String {
        let secret = quoted_secret(&self.password_of(user));
        let require = requirement(self.settings.tls.is_some());
        format!(
            "SET SESSION sql_log_bin = 0; \
             CREATE USER IF NOT EXISTS '{user}'@'%' IDENTIFIED BY {secret} {require} PASSWORD EXPIRE NEVER; \
             GRANT REPLICATION SLAVE ON *.* TO '{user}'@'%'; SET SESSION sql_log_bin = 1"
        )
    }

    /// Creates accounts and installs plug-ins, once in each run of the server. Every replica may log in
    /// again, even one that was locked out when this instance was last primary.
    pub(super) async fn prepare(&mut self, dialect: Dialect) -> Result<(), DriverError> {
        if self.prepared {
            return Ok(());
        }
        if self.is_closed(dialect).await? {
            self.read_log_filter(dialect).await?;
        }
        self.half_opened(dialect).await?;
        self.keep_accounts(dialect, Admitted::All).await?;
        // `keep_accounts` has made the instance super-read-only again.
        self.half_opened(dialect).await?;
        self.install_plugins(dialect).await?;
        self.prepared = true;
        Ok(())
    }

    /// Lets the agent write to a read-only MySQL. While it is super-read-only, MySQL refuses even statements
    /// that are not logged. MariaDB has no such state.
    pub(super) async fn half_opened(&mut self, dialect: Dialect) -> Result<(), DriverError> {
        if dialect == Dialect::MySql {
            self.send("letting the agent write", "SET GLOBAL super_read_only = 0")
                .await?;
        }
        Ok(())
    }

    pub(super) async fn install_plugins(&mut self, dialect: Dialect) -> Result<(), DriverError> {
        for (name, library) in dialect.plugins() {
            let there = format!(
                "SELECT COUNT(*) AS count FROM information_schema.PLUGINS \
                 WHERE PLUGIN_NAME = '{name}' AND PLUGIN_STATUS = 'ACTIVE'"
            );
            let answers = self.send("looking for a plug-in", &there).await?;
            let count = answers
                .first()
                .and_then(|rows| rows.first()?.number("count"));
            if count == Some(0) {
                let text = format!("INSTALL PLUGIN {name} SONAME '{library}'");
                self.send("INSTALL PLUGIN", &text).await?;
            }
        }
        Ok(())
    }

    /// Whether the instance is empty: it has only the schemas that every new server has.
    pub(super) async fn is_empty(&mut self) -> Result<bool, DriverError> {
        let text = format!(
            "SELECT COUNT(*) AS count FROM information_schema.SCHEMATA \
             WHERE SCHEMA_NAME NOT IN ({OWN_SCHEMAS})"
        );
        let answers = self.send("looking for data", &text).await?;
        let count = answers
            .first()
            .and_then(|rows| rows.first()?.number("count"));
        Ok(count == Some(0))
    }

    /// Creates the agent's tables on an instance that is about to become primary. A first primary without data deletes
    /// its binary log. Otherwise every replica would repeat the statements that created the primary's accounts.
    pub(super) async fn make_tables(
        &mut self,
        dialect: Dialect,
        epoch: Epoch,
        done: &Gtids,
    ) -> Result<(), DriverError> {
        if epoch == Epoch(1) && !done.is_empty() && self.is_empty().await? {
            let version = self.version.clone();
            self.send(
                "deleting an empty server's log",
                dialect.forget_log(&version),
            )
            .await?;
            if dialect == Dialect::MariaDb {
                self.send("resetting gtid_slave_pos", "SET GLOBAL gtid_slave_pos = ''")
                    .await?;
            }
        }
        self.send("creating the agent's tables", TABLES).await?;
        self.has_tables = true;
        Ok(())
    }

    /// The statements that name the primary, the account and the password, in this dialect.
    pub(super) fn following(&self, dialect: Dialect, primary: &Endpoint) -> String {
        let (host, port) = host_and_port(primary);
        let user = replica_user(&self.announced);
        let (host, secret) = (quoted(&host), quoted_secret(&self.password_of(&user)));
        let secure = self.settings.tls.as_ref();
        let secure = secure
            .map(|it| tls::replication_options(it, dialect))
            .unwrap_or_default();
        match dialect {
            Dialect::MariaDb => format!(
                "SET GLOBAL slave_net_timeout = 5; \
                 CHANGE MASTER TO MASTER_HOST = {host}, MASTER_PORT = {port}, MASTER_USER = '{user}', \
                 MASTER_PASSWORD = {secret}, MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 1, \
                 MASTER_HEARTBEAT_PERIOD = 1{secure}"
            ),
            Dialect::MySql => format!(
                "SET GLOBAL replica_net_timeout = 5; \
                 CHANGE REPLICATION SOURCE TO SOURCE_HOST = {host}, SOURCE_PORT = {port}, \
                 SOURCE_USER = '{user}', SOURCE_PASSWORD = {secret}, SOURCE_AUTO_POSITION = 1, \
                 SOURCE_CONNECT_RETRY = 1, SOURCE_HEARTBEAT_PERIOD = 1, GET_SOURCE_PUBLIC_KEY = 1{secure}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_replica_has_its_own_account_with_a_short_name() {
        let one = replica_user(&Endpoint::new("10.0.0.1:3306").unwrap());
        let other = replica_user(&Endpoint::new("10.0.0.2:3306").unwrap());
        assert!(one != other && one.len() <= 32, "{one}");
    }
}
