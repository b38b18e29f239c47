//! The policies of services. Each kind of service has its own policy, so every setting has a
//! meaning.
//!
//! The names of the fields are also the keys of topology files and of the JSON output.

use crate::records::{Discard, Mode, Uncarried};
use crate::values::Millis;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The three kinds of service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum ServiceKind {
    /// One primary, the others follow it.
    #[n(0)] Primary,
    /// Equals; load is spread over them.
    #[n(1)] Peers,
    /// Data items, each kept on several nodes.
    #[n(2)] Copies,
}

impl fmt::Display for ServiceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Primary => "primary",
            Self::Peers => "peers",
            Self::Copies => "copies",
        })
    }
}

/// Policy of a service with one primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[rustfmt::skip]
pub struct PrimaryPolicy {
    /// Whether writes wait for replicas, and what a failover may lose.
    #[n(0)] pub mode: Mode,
    /// How many replicas there should be; fewer is a warning. 0 to 64.
    #[n(1)] pub replicas: u32,
    /// Whether the instance with the most data takes over by itself once all members are back from
    /// a restart that leaves no proof. Otherwise the service waits for an operator.
    #[n(2)] pub best_survivor: bool,
    /// The longest pause between automatic failovers that follow each other; up to a day.
    #[n(3)] pub anti_flap_ms: Millis,
    /// The longest outage that the loss of the primary's node should cause; up to a minute. The
    /// health warns if the lease is too long for it. 0 means no objective.
    #[n(4)] pub outage_ms: Millis,
    /// Whether the instances have no data. Then any of them may take over, and the leader picks the
    /// first primary. It cannot change.
    #[n(5)] pub stateless: bool,
    /// Whether the primary stops when no leader renews its lease. It asks for no pledges. So an
    /// expired lease is always a proof that it has stopped. It cannot change.
    #[n(6)] pub needs_quorum: bool,
    /// The length of the primary's lease; 100 ms to a minute. 0 means the cluster's lease.
    #[n(7)] pub lease_ms: Millis,
    /// How long the primary may take no write before it counts as stuck; 100 ms to an hour. 0 means
    /// the cluster's setting.
    #[n(8)] pub stuck_after_ms: Millis,
    /// The replication lag at which a replica gets no more reads; 1 s to a week. 0 means 5 s.
    #[cbor(n(9), default)] pub max_lag_ms: Millis,
    /// How long a planned move waits for a program to stop; 100 ms to an hour. 0 means 30 s.
    #[cbor(n(10), default)] pub stop_timeout_ms: Millis,
    /// How long a switchover may hold writes back; 10 ms to an hour. 0 means the cluster's setting.
    #[cbor(n(11), default)] pub switchover_ms: Millis,
    /// What every planned move may lose without asking.
    #[n(12)] pub discard: Option<Discard>,
}

impl Default for PrimaryPolicy {
    fn default() -> Self {
        Self {
            mode: Mode::STRICT,
            replicas: 1,
            best_survivor: true,
            anti_flap_ms: Millis(60_000),
            outage_ms: Millis(0),
            stateless: false,
            needs_quorum: false,
            lease_ms: Millis(0),
            stuck_after_ms: Millis(0),
            max_lag_ms: Millis(0),
            stop_timeout_ms: Millis(0),
            switchover_ms: Millis(0),
            discard: None,
        }
    }
}

impl PrimaryPolicy {
    /// For how many replicas writes should wait. A proof must not count these, but the
    /// acknowledgements in force ([`Assignment::acks`](crate::records::Assignment)).
    #[must_use]
    pub fn wanted_acks(&self) -> u32 {
        if self.stateless { 0 } else { self.mode.acks() }
    }

    /// The limit on replication lag that is in force.
    #[must_use]
    pub fn max_lag(&self) -> Millis {
        match self.max_lag_ms {
            Millis(0) => Millis(5_000),
            limit => limit,
        }
    }

    /// The time that a program gets to stop in a planned move.
    #[must_use]
    pub fn stop_timeout(&self) -> Millis {
        match self.stop_timeout_ms {
            Millis(0) => Millis(30_000),
            limit => limit,
        }
    }

    /// Whether a planned move may lose this without asking.
    pub(crate) fn discards(&self, kind: Uncarried) -> bool {
        self.discard.is_some_and(|discard| discard.has(kind))
    }

