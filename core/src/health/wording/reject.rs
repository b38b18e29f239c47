//! The sentences of rejects: subject, code, the values that disagree, then a detail or advice.

use crate::records::{Lifecycle, Subject};
use crate::state::{Detail, Reject, RejectCode};
use crate::values::grammar::{counted, listed};
use std::fmt;

impl fmt::Display for Reject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = &self.values;
        if let Subject::Unknown(whole) = &values.subject {
            return whole.fmt(f);
        }
        if matches!(values.detail, Some(Detail::LeaderIsNew(_))) {
            write!(f, "{} may already have a running agent", values.subject)?;
        } else {
            write!(f, "{} {}", values.subject, predicate(self.code))?;
        }
        if let Some((expected, actual)) = values.expected.zip(values.actual) {
            let is_limit = self.code == RejectCode::LimitReached;
            let label = if is_limit { "at most" } else { "expected" };
            write!(f, " ({label} {expected}, found {actual})")?;
        }
        if let Some(step) = values.step {
            write!(f, " (command {step} of the batch)")?;
        }
        let detail = values.detail.as_ref().map(Detail::to_string);
        match detail.as_deref().unwrap_or_else(|| advice(self)) {
            "" => Ok(()),
            more => write!(f, ": {more}"),
        }
    }
}

fn predicate(code: RejectCode) -> &'static str {
    match code {
        RejectCode::NotFound => "does not exist",
        RejectCode::AlreadyExists => "already exists",
        RejectCode::Changed => "has changed since it was read",
        RejectCode::WrongEpoch => "has changed its primary since it was read",
        RejectCode::WrongIncarnation => "has rebooted or joined again since it was read",
        RejectCode::Invalid => "is not valid",
        RejectCode::LimitReached => "would exceed a limit",
        RejectCode::TransitionNotAllowed => "cannot change to that state",
        RejectCode::NodeHasInstances => "still has instances",
        RejectCode::NodeHoldsPrimary => "is the primary of a service",
        RejectCode::NodeNotPlaceable => "takes no new roles",
        RejectCode::NodePinnedDown => "is pinned down",
        RejectCode::ServiceHasInstances => "still has instances",
        RejectCode::InstanceIsPrimary => "is the primary",
        RejectCode::NotAPrimaryService => "is not a service with a primary",
        RejectCode::KindIsFixed => "cannot change its kind",
        RejectCode::NotInSync => "is not known to have every acknowledged write",
        RejectCode::AlreadyPrimary => "is primary already",
        RejectCode::NeverPrimary => "must never be primary (preference 0)",
        RejectCode::BadInSyncSet => "cannot have this in-sync set",
        RejectCode::ServerIdUsed => "was removed, and its id is never used again",
        RejectCode::DirectoryMismatch => "now has another data directory",
        RejectCode::UnknownClient => "is not registered, or its registration has expired",
        RejectCode::RequestSettled => "has already received the answer to this request",
        RejectCode::RequestWindowFull => "has too many requests under way",
        RejectCode::FeatureLevelTooLow => "needs a newer feature level than the cluster has",
        RejectCode::NotInBatch => "cannot be part of a batch",
        RejectCode::LossForbidden => "may lack acknowledged writes, which its policy forbids",
        RejectCode::NotFenced => "was not replaced, because it may still be taking writes",
        RejectCode::NotProven => "is not proven to have every acknowledged write",
        RejectCode::KeptByAgents => "is managed by agents, and takes no manual changes",
        RejectCode::CopiesNeeded => "stores copies that are still needed",
        RejectCode::StorageNodeHasCopies => "still stores copies",
        RejectCode::ServiceHasItems => "still has items",
        RejectCode::NotACopiesService => "is not a service that stores copies of items",
        RejectCode::NodeIsHeard => "already has a running agent",
        RejectCode::NotAllowed => "was refused",
        RejectCode::EndpointInUse => "has the endpoint of another instance",
        RejectCode::Recovering => {
            "is still recovering after a restore, so its state is unknown (see `tenure status`)"
        }
    }
}

