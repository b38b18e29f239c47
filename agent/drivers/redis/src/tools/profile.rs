//! Reads what must match between the instances of a service, and tries the rights that only a
//! failover needs.

use std::collections::BTreeSet;
use std::time::SystemTime;

use tenure_agent::driver::net::{ConnectionError, Denial};
use tenure_agent::driver::{ClockReading, InspectionFinding, Profile};
use tenure_core::values::{Digest, Endpoint, Timestamp};

use super::inspect::WITHIN;
use crate::commands;
use crate::connection::{Connection, Connector};
use crate::facts::account::PREFIX;
use crate::facts::info::Process;
use crate::read::capabilities::{OFTEN_RENAMED, modules, renamed_commands};
use crate::settings::Settings;

/// The parameters whose change applications would notice, or with which a replica rejects what its
/// primary accepts.
const COMPARED: [&str; 7] = [
    "appendonly",
    "client-query-buffer-limit",
    "databases",
    "maxmemory",
    "maxmemory-policy",
    "notify-keyspace-events",
    "proto-max-bulk-len",
];
/// The places of the answers. Those of [`COMPARED`] follow.
const SERVER: usize = 0;
const MODULES: usize = 1;
const USERS: usize = 2;
const COMMANDS: usize = 3;
const TLS: usize = 4;

pub(super) async fn read(
    settings: &Settings,
    other: Option<&Endpoint>,
) -> Result<Profile, ConnectionError> {
    let mut connector = Connector::new(settings).to(other.unwrap_or(&settings.endpoint));
    connector.within = WITHIN;
    match read_at(&connector, settings, other.is_none()).await {
        Ok(profile) => Ok(profile),
        Err(error) => Err(connector.explained(error).await),
    }
}

/// What the node's own Redis says of its process.
pub(super) async fn process(settings: &Settings) -> Result<Process, ConnectionError> {
    let mut connector = Connector::new(settings).to(&settings.endpoint);
    connector.within = WITHIN;
    let mut connection = connector.open().await?;
    let answers = connection.query(&commands::info("server"), WITHIN).await?;
    let server = answers
        .text(SERVER)
        .map_err(|why| ConnectionError::Denied(Denial::Rights(why.to_string())))?;
    Ok(Process::read(&server))
}

async fn read_at(
    connector: &Connector,
    settings: &Settings,
    is_own: bool,
) -> Result<Profile, ConnectionError> {
    let mut query = commands::info("server")
        .and(commands::info("modules"))
        .and(commands::list_user_rules())
        .and(commands::describe_commands(&OFTEN_RENAMED))
        .and(commands::get_parameter("tls-replication"));
    for name in COMPARED {
        query.push(commands::get_parameter(name));
    }
    let mut connection = connector.open().await?;
    let asked = SystemTime::now();
    let answers = connection.query(&query, WITHIN).await?;
    let server = answers
        .text(SERVER)
        .map_err(|why| ConnectionError::Denied(Denial::Rights(why.to_string())))?;
    let micros = values(&server, "server_time_usec:").find_map(|text| text.parse::<u64>().ok());
    let process = Process::read(&server);
    let mut profile = Profile {
        identities: [("run_id".to_owned(), process.run)].into(),
        clock: micros.map(|micros| ClockReading::new(asked, Timestamp(micros / 1_000))),
        ..Profile::default()
    };
    for (at, name) in (TLS + 1..).zip(COMPARED) {
        profile
            .settings
            .extend(answers.parameter(at).map(|value| (name.to_owned(), value)));
    }
    profile.settings.extend(answers.text(MODULES).map(|info| {
        (
            "modules".to_owned(),
            Vec::from_iter(modules(&info)).join(" "),
        )
    }));
    let renamed = answers.get(COMMANDS).ok().and_then(renamed_commands);
    let renamed = renamed.map(|commands| {
        (
            "rename-command".to_owned(),
            Vec::from_iter(commands).join(" "),
        )
    });
    profile.settings.extend(renamed);
    // Only instances of one version print the same rights alike.
    let user = settings.login.username.as_deref();
    for line in answers.texts::<Vec<String>>(USERS).unwrap_or_default() {
        let named =
            rights(&line).filter(|(name, _)| !name.starts_with(PREFIX) && Some(*name) != user);
        let named =
            named.map(|(name, rights)| (format!("ACL user {name} in {}", process.version), rights));
        profile.settings.extend(named);
    }
    profile.settings.retain(|name, _| {
        !settings
            .may_differ
            .iter()
            .any(|allowed| allowed == name || name.starts_with(&format!("{allowed} ")))
    });
    if is_own {
        if settings.tls.is_none() && answers.parameter(TLS).is_ok_and(|value| value == "yes") {
            profile.lacks.push(InspectionFinding::critical(
                "tls-replication is on, but the agent would attach replicas to a port without TLS. Run `tenure adopt` \
                 with --tls-ca, and with the TLS port as --port",
            ));
        }
        profile.lacks.extend(of_rights(connection, settings).await?);
    }
    Ok(profile)
}

fn values<'a>(info: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    info.lines()
        .filter_map(move |line| line.strip_prefix(prefix))
}

/// The name in a line of `ACL LIST`, and a digest of its commands, keys and channels.
fn rights(line: &str) -> Option<(&str, String)> {
    let mut words = line.split(' ').skip(1);
    let name = words.next()?;
    let mut digest = Digest::new();
    for rule in
        BTreeSet::from_iter(words.filter(|word| word.starts_with(['+', '-', '~', '&', '%', '('])))
    {
        digest.update(rule.as_bytes());
    }
    Some((name, format!("commands, keys and channels {digest}")))
}

/// Takes the connection, because only its end discards the transaction.
async fn of_rights(
    mut connection: Connection,
    settings: &Settings,
) -> Result<Option<InspectionFinding>, ConnectionError> {
    let opened = connection
        .query(&commands::open_transaction(), WITHIN)
        .await?;
    let user = settings.login.username.as_deref().unwrap_or("default");
    let grant = |rights: &str| vec![format!("ACL SETUSER {user} {rights}")];
    let mut missing = Vec::new();
    match opened.all_done() {
        Err(error) if error.to_string().contains("NOPERM") => {
            let untested = InspectionFinding::warning(
                "the agent cannot test the permissions that a failover needs",
            );
            return Ok(Some(untested.repaired_by(grant("+multi +exec"))));
        }
        Err(_) => {}
        Ok(()) => {
            let has_accounts = settings.replication.username.is_none();
            for (right, command) in commands::to_queue() {
                let is_needed = has_accounts || !right.starts_with("+acl");
                if is_needed && connection.query(&command, WITHIN).await?.has("NOPERM") {
                    missing.push(right);
                }
            }
        }
    }
    Ok((!missing.is_empty()).then(|| {
        InspectionFinding::critical("the agent's user lacks permissions that a failover needs")
            .repaired_by(grant(&missing.join(" ")))
    }))
}
