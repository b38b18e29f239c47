//! The messages that tell an operator why the leader does not act.

use super::{aside, join};
use crate::decision::{
    Blocker, BlockerKind, Excluded, Missing, PassedOver, ProofGap, SwitchoverStep, Unusable,
};
use crate::{LossPolicy, NodeName, ServiceName};
use std::fmt::{self, Display, Formatter};

impl Display for Blocker {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind(), Why(self))
    }
}

impl Blocker {
    /// The sentence without its kind: what is missing, the values that disagree, and what would help.
    #[must_use]
    pub fn why(&self) -> String {
        Why(self).to_string()
    }
}

struct Why<'a>(&'a Blocker);

#[expect(
    clippy::too_many_lines,
    reason = "a table with one row for each blocker"
)]
impl Display for Why<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            Blocker::Unknown { reason, .. } => reason.fmt(f),
            Blocker::Serving => write!(f, "the primary has just confirmed a write"),
            Blocker::WritesFail { node, why } => {
                write!(
                    f,
                    "{node} keeps its role, but does not confirm its agent's write{}",
                    aside(why)
                )
            }
            Blocker::WritesUnknown { node, why } => {
                write!(
                    f,
                    "the agent of {node} reports no recent test write{}",
                    aside(why)
                )
            }
            Blocker::SuccessorFails { node, why } => {
                write!(f, "{node} would take over, and refuse writes{}", aside(why))
            }
            Blocker::LoginsDiffer { node, primary } => write!(
                f,
                "{node} may refuse the clients of {primary}; give both the same users, passwords and protected-mode"
            ),
            Blocker::LessMemory { node, primary } => write!(
                f,
                "{node} has less memory than {primary}, and would evict keys when it takes over; give both the same maxmemory"
            ),
            Blocker::FirstFollows { node } => write!(
                f,
                "{node} is a replica, so the latest writes of its primary would be lost; start on that primary, or give --accept-loss"
            ),
            Blocker::FirstHasNonMembers {
                node,
                attached,
                heard,
            } => write!(
                f,
                "{node} has {attached} replica(s), and only {heard} have a healthy agent; start the other agents, or set `replicas` \
                 to {heard} to detach the rest"
            ),
            Blocker::TooFewLeft { node, left, need } => write!(
                f,
                "without {node}, {left} replica(s) would follow the primary, and a write needs {need}; bring a \
                 replica back, or add one"
            ),
            Blocker::LaterEpoch { node, heard, own } => write!(
                f,
                "{node} has seen epoch {heard}, but the log ends at epoch {own}; a promotion could overwrite newer \
                 data, so recover with `tenure restore` (docs/guides/disaster-recovery.md)"
            ),
            Blocker::SetBack { node } => write!(
                f,
                "{node} has heard of later decisions than the log has; the leader recovers once a second node says so, \
                 and otherwise `tenure restore` does (docs/guides/disaster-recovery.md)"
            ),
            Blocker::Superseded { node } => write!(
                f,
                "{node} follows servers that were restored later than these; stop these servers (docs/guides/disaster-recovery.md)"
            ),
            Blocker::RollCall { service, missing } => roll_call(service, missing, f),
            Blocker::FirstIsUnhealthy { node, health, why } => {
                write!(
                    f,
                    "{node} is {health}{}; repair it, or start on another node",
                    aside(why)
                )
            }
            Blocker::Unguarded { blocker } => unguarded(blocker, f),
            Blocker::NotThatKind { service } => {
                write!(f, "{service} does not exist, or its kind has no primary")
            }
            Blocker::NoPrimary { service } => {
                write!(
                    f,
                    "choose one with `tenure service start {service} --on NODE`"
                )
            }
            Blocker::NoPrimaryToMove { service } => write!(
                f,
                "{service} has no primary yet; choose the first one with `tenure service start \
                 {service} --on NODE`"
            ),
            Blocker::FirstNotNamed { service } => write!(
                f,
                "name the first primary: `tenure service start {service} --on NODE`"
            ),
            Blocker::RoleNotTaken => {
                write!(f, "the primary is heard, but has not started to serve yet")
            }
            Blocker::NotReported { service, node } => {
                write!(f, "the agent of {node} does not report {service}")
            }
            Blocker::Starting { node } => write!(f, "{node} is starting"),
            Blocker::Idle { node, idle } => write!(f, "{node} has not acted as primary for {idle}"),
            Blocker::ServersSilent { node } => {
                write!(f, "{node} is silent, but so is a majority of the servers")
            }
            Blocker::LeaseMayRun { node, silent } => write!(
                f,
                "{node} has been silent for {silent}, but its lease may still run"
            ),
            Blocker::NoOtherAgent { service } => write!(
                f,
                "no other agent reports {service}: no instance could take over"
            ),
            Blocker::StillLinked { node, replicas } => write!(
                f,
                "a new agent process of {node} says that the instance is gone, but these replicas \
                 are still linked to it: {}",
                join(replicas, ", ")
            ),
            Blocker::AgentSilent {
                node,
                silent,
                replicas,
                grace,
            } => write!(
                f,
                "the agent of {node} has been silent for {silent}, but its instance answers {}; \
                 the agent's grace is {grace}",
                join(replicas, ", ")
            ),
            Blocker::MayLiveOnPledges { service, node } => write!(
                f,
                "the lease of {node} has expired, but {node} may still serve on pledges: no other \
                 in-sync member has answered that it pledges nothing; if {node} is off, use \
                 `tenure failover {service} --fenced`"
            ),
            Blocker::NotStopped {
                service,
                node,
                replicas,
            } => write!(
                f,
                "the agent of {node} has not stopped its instance, which {}; bring that agent back, or stop the \
                 instance yourself and use `tenure failover {service} --fenced`",
                match replicas.as_slice() {
                    [] => "may still run".to_owned(),
                    all => format!("still answers {}", join(all, ", ")),
                }
            ),
            Blocker::NotProven {
                service, gap, loss, ..
            } => write!(f, "{gap}; {}", advice(service, gap, *loss)),
            Blocker::MayHaveMore {
                service,
                best,
                awaited,
            } => write!(
                f,
                "{} may be about to return with more data than {best} has; to go on at once, use `tenure failover \
                 {service} --accept-loss`",
                join(awaited, ", ")
            ),
            Blocker::NoCandidate { excluded } => match excluded.as_slice() {
                [] => write!(f, "there is no other instance"),
                all => f.write_str(&join(all, "; ")),
            },
            Blocker::NoOtherInstance { service, node } => {
                write!(f, "{node} has no other instance of {service}")
            }
            Blocker::NoSuchNode { node } => write!(f, "there is no node {node}"),
            Blocker::NoInstance { service, node } => {
                write!(f, "node {node} has no instance of {service}")
            }
            Blocker::Unfit { node, why } => {
                if *why == PassedOver::NoAnswer {
                    write!(f, "{node} {why}")
                } else {
                    write!(f, "{node}: {why}")
                }
            }
            Blocker::AlreadyPrimary { node } => write!(f, "{node} is the primary"),
            Blocker::FirstIsEmpty { node, other } => write!(
                f,
                "{node} reports no writes, but {other} does, and would lose them: \
                 start on the node with the data, or add --accept-loss"
            ),
            Blocker::NotRunning { node } => write!(
                f,
                "the agent of {node} is silent, or its instance does not run; start them and \
                 try again"
            ),
            Blocker::NotServing { service, node } => write!(
                f,
                "{node} does not serve as primary now; `tenure failover {service}` replaces it"
            ),
            Blocker::AntiFlap {
                service,
                epoch,
                left,
            } => write!(
                f,
                "the failover to epoch {epoch} has not been acknowledged; `tenure service ack \
                 {service}` allows another one now, otherwise in {left}"
            ),
            Blocker::Paused { scope, reason } => {
                write!(f, "for {scope}: {reason}; resume it, or act by hand")
            }
            Blocker::PinnedUp { node, reason } => write!(f, "{node} is pinned up: {reason}"),
            Blocker::NoQuorum => write!(f, "this leader has not heard from a quorum lately"),
            Blocker::Busy { service, activity } => {
                write!(f, "the primary of {service} is being changed: {activity}")
            }
            Blocker::FailoverOvertaken => write!(f, "the primary was changed meanwhile"),
            Blocker::SwitchoverOvertaken => write!(f, "the primary was changed meanwhile"),
            Blocker::SwitchoverTimedOut {
                from,
                to,
                step,
                waited,
            } => write!(
                f,
                "{} within {waited}; {from} stays primary",
                missed(*step, from, to)
            ),
            Blocker::WentAway { node } => write!(f, "{node} was lost during the switchover"),
            Blocker::NotLeading => write!(f, "another server leads now, or none does; ask again"),
            Blocker::NotCommitted { reject } => reject.fmt(f),
        }
    }
}

