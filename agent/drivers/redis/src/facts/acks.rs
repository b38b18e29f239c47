//! The acknowledgements in force, as a primary shows them to the durable proxies.
//!
//! Redis itself waits for no replica, so each proxy must know the number. `min-replicas-to-write`
//! cannot carry it: that is 0 during the pause of a promotion, and it is the first setting that an
//! operator lowers in an outage. Replies would then pass while a failover still counts on replicas.
//! A Redis that shows no number was never promoted, so a proxy serves nothing from it.

/// The parameter that carries the number. Redis uses it only at a replica.
pub(crate) const PARAMETER: &str = "replica-announce-ip";
const PREFIX: &str = "tenure-acks-";

/// The value of [`PARAMETER`] at a primary whose writes need this many replicas.
pub(crate) fn shown(count: u32) -> String {
    format!("{PREFIX}{count}")
}

/// The number in a value of [`PARAMETER`]. None if no agent has set that value.
pub(crate) fn read(shown: &[u8]) -> Option<u32> {
    let digits = shown.strip_prefix(PREFIX.as_bytes())?;
    str::from_utf8(digits).ok()?.parse().ok()
}
