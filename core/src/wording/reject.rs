//! The sentences of rejects: subject, code, the values that disagree, then a detail or advice.

use crate::{Detail, Lifecycle, Reject, RejectCode, Subject};
use std::fmt;

impl fmt::Display for Reject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = &self.values;
        if let Subject::Unknown(whole) = &values.subject {
            return whole.fmt(f);
        }
        write!(f, "{} {}", values.subject, predicate(self.code))?;
        if let Some((expected, actual)) = values.expected.zip(values.actual) {
            write!(f, " (expected {expected}, is {actual})")?;
        }
        let mut separator = ": ";
        if let Some(step) = values.step {
            write!(f, ": (command {step} of the batch)")?;
            separator = " ";
        }
        let detail = values.detail.as_ref().map(Detail::to_string);
        match detail.as_deref().unwrap_or_else(|| advice(self)) {
            "" => Ok(()),
            more => write!(f, "{separator}{more}"),
        }
    }
}

fn predicate(code: RejectCode) -> &'static str {
    match code {
        RejectCode::NotFound => "does not exist",
        RejectCode::AlreadyExists => "exists already",
        RejectCode::Changed => "has changed since it was read",
        RejectCode::WrongEpoch => "is at another epoch",
        RejectCode::WrongIncarnation => "is in another incarnation",
        RejectCode::Invalid => "is not valid",
        RejectCode::LimitReached => "would exceed a limit",
        RejectCode::TransitionNotAllowed => "cannot make this lifecycle step",
        RejectCode::NodeHasInstances => "still has instances",
        RejectCode::NodeHoldsPrimary => "is the primary of a service",
        RejectCode::NodeNotPlaceable => "takes no new roles",
        RejectCode::NodePinnedDown => "is pinned down",
        RejectCode::ServiceHasInstances => "still has instances",
        RejectCode::InstanceIsPrimary => "is the primary",
        RejectCode::NotAPrimaryService => "is not a service with a primary",
        RejectCode::KindIsFixed => "cannot change its kind",
        RejectCode::NotInSync => "is not known to hold every acknowledged write",
        RejectCode::AlreadyPrimary => "is primary already",
        RejectCode::NeverPrimary => "must never be primary (preference 0)",
        RejectCode::BadInSyncSet => "cannot have this in-sync set",
        RejectCode::ServerIdUsed => "was removed, and its id is never used again",
        RejectCode::DirectoryMismatch => "now has another data directory",
        RejectCode::UnknownClient => "is not registered (any more)",
        RejectCode::RequestSettled => "has settled this request already",
        RejectCode::RequestWindowFull => "has too many requests under way",
        RejectCode::FeatureLevelTooLow => "needs a higher feature level",
        RejectCode::NotInBatch => "cannot be part of a batch",
        RejectCode::LossForbidden => "may lack acknowledged writes, which its policy forbids",
        RejectCode::NotFenced => "is not proven to be fenced",
        RejectCode::NotProven => "is not proven to hold every acknowledged write",
        RejectCode::KeptByAgents => "is managed by agents",
        RejectCode::CopiesNeeded => "holds copies that are needed",
        RejectCode::StorageNodeHasCopies => "still holds copies",
        RejectCode::ServiceHasItems => "still has items",
        RejectCode::NotACopiesService => "is not a service that stores copies of items",
        RejectCode::NodeIsHeard => "has a running agent already",
        RejectCode::NotAllowed => "is refused",
        RejectCode::EndpointInUse => "has the endpoint of another instance",
        RejectCode::StopsWrites => "would take no more writes",
        RejectCode::Recovering => {
            "is recovering from a lost log, so its state is unknown (see `tenure status`)"
        }
    }
}

