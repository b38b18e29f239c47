//! The sentences of `explain`, of `what-if`, and of the leader's log.

use super::{aside, join};
use crate::decision::{Activity, Fact, LeaseLimit, Notice, Pledge, SwitchoverStep};
use crate::{Millis, Presence, PrimaryState};
use std::fmt::{self, Display, Formatter};

impl Display for Activity {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::FailoverDue { cause } => write!(f, "failover ({cause}) is due"),
            Self::Fencing { cause } => write!(
                f,
                "failover ({cause}): waiting for a proof that the old primary has stopped"
            ),
            Self::Surveying { cause } => write!(
                f,
                "failover ({cause}): asking the others for their positions"
            ),
            Self::AwaitingPledges { cause, pledges } => {
                write!(f, "failover ({cause}): waiting: {}", join(pledges, "; "))
            }
            Self::Committing { cause } => write!(
                f,
                "failover ({cause}): waiting for the log to commit the change"
            ),
            Self::Switchover { cause, to, step } => {
                write!(f, "switchover to {to} ({cause}): {step}")
            }
        }
    }
}

impl Display for Pledge {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { node, to, left } = self;
        write!(
            f,
            "{node} pledged to {to} to refuse promotion, for {left} more"
        )
    }
}

impl Display for SwitchoverStep {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Approach => "the candidate applies what it has received",
            Self::Quiesce => "writes are being paused",
            Self::CatchUp | Self::Verify => "the candidate catches up",
            Self::Fence => "the old primary is being fenced",
        })
    }
}

impl Display for Fact {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::Policy { loss, write_acks } => write!(
                f,
                "policy: loss {loss}, {write_acks} replica(s) must acknowledge each write"
            ),
            Self::Primary { node, epoch } => write!(f, "{node} is primary in epoch {epoch}"),
            Self::InSync { nodes } => write!(f, "in sync: {}", join(nodes, ", ")),
            Self::Syncing { nodes } => write!(f, "syncing: {}", join(nodes, ", ")),
            Self::NeverHeard { node } => write!(f, "{node}: this leader has never heard its agent"),
            Self::NotReported { node, silent } => write!(
                f,
                "{node}: heard {silent} ago, but does not report this service"
            ),
            Self::Instance {
                node,
                silent,
                presence,
                health,
                primary_state,
                linked,
                offset,
                stalled,
                sees_primary,
                note,
            } => {
                let (process, role) = (process(*presence), role(*primary_state, *linked));
                write!(f, "{node}: heard {silent} ago, {process}, {health}, {role}")?;
                progress(f, *offset, *stalled, *sees_primary)?;
                f.write_str(&aside(note))
            }
            Self::Leader {
                has_quorum,
                hears_majority,
            } => f.write_str(leader(*has_quorum, *hears_majority)),
            Self::Storm => write!(
                f,
                "mass loss: only a candidate that is proven complete takes over"
            ),
            Self::Objective {
                objective,
                met,
                node_lost,
                exited,
                stuck,
            } => write!(
                f,
                "the objective of {objective} is {}met; predicted outage: node lost {node_lost}, \
                 process exited {exited}, stuck {stuck}",
                if *met { "" } else { "not " }
            ),
            Self::Lease {
                node,
                lease,
                shortest,
                limit,
            } => write!(
                f,
                "{node}: lease {lease}; at least {shortest}, because {limit}"
            ),
        }
    }
}

impl Display for LeaseLimit {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Measuring { left } => write!(f, "the leader measures the node for {left} more"),
            Self::Election { took } => write!(f, "an election may take {took}"),
            Self::NodeStalled { took } => write!(
                f,
                "a renewal took {took} when the node or its network stalled"
            ),
            Self::LeaderStalled { took } => {
                write!(f, "a renewal took {took} when the leader stalled")
            }
        }
    }
}

fn process(presence: Presence) -> &'static str {
    match presence {
        Presence::Running => "running",
        Presence::Exited => "its process is gone",
        Presence::Unknown => "its agent cannot reach it",
    }
}

fn role(primary_state: PrimaryState, linked: bool) -> String {
    match primary_state {
        PrimaryState::Primary(epoch) => format!("primary in epoch {epoch}"),
        PrimaryState::Quiesced(epoch) => format!("primary in epoch {epoch}, writes paused"),
        PrimaryState::Idle(_) if linked => "following".to_owned(),
        PrimaryState::Idle(_) => "takes no writes".to_owned(),
    }
}

fn progress(
    f: &mut Formatter<'_>,
    offset: Option<u64>,
    stalled: Millis,
    sees_primary: Option<bool>,
) -> fmt::Result {
    match offset {
        Some(offset) => write!(f, ", at {offset}")?,
        None => write!(f, ", position not known")?,
    }
    if stalled > Millis(0) {
        write!(f, ", no write has made progress for {stalled}")?;
    }
    match sees_primary {
        Some(true) => write!(f, ", the primary answers it"),
        Some(false) => write!(f, ", the primary does not answer it"),
        None => Ok(()),
    }
}

fn leader(has_quorum: bool, hears_majority: bool) -> &'static str {
    match (has_quorum, hears_majority) {
        (true, true) => "this leader has a quorum and hears a majority of the servers",
        (true, false) => "this leader has a quorum, but hears no majority of the servers",
        (false, _) => "this leader has not heard from a quorum lately, so it moves no primary",
    }
}

impl Display for Notice {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed {
                service,
                cause,
                evidence,
            } => write!(f, "{cause} of {service}: {evidence}"),
            Self::Blocked { blocker, .. } => write!(f, "blocked: {blocker}"),
            Self::UnorderedCopy {
                node,
                item,
                version,
            } => write!(
                f,
                "node {node} reports {item} at version {version} without an order: not counted"
            ),
            Self::OrderFailed {
                node,
                item,
                version,
                error,
            } => write!(
                f,
                "node {node} did not carry out an order on {item} at version {version}: {error}"
            ),
        }
    }
}
