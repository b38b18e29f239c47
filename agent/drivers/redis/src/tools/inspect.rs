//! Reads an instance for `tenure adopt` and `tenure check`. It uses a connection of its own, and
//! changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_agent::driver::net::{ConnectionError, Denial, endpoint_of};
use tenure_agent::driver::{Inspection, InspectionFinding, PowerCutLoss};
use tenure_core::records::Mode;
use tenure_core::values::{Endpoint, Position};

use crate::commands::{self, RIGHTS_TRIED};
use crate::connection::{Connector, answer::Replies};
use crate::facts::account::PREFIX;
use crate::facts::info::{MemoryUse, Process, Replication, Upstream, databases};
use crate::memory::report::MEMORY_FULL;
use crate::read::checks::missing_right;

/// The rights of the agent's user, as in `docs/reference/redis.md`. Redis 6.2 does not know those
/// in [`SINCE_7`].
const RIGHTS: &str = "+info +role +exists +get +config|get +config|set +replicaof +client|pause \
    +client|unpause +client|list +client|kill +client|setname +script|kill +psync +set +wait +acl|users +acl|setuser \
    +acl|deluser +publish +subscribe +unsubscribe +pubsub|numsub +client|unblock +multi +exec";
const SINCE_7: &str = "+function|kill";
/// Redis refuses a pattern for a user that has all keys or channels. So each is a statement of its
/// own.
const PATTERNS: [&str; 2] = ["~tenure:probe:*", "&tenure:probe:* &"];
const GIVE_PASSWORD: &str =
    "Put the right one into a file, and run `tenure adopt --password-file FILE`";
const OLDEST: (u32, u32) = (6, 2);
/// Longer than the agent waits. A busy moment is no reason to call a store unreachable.
pub(crate) const WITHIN: Duration = Duration::from_secs(2);

pub(crate) async fn inspect(connector: &Connector, user: &str, is_own: bool) -> Inspection {
    let query = commands::try_rights()
        .and(commands::whole_info())
        .and(commands::get_parameter("replica-priority"))
        .and(commands::get_parameter("min-replicas-to-write"))
        .and(commands::get_parameter("min-replicas-max-lag"))
        .and(commands::get_parameter("appendfsync"))
        .and(commands::get_parameter("save"));
    let answers = match connector.query_once(&query, WITHIN).await {
        Ok(answers) => answers,
        Err(error) => return unreadable(connector.explained(error).await).into(),
    };
    if answers.has("NOAUTH") || answers.has("DENIED") {
        let what = format!("Redis requires a password, and none is known. {GIVE_PASSWORD}");
        return InspectionFinding::critical(what).into();
    }
    let info = answers.text(RIGHTS_TRIED).unwrap_or_default();
    let process = Process::read(&info);
    let replication = answers.replication(RIGHTS_TRIED).ok();
    let release = release_of(&process.version);
    let mut lacks = Vec::from_iter(of_rights(&answers, user, release));
    lacks.extend(of_info(&info, &process, release));
    let text = |at| answers.parameter(RIGHTS_TRIED + at).ok();
    let number = |at| text(at)?.parse().ok();
    if number(1) == Some(0) {
        let allowing = vec!["CONFIG SET replica-priority 100".to_owned()];
        lacks.push(
            InspectionFinding::warning("replica-priority is 0, so this instance is never promoted")
                .repaired_by(allowing),
        );
    }
    let has_rival = is_watched(connector).await;
    if has_rival {
        lacks.push(InspectionFinding::warning(
            "a Sentinel monitors this instance, and its failovers would conflict with Tenure's. Stop the Sentinels \
             before Tenure gets its first primary (see docs/guides/sentinel.md)",
        ));
    }
    let upstream = replication
        .as_ref()
        .and_then(|replication| replication.upstream.as_ref());
    let follows = upstream.and_then(|upstream| endpoint_of(&upstream.host, upstream.port));
    if let Some(upstream) = upstream.filter(|_| is_own) {
        lacks.extend(of_replica(connector, user, upstream, &process).await);
    }
    let attached = replication
        .iter()
        .flat_map(|replication| &replication.attached);
    Inspection {
        mode: mode_of(&info, number(2), number(3)),
        power_cut: text(4)
            .zip(text(5))
            .map(|(sync, save)| power_cut(&info, &sync, &save)),
        version: Some(process.version),
        data: position_of(&info, replication.as_ref()),
        follows,
        needs_durable_proxy: true,
        rival: has_rival.then_some("Sentinel monitors it. Follow docs/guides/sentinel.md"),
        replicas: attached
            .map(|replica| format!("{}:{}", replica.host, replica.port))
            .collect(),
        lacks,
    }
}

