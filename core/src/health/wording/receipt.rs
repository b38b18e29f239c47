//! The text of receipts: causes, evidence, fence proofs, and why candidates were not chosen.

use super::aside;
use crate::records::{
    Account, Cause, Completeness, Considered, Evidence, FenceProof, PassedOver, Phase, Receipt,
    Rejoin, Returned, StopReason,
};
use crate::values::grammar::listed;
use std::fmt::{self, Display, Formatter};

const DIFFERED: &str = "the new primary differed from the old one in";
const IN_THE_WAY: &str =
    "the switchover rolled back what was still open, after it had waited in vain for";
const INTERIM: &str = "the new primary takes no writes, and only passes its data on to an instance that may be primary";
const PAUSED: &str = "paused its writes, and had none that the new primary lacks";
const RESEEDED: &str = "an operator chose the new primary's data, and gave up all others";

impl Display for Evidence {
    #[expect(
        clippy::too_many_lines,
        reason = "a table with one row for each kind of evidence"
    )]
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::NoPrimaryYet => write!(f, "the service had no primary yet"),
            Self::OperatorAsked => write!(f, "an operator asked for it"),
            Self::Interim => f.write_str(INTERIM),
            Self::Reseeded => f.write_str(RESEEDED),
            Self::CutOff { node, lasted } => write!(
                f,
                "{node} could not replicate its writes for {lasted}, while its replicas could reach each other"
            ),
            Self::WritesPaused { node } => write!(f, "{node} {PAUSED}"),
            Self::Rebooted {
                node,
                incarnation,
                primary_in,
            } => write!(
                f,
                "{node} has rebooted or joined again since it became primary (incarnation {incarnation:#}, was {primary_in:#})"
            ),
            Self::LeftBehind { what, .. } => write!(f, "the change has lost {what}"),
            Self::Differed { what } => write!(f, "{DIFFERED} {what}"),
            Self::InTheWay { sessions } => write!(f, "{IN_THE_WAY} {sessions}"),
            Self::Blocked { lasted, why } => {
                write!(f, "the failover was blocked for {lasted}. {why}")
            }
            Self::Stopped { node, why } => write!(f, "on {node}, {}", why.clause()),
            Self::Replaced { node } => write!(f, "another machine has joined as {node}"),
            Self::Exited { service, node } => {
                write!(f, "the agent of {node} saw {service} exit")
            }
            Self::ProgramFailed { node, note } => {
                write!(f, "the program on {node} has failed ({note})")
            }
            Self::NotPromoted { node, lasted, note } => {
                let note = aside(note);
                write!(f, "the promotion of {node} kept failing for {lasted}{note}")
            }
            Self::Resigned { node } => write!(f, "the program on {node} has given up the role"),
            Self::Restarted { service, node } => {
                write!(f, "the agent of {node} saw that {service} had restarted")
            }
            Self::MayLackWrites { service, node } => write!(
                f,
                "the agent of {node} saw that {service} had restarted, so it may have lost acknowledged writes"
            ),
            Self::Stalled {
                node,
                stalled,
                note,
            } => write!(
                f,
                "{node} was running, but a test write made no progress for {stalled}{}",
                aside(note)
            ),
            // Every message about the failover states its cause already.
            Self::Idle { node, idle, .. } => {
                write!(f, "{node} sent heartbeats, but took no writes for {idle}")
            }
            Self::Silent { node, silent } => write!(
                f,
                "no heartbeat of {node} reached the leader or a majority of the servers for {silent}"
            ),
            Self::Covered { node, within } => write!(
                f,
                "the new primary has every write that {node} took until {} before it stopped",
                within.rounded_up()
            ),
            Self::DoesNotAnswer { replicas } => {
                write!(f, "{} could not reach the old primary", listed(replicas))
            }
            Self::Answers { replicas } => {
                write!(f, "{} could still reach the old primary", listed(replicas))
            }
        }
    }
}

impl StopReason {
    pub(super) fn clause(self) -> &'static str {
        match self {
            Self::Lease => "the agent stopped the primary when its lease had run out",
            Self::Restart => "the agent restarted the primary on an operator's order",
        }
    }
}

