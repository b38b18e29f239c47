//! The messages of findings. Each continues a sentence that starts with the service or node.

use super::aside;
use crate::{Problem, decision::BlockerKind};
use std::fmt;

#[expect(
    clippy::too_many_lines,
    reason = "a table with one row for each problem"
)]
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::Access(concern) => concern.fmt(f),
            Self::NoQuorum => f.write_str(
                "no leader has a quorum: changes are impossible, and this output may be outdated; start a majority of the \
                 servers, or if they are gone for good, stop a survivor and run `tenure restore` there (docs/guides/disaster-recovery.md)",
            ),
            Self::Incomplete => {
                f.write_str("the leader has not answered: nothing shows whether the services work")
            }
            Self::Withheld => f.write_str("needs a look; a user with the role reader sees why"),
            Self::NoAnswer(api) => write!(f, "does not answer at {api}"),
            Self::LogDiffers {
                server,
                entry,
                leader,
                leader_entry,
            } => write!(
                f,
                "its log differs from the leader's: it has entry {entry}, server {leader}'s log ends at \
                 {leader_entry}. Run `tenure raft remove {server}` and add a server with an empty directory \
                 and a new id"
            ),
            Self::Behind { applied, committed } => write!(
                f,
                "has not caught up: it has applied entry {applied} of {committed}"
            ),
            Self::OtherTerm {
                term,
                leader,
                leader_term,
            } => write!(
                f,
                "does not follow server {leader}: it is in term {term}, the leader in {leader_term}"
            ),
            Self::Moving(doing) => write!(f, "moving: {doing}"),
            Self::Blocked(blocker) => super::blocked(blocker).fmt(f),
            Self::Unguarded(blocker) => write!(f, "{}: {blocker}", BlockerKind::Unguarded),
            Self::Unheard(why) => why.fmt(f),
            Self::FailedOver {
                service,
                to,
                epoch,
                at,
                cause,
                completeness,
            } => write!(
                f,
                "failed over to {to}, epoch {epoch}, at {at} ({cause}); {completeness}; check it, then run \
                 `tenure service ack {service}`"
            ),
            Self::Paused { until, reason } => {
                write!(f, "automation is paused {}: {reason}", super::until(*until))
            }
            Self::CatalogSuspect(service) => write!(
                f,
                "its catalog was restored, so no item is read, written or deleted; `tenure copies rebuild --service \
                 {service}` adds the later writes from the storage nodes' disks (docs/guides/disaster-recovery.md)"
            ),
            Self::BackupOld { age, why } => write!(f, "has written no backup for {}; {why}", crate::Period(*age)),
            Self::AwayLong(most) => write!(
                f,
                "gets no more roles once it has been away for {}; bring it back, or run `tenure node maintenance`",
                crate::Period(*most)
            ),
            Self::Ineligible(node) => write!(
                f,
                "was away too long, and gets no role; check it, then run `tenure node unpin {node}`"
            ),
            Self::NotFinalized(level) => write!(
                f,
                "is upgraded to feature level {level}, but can still go back; when all is well, run `tenure cluster finalize`"
            ),
            Self::NoPrimary => write!(f, "has no primary"),
            Self::WritesFail { node, why } => {
                write!(f, "its primary {node} takes no writes{}", aside(why))
            }
            Self::WritesUnknown { node, why } => write!(
                f,
                "no recent write at its primary {node} is confirmed{}; check its agent",
                aside(why)
            ),
            Self::Unwatched { node } => write!(
                f,
                "no agent watches its primary {node}, so nothing shows that it takes writes; start an agent there"
            ),
            Self::TooFewReport {
                have,
                unknown,
                need,
            } => write!(
                f,
                "{have} healthy instance(s) of {need} needed, and no agent reports {unknown} more; start their agents"
            ),
            Self::WritesLost {
                service,
                node,
                epoch,
                tail,
            } => write!(
                f,
                "{node} came back with writes that the primary of epoch {epoch} lacks{}; check them, then run \
                 `tenure service ack {service}`",
                aside(tail)
            ),
            Self::DiskLow { free, total } => {
                write!(
                    f,
                    "its disk has {} of {} MiB free; make room",
                    free >> 20,
                    total >> 20
                )
            }
            Self::DiskFull { free, total } => write!(
                f,
                "its disk has {} of {} MiB free: as leader it refuses changes, except failovers, removals and \
                 revocations; make room",
                free >> 20,
                total >> 20
            ),
            Self::DiskSlow(sync) => write!(
                f,
                "its disk takes {sync} or more for a sync, which delays elections and failovers; give its data \
                 directory a faster disk"
            ),
            Self::TooFewVoters(voters) => write!(
                f,
                "only {voters} vote(s): the loss of one server would stop all failovers; add servers up to three"
            ),
            Self::NotJoined(raft) => write!(
                f,
                "was admitted at {raft}, but has not joined; start it, or remove it with `tenure raft remove`"
            ),
            Self::HookFails { hook, why } => {
                write!(
                    f,
                    "its hook {hook} fails{}; events wait until the receiver works",
                    aside(why)
                )
            }
            Self::TooFewReplicas { have, need } => {
                write!(f, "{have} replica(s) in sync and linked of {need} wanted")
            }
            Self::TooFewPeers { have, need } => {
                write!(
                    f,
                    "{have} healthy peer(s) take load, of {need} needed; start or activate one"
                )
            }
            Self::TooFewStorageNodesToWrite { have, need } => {
                write!(f, "{have} healthy storage node(s), a write needs {need}")
            }
            Self::TooFewStorageNodes { have, need } => {
                write!(f, "{have} healthy storage node(s) for {need} copies")
            }
            Self::ItemsUnreadable(count) => write!(f, "{count} item(s) without a readable copy"),
            Self::ItemsLackCopies(count) => write!(f, "{count} item(s) with too few copies"),
            Self::ItemsSuspect(count) => write!(
                f,
                "up to {count} item(s) may have their only fresh copies on storage nodes that do not serve; start those storage nodes"
            ),
            Self::InstanceUnhealthy { node, health, why } => {
                write!(f, "{node} is {health}{}", aside(why))
            }
            Self::SuccessorLags { node, lag } => write!(
                f,
                "a failover would wait for {node}, which applies writes {lag} late; let it catch up"
            ),
            Self::DataReplaced { node, tail } => write!(
                f,
                "{node} had data that its primary lacks, and is a copy of the primary now{}; check them, then \
                 restart its agent",
                aside(tail)
            ),
            Self::DirectoryLost(why) => write!(
                f,
                "its data directory is gone ({why}), so it cannot start again; replace this server before you stop another"
            ),
            Self::MoreInstances(count) => {
                write!(
                    f,
                    "{count} more problem(s) of instances; `tenure service show` lists them"
                )
            }
            Self::InstanceWarns { node, warning } => write!(f, "{node}: {warning}"),
            Self::NotActive { lifecycle, reason } => match reason.as_str() {
                "" => write!(f, "is {}", super::stage(*lifecycle)),
                reason => write!(f, "is {} ({reason})", super::stage(*lifecycle)),
            },
        }
    }
}
