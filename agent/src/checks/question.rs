//! What the path of a check asks. The paths without a service are those of Patroni, so that a load
//! balancer that was set up for it needs only another port.

use percent_encoding::percent_decode_str;
use tenure_core::values::Attributes;

/// What a check asks of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Primary,
    Replica(Replication),
    PrimaryOrReplica(Replication),
    /// The leader of a standby cluster, which Tenure never has.
    StandbyLeader,
    Peer,
    /// It serves, in any role.
    Running,
}

/// Whether the primary's commits must count on the replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replication {
    Any,
    Synchronous,
    Asynchronous,
}

/// A check, and the service that its path names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Question<'a> {
    pub(super) check: Check,
    /// None for the service with `default_for_checks`.
    pub(super) service: Option<&'a str>,
}

impl<'a> Question<'a> {
    /// None for an unknown path.
    pub(super) fn of(path: &'a str) -> Option<Self> {
        let path = path.strip_prefix('/')?;
        let (what, service) = match path.split_once('/') {
            Some((what, service)) => (what, Some(service)),
            None => (path, None),
        };
        let check = match (what, service) {
            ("primary", _) | ("" | "master" | "leader" | "read-write", None) => Check::Primary,
            ("replica", _) => Check::Replica(Replication::Any),
            ("peer", Some(_)) => Check::Peer,
            ("sync" | "synchronous" | "quorum", None) => Check::Replica(Replication::Synchronous),
            ("async" | "asynchronous", None) => Check::Replica(Replication::Asynchronous),
            ("read-only" | "readiness", None) => Check::PrimaryOrReplica(Replication::Any),
            ("read-only-quorum", None) => Check::PrimaryOrReplica(Replication::Synchronous),
            // A quorum may be made up without this standby, so it may lack a confirmed commit.
            ("read-only-sync" | "read-only-synchronous", None) => Check::Primary,
            ("standby-leader" | "standby_leader", None) => Check::StandbyLeader,
            ("health" | "patroni", None) => Check::Running,
            _ => return None,
        };
        Some(Self { check, service })
    }
}

/// What a replica must fulfil beside its role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    /// By how many bytes it may be behind.
    pub(super) lag: Option<u64>,
    /// Whether it fails while the service has no primary that it could follow.
    pub(super) needs_primary: bool,
}

impl Question<'_> {
    /// # Errors
    /// A value is wrong. To ignore it would send reads to any replica.
    pub(super) fn limits(&self, query: &str) -> Result<Limits, &'static str> {
        let demands_link = query
            .split('&')
            .any(|pair| pair == "replication_state=streaming");
        let is_plain = matches!(
            self.check,
            Check::Replica(Replication::Any) | Check::PrimaryOrReplica(Replication::Any)
        );
        Ok(Limits {
            lag: lag_limit(query)?,
            needs_primary: self.service.is_some() || demands_link || !is_plain,
        })
    }
}

/// The first `tag_NAME=VALUE` of a query that is not among the node's labels. As in Patroni, a path
/// that asks only for the primary ignores them.
pub(super) fn unmet_tag(path: &str, query: &str, labels: &Attributes) -> Option<String> {
    let asks_for_primary = Question::of(path).is_some_and(|asked| asked.check == Check::Primary);
    if asks_for_primary && !path.starts_with("/read-only") {
        return None;
    }
    let decoded = |text: &str| {
        percent_decode_str(&text.replace('+', " "))
            .decode_utf8_lossy()
            .into_owned()
    };
    let pairs = query
        .split('&')
        .filter_map(|pair| pair.strip_prefix("tag_")?.split_once('='));
    let mut tags = pairs.map(|(name, value)| (decoded(name), decoded(value)));
    let (name, value) = tags.find(|(name, value)| match labels.get(name) {
        Some(label @ ("true" | "false")) => !label.eq_ignore_ascii_case(value),
        label => label != Some(value.as_str()),
    })?;
    Some(format!(
        "this node lacks the label {name:?} with the value {value:?}"
    ))
}

/// The bytes that `lag=` in a query allows a replica to be behind. None if there is no limit.
fn lag_limit(query: &str) -> Result<Option<u64>, &'static str> {
    let mut pairs = query.split('&');
    let Some(text) = pairs.find_map(|pair| pair.strip_prefix("lag=")) else {
        return Ok(None);
    };
    let wrong = "lag is not a size; use a number of bytes, or one such as 512kB, 16MB or 1GB";
    let unit = text.trim_start_matches(|character: char| character.is_ascii_digit());
    let number: u64 = text[..text.len() - unit.len()].parse().or(Err(wrong))?;
    let shift = match unit {
        "" | "B" => 0,
        "kB" => 10,
        "MB" => 20,
        "GB" => 30,
        "TB" => 40,
        _ => return Err(wrong),
    };
    Ok(Some(number.saturating_mul(1 << shift)))
}