impl Account {
    /// Why the primary was changed, as a clause that follows "because".
    #[must_use]
    pub fn clause(&self) -> &'static str {
        self.stopped_for()
            .map_or(self.cause.clause(), StopReason::clause)
    }

    /// Says which writes are safe. "No write was lost" would be untrue beside emptied tables.
    #[must_use]
    pub fn safe_writes(&self) -> String {
        let lost = Vec::from_iter(self.left_behind().map(|(_, what)| what));
        let lost = (!lost.is_empty()).then(|| format!("The change has lost {}. ", listed(&lost)));
        let differed = self
            .difference()
            .map(|what| format!("The new primary differed from the old one in {what}. "));
        let exceptions = String::from_iter(lost.into_iter().chain(differed));
        let said = self.completeness.to_string();
        match exceptions.is_empty() {
            true => said,
            false => exceptions + &said.replacen("No write", "No other write", 1),
        }
    }

    /// Says that a candidate was chosen, or why it was passed over.
    #[must_use]
    pub fn outcome_of(&self, candidate: &Considered) -> String {
        match &candidate.passed_over {
            Some(why) => why.to_string(),
            None if self.completeness == Completeness::Equal => {
                "was chosen after it had caught up".to_owned()
            }
            None => "was chosen".to_owned(),
        }
    }
}

impl Receipt {
    /// Says what became of the writes that the proof of completeness does not cover. None if it
    /// covers all.
    #[must_use]
    pub fn other_writes(&self) -> Option<String> {
        let account = &self.account;
        let within = account.evidence.iter().find_map(|evidence| {
            let Evidence::Covered { within, .. } = evidence else {
                return None;
            };
            Some(within)
        });
        let within = within.map(|within| within.rounded_up());
        let what = "Writes that had not reached a replica";
        // Where acknowledged writes may be lost too, the bound covers those as well.
        let lost = if account.completeness.is_lossless() {
            format!("{what} may be lost, but only")
        } else {
            "If any writes were lost, they are".to_owned()
        };
        Some(match (&self.returned, within) {
            (Some(returned), _) if returned.has_extra_writes() => {
                format!(
                    "The old primary {}{}.",
                    returned.rejoin,
                    aside(&returned.tail)
                )
            }
            _ if matches!(
                account.completeness,
                Completeness::First
                    | Completeness::Equal
                    | Completeness::Stateless
                    | Completeness::Kept
            ) =>
            {
                return None;
            }
            _ if account.completeness.ground() == crate::records::Ground::BestSurvivor => {
                return None;
            }
            _ if account.cause == Cause::AgentLost => {
                format!(
                    "{what} are lost. The old primary kept running without its agent, so it may take more until it is fenced."
                )
            }
            (_, Some(within)) if matches!(account.fence, FenceProof::LeaseOver { .. }) => format!(
                "{lost} from the last {within} before the failure, provided that the old primary's agent stopped it."
            ),
            (_, Some(within)) => {
                format!("{lost} from the last {within} before the failure.")
            }
            (_, None) => format!("{what} may be lost, and it is unknown how many."),
        })
    }
}

/// Continues a sentence that begins with the candidate's name, or with "it".
impl Display for PassedOver {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::NodeNotActive { lifecycle } => {
                write!(f, "is {}", super::stage(*lifecycle))
            }
            Self::PinnedDown { reason } => write!(f, "is pinned down (\"{reason}\")"),
            Self::PriorityZero => write!(f, "has replica-priority 0, which means never"),
            Self::Delayed { by } => write!(f, "is a delayed replica ({by})"),
            Self::SuspectData => write!(f, "has data that its agent cannot vouch for"),
            Self::Differs => write!(f, "has data that differ from the primary's"),
            Self::PreferenceZero => write!(f, "has preference 0, which means never"),
            Self::Paused { reason } => write!(f, "is paused (\"{reason}\")"),
            Self::Silent => write!(f, "sends no heartbeats"),
            Self::Pledged => write!(f, "has promised the old primary not to take over"),
            Self::Exited => write!(f, "is not running"),
            Self::Unobservable => write!(f, "does not answer its agent"),
            Self::Unhealthy { health } => write!(f, "is not healthy ({health})"),
            Self::NotInSync => write!(f, "is not in sync yet"),
            Self::NotLinked => write!(f, "is not replicating from the primary"),
            Self::NoAnswer => write!(f, "did not report its replication position"),
            Self::Restarted => write!(
                f,
                "is not known to have kept its writes, as after a restart"
            ),
            Self::NotNamed => write!(f, "is not the node that the operator named"),
            Self::Behind { by } => write!(f, "is behind by {by} in its replication position"),
            Self::AheadButNotNamed { by } => {
                write!(f, "is ahead by {by}, but the operator named another node")
            }
            Self::LessPreferred => write!(f, "has the same data, but ranks lower"),
            Self::OtherHistory => write!(
                f,
                "has a replication history that differs or cannot be compared"
            ),
            Self::NoPosition => write!(f, "cannot report its replication position"),
            Self::NoData => write!(f, "has no data"),
            Self::Leaving => write!(f, "is shutting down"),
        }
    }
}

