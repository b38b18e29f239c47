//! The automation settings: intervals, timeouts and limits. They are replicated, so every leader
//! decides in the same way.

use crate::records::PolicyError;
use crate::records::policy::{time_within, within};
use crate::values::{Millis, Revision};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// What a primary does when no leader can be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum ControlLoss {
    /// The primary keeps serving while every member that could be promoted in its place pledges to
    /// refuse promotion.
    #[n(0)] Pledge,
    /// The primary stops when its lease expires.
    #[n(1)] Fence,
}

impl fmt::Display for ControlLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Pledge => "pledge",
            Self::Fence => "fence",
        })
    }
}

/// The automation settings of the cluster.
///
/// The defaults suit nodes of one data centre: round trips well below a millisecond, stalls well
/// below half a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct Automation {
    /// The heartbeat interval of members that are primary or can become primary; 10 to 10,000.
    #[serde(rename = "fast_heartbeat_ms")]
    #[n(0)] pub fast_heartbeat: Millis,
    /// The lease of members that are or can become primary; at least three heartbeats, at most
    /// 60,000.
    #[serde(rename = "fast_lease_ms")]
    #[n(1)] pub fast_lease: Millis,
    /// The heartbeat interval of every other member; 100 to 60,000.
    #[serde(rename = "slow_heartbeat_ms")]
    #[n(2)] pub slow_heartbeat: Millis,
    /// How long every other member may be silent before it counts as lost; at least three
    /// heartbeats.
    #[serde(rename = "slow_lease_ms")]
    #[n(3)] pub slow_lease: Millis,
    /// By how many thousandths two clocks may differ in rate; 0 to 100.
    #[n(4)] pub drift_permille: u32,
    /// What a primary does when no leader can be reached.
    #[n(5)] pub control_loss: ControlLoss,
    /// How long a node may be silent while its instance still serves replicas, such as during a
    /// restart of its agent. At least the fast lease, at most an hour.
    #[serde(rename = "agent_grace_ms")]
    #[n(6)] pub agent_grace: Millis,
    /// How long a replica may be silent, or behind, before its acknowledgement no longer counts.
    #[serde(rename = "replica_grace_ms")]
    #[n(7)] pub replica_grace: Millis,
    /// How long a primary may answer but take no write before it counts as stuck.
    #[serde(rename = "stuck_after_ms")]
    #[n(8)] pub stuck_after: Millis,
    /// How long candidates may take to report their positions; 10 to 10,000.
    #[serde(rename = "survey_ms")]
    #[n(9)] pub survey: Millis,
    /// How long a switchover may pause writes before the leader cancels it; 10 to 60,000.
    #[serde(rename = "switchover_ms")]
    #[n(10)] pub switchover: Millis,
    /// Members that are lost within this time count as one storm.
    #[serde(rename = "storm_window_ms")]
    #[n(11)] pub storm_window: Millis,
    /// How many members of one zone may be lost within the storm window; 1 to 10,000. Beyond that,
    /// a service fails over only to a candidate that is proven complete.
    #[n(12)] pub storm_budget: u32,
    /// The longest fast lease that the cluster ever had, if it is longer than the present one;
    /// else 0. The cluster maintains this value and ignores the one in a command.
    #[serde(skip)]
    #[n(13)] pub earlier_lease: Millis,
    /// The revision that last changed these settings.
    #[n(14)] pub modified: Revision,
    /// How long a node may be away before it gets no role until an operator lets it in; 0 means for
    /// ever. Otherwise at least `agent_grace`, and at most a year.
    #[serde(rename = "away_max_ms")]
    #[n(15)] pub away_max: Millis,
}

impl Default for Automation {
    fn default() -> Self {
        Self {
            fast_heartbeat: Millis(100),
            fast_lease: Millis(1_000),
            slow_heartbeat: Millis(1_000),
            slow_lease: Millis(10_000),
            drift_permille: 10,
            control_loss: ControlLoss::Pledge,
            agent_grace: Millis(10_000),
            replica_grace: Millis(5_000),
            stuck_after: Millis(2_000),
            survey: Millis(200),
            switchover: Millis(1_000),
            storm_window: Millis(10_000),
            storm_budget: 2,
            earlier_lease: Millis(0),
            modified: Revision(0),
            away_max: Millis(0),
        }
    }
}

fn check_lease(name: &str, value: Millis, heartbeat: Millis) -> Result<(), PolicyError> {
    let least = Millis(heartbeat.0.saturating_mul(3));
    if value >= least {
        return Ok(());
    }
    Err(PolicyError::ShortLease {
        setting: name.to_owned(),
        value,
        least,
    })
}

fn check_grace(name: &str, value: Millis, least: Millis) -> Result<(), PolicyError> {
    if value >= least {
        return Ok(());
    }
    Err(PolicyError::ShortGrace {
        setting: name.to_owned(),
        value,
        least,
    })
}

impl Automation {
    /// The longest lease of a service that sets none. Promise 1: a member that hears no leader
    /// keeps the lease that it heard last, which may be longer than the present one.
    #[must_use]
    pub fn longest_lease(&self) -> Millis {
        self.fast_lease.max(self.earlier_lease)
    }

    /// Checks ranges and the relations between settings.
    ///
    /// # Errors
    /// [`PolicyError`] names the setting; a retry cannot help.
    pub fn validate(&self) -> Result<(), PolicyError> {
        time_within("fast_heartbeat", self.fast_heartbeat, 10, 10_000)?;
        time_within("fast_lease", self.fast_lease, 30, 60_000)?;
        time_within("slow_heartbeat", self.slow_heartbeat, 100, 60_000)?;
        time_within("slow_lease", self.slow_lease, 300, 3_600_000)?;
        within("drift_permille", self.drift_permille.into(), 0, 100)?;
        time_within("agent_grace", self.agent_grace, 30, 3_600_000)?;
        time_within("replica_grace", self.replica_grace, 30, 3_600_000)?;
        time_within("stuck_after", self.stuck_after, 100, 3_600_000)?;
        time_within("survey", self.survey, 10, 10_000)?;
        time_within("switchover", self.switchover, 10, 60_000)?;
        time_within("storm_window", self.storm_window, 100, 3_600_000)?;
        within("storm_budget", self.storm_budget.into(), 1, 10_000)?;
        if self.away_max > Millis(0) {
            time_within(
                "away_max",
                self.away_max,
                self.agent_grace.0,
                31_536_000_000,
            )?;
        }
        check_lease("fast_lease", self.fast_lease, self.fast_heartbeat)?;
        check_lease("slow_lease", self.slow_lease, self.slow_heartbeat)?;
        check_grace("agent_grace", self.agent_grace, self.fast_lease)?;
        check_grace("replica_grace", self.replica_grace, self.fast_lease)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contradictions_are_refused_with_a_sentence() {
        assert_eq!(Automation::default().validate(), Ok(()));
        let short = Automation {
            fast_lease: Millis(250),
            ..Automation::default()
        };
        let sentence =
            "fast_lease must last for three heartbeats, so it must be at least 300ms, not 250ms";
        assert_eq!(short.validate().unwrap_err().to_string(), sentence);
        let hasty = Automation {
            agent_grace: Millis(999),
            ..Automation::default()
        };
        let sentence = "agent_grace must be at least as long as fast_lease, which is 1s, not 999ms";
        assert_eq!(hasty.validate().unwrap_err().to_string(), sentence);
    }
}
