//! The text of receipts: causes, evidence, fence proofs, and why candidates were not chosen.

use super::{aside, join};
use crate::decision::{Evidence, PassedOver};
use crate::{
    Account, Cause, Completeness, Considered, FenceProof, Phase, Receipt, Rejoin, Returned,
};
use std::fmt::{self, Display, Formatter};

impl Display for Evidence {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::NoPrimaryYet => write!(f, "there was no primary yet"),
            Self::OperatorAsked => write!(f, "an operator asked for it"),
            Self::WritesPaused { node } => write!(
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
            Self::Resigned { node } => write!(f, "the program on {node} has given up the role"),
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
            Self::Covered { node, within } => {
                write!(
                    f,
                    "the new primary has all that {node} took before its last {within}"
                )
            }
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
    pub fn outcome_of(&self, candidate: &Considered) -> String {
        match &candidate.passed_over {
            Some(why) => why.to_string(),
            None if self.completeness == Completeness::Equal => "chosen: it caught up".to_owned(),
            None => "chosen".to_owned(),
        }
    }
}

impl Receipt {
    /// Says what became of the writes that the proof of completeness does not cover. None if it covers all.
    #[must_use]
    pub fn other_writes(&self) -> Option<String> {
        let account = &self.account;
        let within = account.evidence.iter().find_map(|it| {
            let Evidence::Covered { within, .. } = it else {
                return None;
            };
            Some(within)
        });
        let what = "writes that only the old primary had answered";
        Some(match (&self.returned, within) {
            (Some(returned), _) if returned.has_extra_writes() => {
                format!(
                    "the old primary came back with writes that its successor lacks{}",
                    aside(&returned.tail)
                )
            }
            _ if matches!(
                account.completeness,
                Completeness::First | Completeness::Equal | Completeness::Stateless
            ) =>
            {
                return None;
            }
            _ if account.cause == Cause::AgentLost => {
                format!(
                    "the old primary ran on without its agent: {what} are lost, until its successor or its agent fences it"
                )
            }
            (_, Some(within)) if matches!(account.fence, FenceProof::LeaseOver { .. }) => format!(
                "{what} may be lost: those of its last {within}, and later ones if its agent did not stop it"
            ),
            (_, Some(within)) => format!("{what} may be lost: those of its last {within}"),
            (_, None) => format!("{what} may be lost, and no bound is known"),
        })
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
            Self::OtherHistory => write!(f, "has another history of writes"),
            Self::NoPosition => write!(f, "cannot tell its position"),
            Self::NoData => write!(f, "has no data"),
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
            Self::Stateless => write!(f, "the service has no data"),
            Self::Equal => write!(f, "nothing lost: equal to the paused primary"),
            Self::Proven { .. } => write!(f, "no write that replicas had confirmed was lost"),
            Self::Bounded { lacks } => write!(
                f,
                "confirmed writes may be lost: {lacks} of position behind the old primary's last report"
            ),
            Self::Unknown => write!(f, "confirmed writes may be lost: the loss is unknown"),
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
