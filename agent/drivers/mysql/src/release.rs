//! Gives an instance back to the operator, with plain replication and without Tenure's accounts.
//!
//! The primary comes first, and makes one ordinary account for all replicas, because the agent
//! never knew the password of the operator's own. The replicas still need the agent's account at
//! the primary, so the last of them removes it there.
//!
//! A replica that is not connected may still have to leave. So each replica drops its own account
//! at the primary as its last step, and a replica is the last one only if no other has an open
//! account there.

use std::time::Duration;

use tenure_agent::driver::release::{FinalRole, RoleAtRelease};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Endpoint;
use tokio::time::{Instant, sleep};

use crate::connection::{Connections, On};
use crate::facts::Notes;
use crate::facts::accounts::{READER, REPLICA_PREFIX, replica_user};
use crate::facts::dialect::Dialect;
use crate::facts::row::{Row, rows};
use crate::facts::semisync::Former;
use crate::facts::status::Status;
use crate::inspect::connections_to;
use crate::settings::Settings;
use crate::sql::{self, Change, Query};

/// MySQL takes up to a second to stop the thread that reads acknowledgements.
const RESTORED_WITHIN: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The account of all released replicas.
const PLAIN_ACCOUNT: &str = "replication-link";
/// The agent's usual account. One with another name may have other uses.
const OWN_ACCOUNT: &str = "tenure";
const ADJUSTED: &str = "this instance did not get all its former semi-synchronous settings back, because commits could \
    stall with the present roles and replicas. Check its rpl_semi_sync variables";
const LOCKED: &str = "the account tenure is now locked here, because a read-only MySQL lets no account drop itself. To \
    remove it, run `SET sql_log_bin = 0` and then `DROP USER`";

/// The release of one instance.
pub(crate) struct Release<'a> {
    settings: &'a Settings,
    /// The account that this instance has at its primary as a replica.
    account: String,
    notes: Notes,
    dialect: Dialect,
    connections: Connections,
}

impl<'a> Release<'a> {
    pub(crate) async fn open(
        settings: &'a Settings,
        published: &Endpoint,
        notes: Notes,
    ) -> Result<Self, StoreError> {
        let mut connections = connections_to(settings, None);
        let conn = connections
            .connector
            .open()
            .await
            .map_err(|why| connections.about("the login", why))?;
        let dialect = connections.watching.insert(conn).dialect;
        Ok(Self {
            settings,
            account: replica_user(published),
            notes,
            dialect,
            connections,
        })
    }

    async fn status(&mut self) -> Result<Status, StoreError> {
        let own = self.connections.status(On::Watching, self.dialect).await;
        own.map_err(|why| {
            self.connections
                .about("reading the replication status", why)
        })?
    }

    async fn status_of(&mut self, other: &Endpoint) -> Result<Status, StoreError> {
        let status = self
            .connections
            .status(On::Other(other), self.dialect)
            .await;
        status.map_err(|why| why.about(other, "reading the replication status"))?
    }

    async fn read(&mut self, at: &Endpoint, query: &Query) -> Result<Vec<Row>, StoreError> {
        let answers = self.connections.query(On::Other(at), query).await;
        Ok(rows(
            &answers.map_err(|why| why.about(at, "reading the accounts"))?,
            0,
        )
        .to_vec())
    }

    async fn change(
        &mut self,
        at: &Endpoint,
        what: &str,
        change: &Change,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let mut conn = self
            .connections
            .connector
            .to(at)
            .open()
            .await
            .map_err(|why| why.about(at, what))?;
        let done = conn.execute(change, RESTORED_WITHIN, access).await;
        conn.close().await;
        done.map_err(|why| why.about(at, what))
    }

    pub(crate) async fn check(&mut self) -> Result<FinalRole, StoreError> {
        let own = self.status().await?;
        if self.notes.role.is_none() && own.lineage.epoch().is_none() {
            return Ok(FinalRole::Untouched);
        }
        if !own.read_only {
            // The server's own number may be one higher, to protect a shutdown.
            let acks = self.notes.primary_role().map_or(0, |role| role.acks);
            let found = RoleAtRelease::Primary {
                needed: if own.semi.enabled {
                    acks.max(1).into()
                } else {
                    0
                },
                attached: own.semi.clients,
            };
            return found.final_role();
        }
        let Some(primary) = own
            .replica()
            .filter(|replica| replica.has_receiver())
            .and_then(|replica| replica.primary())
        else {
            return RoleAtRelease::Fenced.final_role();
        };
        let is_yes = |rows: Vec<Row>| {
            rows.first()
                .is_some_and(|row| !["", "0"].contains(&row.first()))
        };
        let is_primary_released = !is_yes(self.read(&primary, &sql::is_marked()).await?)
            && is_yes(
                self.read(&primary, &sql::has_account(own.dialect, PLAIN_ACCOUNT))
                    .await?,
            );
        RoleAtRelease::Replica {
            primary,
            is_primary_released,
        }
        .final_role()
    }