/// What to do about a reject that has no detail. May be empty.
#[allow(clippy::too_many_lines, reason = "a table with one row for each code")]
fn advice(reject: &Reject) -> &'static str {
    match (reject.code, &reject.values.subject) {
        (RejectCode::NotFound, Subject::Rebalance(_)) => "start one first",
        (RejectCode::Changed, _) => {
            "somebody else changed it at the same time. Check its state, and try again"
        }
        (RejectCode::InstanceIsPrimary, _) => "move the primary with `tenure switchover` first",
        (RejectCode::NotInSync, _) => "choose an in-sync replica, or add --accept-loss",
        (RejectCode::DirectoryMismatch, _) => {
            "remove it, and add it again with an id that was never used"
        }
        (RejectCode::StorageNodeHasCopies, _) => {
            "run `tenure node drain`, and wait until its copies have moved"
        }
        (RejectCode::ServiceHasItems, _) => {
            "remove its items first, with `tenure copies remove`, which deletes their data"
        }
        (RejectCode::Invalid, Subject::Invite) => {
            "a user needs a name, a join token with a name has one use, and only users can expire"
        }
        (RejectCode::AlreadyExists, Subject::Server(_)) => {
            "to replace it, run `tenure raft remove` first"
        }
        (RejectCode::NotFound, Subject::Node(_)) => "`tenure node list` shows all nodes",
        (RejectCode::NotFound, Subject::Service(_)) => "`tenure service list` shows all services",
        (RejectCode::KeptByAgents, _) => "use `tenure switchover` or `tenure failover`",
        (RejectCode::NodeIsHeard, _) => "stop that agent, or give this one another node name",
        (RejectCode::EndpointInUse, _) => "give each instance its own address",
        (RejectCode::LimitReached, _) => {
            "nothing was changed. docs/reference/limits.md lists the limits"
        }
        (RejectCode::TransitionNotAllowed, _) => {
            "nothing was changed. `tenure status` shows its present state"
        }
        (RejectCode::NotAPrimaryService | RejectCode::NotACopiesService, _) => {
            "`tenure service list` shows the kind of each service"
        }
        (RejectCode::KindIsFixed, _) => "remove the service, and add it again",
        (RejectCode::AlreadyPrimary, _) => "nothing needs to be done",
        (RejectCode::RequestSettled, _) => "do not send it again",
        (RejectCode::NotInBatch, _) => "send it by itself",
        (RejectCode::NotFenced, _) => {
            "a second primary would cause a split brain. Stop the old one, then run `tenure failover --fenced`"
        }
        (RejectCode::WrongEpoch | RejectCode::WrongIncarnation, _) => {
            "check `tenure status`, and try again"
        }
        (RejectCode::NodeHoldsPrimary, _) => "move that primary with `tenure switchover` first",
        (RejectCode::NodeHasInstances | RejectCode::ServiceHasInstances, _) => {
            "remove them first with `tenure service instance remove`"
        }
        (RejectCode::NodeNotPlaceable, _) => {
            "run `tenure node activate` first, or name another node"
        }
        (RejectCode::NodePinnedDown, _) => "run `tenure node unpin` first, or name another node",
        (RejectCode::NeverPrimary, _) => "name another node, or raise its preference",
        (RejectCode::LossForbidden | RejectCode::NotProven, _) => {
            "the primary was not changed. `tenure explain` says what is missing"
        }
        (RejectCode::ServerIdUsed, _) => "give the new server another id",
        (RejectCode::FeatureLevelTooLow, _) => {
            "finish the upgrade with `tenure cluster finalize` first"
        }
        (RejectCode::RequestWindowFull, _) => "wait for their answers, and try again",
        (RejectCode::UnknownClient, _) => {
            "an earlier attempt may have taken effect, so check the state before you try again"
        }
        (RejectCode::CopiesNeeded, _) => "`tenure copies obstacles` lists the items",
        (_, _) => "",
    }
}

