//! The messages of findings. Each continues a sentence that starts with the service or node.

use crate::{Problem, decision::HoldCode};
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
                "no leader has a quorum: changes are impossible, and this output may be outdated",
            ),
            Self::Incomplete => f.write_str(
                "the leader has not answered: this output lacks its holds, forecasts and silent nodes",
            ),
            Self::Withheld => f.write_str("needs a look; a login with the role reader sees why"),
            Self::NoAnswer(api) => write!(f, "does not answer at {api}"),
            Self::LogDiffers {
                server,
                entry,
                leader,
                leader_entry,
            } => write!(
                f,
                "its log differs from the leader's: it has entry {entry}, server {leader}'s log ends at \
                 {leader_entry}. Run `tenure raft remove {server}` and add a server with an empty folder \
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
            Self::Held(hold) => super::held(hold).fmt(f),
            Self::Unguarded(hold) => write!(f, "{}: {hold}", HoldCode::Unguarded),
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
            Self::NoPrimary => write!(f, "has no primary"),
            Self::PrimaryUnhealthy { node, health } => {
                write!(f, "its primary, node {node}, is {health}")
            }
            Self::PrimaryDegraded { node, why } => write!(f, "its primary {node} is degraded{}, so writes may fail", super::aside(why)),
            Self::PrimaryRestarted { assigned, now } => write!(
                f,
                "its primary, node {}, was assigned in incarnation {}, but is now in {now}",
                assigned.node, assigned.incarnation
            ),
            Self::TooFewReplicas { have, need } => {
                write!(f, "{have} replica(s) in sync of {need} wanted")
            }
            Self::TooFewPeers { have, need } => {
                write!(f, "{have} healthy peer(s) of {need} needed")
            }
            Self::TooFewHoldersToWrite { have, need } => {
                write!(f, "{have} healthy holder(s), a write needs {need}")
            }
            Self::TooFewHolders { have, need } => {
                write!(f, "{have} healthy holder(s) for {need} copies")
            }
            Self::ItemsUnreadable(count) => write!(f, "{count} item(s) without a readable copy"),
            Self::ItemsLackCopies(count) => write!(f, "{count} item(s) with too few copies"),
            Self::InstancesFailing(count) => write!(f, "{count} instance(s) failing"),
            Self::InstanceWarns { node, warning } => write!(f, "{node}: {warning}"),
            Self::NotActive { lifecycle, reason } => match reason.as_str() {
                "" => write!(f, "is {}", super::stage(*lifecycle)),
                reason => write!(f, "is {} ({reason})", super::stage(*lifecycle)),
            },
        }
    }
}