fn of_rights(answers: &Replies, user: &str, release: (u32, u32)) -> Option<InspectionFinding> {
    if let Some(refusal) = missing_right(answers) {
        let grants = (refusal.code == "NOPERM").then(|| grants(user, release));
        return Some(without_rights(refusal, grants));
    }
    let error = answers.get(RIGHTS_TRIED).err()?;
    let grants = error.has_code(&["NOPERM"]).then(|| grants(user, release));
    Some(without_rights(error, grants))
}

fn position_of(info: &str, replication: Option<&Replication>) -> Position {
    let with_data = replication.filter(|_| !databases(info).is_empty());
    with_data.map_or(Position::Unknown, |replication| {
        replication.track.position()
    })
}

/// The mode to which `min-replicas-to-write`, `min-replicas-max-lag` and the eviction policy
/// amount. A Redis that may evict any key is a cache, because it gives up acknowledged writes by
/// itself.
fn mode_of(info: &str, min_replicas: Option<u32>, max_lag: Option<u32>) -> Option<Mode> {
    match (min_replicas, max_lag) {
        (Some(acks @ 1..), Some(1..)) => Some(Mode::Strict { acks }),
        _ => (MemoryUse::read(info).limit > 0 && info.contains("maxmemory_policy:allkeys-"))
            .then_some(Mode::ASYNCHRONOUS),
    }
}

fn power_cut(info: &str, appendfsync: &str, save: &str) -> PowerCutLoss {
    match (info.contains("aof_enabled:1"), appendfsync, save) {
        (true, "always", _) => PowerCutLoss::Nothing,
        (true, _, _) => PowerCutLoss::LastSeconds,
        (false, _, "") => PowerCutLoss::Everything,
        (false, _, _) => PowerCutLoss::SinceSnapshot,
    }
}