#[expect(
    clippy::too_many_lines,
    reason = "a table with one row for each detail"
)]
impl fmt::Display for Detail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lifecycle(Lifecycle::Removed) => write!(f, "it was removed"),
            Self::Setting(error) => error.fmt(f),
            Self::Denied(why) => why.fmt(f),
            Self::EndpointOf { endpoint, owner } => {
                write!(
                    f,
                    "{endpoint} belongs to {owner}. Give each instance the address of its own store"
                )
            }
            Self::AcksDoNotFit { acks, mode } => write!(
                f,
                "the mode {mode} does not allow {} now",
                counted(acks, "acknowledgement")
            ),

            Self::Lifecycle(now) => write!(f, "its lifecycle is {now}"),
            Self::Transition { from, to } => {
                write!(
                    f,
                    "this command cannot change its lifecycle from {from} to {to}"
                )
            }
            Self::PatchLockOf(node) => {
                write!(f, "{node} is being patched, and only one node may be")
            }
            Self::NameOf(node) => write!(f, "its id is {node}"),
            Self::Pinned { kind, since } => write!(f, "it was pinned {kind} at revision {since:#}"),
            Self::PinReason(reason) => reason.fmt(f),
            Self::Paused { since, reason } => {
                write!(f, "it was paused at revision {since:#} (\"{reason}\")")
            }
            Self::Kind(kind) => write!(f, "it is of kind {kind}"),
            Self::MayRun => write!(
                f,
                "its primary may still be running. Stop it first, or replace a dead one with `tenure failover --fenced`"
            ),
            Self::Fixed(key) => write!(
                f,
                "{key} cannot be changed. Remove the service, and add it again"
            ),
            Self::KindChange { from, to } => {
                write!(
                    f,
                    "it is of kind {from}. Remove it, and add it again as {to}"
                )
            }
            Self::PrimaryOf(names) => write!(
                f,
                "first move the primary of {} with `tenure switchover`",
                listed(names)
            ),
            Self::InstancesOf(names) => {
                write!(f, "first remove its instances of {}", listed(names))
            }
            Self::Replicas(count) => write!(
                f,
                "first remove {} with `tenure service instance remove`",
                counted(count, "replica")
            ),
            Self::Items { count, first } => {
                write!(
                    f,
                    "{} would have too few up-to-date copies, or copies in too few zones, including {}",
                    counted(count, "item"),
                    listed(first)
                )
            }
            Self::NoPrimary => write!(f, "there is no primary yet"),
            Self::PrimaryLeftOut(node) => write!(f, "the primary, {node}, is not in it"),
            Self::NoInstance(node) => write!(f, "{node} has no instance of it"),
            Self::InBothSets(node) => write!(f, "{node} is listed as both in sync and catching up"),
            Self::Fence(proof) => write!(f, "the stated proof does not apply here (\"{proof}\")"),
            Self::NotFirst => write!(f, "the service has a primary already"),
            Self::NotPaused => write!(f, "the old primary did not confirm its fence"),
            Self::LacksMore => write!(
                f,
                "its position does not show that it has the old primary's writes"
            ),
            Self::EraFull => write!(
                f,
                "its counters have reached their limit. Take a backup, and run `tenure recover` to begin a new era"
            ),
            Self::Surveyed(count) => write!(f, "too few instances have answered ({count})"),
            Self::Mode(mode) => write!(
                f,
                "the mode is {mode}. If the service may lose data, change that with `tenure service set` first"
            ),
            Self::ManualPrimary => write!(
                f,
                "move its primary with `tenure switchover` or `tenure failover`"
            ),
            Self::ManualMembers => write!(f, "its agents decide which replicas are in sync"),
            Self::LevelLowered => write!(f, "it cannot be lowered"),
            Self::LevelUnsupported => write!(f, "this version of Tenure does not support it"),
            Self::RequestIdOnItems => write!(f, "send a command on items without a request id"),
            Self::RequestTooOld => {
                write!(f, "a request cannot be older than the first incomplete one")
            }
            Self::DirectoryIdZero => write!(f, "the id of its data must not be 0"),
            Self::AgentHeard(ago) => write!(
                f,
                "it sent a heartbeat {ago} ago. Either two agents have this node name, or one has a copy of the other's \
                 state directory. Give each its own"
            ),
            Self::LeaderIsNew(ago) => write!(
                f,
                "the leader was elected {ago} ago, and does not know yet whether its agent is alive. \
                 Try again"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::ServiceName;

    #[test]
    fn a_reject_reads_as_a_sentence() {
        let name = ServiceName::new("redis").unwrap();
        let reject = |code| Reject::new(code, &name);
        let table = [
            (
                reject(RejectCode::WrongEpoch).values(3, 4),
                "service redis has changed its primary since it was read (expected 3, found 4): check `tenure status`, and try again",
            ),
            (
                reject(RejectCode::ServiceHasItems).step(2),
                "service redis still has items (command 2 of the batch): remove its items first, with `tenure copies remove`, which deletes their data",
            ),
            (
                reject(RejectCode::BadInSyncSet).detail(Detail::NoPrimary),
                "service redis cannot have this in-sync set: there is no primary yet",
            ),
        ];
        for (reject, sentence) in table {
            assert_eq!(reject.to_string(), sentence);
        }
    }
}