/// Writes the blocker that a failover would end in. Omits the advice to allow loss, which is wrong while the primary
/// serves.
fn unguarded(blocker: &Blocker, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    if let Blocker::NotProven { gap, .. } = blocker {
        return write!(f, "{}: {gap}", blocker.kind());
    }
    write!(f, "{blocker}")
}

/// What an operator can do. Allowing loss is the advice only if no instance can complete the proof any more.
fn advice(service: &ServiceName, gap: &ProofGap, loss: LossPolicy) -> String {
    let first = if let ProofGap::TooFewHeard { missing, .. } | ProofGap::NoneInSyncHeard { missing } =
        gap
        && missing
            .iter()
            .any(|it| matches!(it.why, Unusable::NoPosition | Unusable::OtherHistory))
    {
        "an instance without a comparable position may have the latest writes, so check its data and its agent's log \
     before you"
    } else {
        "check the data before you"
    };
    match gap {
        ProofGap::TooFewHeard { missing, .. } | ProofGap::NoneInSyncHeard { missing }
            if missing.iter().any(|it| it.why == Unusable::NoAnswer) =>
        {
            "bring the missing instances and their agents back; docs/guides/operating.md says what to do if they are gone \
             for good"
                .to_owned()
        }
        ProofGap::AheadButUnfit { node, .. } => format!("let {node} take over"),
        ProofGap::NotComparable { .. } => "compare them, and choose with a policy that allows loss".to_owned(),
        ProofGap::NoWriteAcks
        | ProofGap::TooFewHeard { .. }
        | ProofGap::OnlyPrimaryInSync
        | ProofGap::NoneInSyncHeard { .. }

        | ProofGap::Restarted { .. } => match loss {
            // `failover` cannot name the restarted primary itself.
            LossPolicy::Bounded(_) | LossPolicy::Available if !matches!(gap, ProofGap::Restarted { .. }) => {
                format!("{first} use `tenure failover {service} --accept-loss`")
            }
            LossPolicy::Never | LossPolicy::Bounded(_) | LossPolicy::Available => {
                format!("{first} allow loss with `tenure service set {service} loss=available`")
            }
        },
    }
}

