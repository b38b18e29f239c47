//! Detaches every replica that is not a member, so that only members acknowledge.
//!
//! Each replica logs in at its primary by its own account. To stop a replica from acknowledging, the agent
//! locks that account and ends the connection. It answers only after the connection is gone, so no
//! acknowledgement can follow. It does not change `rpl_semi_sync_slave_enabled` on the replica, which may be
//! out of reach.

use std::collections::BTreeSet;

use tenure_core::Endpoint;
use tenure_core::agent::ActionResult;
use tokio::time::{Instant, sleep};

use super::accounts::Admitted;
use super::connection::{Answers, StoreError};
use super::dialect::Dialect;
use super::setup::replica_user;
use super::status::Status;
use super::{DriverError, Mysql};

/// Lists the connections that read the binary log.
const ATTACHED: &str = "SELECT ID AS id, USER AS user, HOST AS host FROM information_schema.PROCESSLIST \
                        WHERE COMMAND LIKE 'Binlog Dump%'";
/// How long the agent reuses its list of replica connections, while the same replicas are registered.
const LISTED_FOR: std::time::Duration = std::time::Duration::from_secs(1);
const LOOK_EVERY: std::time::Duration = std::time::Duration::from_millis(2);
/// How long a remark names the replicas that were detached.
const TOLD_FOR: std::time::Duration = std::time::Duration::from_secs(60);

/// One replica's connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Attached {
    pub(super) id: u64,
    pub(super) user: String,
    pub(super) host: String,
}

fn attached(answers: &Answers) -> Vec<Attached> {
    let rows = answers.iter().flatten();
    let each = rows.filter_map(|row| {
        Some(Attached {
            id: row.number("id")?,
            user: row.text("user").to_owned(),
            host: row.text("host").to_owned(),
        })
    });
    each.collect()
}

impl Mysql {
    pub(super) async fn permit(
        &mut self,
        members: impl Iterator<Item = &Endpoint>,
    ) -> Result<ActionResult, DriverError> {
        let (dialect, own) = self.is_as_seen().await?;
        if own.replica.is_some() && !self.was_primary() {
            return Err(DriverError::Refused {
                what: "the list of permitted replicas".to_owned(),
                answer: "it is a replica".to_owned(),
            });
        }
        let members: Vec<Endpoint> = members.cloned().collect();
        let permitted: BTreeSet<String> = members.iter().map(replica_user).collect();
        self.keep_accounts(dialect, Admitted::Only(&permitted))
            .await?;
        self.permits = Some(members);
        let until = Instant::now() + self.settings.answer_within;
        loop {
            let acknowledging = self.acknowledging(dialect).await?;
            let strangers = self.end_strangers(&permitted, acknowledging).await?;
            if strangers.is_empty() {
                break;
            }
            if Instant::now() >= until {
                return Err(DriverError::Refused {
                    what: format!("detaching {}", strangers.join(", ")),
                    answer: "it is still attached, or reconnects each time by another account"
                        .to_owned(),
                });
            }
            sleep(LOOK_EVERY).await;
        }
        self.waits_for_replicas(dialect).await?;
        let own = self.replication(dialect).await?;
        let lineage = self.lineage().await?;
        Ok(ActionResult::Permits(self.position(&own, &lineage)))
    }

    /// The accounts of the replicas that may be attached. None until the leader has named the replicas.
    pub(super) fn permitted_accounts(&self) -> Option<BTreeSet<String>> {
        Some(self.permits.as_ref()?.iter().map(replica_user).collect())
    }

    /// Ends the connections of replicas that are not permitted, and names them.
    ///
    /// `acknowledging` is how many attached connections acknowledge. A reader that acknowledges would let
    /// writes succeed that no member holds. So if more connections acknowledge than members are attached,
    /// readers are detached too.
    async fn end_strangers(
        &mut self,
        permitted: &BTreeSet<String>,
        acknowledging: u64,
    ) -> Result<Vec<String>, DriverError> {
        let answers = self.send("listing the attached replicas", ATTACHED).await?;
        let attached = attached(&answers);
        let members = attached.iter().filter(|it| permitted.contains(&it.user));
        let members = u64::try_from(members.count()).unwrap_or(u64::MAX);
        let readers = self.settings.readers.clone();
        let may_stay = |user: &String| {
            permitted.contains(user) || (readers.contains(user) && acknowledging <= members)
        };
        let mut strangers = Vec::new();
        for it in attached {
            if !may_stay(&it.user) {
                strangers.push(format!("{} of {}", it.user, it.host));
                self.end_connection(it.id).await?;
            }
        }
        if !strangers.is_empty() {
            self.detached = Some((strangers.join(", "), Instant::now()));
        }
        Ok(strangers)
    }

    /// Ends the connections of replicas that are not permitted, if other replicas are attached than before.
    ///
    /// MariaDB 10.11 can crash when somebody lists the connections while one of them ends. So the agent lists
    /// them only when the registered replicas have changed, and once a second.
    async fn end_new(
        &mut self,
        dialect: Dialect,
        permitted: &BTreeSet<String>,
        acknowledging: u64,
    ) -> Result<(), DriverError> {
        if dialect == Dialect::MariaDb {
            let text = "SHOW SLAVE HOSTS";
            let hosts = self.send("the registered replicas", text).await?;
            let registered = (acknowledging, hosts);
            let listed = self.listed.as_ref();
            if listed.is_some_and(|(of, at)| *of == registered && at.elapsed() < LISTED_FOR) {
                return Ok(());
            }
            self.listed = Some((registered, Instant::now()));
        }
        let ended = self.end_strangers(permitted, acknowledging).await;
        if !matches!(&ended, Ok(strangers) if strangers.is_empty()) {
            self.listed = None;
        }
        ended.map(drop)
    }

    /// How many attached connections acknowledge.
    async fn acknowledging(&mut self, dialect: Dialect) -> Result<u64, DriverError> {
        if self.settings.readers.is_empty() {
            return Ok(0);
        }
        let answers = self
            .send("the query for replicas that acknowledge", dialect.look())
            .await?;
        Ok(Status::read(dialect, &answers)?.semi.clients)
    }

    /// Ends a connection. Succeeds if it is already gone.
    pub(super) async fn end_connection(&mut self, id: u64) -> Result<(), DriverError> {
        let within = self.settings.answer_within;
        let text = format!("KILL CONNECTION {id}");
        match self.acting.ask(&self.connector, &text, within).await {
            Ok(_) | Err(StoreError::Server { .. }) => Ok(()),
            Err(trouble) => Err(trouble.about(&self.connector.endpoint, &text)),
        }
    }

    /// Detaches every replica that is not permitted, and names those that were detached within the last
    /// minute. A client that attaches again and again would otherwise show only in a few observations.
    pub(super) async fn detach_strangers(
        &mut self,
        dialect: Dialect,
        acknowledging: u64,
    ) -> Option<String> {
        if let Some(permitted) = self.permitted_accounts()
            && let Err(error) = self.end_new(dialect, &permitted, acknowledging).await
        {
            let what = "replicas that are not members may acknowledge";
            return Some(format!("{what}: {error}"));
        }
        self.detached.take_if(|(_, at)| at.elapsed() > TOLD_FOR);
        let (who, _) = self.detached.as_ref()?;
        Some(format!(
            "detached {who}: only members may acknowledge; if this client only reads the binary log, add \
             its account to `readers`"
        ))
    }
}
