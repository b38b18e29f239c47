//! Reads an instance for `tenure adopt` and `tenure check`. It uses connections of its own, and
//! changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use tenure_agent::driver::PASSWORDLESS;
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::{ClockReading, Inspection, InspectionFinding, PowerCutLoss, Profile};
use tenure_client::store::StoreError;
use tenure_core::values::{Endpoint, Timestamp};
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use crate::connection::{Connections, Connector, On, wrong_password};
use crate::facts::dialect::Dialect;
use crate::facts::row::{ResultSets, Row, rows};
use crate::facts::status::{Replica, Status};
use crate::facts::tables::list;
use crate::facts::{CopyMethod, errant, variables};
use crate::memory::report::log_filtered;
use crate::read::checks::log_filter;
use crate::read::tables::Tables;
use crate::settings::Settings;
use crate::sql::{self, Right, rights};

/// Longer than the agent waits. A busy moment is no reason to call a store unreachable.
pub(crate) const WITHIN: Duration = Duration::from_secs(2);
const OLDEST_MYSQL: [u32; 3] = [8, 0, 26];

/// The variables whose change applications would notice, or with which a replica stores other data
/// than its primary. The list has the names of both dialects.
const COMPARED: [&str; 20] = [
    "auto_increment_increment",
    "autocommit",
    "binlog_format",
    "binlog_row_image",
    "character_set_server",
    "collation_server",
    "default_storage_engine",
    "event_scheduler",
    "explicit_defaults_for_timestamp",
    "init_connect",
    "log_bin_trust_function_creators",
    "lower_case_table_names",
    "max_allowed_packet",
    "require_secure_transport",
    "sql_mode",
    "time_zone",
    "transaction_isolation",
    "transaction_read_only",
    "tx_isolation",
    "tx_read_only",
];
const IDENTITIES: [&str; 2] = ["server_id", "server_uuid"];

