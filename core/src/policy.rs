//! The policies of services. Each kind of service has its own policy, so every setting has a
//! meaning.
//!
//! The names of the fields are also the keys of topology files and of the JSON output.

use crate::Millis;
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

/// Whether a change of primary may lose acknowledged writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[rustfmt::skip]
pub enum LossPolicy {
    /// Only an instance that is proven to hold every acknowledged write takes over. Otherwise the
    /// service is blocked.
    #[n(0)] Never,
    /// An instance may take over if it lacks at most this many bytes (or transactions) of position.
    #[n(1)] Bounded(#[n(0)] u64),
    /// The most complete instance takes over.
    #[n(2)] Available,
}

impl LossPolicy {
    /// Whether a new primary may lack this much of position. None means that the loss is unknown.
    #[must_use]
    pub fn allows(self, lacks: Option<u64>) -> bool {
        match self {
            Self::Never => false,
            Self::Bounded(most) => lacks.is_some_and(|lacks| lacks <= most),
            Self::Available => true,
        }
    }
}

impl fmt::Display for LossPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Never => f.pad("never"),
            Self::Bounded(lag) => write!(f, "bounded({lag})"),
            Self::Available => f.pad("available"),
        }
    }
}

/// Policy of a service with one primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[rustfmt::skip]
pub struct PrimaryPolicy {
    /// Whether acknowledged writes may be lost.
    #[n(0)] pub loss: LossPolicy,
    /// How many replicas there should be; fewer is a warning. 0 to 64.
    #[n(1)] pub replicas: u32,
    /// How many replicas must have a write before it is acknowledged, under loss=never; 0 to
    /// `replicas`.
    #[n(2)] pub write_acks: u32,
    /// How long the leader limits automatic failovers after a failover; up to a day.
    #[n(3)] pub anti_flap_ms: Millis,
    /// The longest outage that the loss of the primary's node should cause; up to a minute. The
    /// leader shortens leases to meet it, as far as that is safe. 0 means no objective.
    #[n(4)] pub outage_ms: Millis,
    /// Whether the instances have no data. Then any of them may take over, and the leader picks the
    /// first primary. It cannot change.
    #[n(5)] pub stateless: bool,
    /// Whether the primary stops when no leader renews its lease. It asks for no pledges. So an
    /// expired lease is always a proof that it has stopped. It cannot change.
    #[n(6)] pub needs_quorum: bool,
    /// The shortest lease of the service's nodes; up to a minute. A node has one lease, so this
    /// applies to its other services too. 0 means the cluster's lease.
    #[n(7)] pub lease_ms: Millis,
    /// How long the primary may take no write before it counts as stuck; 100 ms to an hour. 0 means
    /// the cluster's setting.
    #[n(8)] pub stuck_after_ms: Millis,
    /// The replication lag at which a replica gets no more reads; 1 s to a week. 0 means 5 s.
    #[cbor(n(9), default)] pub max_lag_ms: Millis,
    /// How long a planned move waits for a program to stop; 100 ms to an hour. 0 means 30 s.
    #[cbor(n(10), default)] pub stop_timeout_ms: Millis,
}

impl Default for PrimaryPolicy {
    fn default() -> Self {
        Self {
            loss: LossPolicy::Never,
            replicas: 1,
            write_acks: 1,
            anti_flap_ms: Millis(60_000),
            outage_ms: Millis(0),
            stateless: false,
            needs_quorum: false,
            lease_ms: Millis(0),
            stuck_after_ms: Millis(0),
            max_lag_ms: Millis(0),
            stop_timeout_ms: Millis(0),
        }
    }
}

impl PrimaryPolicy {
    /// For how many replicas the primary is told to wait. A policy that allows loss waits for none,
    /// whatever `write_acks` says. A proof that nothing was lost may count only these.
    #[must_use]
    pub fn acks_in_force(&self) -> u32 {
        match self.loss {
            LossPolicy::Never => self.write_acks,
            LossPolicy::Bounded(_) | LossPolicy::Available => 0,
        }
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

    /// The defaults of a service without data. Its failovers lose nothing, so none has to wait for
    /// an operator.
    #[must_use]
    pub fn stateless() -> Self {
        Self {
            stateless: true,
            write_acks: 0,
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

    /// The shortest lease that the service's nodes may get. 0 if the service asks for none.
    #[must_use]
    pub fn lease(&self) -> Millis {
        match self {
            Self::Primary(policy) => policy.lease_ms,
            Self::Peers(_) | Self::Copies(_) => Millis(0),
        }
    }

    /// Checks ranges and the relations between settings.
    ///
    /// # Errors
    /// [`PolicyError`] names the setting; a retry cannot help.
    pub fn validate(&self) -> Result<(), PolicyError> {
        match self {
            Self::Primary(p) => {
                within("replicas", p.replicas.into(), 0, 64)?;
                time_within("anti_flap", p.anti_flap_ms, 0, 86_400_000)?;
                time_within("outage", p.outage_ms, 0, 60_000)?;
                time_within("lease", p.lease_ms, 0, 60_000)?;
                if p.stuck_after_ms > Millis(0) {
                    time_within("stuck_after", p.stuck_after_ms, 100, 3_600_000)?;
                }
                time_within("max_lag", p.max_lag(), 1_000, 604_800_000)?;
                time_within("stop_timeout", p.stop_timeout(), 100, 3_600_000)?;
                let about_data = [
                    ("write_acks", p.write_acks > 0),
                    ("loss", p.loss != LossPolicy::Never),
                ];
                if let Some((setting, _)) =
                    about_data.iter().find(|(_, is_set)| *is_set && p.stateless)
                {
                    let setting = (*setting).to_owned();
                    return Err(PolicyError::NeedsData { setting });
                }
                at_most("write_acks", p.write_acks, "replicas", p.replicas)
            }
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
            write_acks: 2,
            ..PrimaryPolicy::default()
        };
        let copies = CopiesPolicy {
            write_min: 4,
            ..CopiesPolicy::default()
        };
        let table = [
            (
                Policy::Primary(primary),
                "write_acks is 2, but cannot be more than replicas, which is 1",
            ),
            (
                Policy::Primary(PrimaryPolicy {
                    lease_ms: Millis(61_000),
                    ..PrimaryPolicy::default()
                }),
                "lease must be between 0s and 1m, not 61s",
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