impl Cause {
    /// The cause as a clause that follows "because".
    #[must_use]
    pub fn clause(self) -> &'static str {
        match self {
            Self::First => "the service needed its first primary",
            Self::Exited => "the primary's process exited",
            Self::NodeLost => "the primary's node stopped responding",
            Self::AgentLost => "the primary's agent stopped responding",
            Self::Stuck => "the primary stopped taking writes",
            Self::OneWayPartition => "the primary's agent no longer received the leader's messages",
            Self::CutOff => "the primary was cut off from its replicas",
            Self::Switchover => "an operator asked for a switchover",
            Self::CaughtUp => "a replica has caught up from the interim primary",
            Self::Drain => "the primary's node is being drained or stopped",
            Self::Operator => "an operator asked for a failover",
        }
    }
}

impl Display for Cause {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::First => "first primary",
            Self::Exited => "process exited",
            Self::NodeLost => "node lost",
            Self::AgentLost => "agent lost",
            Self::Stuck => "primary hung",
            Self::OneWayPartition => "one-way partition",
            Self::CutOff => "cut off from replicas",
            Self::Switchover => "switchover",
            Self::CaughtUp => "caught up",
            Self::Drain => "drain",
            Self::Operator => "manual failover",
        })
    }
}

impl Display for FenceProof {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nobody => write!(f, "There was no earlier primary."),
            Self::Confirmed => write!(f, "Its agent confirmed that it takes no more writes."),
            Self::LeaseRanOut => write!(f, "Its lease ran out before its program had stopped."),
            Self::Exited => write!(f, "Its agent saw the process exit."),
            Self::LeaseOver { silent } => {
                write!(
                    f,
                    "Its lease expired after {silent} without a sign of life."
                )
            }
            Self::Operator => write!(f, "An operator stated that it is off."),
        }
    }
}

impl Display for Completeness {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::First => write!(f, "The service begins with the data of this instance."),
            Self::Stateless => write!(f, "The service has no data to lose."),
            Self::Kept => write!(
                f,
                "No write was lost, because the primary restarted with all its data."
            ),
            Self::Equal => write!(f, "No write was lost."),
            Self::Proven { .. } => write!(f, "No write that a replica had acknowledged was lost."),
            Self::Bounded { lacks: 0 } => write!(
                f,
                "Acknowledged writes may be lost, although the new primary has reached the old one's last reported position."
            ),
            Self::Bounded { lacks } => write!(
                f,
                "Acknowledged writes may be lost, because the new primary is {lacks} bytes (Redis) or transactions (MySQL) \
                 behind the old one's last reported position."
            ),
            Self::BestSurvivor {
                has_all_that_survived: true,
            } => write!(
                f,
                "The restarts may have lost the latest writes, so deleted data may be back. But nothing that survived \
                 on any instance was lost."
            ),
            Self::BestSurvivor {
                has_all_that_survived: false,
            } => write!(
                f,
                "The restarts may have lost acknowledged writes, so deleted data may be back. The new primary seemed \
                 to have the latest data, but the positions do not show that it has all that survived."
            ),
            Self::Unknown => write!(
                f,
                "Acknowledged writes may be lost, and it is unknown how many."
            ),
        }
    }
}

impl Display for Phase {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Detected => "detected",
            Self::Unblocked => "unblocked",
            Self::Fenced => "fenced",
            Self::Surveyed => "surveyed",
            Self::Committed => "committed",
            Self::Confirmed => "confirmed",
        })
    }
}

/// Continues a sentence that begins with the old primary's name.
impl Display for Rejoin {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Identical => "came back with the same data as the new primary",
            Self::Behind => "came back with no extra writes",
            Self::Ahead => "came back with writes that the new primary does not have",
            Self::NotCompared => {
                "came back with data that could not be compared with the new primary's"
            }
            Self::Diverged => "came back with data that has diverged from the new primary's",
        })
    }
}

impl Display for Returned {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.tail.as_str() {
            "" => self.rejoin.fmt(f),
            tail => write!(f, "{} ({tail})", self.rejoin),
        }
    }
}
