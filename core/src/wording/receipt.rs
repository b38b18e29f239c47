//! The text of receipts: causes, evidence, fence proofs, and why candidates were not chosen.

use super::{aside, join};
use crate::decision::{Evidence, PassedOver};
use crate::{Account, Cause, Completeness, Considered, FenceProof, Phase, Rejoin, Returned};
use std::fmt::{self, Display, Formatter};

impl Display for Evidence {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::NoPrimaryYet => write!(f, "there was no primary yet"),
            Self::OperatorAsked => write!(f, "an operator asked for it"),
            Self::WritesHeldBack { node } => write!(
                f,
                "{node}: its writes were paused, and it has nothing that the new primary \
                 lacks"
            ),
            Self::Rebooted {
                node,
                incarnation,
                primary_in,
            } => write!(
                f,
                "{node} was restarted: it is in incarnation {incarnation}, and was primary in \
                 {primary_in}"
            ),
            Self::Exited { service, node } => {
                write!(f, "{service}: the agent of {node} saw its process exit")
            }
            Self::Restarted { service, node } => write!(
                f,
                "{service}: the agent of {node} says that its process was restarted"
            ),
            Self::MayLackWrites { service, node } => write!(
                f,
                "{service}: the agent of {node} says that its process was restarted, and may \
                 lack acknowledged writes"
            ),
            Self::Stalled {
                node,
                stalled,
                note,
            } => write!(
                f,
                "{node} answers, but a write has made no progress for {stalled}{}",
                aside(note)
            ),
            Self::Idle { node, idle, cause } => write!(
                f,
                "{node} is heard, and has not served for {idle} ({cause})"
            ),
            Self::Silent { node, silent } => write!(
                f,
                "{node} was silent for {silent}, at this leader and at a majority of the \
                 servers"
            ),
            Self::DoesNotAnswer { replicas } => {
                write!(f, "its instance does not answer {}", join(replicas, ", "))
            }
            Self::Answers { replicas } => {
                write!(f, "its instance answers {}", join(replicas, ", "))
            }
        }
    }
}

impl Account {
    /// Says that a candidate was chosen, or why it was passed over.
    #[must_use]
    pub fn verdict(&self, candidate: &Considered) -> String {
        match &candidate.passed_over {
            Some(why) => why.to_string(),
            None if self.completeness == Completeness::Equal => "chosen: it caught up".to_owned(),
            None => "chosen".to_owned(),
        }
    }
}

impl Display for PassedOver {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::NodeNotActive { lifecycle } => {
                write!(f, "its node is {}", super::stage(*lifecycle))
            }
            Self::PinnedDown { reason } => write!(f, "its node is pinned down: {reason}"),
            Self::PreferenceZero => write!(f, "its preference is 0, which means never"),
            Self::Paused { reason } => write!(f, "automation is paused for its node: {reason}"),
            Self::Silent => write!(f, "its agent is silent"),
            Self::Pledged => write!(f, "it has pledged to refuse promotion"),
            Self::Exited => write!(f, "its process is gone"),
            Self::Unobservable => write!(f, "its agent cannot reach it"),
            Self::Unhealthy { health } => write!(f, "it is {health}"),
            Self::NotInSync => write!(f, "it is not in sync yet"),
            Self::NotLinked => write!(f, "it does not follow the primary now"),
            Self::NoAnswer => write!(f, "did not report its position"),
            Self::Restarted => write!(f, "was restarted, and has not caught up since"),
            Self::NotNamed => write!(f, "the operator named another node"),
            Self::Behind { by } => write!(f, "{by} behind"),
            Self::AheadButNotNamed { by } => {
                write!(f, "{by} ahead, but the operator named another node")
            }
            Self::LessPreferred => write!(f, "equally complete, less preferred"),
            Self::OtherHistory => write!(f, "has no position in this history"),
        }
    }
}

impl Display for Cause {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::First => "first primary",
            Self::Exited => "instance exited",
            Self::NodeLost => "node lost",
            Self::AgentLost => "agent lost",
            Self::Stuck => "stuck",
            Self::OneWayPartition => "one-way partition",
            Self::Switchover => "switchover",
            Self::Drain => "drain",
            Self::Operator => "operator",
        })
    }
}

impl Display for FenceProof {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nobody => write!(f, "there was no primary"),
            Self::Confirmed => write!(f, "its agent confirmed that it takes no writes"),
            Self::Exited => write!(f, "its process was seen to exit"),
            Self::LeaseOver { silent } => write!(f, "its lease ran out ({silent} silent)"),
            Self::Operator => write!(f, "an operator vouched for it"),
        }
    }
}

impl Display for Completeness {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::First => write!(f, "nothing was written before"),
            Self::Equal => write!(f, "nothing lost: equal to the paused primary"),
            Self::Proven { heard } => write!(
                f,
                "nothing acknowledged was lost: most advanced of {} heard from",
                heard.len()
            ),
            Self::Bounded { lacks } => write!(f, "at most {lacks} of position lost"),
            Self::Unknown => write!(f, "the loss is unknown"),
        }
    }
}

impl Display for Phase {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Detected => "detected",
            Self::Fenced => "fenced",
            Self::Surveyed => "surveyed",
            Self::Committed => "committed",
            Self::Confirmed => "confirmed",
        })
    }
}

impl Display for Rejoin {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Identical => "identical",
            Self::Behind => "behind",
            Self::Ahead => "ahead",
            Self::Diverged => "diverged",
        })
    }
}

impl Display for Returned {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.tail.as_str() {
            "" => self.rejoin.fmt(f),
            tail => write!(f, "{}: {tail}", self.rejoin),
        }
    }
}