/// Why the agent cannot inspect an instance.
#[derive(Debug, thiserror::Error)]
enum Unreadable {
    #[error(transparent)]
    Store(#[from] ConnectionError),
    #[error(transparent)]
    Driver(#[from] StoreError),
}

/// The statements that grant what the lines of `SHOW GRANTS` lack.
fn grants(wanted: &[Right], account: &str, shown: &[String]) -> Vec<String> {
    // MariaDB prints this privilege under its older name.
    let shown = Vec::from_iter(shown.iter().map(|line| {
        line.replace('`', "")
            .replace("SLAVE MONITOR", "REPLICA MONITOR")
    }));
    let has = |privilege: &str, scope: &str, option: &str| {
        shown.iter().any(|line| {
            let Some((listed, rest)) = line.trim_start_matches("GRANT ").split_once(" ON ") else {
                return false;
            };
            let on = rest.split(' ').next().unwrap_or_default();
            listed
                .split(',')
                .any(|granted| [privilege, "ALL PRIVILEGES"].contains(&granted.trim()))
                && (on == scope
                    || on
                        .strip_suffix('*')
                        .is_some_and(|prefix| prefix == "*." || scope.starts_with(prefix)))
                && rest.contains(option)
        })
    };
    let granting = |right: Right| {
        let privileges = right.privileges.split(", ");
        let missing = privileges.filter(|privilege| !has(privilege, right.scope, right.option));
        let missing = Vec::from_iter(missing).join(", ");
        (!missing.is_empty()).then(|| sql::advise_grant(&missing, right, account))
    };
    wanted.iter().copied().filter_map(granting).collect()
}

pub(crate) fn connections_to(settings: &Settings, other: Option<&Endpoint>) -> Connections {
    let mut connections = Connections::new(settings, None);
    connections.connector = connections
        .connector
        .to(other.unwrap_or(&settings.endpoint));
    connections.connector.within = WITHIN;
    connections.within = WITHIN;
    connections
}

pub(crate) async fn profile(
    settings: &Settings,
    other: Option<&Endpoint>,
) -> Result<Profile, ConnectionError> {
    let mut connections = connections_to(settings, other);
    let conn = connections.connector.open().await?;
    let dialect = connections.watching.insert(conn).dialect;
    let asked = SystemTime::now();
    let variables = [COMPARED.as_slice(), &IDENTITIES].concat();
    let answers = connections
        .query(On::Watching, &sql::profile(&variables))
        .await?;
    let mut profile = Profile::default();
    for row in answers.concat() {
        let (name, value) = (
            row.text("variable_name").to_owned(),
            row.text("value").to_owned(),
        );
        if let Some(now) = row.number("now") {
            profile.clock = Some(ClockReading::new(asked, Timestamp(now)));
        } else if IDENTITIES.contains(&name.as_str()) {
            profile.identities.insert(name, value);
        } else if !settings.may_differ.contains(&name) {
            profile.settings.insert(name, value);
        }
    }
    if !settings.accepts("accounts") {
        let open = connections
            .query(
                On::Watching,
                &sql::open_accounts(dialect, &settings.login.username),
            )
            .await;
        match open {
            Ok(open) => {
                profile.accounts = Some(accounts(&open));
                profile.salted_passwords = salted_passwords(&open);
            }
            Err(why) => profile.lacks.push(InspectionFinding::warning(format!(
                "the accounts on {} cannot be compared ({why})",
                connections.connector.endpoint
            ))),
        }
    }
    if let Some((helper, other)) = settings.helper.as_ref().zip(other) {
        profile.lacks.extend(helper.lacks(other).await);
    }
    if other.is_none() {
        let said = connections.query(On::Watching, &sql::own_grants()).await?;
        profile
            .lacks
            .extend(of_grants(&mut connections, dialect, &said).await);
        let passwordless = of_passwordless(&mut connections, dialect, settings).await;
        profile.lacks.extend(passwordless);
        profile
            .lacks
            .extend(of_privileged(&mut connections, dialect, settings).await);
    }
    connections.log_out().await;
    Ok(profile)
}

/// The server sees the address of a proxy's machine, and not that of its client. The lack of the
/// right to look has a finding of its own.
async fn of_passwordless(
    connections: &mut Connections,
    dialect: Dialect,
    settings: &Settings,
) -> Option<InspectionFinding> {
    let node = settings.node.as_str();
    let is_loopback = node == "localhost" || node.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if is_loopback || settings.accepts(PASSWORDLESS) {
        return None;
    }
    let query = sql::passwordless_accounts(dialect, node);
    let rows = connections.query(On::Watching, &query).await.ok()?.concat();
    Some(InspectionFinding::critical(format!(
        "the account {} has no password, so a proxy on this machine lets everybody who reaches it use that account. \
         Give it a password, or drop it",
        rows.first()?.text("account")
    )))
}

/// Compares the answers to [`sql::own_grants`] with what the agent needs.
async fn of_grants(
    connections: &mut Connections,
    dialect: Dialect,
    said: &ResultSets,
) -> Option<InspectionFinding> {
    let own = rows(said, 0).first()?;
    let mut wanted = rights(dialect);
    wanted.extend(for_events(connections, dialect, own.text("version")).await);
    let what = "the agent's account lacks privileges. Run this as an administrator";
    granting(&wanted, said)
        .map(|statements| InspectionFinding::critical(what).repaired_by(statements))
}

/// The statements that give the agent these rights. None if it has them.
fn granting(wanted: &[Right], said: &ResultSets) -> Option<Vec<String>> {
    let own = rows(said, 0).first()?;
    let shown = Vec::from_iter(rows(said, 1).iter().map(|row| row.first().to_owned()));
    let missing = grants(wanted, &account_in(own), &shown);
    let mut statements = vec![sql::advise_unlogged()];
    statements.extend(own.is_on("sealed").then(sql::advise_unsealing));
    (!missing.is_empty()).then(|| [statements, missing].concat())
}

/// Each way to log in, with its password unless that is salted, and each privilege.
fn accounts(answers: &ResultSets) -> BTreeMap<String, BTreeSet<String>> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for row in answers.iter().flatten() {
        all.entry(row.text("account").to_owned())
            .or_default()
            .insert(row.text("has").to_owned());
    }
    all
}

fn salted_passwords(answers: &ResultSets) -> BTreeMap<String, String> {
    rows(answers, 0)
        .iter()
        .filter(|row| !row.text("salted").is_empty())
        .map(|row| {
            (
                row.text("account").to_owned(),
                row.text("salted").to_owned(),
            )
        })
        .collect()
}

fn account_in(row: &Row) -> String {
    format!("'{}'", row.text("account").replace('@', "'@'"))
}

pub(crate) async fn inspect(settings: &Settings, other: Option<&Endpoint>) -> Inspection {
    let mut connections = connections_to(settings, other);
    let dialect = match connections.connector.open().await {
        Ok(conn) => connections.watching.insert(conn).dialect,
        Err(error @ ConnectionError::Denied(_)) => {
            let finding = match wrong_password(&error) {
                Some(why) => no_account(&connections.connector, &connections.agent, why).await,
                None => InspectionFinding::critical(error),
            };
            return finding.into();
        }
        Err(error) => {
            return InspectionFinding::critical(format!(
                "cannot connect to the instance ({error}). Check that it is running, and check its `bind-address` \
                 and the firewall"
            ))
            .into();
        }
    };
    let unread = |why| {
        InspectionFinding::critical(format!(
            "the agent cannot inspect this instance ({why}). See docs/reference/mysql.md"
        ))
        .into()
    };
    let found = read(&mut connections, settings, dialect, other.is_none())
        .await
        .unwrap_or_else(unread);
    connections.log_out().await;
    found
}

async fn no_account(connector: &Connector, user: &str, why: &str) -> InspectionFinding {
    // Without a login, only the server's greeting tells the dialect.
    let mut greeting = [0; 256];
    if let Ok(mut stream) = connector.tcp().await {
        let _silent = timeout(WITHIN, stream.read(&mut greeting)).await;
    }
    let dialect = Dialect::of(&String::from_utf8_lossy(&greeting), "");
    let account = format!("'{user}'@'%'");
    let statements = [
        vec![sql::advise_unlogged(), sql::advise_account(&account)],
        grants(&rights(dialect), &account, &[]),
        grants(&[sql::COMPARES], &account, &[]),
    ]
    .concat();
    InspectionFinding::critical(format!(
        "the instance refuses the agent's login ({why}). If the account exists, give its password to `tenure adopt` with \
         --password-file. If not, run this as an administrator"
    ))
    .repaired_by(statements)
}

/// Warns of tables that a copy of all data would leave empty.
async fn of_tables(
    connections: &Connections,
    method: CopyMethod,
    own: &Status,
) -> Result<Option<InspectionFinding>, Unreadable> {
    let tables = Tables::of(&connections.connector).await?;
    let left_behind = tables.left_behind_by(method, own.values.text("datadir").as_ref());
    Ok(left_behind.map(|why| {
        InspectionFinding::warning(format!(
            "the agent would be unable to rebuild a replica, because {why}"
        ))
    }))
}

/// Warns if the agent cannot compare data. `said` are the answers to [`sql::own_grants`].
fn of_comparison(said: &ResultSets) -> Option<InspectionFinding> {
    let what = "the agent may not read the data, so it would not notice that a replica differs. Run this as an \
                administrator";
    granting(&[sql::COMPARES], said)
        .map(|statements| InspectionFinding::warning(what).repaired_by(statements))
}

/// What keeps a replica from being adopted beside its primary.
async fn of_primary(
    connections: &mut Connections,
    own: &Status,
    primary: &tenure_core::values::Endpoint,
) -> Option<InspectionFinding> {
    let why = match status(connections, On::Other(primary), own.dialect).await {
        Ok(theirs) => {
            let errant = errant::before_adoption(own, &theirs)?;
            format!(
                "{}. Save what you need of them, and run `{}` on this replica. That deletes its binary log. Tenure \
                 then compares its rows with the primary's, and names those that differ",
                errant::described(&errant),
                sql::advise_forgetting(own, &errant)
            )
        }
        Err(why) => format!(
            "the agent cannot inspect the primary {primary} ({why}). Run `tenure adopt` on the primary's machine \
             first, with the same password in --password-file"
        ),
    };
    Some(InspectionFinding::critical(why))
}

/// What keeps a copy from replacing the data directory.
async fn of_places(
    connections: &mut Connections,
    own: &Status,
) -> Result<Option<InspectionFinding>, ConnectionError> {
    let places = connections.query(On::Watching, &sql::file_places()).await?;
    let why = places
        .concat()
        .first()
        .and_then(|row| crate::run::copy::unswappable(own.values.text("datadir").as_ref(), row));
    Ok(why.map(InspectionFinding::warning))
}

async fn read(
    connections: &mut Connections,
    settings: &Settings,
    dialect: Dialect,
    is_own: bool,
) -> Result<Inspection, Unreadable> {
    let said = connections.query(On::Watching, &sql::own_grants()).await?;
    let own = rows(&said, 0).first().cloned().unwrap_or_default();
    let version = own.text("version");
    let mut found = Inspection {
        version: Some(version.to_owned()),
        needs_durable_proxy: dialect == Dialect::MariaDb,
        ..Inspection::default()
    };
    if dialect == Dialect::MySql && is_too_old(version) {
        found.lacks.push(InspectionFinding::critical(format!(
            "MySQL {version} is too old. Upgrade it to 8.0.26 or newer"
        )));
        return Ok(found);
    }
    if let Some(missing) = of_grants(connections, dialect, &said).await {
        found.lacks.push(missing);
        return Ok(found);
    }
    let own = status(connections, On::Watching, dialect).await?;
    let attached = connections
        .query(On::Watching, &sql::registered_replicas(dialect))
        .await?
        .concat();
    let ids = attached.iter().map(|row| row.text("server_id"));
    found.replicas = Vec::from_iter(ids.map(|id| format!("server_id {id}")));
    let has_leftover = has_leftover_channel(&own, attached.len());
    found.follows = own
        .upstream()
        .filter(|_| !has_leftover)
        .and_then(Replica::primary);
    found.mode = mode_of(&own);
    found.power_cut = Some(power_cut(&own));
    if !is_own {
        return Ok(found);
    }
    found.lacks = of_status(&own, attached.len());
    if dialect == Dialect::MariaDb && miscounts_killed_commits(version) {
        found.lacks.push(InspectionFinding::warning(format!(
            "MariaDB {version} counts a killed commit as acknowledged, so even the proxy can confirm one that a \
             failover loses. Upgrade it to 10.6.17, 10.11.7, 11.4 or a later release of its series"
        )));
    }
    let plain = own.loses_encryption().filter(|_| settings.tls.is_none());
    found.lacks.extend(plain.map(InspectionFinding::critical));
    found.lacks.extend(of_comparison(&said));
    if let Some(primary) = found
        .follows
        .as_ref()
        .filter(|_| own.upstream().is_some_and(|replica| replica.receives()))
    {
        found
            .lacks
            .extend(of_primary(connections, &own, primary).await);
    }
    found
        .lacks
        .extend(of_tables(connections, settings.copy_method(dialect), &own).await?);
    if settings.copy_method(dialect) == CopyMethod::MariadbBackup {
        found.lacks.extend(of_places(connections, &own).await?);
    }
    if !own.has_stranded_commits()
        && let Some(Some(filter)) = log_filter(connections, &own).await
    {
        let finding = InspectionFinding::critical(log_filtered(&filter));
        found.lacks.push(finding);
    }
    Ok(found)
}

/// The agent turns `sync_binlog` on by itself, so only InnoDB's setting counts.
fn power_cut(own: &Status) -> PowerCutLoss {
    match own.values.text("innodb_flush_log_at_trx_commit") {
        "1" => PowerCutLoss::Nothing,
        _ => PowerCutLoss::LastSeconds,
    }
}

/// The mode to which the server's settings amount. Semi-synchronous replication goes on without
/// replicas after its timeout.
fn mode_of(own: &Status) -> Option<tenure_core::records::Mode> {
    let acks = u32::try_from(own.semi.count).ok()?;
    (own.semi.enabled).then_some(tenure_core::records::Mode::Synchronous { acks })
}

/// The further right that the agent needs if the server has scheduled events.
async fn for_events(
    connections: &mut Connections,
    dialect: Dialect,
    version: &str,
) -> Option<Right> {
    let found = connections
        .query(On::Watching, &sql::has_events(dialect))
        .await;
    let has_any = found.is_ok_and(|answers| !rows(&answers, 0).is_empty());
    has_any.then(|| sql::rights_for_events(dialect, version))
}

async fn status(
    connections: &mut Connections,
    on: On<'_>,
    dialect: Dialect,
) -> Result<Status, Unreadable> {
    Ok(connections.status(on, dialect).await??)
}

/// Names the accounts that write past a fence, except those of the agent, of the installation and
/// of the administrators. The lack of the right to look has a finding of its own.
async fn of_privileged(
    connections: &mut Connections,
    dialect: Dialect,
    settings: &Settings,
) -> Option<InspectionFinding> {
    let query = sql::privileged_accounts(dialect);
    let all = connections.query(On::Watching, &query).await.ok()?.concat();
    let usual = ["root", "mysql", "mysql.session", "debian-sys-maint"];
    let is_accepted = |account: &&str| {
        let mut users = settings
            .administrators
            .iter()
            .chain([&settings.login.username]);
        let is_local = ["localhost", "127.0.0.1", "::1"].iter().any(|host| {
            usual
                .iter()
                .any(|user| *account == format!("'{user}'@'{host}'"))
        });
        is_local || users.any(|user| account.starts_with(&format!("'{user}'@")))
    };
    let others = all
        .iter()
        .map(Row::first)
        .filter(|account| !is_accepted(account));
    let named = list(others.map(str::to_owned))?;
    Some(InspectionFinding::warning(format!(
        "{named} can write despite read_only, and so past a fence. Revoke SUPER, READ_ONLY ADMIN and \
         CONNECTION_ADMIN. If no application uses such an account, you can list its user in `administrators` instead"
    )))
}

/// Whether the instance is a primary that still has the channel from its time as a replica.
fn has_leftover_channel(own: &Status, attached: usize) -> bool {
    !own.read_only && attached > 0 && own.upstream().is_some_and(|link| !link.receives())
}

/// The statements that remove the channel of [`Status::upstream`].
fn removal(own: &Status) -> String {
    let named = own
        .replication
        .channel
        .as_ref()
        .filter(|_| own.replica().is_none());
    sql::advise_channel_removal(own.dialect, named.map_or("", |(name, _)| name))
}

/// `attached` is the number of the instance's replicas.
fn of_status(own: &Status, attached: usize) -> Vec<InspectionFinding> {
    let wrong = variables::left_to_operator(own).map(|(name, wanted)| {
        let value = own.values.text(name);
        InspectionFinding::critical(format!(
            "{name} is {value}. Put `{name} = {wanted}` into the instance's configuration file, and restart the \
             instance"
        ))
    });
    let mut lacks = Vec::from_iter(wrong);
    let Some(replica) = own.upstream() else {
        return lacks;
    };
    let source = format!("{}:{}", replica.host, replica.port);
    // Any advice for a replica would make this primary follow its predecessor. The removal is no
    // statement for a script to run, because only the operator knows that the channel is obsolete.
    if has_leftover_channel(own, attached) {
        lacks.push(InspectionFinding::critical(format!(
            "this instance takes writes and has replicas, but is also set up to replicate from {source}, and receives \
             nothing from there. If it is the primary, do not start that replication, but remove it with `{}`",
            removal(own)
        )));
        return lacks;
    }
    if !replica.by_gtid && replica.receives() {
        lacks.push(
            InspectionFinding::critical(
                "this replica does not replicate by GTID. Run this to switch it over",
            )
            .repaired_by(sql::advise_gtid_replication(own.dialect)),
        );
    }
    if !replica.is_linked() {
        let why = [replica.receive_error.as_str(), &replica.apply_error].join(" ");
        lacks.push(InspectionFinding::critical(format!(
            "replication from {source} is not running. If that is this instance's primary, start it, and check that no \
             other instance has the same server_id. If this instance is the primary, run `{}` instead. {}",
            removal(own),
            why.trim()
        )));
    }
    let filtered = |filter| {
        format!(
            "a replication filter leaves transactions out ({filter}), so this replica can neither acknowledge writes nor \
             be promoted. Remove the filter, and rebuild the replica from the primary"
        )
    };
    lacks.extend(
        replica
            .filter
            .as_ref()
            .map(filtered)
            .map(InspectionFinding::critical),
    );
    lacks
}

/// Whether a version of MySQL, such as `8.0.25-log`, is older than the agent supports.
fn release(version: &str) -> Vec<u32> {
    let parts = version.split(['.', '-']);
    parts.map_while(|part| part.parse().ok()).collect()
}

fn is_too_old(version: &str) -> bool {
    release(version).as_slice() < OLDEST_MYSQL.as_slice()
}

/// Whether a MariaDB is from before MDEV-32551, and so gives the barrier nothing to see.
fn miscounts_killed_commits(version: &str) -> bool {
    match *release(version).as_slice() {
        [10, 6, patch, ..] => patch < 17,
        [10, 11, patch, ..] => patch < 7,
        [major, minor, ..] => (major, minor) < (11, 4),
        [] | [_] => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_older_releases_of_mariadb_miscount() {
        for old in [
            "10.5.29",
            "10.6.16-MariaDB",
            "10.11.6-MariaDB-0+deb12u1-log",
            "11.0.2",
        ] {
            assert!(miscounts_killed_commits(old), "{old}");
        }
        for new in [
            "10.6.17-12-MariaDB-enterprise",
            "10.11.14-MariaDB",
            "11.4.2",
            "12.0.1",
        ] {
            assert!(!miscounts_killed_commits(new), "{new}");
        }
    }

    #[test]
    fn the_manual_has_the_same_grants() {
        let manual = include_str!("../../../../docs/reference/mysql.md").replace("\n ", "");
        for dialect in [Dialect::MariaDb, Dialect::MySql] {
            for statement in grants(&rights(dialect), "'tenure'@'%'", &[]) {
                assert!(manual.contains(&statement), "{statement}");
            }
        }
    }

    #[test]
    fn only_missing_rights_are_granted() {
        let all = "GRANT ALL PRIVILEGES ON *.* TO `t`@`%` WITH GRANT OPTION".to_owned();
        assert_eq!(grants(&rights(Dialect::MariaDb), "t", &[all]), [""; 0]);
        let mut shown = grants(&rights(Dialect::MariaDb), "t", &[]);
        shown[0] = shown[0]
            .replace("REPLICATION SLAVE, ", "")
            .replace("REPLICA MONITOR", "SLAVE MONITOR");
        shown[2] = shown[2].replace(sql::PASSES_ON, "");
        let wanted = [
            "GRANT REPLICATION SLAVE ON *.* TO t WITH GRANT OPTION;",
            "GRANT ALL PRIVILEGES ON tenure.* TO t WITH GRANT OPTION;",
        ];
        assert_eq!(grants(&rights(Dialect::MariaDb), "t", &shown), wanted);
    }
}