fn missed(step: SwitchoverStep, from: &NodeName, to: &NodeName) -> String {
    match step {
        SwitchoverStep::Quiesce => format!("{from} did not hold its writes back"),
        SwitchoverStep::Approach | SwitchoverStep::CatchUp | SwitchoverStep::Verify => {
            format!("{to} did not catch up")
        }
        SwitchoverStep::Fence => format!("{from} did not confirm its fence"),
    }
}

impl Display for ProofGap {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotComparable { node, best } => write!(
                f,
                "{node} may have writes that {best} lacks, because their histories differ"
            ),
            Self::NoWriteAcks => write!(
                f,
                "write_acks is 0: an acknowledged write may be on the old primary alone"
            ),
            Self::TooFewHeard {
                heard,
                members,
                more_than,
                missing,
            } => write!(
                f,
                "{heard} of {members} replicas that may hold an acknowledged write gave a usable answer, but more \
                 than {more_than} are needed; missing: {}",
                join(missing, ", ")
            ),
            Self::OnlyPrimaryInSync => write!(f, "only the old primary was in sync"),
            Self::NoneInSyncHeard { missing } => write!(
                f,
                "no other in-sync instance gave a usable answer; missing: {}",
                join(missing, ", ")
            ),
            Self::AheadButUnfit { node, best, why } => {
                write!(f, "{node} is ahead of {best} and cannot take over: {why}")
            }
            Self::Restarted { best } => {
                write!(f, "{best} was restarted, and has not caught up since")
            }
        }
    }
}

impl Display for Missing {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let why = match self.why {
            Unusable::NoAnswer => return self.node.fmt(f),
            Unusable::Restarted => "restarted, not caught up since",
            Unusable::NoPosition => "cannot tell its position",
            Unusable::NoData => "has lost its data",
            Unusable::OtherHistory => "has another history of writes than the old primary",
            Unusable::TooMany => "more replicas than a proof can count",
        };
        write!(f, "{} ({why})", self.node)
    }
}

impl Display for Excluded {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.node, self.why)
    }
}

impl Display for BlockerKind {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Nothing => "nothing to do",
            Self::NotThatKind => "not a service with a primary",
            Self::NoPrimary => "no primary was ever chosen",
            Self::Watching => "watching",
            Self::NotFenced => "not fenced yet",
            Self::NotProven => "completeness not proven",
            Self::NoCandidate => "no candidate",
            Self::NotThatOne => "that instance cannot take over",
            Self::AntiFlap => "a failover happened recently",
            Self::Paused => "automation is paused",
            Self::Pinned => "pinned",
            Self::Storm => "too many nodes were lost at once",
            Self::NoQuorum => "the leader has no quorum",
            Self::Busy => "another change is under way",
            Self::Aborted => "cancelled",
            Self::NotLeading => "this server does not lead",
            Self::AgentGrace => "the agent may come back",
            Self::NotCommitted => "not committed",
            Self::Unguarded => "the primary serves, but would not be replaced",
            Self::WritesFail => "writes fail",
            Self::WritesUnknown => "not known to take writes",
            Self::WritesWouldStop => "writes would stop",
            Self::LogIsOld => "the servers were set back",
        })
    }
}

fn roll_call(
    service: &crate::ServiceName,
    missing: &[crate::NodeName],
    f: &mut Formatter<'_>,
) -> fmt::Result {
    match missing {
        [] => write!(
            f,
            "the roll call has not found the primary yet; if its agent is gone for good and its store is off"
        )?,
        _ => write!(
            f,
            "the roll call waits for {}; start each agent, or let its node join again; if they are off for sure",
            super::join(missing, ", ")
        )?,
    }
    write!(f, ", run `tenure failover {service} --fenced`")
}