/// What to do about a reject that has no detail. May be empty.
fn advice(reject: &Reject) -> &'static str {
    match (reject.code, &reject.values.subject) {
        (RejectCode::NotFound, Subject::Rebalance(_)) => "start one first",
        (RejectCode::Changed, _) => "read it again before you retry",
        (RejectCode::InstanceIsPrimary, _) => "make another one primary first",
        (RejectCode::NotInSync, _) => {
            "choose one of the in-sync set, or accept the loss explicitly"
        }
        (RejectCode::DirectoryMismatch, _) => {
            "remove it, and add it again with an id that was never used"
        }
        (RejectCode::StorageNodeHasCopies, _) => {
            "drain the node and wait, or empty it first (that shows the items at risk)"
        }
        (RejectCode::ServiceHasItems, _) => "remove its items first",
        (RejectCode::Invalid, Subject::Invite) => {
            "a user needs a name, a named invite has one use, and only users can expire"
        }
        (RejectCode::AlreadyExists, Subject::Server(_)) => {
            "to replace it, run `tenure raft remove` first"
        }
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
                    "{endpoint} belongs to {owner}; give each instance the address of its own store"
                )
            }
            Self::AcksNeeded { need, have } => {
                write!(
                    f,
                    "a write would need {need} replica(s), but {have} follow; add replicas first"
                )
            }

            Self::Lifecycle(now) => write!(f, "it is {now}"),
            Self::Transition { from, to } => {
                write!(f, "it is {from}, and this command cannot make it {to}")
            }
            Self::NameOf(node) => write!(f, "it is node {node}"),
            Self::Pinned { kind, since } => write!(f, "pinned {kind} at revision {since}"),
            Self::PinReason(reason) => reason.fmt(f),
            Self::Paused { since, reason } => write!(f, "since revision {since}: {reason}"),
            Self::Kind(kind) => write!(f, "it is of kind {kind}"),
            Self::MayRun => write!(
                f,
                "its primary may still run; stop it first, or replace a dead one with `tenure failover --fenced`"
            ),
            Self::Fixed(key) => write!(f, "{key} is fixed; remove the service and add it again"),
            Self::KindChange { from, to } => {
                write!(f, "it is of kind {from}; remove it and add it as {to}")
            }
            Self::PrimaryOf(names) => list(f, "first make another instance the primary of", names),
            Self::InstancesOf(names) => list(f, "remove its instances first", names),
            Self::Replicas(count) => write!(
                f,
                "remove the {count} instance(s) that are not its primary first"
            ),
            Self::Items { count, first } => {
                write!(f, "{count} item(s) would have too few fresh copies")?;
                list(f, ", or in too few zones", first)
            }
            Self::NoPrimary => write!(f, "there is no primary yet"),
            Self::PrimaryLeftOut(node) => write!(f, "the primary, node {node}, is not in it"),
            Self::NoInstance(node) => write!(f, "node {node} has no instance of it"),
            Self::InBothSets(node) => write!(f, "node {node} is both in sync and syncing"),
            Self::Fence(proof) => proof.fmt(f),
            Self::NotFirst => write!(f, "the service has a primary already"),
            Self::NotPaused => write!(f, "the old primary did not confirm its fence"),
            Self::LacksMore => write!(
                f,
                "its position does not show that it has the old primary's writes"
            ),
            Self::EraFull => write!(
                f,
                "this era has no number left; a backup and `tenure restore` begin the next one"
            ),
            Self::Surveyed(count) => {
                write!(f, "the answers of {count} instance(s) do not prove it")
            }
            Self::LossPolicy(loss) => write!(
                f,
                "the policy is {loss}; change it first, if the service may lose data"
            ),
            Self::ManualPrimary => write!(f, "move its primary with `switchover` or `failover`"),
            Self::ManualMembers => write!(f, "its members follow what the agents report"),
            Self::LevelLowered => write!(f, "it is never lowered"),
            Self::LevelUnsupported => write!(f, "this build does not support it"),
            Self::RequestIdOnItems => write!(f, "send a command on items without a request id"),
            Self::RequestTooOld => {
                write!(f, "a request cannot be older than the first incomplete one")
            }
            Self::DirectoryIdZero => write!(f, "the id of its data must not be 0"),
            Self::AgentHeard(ago) => write!(
                f,
                "it was heard {ago} ago; two agents have this node name, or a copied state directory: \
                 give each its own"
            ),
            Self::LeaderIsNew(ago) => write!(
                f,
                "the leader was elected {ago} ago, and does not know yet whether its agent is alive; \
                 try again"
            ),
        }
    }
}

fn list(f: &mut fmt::Formatter<'_>, start: &str, names: &[impl ToString]) -> fmt::Result {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    write!(f, "{start}: {}", names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceName;

    #[test]
    fn a_reject_reads_as_a_sentence() {
        let name = ServiceName::new("redis").unwrap();
        let reject = |code| Reject::new(code, &name);
        let table = [
            (
                reject(RejectCode::WrongEpoch).values(3, 4),
                "service redis is at another epoch (expected 3, is 4)",
            ),
            (
                reject(RejectCode::ServiceHasItems).step(2),
                "service redis still has items: (command 2 of the batch) remove its items first",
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
