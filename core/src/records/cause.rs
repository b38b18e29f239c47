//! Why a primary was replaced.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Why a primary was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum Cause {
    /// The service had no primary yet.
    #[n(0)] First,
    /// The primary's agent saw the process exit.
    #[n(1)] Exited,
    /// The primary's node fell silent, at the leader and at a majority of servers.
    #[n(2)] NodeLost,
    /// The primary's agent was silent for longer than its grace, while its instance kept running.
    #[n(3)] AgentLost,
    /// The primary answered, but took no writes.
    #[n(4)] Stuck,
    /// The primary's agent sent heartbeats but received no grants, and had fenced its instance.
    #[n(5)] OneWayPartition,
    /// An operator asked for a switchover.
    #[n(6)] Switchover,
    /// The primary's node is being drained.
    #[n(7)] Drain,
    /// An operator asked for a failover.
    #[n(8)] Operator,
    /// The primary could not replicate its writes, while its replicas reached each other.
    #[n(9)] CutOff,
    /// Another instance has caught up from an interim primary.
    #[n(10)] CaughtUp,
}

impl Cause {
    /// Every cause, in order.
    pub const ALL: [Self; 11] = [
        Self::First,
        Self::Exited,
        Self::NodeLost,
        Self::AgentLost,
        Self::Stuck,
        Self::OneWayPartition,
        Self::Switchover,
        Self::Drain,
        Self::Operator,
        Self::CutOff,
        Self::CaughtUp,
    ];

    /// The name of the cause in `--json`, metrics, traces and hooks.
    #[must_use]
    pub fn code(self) -> &'static str {
        match self {
            Self::First => "first",
            Self::Exited => "exited",
            Self::NodeLost => "node_lost",
            Self::AgentLost => "agent_lost",
            Self::Stuck => "stuck",
            Self::OneWayPartition => "one_way_partition",
            Self::Switchover => "switchover",
            Self::Drain => "drain",
            Self::Operator => "operator",
            Self::CutOff => "cut_off",
            Self::CaughtUp => "caught_up",
        }
    }

    /// Whether the change is automatic. The anti-flap window delays an automatic change that
    /// follows another one.
    #[must_use]
    pub fn is_failover(self) -> bool {
        match self {
            Self::Exited
            | Self::NodeLost
            | Self::AgentLost
            | Self::Stuck
            | Self::CutOff
            | Self::OneWayPartition => true,
            Self::First | Self::Switchover | Self::Drain | Self::Operator | Self::CaughtUp => false,
        }
    }
}
