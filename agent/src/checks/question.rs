//! What the path of a check asks. The paths without a service are those of Patroni, so that a load
//! balancer that was set up for it needs only another port.

/// What a check asks of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Primary,
    Replica(Replication),
    PrimaryOrReplica,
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
            ("read-only" | "readiness", None) => Check::PrimaryOrReplica,
            ("health", None) => Check::Running,
            _ => return None,
        };
        Some(Self { check, service })
    }
}

/// The bytes that `lag=` in a query allows a replica to be behind. None if there is no limit.
///
/// # Errors
/// The value is no size. To ignore it would send reads to any replica.
pub(super) fn lag_limit(query: &str) -> Result<Option<u64>, &'static str> {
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