    /// Returns sentences on what was done, and on what is left for the operator.
    pub(crate) async fn run(mut self, access: &WriteAccess) -> Result<Vec<String>, StoreError> {
        let here = &self.settings.endpoint;
        let record = self
            .notes
            .former
            .restored(Former::default(), "rpl_semi_sync_master_timeout");
        let former = record.values;
        let mut restored = former;
        let keeps_own_account = self.keeps_own_account(here).await?;
        let role = self.check().await?;
        let unrecorded = record.remark.filter(|_| role != FinalRole::Untouched);
        let (said, cleaned) = match role {
            FinalRole::Untouched => (
                "Tenure had not changed this instance's role".to_owned(),
                self.drop_accounts(here, access).await,
            ),
            FinalRole::Primary => {
                restored = self.as_primary(former, access).await?;
                let said = "this instance stays the primary. Make sure that its own option files do not set read-only. \
                    While any replica has yet to leave, Tenure's accounts stay here";
                (said.to_owned(), self.clean_primary(here, access).await)
            }
            FinalRole::ReplicaOf(primary) => {
                restored = self.as_replica(&primary, former, access).await?;
                let said = format!(
                    "this instance keeps replicating from {primary}, as the user {PLAIN_ACCOUNT}. Make sure that its own \
                     option files do not set skip-slave-start or skip-replica-start"
                );
                let there = self.clean_primary(&primary, access).await;
                (said, self.drop_accounts(here, access).await.and(there))
            }
        };
        let locked = (keeps_own_account && cleaned.is_ok()).then(|| LOCKED.to_owned());
        // The instance is released, so its agent must not take it back because of this.
        let left = cleaned.err().map(|why| {
            format!("accounts named tenure* may be left, so drop them yourself after `SET sql_log_bin = 0` ({why})")
        });
        let adjusted = (restored != former).then(|| ADJUSTED.to_owned());
        Ok([Some(said), unrecorded, adjusted, locked, left]
            .into_iter()
            .flatten()
            .collect())
    }

    async fn restore_semi_sync(
        &mut self,
        own: &Status,
        former: Former,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let restore = sql::restore_semi_sync(own.dialect, own.semi.plugins, former);
        self.change(
            &self.settings.endpoint,
            "restoring the former semi-synchronous settings",
            &restore,
            access,
        )
        .await
    }

    /// Returns the semi-synchronous settings that the instance now has.
    async fn as_primary(
        &mut self,
        former: Former,
        access: &WriteAccess,
    ) -> Result<Former, StoreError> {
        let Settings {
            endpoint,
            replication_password,
            tls,
            ..
        } = self.settings;
        let own = self.status().await?;
        let former = former.for_primary(&own.semi);
        self.restore_semi_sync(&own, former, access).await?;
        // A primary that was a replica once would follow its old primary again after a restart.
        if own.replica().is_some() {
            self.change(
                endpoint,
                "removing old replication settings",
                &sql::forget_primary(self.dialect),
                access,
            )
            .await?;
        }
        let create = sql::create_plain_account(PLAIN_ACCOUNT, replication_password, tls.as_ref());
        self.change(
            endpoint,
            "creating an account for replication",
            &create,
            access,
        )
        .await?;
        Ok(former)
    }