    fn validate(&self) -> Result<(), PolicyError> {
        let mut discarded = self.discard.unwrap_or_default().kinds();
        if let Some(kind) = discarded.find(|kind| kind.breaks_restores()) {
            return Err(PolicyError::OnlyEachTime { kind });
        }
        within("replicas", self.replicas.into(), 0, 64)?;
        time_within("anti_flap", self.anti_flap_ms, 0, 86_400_000)?;
        time_within("outage", self.outage_ms, 0, 60_000)?;
        time_within("max_lag", self.max_lag(), 1_000, 604_800_000)?;
        time_within("stop_timeout", self.stop_timeout(), 100, 3_600_000)?;
        for (name, value, least, most) in [
            ("lease", self.lease_ms, 100, 60_000),
            ("stuck_after", self.stuck_after_ms, 100, 3_600_000),
            ("switchover", self.switchover_ms, 10, 3_600_000),
        ] {
            if value > Millis(0) {
                time_within(name, value, least, most)?;
            }
        }
        let default = Self::default();
        let about_data = [
            ("mode", self.mode != default.mode),
            ("best_survivor", self.best_survivor != default.best_survivor),
        ];
        let is_misplaced = |(_, is_set): &&(&str, bool)| *is_set && self.stateless;
        if let Some((setting, _)) = about_data.iter().find(is_misplaced) {
            let setting = (*setting).to_owned();
            return Err(PolicyError::NeedsData { setting });
        }
        match self.mode {
            // One acknowledgement fits a service without replicas too, because none is in force
            // before a replica has caught up.
            Mode::Strict { acks: 1 } | Mode::Synchronous { acks: 1 } => Ok(()),
            Mode::Strict { acks } | Mode::Synchronous { acks } => {
                within("the number in mode", acks.into(), 1, 64)?;
                at_most("the number in mode", acks, "replicas", self.replicas)
            }
            Mode::Asynchronous { .. } => Ok(()),
        }
    }

    /// The defaults of a service without data. Its failovers lose nothing, so none has to wait for
    /// an operator.
    #[must_use]
    pub fn stateless() -> Self {
        Self {
            stateless: true,
            anti_flap_ms: Millis(0),
            ..Self::default()
        }
    }
}

/// Policy of a service of equals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[rustfmt::skip]
pub struct PeersPolicy {
    /// Fewer healthy peers than this is critical; 0 to 10,000.
    #[n(0)] pub healthy_min: u32,
}

impl Default for PeersPolicy {
    fn default() -> Self {
        Self { healthy_min: 1 }
    }
}

/// Policy of a service that stores copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[rustfmt::skip]
pub struct CopiesPolicy {
    /// How many up-to-date copies each item should have; 1 to 16.
    #[n(0)] pub copies: u32,
    /// How many copies a write must reach; 1 to `copies`.
    #[n(1)] pub write_min: u32,
    /// Whether copies go to distinct zones where there are enough.
    #[n(2)] pub spread_zones: bool,
    /// How long the leader waits for a lost node before it replaces the copies; up to a week. Items
    /// with one fresh copy left, or fewer than a write must reach, do not wait.
    #[n(3)] pub repair_grace_ms: Millis,
    /// How many transfers one node may send at once, and as many that it may receive; 1 to 128.
    #[n(4)] pub transfers_per_node: u32,
    /// How often the storage nodes read each copy and compare its checksum; up to a year. 0 means
    /// never.
    #[n(5)] pub verify_every_ms: Millis,
}

impl Default for CopiesPolicy {
    fn default() -> Self {
        Self {
            copies: 3,
            write_min: 2,
            spread_zones: true,
            repair_grace_ms: Millis(600_000),
            transfers_per_node: 16,
            verify_every_ms: Millis(604_800_000),
        }
    }
}

/// The policy of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(tag = "kind", rename_all = "lowercase")]
#[rustfmt::skip]
pub enum Policy {
    /// For a service with a primary.
    #[n(0)] Primary(#[n(0)] PrimaryPolicy),
    /// For a service of equals.
    #[n(1)] Peers(#[n(0)] PeersPolicy),
    /// For a service that stores copies.
    #[n(2)] Copies(#[n(0)] CopiesPolicy),
}

/// A setting that is out of its range or contradicts another. `setting` is the name of its field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[allow(missing_docs, reason = "the comment of a variant explains its values")]
#[rustfmt::skip]
pub enum PolicyError {
    /// The value is outside its fixed range.
    #[n(0)] OutOfRange {
        #[n(0)] setting: String,
        #[n(1)] value: u64,
        #[n(2)] least: u64,
        #[n(3)] most: u64,
    },
    /// The value exceeds that of another setting.
    #[n(1)] Exceeds {
        #[n(0)] setting: String,
        #[n(1)] value: u32,
        #[n(2)] other: String,
        #[n(3)] most: u32,
    },
    /// A lease is shorter than three heartbeats.
    #[n(2)] ShortLease { #[n(0)] setting: String, #[n(1)] value: Millis, #[n(2)] least: Millis },
    /// A grace period is shorter than the fast lease.
    #[n(3)] ShortGrace { #[n(0)] setting: String, #[n(1)] value: Millis, #[n(2)] least: Millis },
    /// The setting is about data, and the service has none.
    #[n(4)] NeedsData { #[n(0)] setting: String },
    /// The length of time is outside its fixed range.
    #[n(5)] TimeOutOfRange {
        #[n(0)] setting: String,
        #[n(1)] value: Millis,
        #[n(2)] least: Millis,
        #[n(3)] most: Millis,
    },
    /// The loss of this can only be accepted for one move.
    #[n(6)] OnlyEachTime { #[n(0)] kind: Uncarried },
}

