//! Gives a server back to its operator, in the role that it has.
//!
//! A standby keeps its link, because only the agent's account is known to pass `pg_hba.conf` at the
//! present primary. So that account, the password file and the standby's slot stay.

use tenure_agent::driver::Journal;
use tenure_agent::driver::release::{FinalRole, RoleAtRelease};
use tenure_client::store::{StoreError, WriteAccess};

use super::inspect::source_of;
use crate::connection::{Connection, Connector, Depth, Error, Session};
use crate::facts::Notes;
use crate::facts::names::StandbyList;
use crate::facts::snapshot::{Setting, Snapshot, Values};
use crate::run::{configure, send};
use crate::settings::Settings;
use crate::sql;

pub(super) struct Release<'a> {
    settings: &'a Settings,
    connection: Connection,
    own: Snapshot,
    notes: Notes,
    role: FinalRole,
    /// Whether the primary still has this standby's slot. Its release drops the slot of a standby
    /// that is away, which could then never stream with that name again.
    has_slot: bool,
}

async fn read(connector: &Connector) -> Result<(Connection, Snapshot), StoreError> {
    let reading = async {
        let mut connection = connector.open(Session::Other).await?;
        let snapshot = connection.snapshot(Depth::Usual).await?;
        Ok((connection, snapshot))
    };
    reading
        .await
        .map_err(|why: Error| why.about(&connector.endpoint, "reading its state"))
}

/// The server shows a time in the largest unit that fits, whichever its files or its default have.
fn is_same(one: &str, other: &str) -> bool {
    let millis = |time: &str| {
        let units = [("ms", 1), ("s", 1_000), ("min", 60_000), ("h", 3_600_000)];
        let number = |unit| time.strip_suffix(unit)?.parse::<u64>().ok();
        units
            .into_iter()
            .find_map(|(unit, factor)| number(unit)?.checked_mul(factor))
    };
    one == other || millis(one).is_some_and(|time| millis(other) == Some(time))
}

impl<'a> Release<'a> {
    /// Fails if the server cannot be given back now. It changes nothing.
    pub(super) async fn open(
        settings: &'a Settings,
        connector: &Connector,
    ) -> Result<Self, StoreError> {
        let (journal, _) = Journal::<Notes>::open(&settings.instance);
        let (notes, (connection, own)) = (journal.notes().clone(), read(connector).await?);
        let status = &own.status;
        let link = notes.link.clone().filter(|_| status.is_attached());
        let mut has_slot = false;
        let role = match source_of(status).or(link.map(|link| link.primary)) {
            _ if !notes.is_managed() && status.passfile.is_none() => RoleAtRelease::Untouched,
            _ if !status.in_recovery => RoleAtRelease::Primary {
                needed: status.list().count().into(),
                attached: status.senders.iter().filter(|sender| sender.counts).count() as u64,
            },
            // Only an agent leaves this file at a server that takes writes.
            Some(primary) => {
                let theirs = read(&connector.to(&primary)).await?.1.status;
                has_slot = theirs
                    .slot(status.setting(Setting::PrimarySlotName))
                    .is_some();
                RoleAtRelease::Replica {
                    is_primary_released: !theirs.starts_fenced,
                    primary,
                }
            }
            None => RoleAtRelease::Fenced,
        };
        Ok(Self {
            role: role.final_role()?,
            settings,
            connection,
            own,
            notes,
            has_slot,
        })
    }

    /// Returns sentences on what was done.
    pub(super) async fn run(self, access: &WriteAccess) -> Result<Vec<String>, Error> {
        // Even a server that has had no role may have the guard.
        let unprotected = super::protect::release(self.settings, &self.connection, access).await?;
        if self.role == FinalRole::Untouched {
            return Ok(unprotected);
        }
        let (status, is_primary) = (&self.own.status, self.role == FinalRole::Primary);
        let restored = self
            .notes
            .of_operator
            .restored(Values::new(), "restore_command");
        let list = restored.values.get(&Setting::SynchronousStandbyNames);
        // The operator's own list has names that the standbys no longer use.
        let keeps_list = is_primary && list.is_some_and(|list| StandbyList::new(list).count() > 0);
        let mut kept = Vec::from_iter((!is_primary).then_some(Setting::PrimaryConninfo));
        kept.extend(self.has_slot.then_some(Setting::PrimarySlotName));
        kept.extend(keeps_list.then_some(Setting::SynchronousStandbyNames));
        let mut wanted = restored.values;
        // The operator's link leads to the primary of that time, and to a slot there.
        wanted.extend(
            [Setting::PrimaryConninfo, Setting::PrimarySlotName].map(|link| (link, String::new())),
        );
        if !keeps_list {
            wanted.insert(Setting::SynchronousStandbyNames, String::new());
        }
        wanted.retain(|setting, _| !kept.contains(setting));
        super::backups::release(&self.connection, access).await?;
        self.restore(&kept, wanted, access).await?;
        let slots = status.slots.iter().filter(|slot| slot.is_of_agent());
        let mut statements = Vec::from_iter(slots.map(|slot| sql::drop_slot(&slot.name)));
        statements.extend(is_primary.then(sql::start_as_primary));
        send(&self.connection, &statements, access).await?;
        let user = &self.settings.login.username;
        let mut said = vec![match (&self.role, keeps_list) {
            (FinalRole::ReplicaOf(primary), _) => format!("it goes on as a standby of {primary}"),
            (FinalRole::Primary | FinalRole::Untouched, true) => {
                format!(
                    "it stays the primary, and its commits still wait for {}",
                    status.list().as_str()
                )
            }
            (FinalRole::Primary | FinalRole::Untouched, false) => {
                "it stays the primary, and its commits wait for no standby".to_owned()
            }
        }];
        said.extend(is_primary.then(|| {
            format!(
                "the account {user} stays, because the standbys replicate with it. Once all have left, run `ALTER ROLE \
                 {user} NOSUPERUSER`"
            )
        }));
        said.extend(unprotected);
        said.extend(restored.remark);
        Ok(said)
    }

    /// Removes the agent's lines from `postgresql.auto.conf`. Only a value of the operator that
    /// stood there too is written again.
    async fn restore(
        &self,
        kept: &[Setting],
        mut wanted: Values,
        access: &WriteAccess,
    ) -> Result<(), Error> {
        let connection = &self.connection;
        let own = self
            .own
            .status
            .settings
            .keys()
            .filter(|setting| !kept.contains(setting));
        send(
            connection,
            &Vec::from_iter(own.map(|setting| sql::reset(*setting))),
            access,
        )
        .await?;
        let after_reload: Values = connection.ask(&sql::settings_in_files()).await?;
        wanted.retain(|setting, value| {
            after_reload
                .get(setting)
                .is_some_and(|found| !is_same(found, value))
        });
        configure(connection, &wanted, access).await
    }
}