    /// Returns the semi-synchronous settings that the instance now has.
    async fn as_replica(
        &mut self,
        primary: &Endpoint,
        former: Former,
        access: &WriteAccess,
    ) -> Result<Former, StoreError> {
        let Settings {
            endpoint,
            replication_password,
            tls,
            ..
        } = self.settings;
        let former = former.for_replica_of(&self.status_of(primary).await?.semi);
        // A replica that does not acknowledge uses a shared account, so nothing else would show
        // that it has yet to leave.
        let open = sql::open_replica_account(&self.account, replication_password, tls.as_ref());
        self.change(primary, "opening this replica's account", &open, access)
            .await?;
        self.change(
            endpoint,
            "stopping replication",
            &sql::stop_replication(self.dialect),
            access,
        )
        .await?;
        let own = self.status().await?;
        let attach = sql::attach_released(
            &own,
            primary,
            PLAIN_ACCOUNT,
            replication_password,
            tls.as_ref(),
            former,
        );
        self.change(
            endpoint,
            "changing the account for replication",
            &attach,
            access,
        )
        .await?;
        let until = Instant::now() + RESTORED_WITHIN;
        while !self
            .status()
            .await?
            .replica()
            .is_some_and(|replica| replica.is_linked())
        {
            if Instant::now() >= until {
                return Err(StoreError::timed_out(
                    format!("connecting to {primary} as {PLAIN_ACCOUNT}"),
                    RESTORED_WITHIN,
                ));
            }
            sleep(LOOK_EVERY).await;
        }
        self.restore_semi_sync(&own, former, access).await?;
        Ok(former)
    }

    /// Whether some replica has yet to leave. The accounts are read last, because a replica opens
    /// its account before it disconnects.
    async fn has_managed_replica(&mut self, primary: &Endpoint) -> Result<bool, StoreError> {
        let is_ours = |account: &Row| account.text("user").starts_with(REPLICA_PREFIX);
        let is_open = |account: &Row| account.text("user") != READER && !account.is_on("locked");
        let attached = self.read(primary, &sql::attached_replicas()).await?;
        let accounts = sql::accounts(self.dialect, OWN_ACCOUNT);
        let accounts = self.read(primary, &accounts).await?;
        // An idle primary can take seconds to notice that the connection of a dropped account has
        // ended.
        let is_used = |account: &Row| {
            attached
                .iter()
                .any(|link| link.text("user") == account.text("user"))
        };
        Ok(accounts
            .iter()
            .any(|account| is_ours(account) && (is_open(account) || is_used(account))))
    }

    /// Drops this instance's account at the primary, and all else that Tenure has there once no
    /// replica needs it.
    async fn clean_primary(
        &mut self,
        primary: &Endpoint,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let drop_own = sql::retire_accounts(&[(&self.account, "%")], &[]);
        self.change(
            primary,
            "dropping this instance's account",
            &drop_own,
            access,
        )
        .await?;
        // A former connection with the shared account may take a moment to end.
        let until = Instant::now() + Duration::from_secs(2);
        while self.has_managed_replica(primary).await? {
            if Instant::now() >= until || *primary == self.settings.endpoint {
                return Ok(());
            }
            sleep(LOOK_EVERY).await;
        }
        self.change(
            primary,
            "dropping the schema tenure",
            &sql::drop_schema(),
            access,
        )
        .await?;
        self.drop_accounts(primary, access).await
    }

    /// An account that drops itself has lost its right to write to a read-only MySQL by the time of
    /// the commit.
    async fn keeps_own_account(&mut self, at: &Endpoint) -> Result<bool, StoreError> {
        Ok(self.dialect == Dialect::MySql
            && self.settings.login.username == OWN_ACCOUNT
            && self.status_of(at).await?.read_only)
    }

    async fn drop_accounts(
        &mut self,
        at: &Endpoint,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let found = self
            .read(at, &sql::accounts(self.dialect, OWN_ACCOUNT))
            .await?;
        let mut accounts =
            Vec::from_iter(found.iter().map(|row| (row.text("user"), row.text("host"))));
        accounts.retain(|(user, _)| {
            *user != OWN_ACCOUNT || self.settings.login.username == OWN_ACCOUNT
        });
        if accounts.is_empty() {
            return Ok(());
        }
        if self.dialect == Dialect::MySql {
            self.change(
                at,
                "turning super_read_only off",
                &sql::allow_administrators(),
                access,
            )
            .await?;
        }
        let keeps_own = self.keeps_own_account(at).await?;
        let (locked, dropped): (Vec<_>, Vec<_>) = accounts
            .into_iter()
            .partition(|(user, _)| keeps_own && *user == OWN_ACCOUNT);
        self.change(
            at,
            "dropping Tenure's accounts",
            &sql::retire_accounts(&dropped, &locked),
            access,
        )
        .await
    }
}
