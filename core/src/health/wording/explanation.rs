//! The sentences of `explain`, of `what-if`, and of the leader's log.

use super::aside;
use crate::failover::decision::{
    Activity, Fact, Lag, Notice, Pledge, Replica, ReplicaState, SwitchoverStep,
};
use crate::failover::{Presence, PrimaryState};
use crate::records::{Cause, Health};
use crate::values::Millis;
use crate::values::grammar::{agreeing, counted, join, listed};
use std::fmt::{self, Display, Formatter};

impl Display for Activity {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::FailoverDue { cause } => write!(
                f,
                "A failover is about to begin, because {}.",
                cause.clause()
            ),
            Self::Fencing { cause } => failover(
                f,
                *cause,
                "waiting for proof that the old primary has stopped",
            ),
            Self::Surveying { cause } => {
                failover(f, *cause, "asking the replicas how much data they have")
            }
            Self::AwaitingPledges { cause, pledges } => {
                let waiting = format!("waiting for pledges to expire ({})", join(pledges, "; "));
                failover(f, *cause, &waiting)
            }
            Self::Committing { cause } => failover(f, *cause, "recording the new primary"),
            Self::SwitchoverDue { cause } => write!(
                f,
                "A switchover is about to begin, because {}.",
                cause.clause()
            ),
            Self::Switchover { cause, to, step } => {
                write!(
                    f,
                    "A switchover to {to} is under way, because {}. {step}",
                    cause.clause()
                )
            }
        }
    }
}

fn failover(f: &mut Formatter<'_>, cause: Cause, step: &str) -> fmt::Result {
    write!(
        f,
        "A failover is under way, because {}. Tenure is {step}.",
        cause.clause()
    )
}

impl Display for Pledge {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { node, to, left } = self;
        write!(
            f,
            "{node} has promised {to} not to take over for another {left}"
        )
    }
}

impl Display for SwitchoverStep {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Approach => "The new primary is applying the writes that it has received.",
            Self::CheckLog => "Tenure is checking that its servers can record a change.",
            Self::Commit => "Writes are paused until a majority of Tenure's servers has recorded the change on disk.",
            Self::Quiesce => "Writes are being paused.",
            Self::CatchUp | Self::Verify => "Writes are paused while the new primary catches up.",
            Self::Fence => "The old primary is being made read-only.",
            Self::WindDown => {
                "The program was asked to stop, and its successor waits until it has."
            }
        })
    }
}

#[expect(clippy::too_many_lines, reason = "a table with one row for each fact")]
impl Display for Fact {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::Policy { mode, acks: 0 } if mode.acks() > 0 => write!(
                f,
                "the mode is {mode}, but writes wait for no replica until one has caught up"
            ),
            Self::Policy { mode, acks: 0 } => {
                write!(f, "the mode is {mode}, and writes wait for no replica")
            }
            Self::Policy { mode, acks } => write!(
                f,
                "the mode is {mode}, and {} must acknowledge each write",
                counted(acks, "replica")
            ),
            Self::Primary { node, epoch } => {
                write!(f, "{node} is recorded as the primary in epoch {epoch:#}")
            }
            Self::InSync { nodes } => write!(
                f,
                "{} {} in sync when Tenure last recorded that",
                listed(nodes),
                agreeing(nodes.len(), "was", "were")
            ),
            Self::Syncing { nodes } => write!(
                f,
                "{} {} catching up",
                listed(nodes),
                agreeing(nodes.len(), "is", "are")
            ),
            Self::Replica(replica) => replica.fmt(f),
            Self::Proxy {
                node,
                listen,
                confirmed,
            } => match confirmed {
                Some(age) => write!(
                    f,
                    "the proxy at {listen} on {node} passed its test {age} ago"
                ),
                None => write!(
                    f,
                    "the proxy at {listen} on {node} has not passed its test yet"
                ),
            },
            Self::NeverHeard { node } => write!(f, "{node} has sent no heartbeat to this leader"),
            Self::NotReported { node, silent } => write!(
                f,
                "{node} sent a heartbeat {silent} ago, but its agent does not report this service"
            ),
            Self::Instance {
                node,
                silent,
                presence,
                health,
                primary_state,
                linked,
                offset,
                test_write: _,
                stalled,
                sees_primary,
                note,
            } => {
                let process = process(*presence, *health);
                let role = role(*primary_state, *linked);
                write!(f, "{node}: heartbeat {silent} ago, {process}, {role}")?;
                progress(f, *offset, *stalled, *sees_primary)?;
                f.write_str(&aside(note))
            }
            Self::Leader {
                has_quorum,
                hears_majority,
            } => f.write_str(leader(*has_quorum, *hears_majority)),
            Self::Storm => write!(
                f,
                "many nodes were lost at once, so only a replica with every acknowledged write may take over"
            ),
            Self::Objective {
                objective,
                met,
                node_lost,
                with_leader,
                exited,
                stuck,
            } => write!(
                f,
                "the outage objective of {objective} is {}met. Expect {node_lost} without writes if the node is lost, \
                 {with_leader} if Tenure's leader is lost with it, {exited} if the process exits, and {stuck} if it hangs",
                if *met { "" } else { "not " }
            ),
            Self::Lease { lease } => write!(f, "the policy gives the primary a lease of {lease}"),
            Self::LeftBehind { what, .. } => write!(f, "the move would lose {what}"),
        }
    }
}