/// The major and the minor number of a version.
fn release_of(version: &str) -> (u32, u32) {
    let mut numbers = version.split('.').map(|part| part.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

async fn of_replica(
    connector: &Connector,
    user: &str,
    upstream: &Upstream,
    process: &Process,
) -> Vec<InspectionFinding> {
    let mut lacks = Vec::new();
    if !upstream.read_only {
        lacks.push(InspectionFinding::critical(
            "this replica accepts writes, so its keys may differ from the primary's. Set `replica-read-only yes`. If \
             clients have written to it, force a full resynchronization, which discards those writes",
        ));
    }
    let Some(primary) = endpoint_of(&upstream.host, upstream.port).filter(|_| upstream.linked)
    else {
        return lacks;
    };
    // The agents log in at each other's instances. Plain replication also works with different
    // passwords.
    let theirs = Box::pin(inspect(&connector.to(&primary), user, false)).await;
    if theirs.version.as_ref() == Some(&process.version) {
        lacks.extend(of_users(connector, &primary).await);
    }
    let refused = theirs.lacks.first().filter(|_| theirs.version.is_none());
    lacks.extend(refused.map(|finding| {
        InspectionFinding::critical(format!(
            "the agent needs the same login on the primary {primary}, but cannot inspect it ({}). Check that the \
             primary is reachable and accepts this login",
            finding.what
        ))
    }));
    lacks
}

/// The statements with which an operator gives the agent its rights.
fn grants(user: &str, release: (u32, u32)) -> Vec<String> {
    let more = if release == OLDEST { "" } else { SINCE_7 };
    let patterns = PATTERNS
        .iter()
        .filter(|_| user != "default")
        .map(|pattern| (*pattern).to_owned());
    let rules = [format!("{RIGHTS} {more}")].into_iter().chain(patterns);
    rules
        .map(|rule| format!("ACL SETUSER {user} {rule}"))
        .collect()
}

fn without_rights(why: impl std::fmt::Display, grants: Option<Vec<String>>) -> InspectionFinding {
    InspectionFinding::critical(format!(
        "the agent would be unable to change this instance's role ({why})"
    ))
    .repaired_by(grants.unwrap_or_default())
}

fn of_info(info: &str, process: &Process, release: (u32, u32)) -> Vec<InspectionFinding> {
    let mut lacks = Vec::from_iter(
        MemoryUse::read(info)
            .is_full()
            .then(|| InspectionFinding::warning(MEMORY_FULL)),
    );
    if !info.is_empty() && release < OLDEST {
        lacks.push(InspectionFinding::critical(format!(
            "Redis {} is too old. Upgrade it to 6.2 or newer",
            process.version
        )));
    }
    if info.contains("cluster_enabled:1") || info.contains("_mode:sentinel") {
        lacks.push(InspectionFinding::critical(
            "this is a Sentinel or a node of a Redis Cluster, and Tenure manages only standalone primaries and \
             replicas",
        ));
    }
    lacks
}

fn unreadable(error: ConnectionError) -> InspectionFinding {
    InspectionFinding::critical(match error {
        ConnectionError::Denied(Denial::Login(ref why)) if is_about_password(why) => {
            format!("Redis refuses the password ({why}). {GIVE_PASSWORD}")
        }
        ConnectionError::Denied(Denial::Login(_)) => error.to_string(),
        ConnectionError::Refused
        | ConnectionError::Unreachable(_)
        | ConnectionError::Timeout(_)
        | ConnectionError::Denied(_)
        | ConnectionError::Server { .. } => {
            format!(
                "cannot connect to Redis ({error}). Check that it is running, and check its `bind` setting and the \
                 firewall. If it requires TLS, give `tenure adopt` the option --tls-ca"
            )
        }
    })
}

fn is_about_password(refusal: &str) -> bool {
    refusal.contains("WRONGPASS") || refusal.to_lowercase().contains("password")
}

/// Redis does not replicate its users. Only instances of one version print the same rights alike.
async fn of_users(own: &Connector, primary: &Endpoint) -> Option<InspectionFinding> {
    let users = async |connector: Connector| {
        let answers = connector
            .query_once(&commands::list_user_rules(), WITHIN)
            .await;
        let lines: Vec<String> = answers.ok()?.texts(0).ok()?;
        let user = |line: &String| {
            let mut words = line.split(' ').skip(1).map(str::to_owned);
            Some((
                words.next().filter(|name| !name.starts_with(PREFIX))?,
                BTreeSet::from_iter(words),
            ))
        };
        Some(BTreeMap::from_iter(lines.iter().filter_map(user)))
    };
    let here = users(own.clone()).await?;
    let there = users(own.to(primary)).await?;
    let (name, _) = there
        .iter()
        .find(|(name, rules)| here.get(*name) != Some(rules))?;
    Some(InspectionFinding::warning(format!(
        "the ACL user {name} differs between this replica and its primary, so a failover may lock clients out. \
         Compare ACL LIST on both"
    )))
}

async fn is_watched(connector: &Connector) -> bool {
    let answers = connector
        .query_once(&commands::count_sentinels(), WITHIN)
        .await;
    answers.is_ok_and(|answers| answers.parameter(0).is_ok_and(|count| count != "0"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_names_every_right() {
        let manual = include_str!("../../../../../docs/reference/redis.md");
        for right in [super::RIGHTS, super::SINCE_7]
            .iter()
            .flat_map(|rights| rights.split(' '))
        {
            assert!(manual.contains(right), "{right}");
        }
    }
}