impl std::error::Error for PolicyError {}

pub(crate) fn within(name: &str, value: u64, least: u64, most: u64) -> Result<(), PolicyError> {
    if (least..=most).contains(&value) {
        Ok(())
    } else {
        Err(PolicyError::OutOfRange {
            setting: name.to_owned(),
            value,
            least,
            most,
        })
    }
}

/// Checks a length of time. `least` and `most` are in milliseconds.
pub(crate) fn time_within(
    name: &str,
    value: Millis,
    least: u64,
    most: u64,
) -> Result<(), PolicyError> {
    if (least..=most).contains(&value.0) {
        Ok(())
    } else {
        Err(PolicyError::TimeOutOfRange {
            setting: name.to_owned(),
            value,
            least: Millis(least),
            most: Millis(most),
        })
    }
}

fn at_most(name: &str, value: u32, of: &str, most: u32) -> Result<(), PolicyError> {
    if value <= most {
        Ok(())
    } else {
        Err(PolicyError::Exceeds {
            setting: name.to_owned(),
            value,
            other: of.to_owned(),
            most,
        })
    }
}

impl Policy {
    /// The defaults for a kind.
    #[must_use]
    pub fn default_for(kind: ServiceKind) -> Self {
        match kind {
            ServiceKind::Primary => Self::Primary(PrimaryPolicy::default()),
            ServiceKind::Peers => Self::Peers(PeersPolicy::default()),
            ServiceKind::Copies => Self::Copies(CopiesPolicy::default()),
        }
    }

    /// The kind of service that this is for.
    #[must_use]
    pub fn kind(&self) -> ServiceKind {
        match self {
            Self::Primary(_) => ServiceKind::Primary,
            Self::Peers(_) => ServiceKind::Peers,
            Self::Copies(_) => ServiceKind::Copies,
        }
    }

    /// The lease that the service sets for its primary. 0 if it sets none.
    #[must_use]
    pub fn lease(&self) -> Millis {
        match self {
            Self::Primary(policy) => policy.lease_ms,
            Self::Peers(_) | Self::Copies(_) => Millis(0),
        }
    }

    /// Whether a planned move may lose this without asking.
    #[must_use]
    pub fn discards(&self, kind: Uncarried) -> bool {
        matches!(self, Self::Primary(policy) if policy.discards(kind))
    }

    /// Whether it has a setting that the log takes only from feature level 2 on.
    pub(crate) fn needs_level_2(&self) -> bool {
        matches!(self, Self::Primary(policy) if policy.discard.is_some())
    }

    /// Checks ranges and the relations between settings.
    ///
    /// # Errors
    /// [`PolicyError`] names the setting; a retry cannot help.
    pub fn validate(&self) -> Result<(), PolicyError> {
        match self {
            Self::Primary(policy) => policy.validate(),
            Self::Peers(p) => within("healthy_min", p.healthy_min.into(), 0, 10_000),
            Self::Copies(p) => {
                within("copies", p.copies.into(), 1, 16)?;
                within("write_min", p.write_min.into(), 1, 16)?;
                time_within("repair_grace", p.repair_grace_ms, 0, 604_800_000)?;
                time_within("verify_every", p.verify_every_ms, 0, 31_536_000_000)?;
                within("transfers_per_node", p.transfers_per_node.into(), 1, 128)?;
                at_most("write_min", p.write_min, "copies", p.copies)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contradictions_are_refused_with_a_sentence() {
        let primary = PrimaryPolicy {
            mode: Mode::Strict { acks: 2 },
            ..PrimaryPolicy::default()
        };
        let copies = CopiesPolicy {
            write_min: 4,
            ..CopiesPolicy::default()
        };
        let table = [
            (
                Policy::Primary(primary),
                "the number in mode is 2, but cannot be more than replicas, which is 1",
            ),
            (
                Policy::Primary(PrimaryPolicy {
                    lease_ms: Millis(61_000),
                    ..PrimaryPolicy::default()
                }),
                "lease must be between 100ms and 1m, not 61s",
            ),
            (
                Policy::Primary(PrimaryPolicy {
                    stuck_after_ms: Millis(5),
                    ..PrimaryPolicy::default()
                }),
                "stuck_after must be between 100ms and 1h, not 5ms",
            ),
            (
                Policy::Copies(copies),
                "write_min is 4, but cannot be more than copies, which is 3",
            ),
            (
                Policy::Peers(PeersPolicy {
                    healthy_min: 10_001,
                }),
                "healthy_min must be between 0 and 10000, not 10001",
            ),
        ];
        for (policy, sentence) in table {
            assert_eq!(policy.validate().unwrap_err().to_string(), sentence);
        }
        for kind in [
            ServiceKind::Primary,
            ServiceKind::Peers,
            ServiceKind::Copies,
        ] {
            assert_eq!(Policy::default_for(kind).validate(), Ok(()));
            assert_eq!(Policy::default_for(kind).kind(), kind);
        }
    }
}