impl Display for Replica {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { node, state, lag } = self;
        let state = match state {
            ReplicaState::InSync => "is in sync",
            ReplicaState::Syncing => "is catching up",
            ReplicaState::Behind => "has fallen behind",
            ReplicaState::Differs => "has data that differ from the primary's",
            ReplicaState::Reader => "follows without acknowledging writes",
            ReplicaState::Unlinked => "does not replicate",
            ReplicaState::Unknown => "is in an unknown state",
        };
        write!(f, "{node} {state}")?;
        // The lag of a replica without a link says only that the primary has written nothing since.
        if *lag == Lag::default() || self.state == ReplicaState::Unlinked {
            return Ok(());
        }
        write!(f, " ({lag})")
    }
}

impl Display for Lag {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let [received, applied] = [self.received, self.applied].map(|lag| match lag {
            None => "unknown".to_owned(),
            Some(Millis(..1_000)) => "under 1 s".to_owned(),
            Some(lag) => lag.to_string(),
        });
        write!(f, "receive lag {received}, apply lag {applied}")
    }
}

/// What to do about an outage objective that is not met.
pub(super) fn meeting_objective(service: &impl Display, lease: Option<Millis>) -> String {
    match lease {
        Some(Millis(lease)) => format!(
            "If its machines never stall for half that long, run `tenure service set {service} lease={lease}ms`. \
             A new leader relies on the shorter lease after the next switchover."
        ),
        None => "No lease that outlasts an election of Tenure's leader is short enough, so raise the objective."
            .to_owned(),
    }
}

/// The health of a process that has exited is that of its last report, so it would mislead.
fn process(presence: Presence, health: Health) -> String {
    let health = match health {
        Health::Unknown => "health unknown".to_owned(),
        Health::Starting | Health::Healthy | Health::Degraded | Health::Failing => {
            health.to_string()
        }
    };
    match presence {
        Presence::Running => format!("running, {health}"),
        Presence::Exited => "process exited or restarted".to_owned(),
        Presence::Unknown => format!("unreachable for its agent, {health}"),
    }
}

fn role(primary_state: PrimaryState, linked: bool) -> String {
    match primary_state {
        PrimaryState::Primary(epoch) => format!("primary in epoch {epoch:#}"),
        PrimaryState::Quiesced(epoch) => format!("primary in epoch {epoch:#}, writes paused"),
        PrimaryState::Idle(_) if linked => "replicating".to_owned(),
        PrimaryState::Idle(_) => "neither primary nor replicating".to_owned(),
    }
}

fn progress(
    f: &mut Formatter<'_>,
    offset: Option<u64>,
    stalled: Millis,
    sees_primary: Option<bool>,
) -> fmt::Result {
    match offset {
        Some(offset) => write!(f, ", position {offset}")?,
        None => write!(f, ", position unknown")?,
    }
    if stalled > Millis(0) {
        write!(f, ", no write has made progress for {stalled}")?;
    }
    match sees_primary {
        Some(true) => write!(f, ", reaches the primary"),
        Some(false) => write!(f, ", cannot reach the primary"),
        None => Ok(()),
    }
}

fn leader(has_quorum: bool, hears_majority: bool) -> &'static str {
    match (has_quorum, hears_majority) {
        (true, true) => "Tenure's leader has a quorum",
        (true, false) => "Tenure's leader has a quorum, but most servers relay no heartbeats to it",
        (false, _) => "Tenure's leader has lost its quorum, so it moves no primary",
    }
}

impl Display for Notice {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed {
                service,
                cause,
                evidence,
            } => write!(
                f,
                "{service} is failing over, because {} ({evidence}).",
                cause.clause()
            ),
            Self::Blocked { service, blocker } => {
                f.write_str(&blocker.about(service))?;
                blocker
                    .runbook()
                    .map_or(Ok(()), |code| write!(f, " [{code}]"))
            }
            Self::UnorderedCopy {
                node,
                item,
                version,
            } => write!(
                f,
                "{node} reports a copy of {item} at version {version} that Tenure did not ask for, so it is ignored"
            ),
            Self::OrderFailed {
                node,
                item,
                version,
                error,
            } => write!(
                f,
                "{node} could not fetch, drop or verify {item} at version {version}, and will be asked again ({error})"
            ),
        }
    }
}
