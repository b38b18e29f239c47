//! The messages that tell an operator why the leader does not act.
//!
//! Each has up to three parts: what is so ([`Blocker::about`]), why ([`Blocker::why`]), and what to
//! do.

use super::quoted;
use crate::failover::decision::{
    Blocker, BlockerKind, Missing, ProofGap, SwitchoverStep, Unusable,
};
use crate::health::{RunbookCode, runbook};
use crate::records::{Discard, Mode, PassedOver, Subject};
use crate::values::grammar::{agreeing, counted, listed};
use crate::values::{NodeName, ServiceName};
use std::fmt::{self, Display, Formatter};

const UNPROVEN: &str = "Tenure cannot prove that any candidate has every acknowledged write";

impl Display for Blocker {
    /// The cause, and then the next step.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why())?;
        advice(self).map_or(Ok(()), |advice| write!(f, " {advice}"))
    }
}

impl Blocker {
    /// The whole message about a service whose primary the leader does not move now.
    #[must_use]
    pub fn about(&self, service: impl Display) -> String {
        use BlockerKind::{Aborted, AgentGrace, NoPrimary, NotThatKind, Watching};
        let kind = self.kind();
        if self.is_steady() || matches!(kind, NoPrimary | NotThatKind) {
            self.to_string()
        } else if matches!(kind, Watching | AgentGrace) {
            format!("Tenure is not replacing the primary of {service} yet. {self}")
        } else if kind == Aborted {
            format!("The primary of {service} has not moved. {self}")
        } else {
            format!("Failover of {service} is blocked. {self}")
        }
    }

    /// The cause and the next step for a failure that has not happened. While the primary serves,
    /// it would be harmful to accept a loss or to vouch for a fence, so this never advises either.
    #[must_use]
    pub fn forecast(&self) -> String {
        const LOOK: &str = "Get the replicas back in sync";
        if let Self::NotProven {
            service, gap, mode, ..
        } = self
        {
            let next = match gap {
                ProofGap::NoWriteAcks if mode.acks() == 0 => {
                    format!("To change that, run `tenure service set {service} mode=synchronous`.")
                }
                ProofGap::NoWriteAcks => format!(
                    "The service is protected once a replica has caught up; `tenure explain {service}` shows the state of each."
                ),
                ProofGap::TooFewHeard { .. }
                | ProofGap::NoneInSyncHeard { .. }
                | ProofGap::OnlyPrimaryInSync
                | ProofGap::PrimaryWroteAlone
                | ProofGap::NotComparable { .. }
                | ProofGap::AheadButUnfit { .. }
                | ProofGap::NotAllBack { .. }
                | ProofGap::CopyAway { .. }
                | ProofGap::ReturnedEmpty { .. }
                | ProofGap::Restarted { .. } => {
                    format!("{LOOK}; `tenure explain {service}` shows the state of each.")
                }
            };
            return format!("{} {next}", foreseen(gap));
        }
        if let Self::MayLiveOnPledges { service, node } = self {
            return format!(
                "No in-sync replica answers, so nothing could prove that {node} has stopped. \
                 {LOOK}; `tenure explain {service}` shows the state of each."
            );
        }
        if let Self::MayHaveMore { .. } = self {
            return self.why();
        }
        self.to_string()
    }

    /// The cause alone, in whole sentences.
    #[must_use]
    #[expect(
        clippy::too_many_lines,
        reason = "a table with one row for each blocker"
    )]
    pub fn why(&self) -> String {
        match self {
            Self::Unknown { reason, .. } => reason.to_string(),
            Self::Serving => {
                "The primary takes writes, and Tenure has no reason to replace it.".to_owned()
            }
            Self::Unguarded { blocker } => unguarded("The primary", blocker),
            Self::WritesFail { node, why } => format!(
                "{node} is still the primary, but its agent's test writes fail.{}",
                quoted(why)
            ),
            Self::WritesUnknown { node, why } => format!(
                "{node} is the primary, but no recent test write shows whether it takes writes.{}",
                quoted(why)
            ),
            Self::SuccessorFails { node, why } => format!(
                "{node} would become primary, but it would refuse writes.{}",
                quoted(why)
            ),
            Self::LoginsDiffer { node, primary } => format!(
                "{node} has other users or passwords than {primary}, so as primary it might refuse your applications."
            ),
            Self::LessMemory { node, primary } => format!(
                "{node} has a lower memory limit than {primary} and has reached it, so as primary it would evict keys."
            ),
            Self::TooFewLeft { node, left, need } => format!(
                "Without {node}, the primary would have {}, but each write must reach {need}.",
                counted(left, "replica")
            ),
            Self::PledgeNeeded { node, primary } => format!(
                "Without {node}, the primary would stop taking writes. The servers' answers do not reach the agent on \
                 {primary}, so it depends on the support of all its replicas."
            ),
            Self::LaterEpoch { node, heard, own } => format!(
                "Tenure's servers have lost part of their state: {node} has seen epoch {heard:#} of this service, but \
                 the servers know only epoch {own:#}. A promotion could overwrite newer data."
            ),
            Self::SetBack { node } => format!(
                "Tenure's servers seem to have gone back in time, because the agent of {node} remembers decisions \
                 that they do not have."
            ),
            Self::Superseded { node } => format!(
                "The agent of {node} follows other servers, because the cluster was restored."
            ),
            Self::ClaimUnproven { node } => format!(
                "The agent of {node} claims to remember decisions that Tenure's servers do not have, but cannot prove them."
            ),
            Self::RecordUnproven { node, primary } => format!(
                "The agent of {node} says that {} is the primary, but cannot prove that to servers with a new CA.",
                primary.as_ref().map_or("no node", NodeName::as_str)
            ),
            Self::RollCall { missing, .. } => roll_call(missing),
            Self::NotThatKind { service } => {
                format!("There is no service {service} of the kind that has a primary.")
            }
            Self::NoPrimary { service } => {
                format!("No first primary has been chosen for {service} yet.")
            }
            Self::FirstNotNamed { service } => {
                format!(
                    "{service} has never had a primary, and Tenure does not guess which node has your data."
                )
            }
            Self::RoleNotTaken => {
                "The primary's agent is running, but the primary has not started to take writes."
                    .to_owned()
            }
            Self::NotReported { service, node } => {
                format!("No agent on {node} reports {service}.")
            }
            Self::Starting { node } => format!("{node} is still starting."),
            Self::Idle { node, idle } => format!(
                "{node} has taken no writes for {idle}, which is too short to count as a failure."
            ),
            Self::ServersSilent { node } => format!(
                "The leader hears neither {node} nor most other servers, so the fault may be in its own network."
            ),
            Self::LeaseMayRun { node, silent } => format!(
                "{node} has been silent for {silent}, but it may take writes until its lease expires."
            ),
            Self::NoOtherAgent { service } => {
                format!("No other agent reports {service}, so nothing could take over.")
            }
            Self::StillLinked { node, replicas } => format!(
                "A newly started agent on {node} says that the primary is gone, but {} still {} from it.",
                listed(replicas),
                agreeing(replicas.len(), "replicates", "replicate")
            ),
            Self::AgentSilent {
                node,
                silent,
                replicas,
                grace,
            } => format!(
                "The agent of {node} has been silent for {silent}, but the primary there still answers {}. Tenure \
                 waits {grace} for the agent (agent_grace).",
                listed(replicas)
            ),
            Self::MayLiveOnPledges { node, .. } => format!(
                "The old primary {node} is silent, but it may still be taking writes, because no in-sync replica has \
                 confirmed that it stopped supporting {node}. A second primary would cause a split brain."
            ),
            Self::FormerMachine { node, .. } => format!(
                "{node} has joined with a new key, so it may be another machine, and the former one may still be \
                 taking writes. A second primary would cause a split brain."
            ),
            Self::NotStopped { node, replicas, .. } => format!(
                "The agent of {node} has not stopped the old primary, which {}. A second primary would cause a split \
                 brain.",
                match replicas.as_slice() {
                    [] => "may still be running".to_owned(),
                    all => format!("still answers {}", listed(all)),
                }
            ),
            Self::NotProven {
                gap: gap @ ProofGap::NoWriteAcks,
                mode:
                    Mode::Asynchronous {
                        max_loss: Some(bound),
                    },
                storm: false,
                ..
            } => format!(
                "{gap} No replica is known to be within {bound} of its position, as the mode demands."
            ),
            Self::NotProven {
                gap, storm: false, ..
            } => gap.to_string(),
            Self::NotProven {
                gap, storm: true, ..
            } => format!(
                "Many nodes were lost at once, so for now Tenure allows no loss in any mode. {gap}"
            ),
            Self::MayHaveMore { best, awaited, .. } => format!(
                "{} may be about to return with newer data than {best} has, so Tenure waits for a while.",
                listed(awaited)
            ),
            Self::NoCandidate { excluded } if excluded.is_empty() => {
                "The service has no other instance that could become primary.".to_owned()
            }
            Self::NoCandidate { excluded } => {
                let each = excluded
                    .iter()
                    .map(|excluded| format!("{} {}", excluded.node, excluded.why));
                let each: Vec<String> = each.collect();
                format!("No instance can become primary: {}.", each.join("; "))
            }
            Self::NoSuchNode { node } => format!("There is no node {node}."),
            Self::NoInstance { service, node } => {
                format!("{node} has not registered an instance of {service}.")
            }
            Self::Unfit { node, why } => format!("{node} cannot become primary, because it {why}."),
            Self::AlreadyPrimary { node } => format!("{node} is the primary already."),
            Self::NoSource { service, node } => {
                format!("That needs the working primary of {service}, and {node} is not that.")
            }
            Self::NotSpare { node } => format!(
                "Writes would stop while {node} is away, because too few other replicas are in sync."
            ),
            Self::NotRebuilt { node, why } => {
                format!(
                    "The agent of {node} has not confirmed that it will replace its data.{}",
                    quoted(why)
                )
            }
            Self::NotRestarted { node, why } if why.as_str().is_empty() => {
                format!("The agent of {node} has not answered in time, and may still restart.")
            }
            Self::NotRestarted { node, why } => {
                format!(
                    "The agent of {node} has not begun the restart.{}",
                    quoted(why)
                )
            }
            Self::NotVerified { node, why } => {
                format!(
                    "The agent of {node} has not begun the comparison.{}",
                    quoted(why)
                )
            }
            Self::WouldLose { service, lost, .. } => {
                let lost = Vec::from_iter(lost.values());
                format!("{service} would lose {}.", listed(&lost))
            }
            Self::NotRunning { node } => {
                format!("The database on {node} is not running, or its agent is silent.")
            }
            Self::FirstIsUnhealthy { node, health, why } => format!(
                "{node} cannot become the first primary while its state is \"{health}\".{}",
                quoted(why)
            ),
            Self::FirstIsEmpty { node, other } => format!(
                "{node} is empty, but {other} has data. As a replica of {node}, {other} would lose that data."
            ),
            Self::FirstLacksData { node, other } => format!(
                "{other} has data that did not come from {node}. As a replica of {node}, it would lose that data."
            ),
            Self::FirstUnheard { node, other } => format!(
                "The database on {other} is not running, or its agent is silent, so it may have data that {node} lacks."
            ),
            Self::FirstHasEpochs { node, epoch } => format!(
                "The data of {node} record epoch {epoch:#} of an earlier cluster or service, which Tenure would confuse with its own."
            ),
            Self::FirstFollows { node } => format!(
                "{node} is still a replica of another instance, whose latest writes it may not have."
            ),
            Self::FirstHasNonMembers {
                node,
                attached,
                heard,
            } => format!(
                "{node} has {}, but Tenure has a healthy agent for only {heard}, and would disconnect the rest.",
                counted(attached, "replica")
            ),
            Self::NotServing { node, .. } => {
                format!("A switchover needs a working primary, and {node} takes no writes now.")
            }
            Self::CrashLoop { crashes, pause, .. } => format!(
                "The program has failed {crashes} times in a row, so Tenure starts it only once in {pause}. Its log \
                 should say why it fails."
            ),
            Self::AntiFlap { left, .. } => format!(
                "The service failed over a moment ago. To keep the primary from bouncing between machines, Tenure \
                 waits another {left} (anti_flap)."
            ),
            Self::Paused { scope, reason } => {
                format!("An operator has paused automatic failover for {scope} (\"{reason}\").")
            }
            Self::PinnedUp { node, reason } => {
                format!("An operator has pinned the primary to {node} (\"{reason}\").")
            }
            Self::NoQuorum => {
                "Tenure's leader has lost contact with most of the other servers.".to_owned()
            }
            Self::Busy { service, activity } => {
                format!("The primary of {service} is being changed already. {activity}")
            }
            Self::Overtaken => {
                "The primary was not changed, because another entry in the servers' log came first."
                    .to_owned()
            }
            Self::SwitchoverTimedOut {
                from,
                to,
                step,
                waited,
                in_the_way,
            } => format!(
                "The switchover was cancelled, because {} within {waited}.{} {from} is still the primary.",
                missed(*step, from, to),
                in_the_way
                    .as_ref()
                    .map_or_default(|sessions| format!(" It had waited in vain for {sessions}."))
            ),
            Self::NotCompared { to, what, .. } => format!(
                "The switchover was cancelled, because {to} has yet to compare {what} with the primary's."
            ),
            Self::WentAway { node } => {
                format!("The switchover was cancelled, because {node} failed during it.")
            }
            Self::NotLeading => "This server is no longer the leader.".to_owned(),
            Self::NotCommitted { reject } => {
                format!("The servers rejected the change of primary, because {reject}.")
            }
        }
    }
}

/// The next step, the safest first. None if the cause says it already.
#[expect(
    clippy::too_many_lines,
    reason = "a table with one row for each blocker"
)]
fn advice(blocker: &Blocker) -> Option<String> {
    Some(match blocker {
        Blocker::Unknown { .. }
        | Blocker::Serving
        | Blocker::Unguarded { .. }
        | Blocker::AlreadyPrimary { .. } => return None,
        Blocker::WritesFail { node, .. } | Blocker::SuccessorFails { node, .. } => {
            format!("Check the database on {node}.")
        }
        Blocker::WritesUnknown { node, .. } => format!("Check the agent's log on {node}."),
        Blocker::LoginsDiffer { .. } => {
            "Give both the same ACL users, passwords and protected-mode.".to_owned()
        }
        Blocker::LessMemory { .. } => "Give both the same maxmemory.".to_owned(),
        Blocker::TooFewLeft { .. } => "Bring a replica back, or add one.".to_owned(),
        Blocker::PledgeNeeded { primary, .. } => format!("Run `tenure check` on {primary}."),
        Blocker::LaterEpoch { .. } | Blocker::SetBack { .. } => {
            "Run `tenure recover`, which asks the agents for the latest primary.".to_owned()
        }
        Blocker::Superseded { .. } => "Decide which servers should stay. `tenure status` shows how.".to_owned(),
        Blocker::ClaimUnproven { .. } => "Unless the cluster has got a new CA, treat that node's key as stolen.".to_owned(),
        Blocker::RecordUnproven { .. } => "If that is true, run `tenure recover`.".to_owned(),
        Blocker::RollCall { missing, .. } if missing.is_empty() => {
            "Start the agents of its instances, or remove it if it has none.".to_owned()
        }
        Blocker::RollCall { missing, .. } => format!(
            "Start the agent on {}. If that machine is gone, run `tenure recover{}`.",
            listed(missing),
            gone_options(missing)
        ),
        Blocker::NotThatKind { .. } => "`tenure service list` shows all services.".to_owned(),
        Blocker::NoPrimary { service }
        | Blocker::FirstNotNamed { service } => {
            format!("Name the node that has the data: `tenure service start {service} --on NODE`.")
        }
        Blocker::RoleNotTaken | Blocker::Starting { .. } | Blocker::Idle { .. } => {
            "This usually ends by itself. If it lasts, check the agent's log on the primary."
                .to_owned()
        }
        Blocker::NotReported { node, .. } => {
            format!("Check that the agent on {node} runs, has this service in agent.toml, and shows no error in `tenure status`.")
        }
        Blocker::ServersSilent { .. } | Blocker::NoQuorum => {
            "Run `tenure raft status`, and check the network between the servers.".to_owned()
        }
        Blocker::LeaseMayRun { .. } => "The failover then begins by itself.".to_owned(),
        Blocker::NoOtherAgent { .. } => "Start the agents of the other instances.".to_owned(),
        Blocker::StillLinked { node, .. } => {
            format!("Check the service's endpoint in agent.toml on {node}.")
        }
        Blocker::AgentSilent { node, .. } => format!("Start the agent on {node}."),
        Blocker::MayLiveOnPledges { service, node } => format!(
            "Bring {node} or a replica back. Only if you are sure that {node} is off, run `tenure failover {service} \
             --fenced`."
        ),
        Blocker::FormerMachine { service, .. } => format!(
            "If it is the same machine, or you are sure that the former one is off, run `tenure failover {service} \
             --fenced`."
        ),
        Blocker::NotStopped { service, node, .. } => format!(
            "Start the agent on {node}. If you cannot, stop the old primary yourself, and then run `tenure failover \
             {service} --fenced`."
        ),
        Blocker::NotProven { service, gap: ProofGap::NoWriteAcks, mode, .. } if mode.acks() == 0 => format!(
            "If the primary works, `tenure switchover {service}` moves it without a loss. Otherwise get it running \
             again, or accept the loss with `tenure failover {service} --accept-loss`, or beyond the mode's bound with \
             `tenure service reseed {service} --from NODE`."
        ),
        Blocker::NotProven { service, gap, .. } => after_gap(service, gap),
        Blocker::MayHaveMore { awaited, .. } => format!(
            "Bring {} back if you can. The wait ends by itself.",
            listed(awaited)
        ),
        Blocker::NoCandidate { excluded } if excluded.is_empty() => {
            "Add a replica, and bring the primary back if it is down.".to_owned()
        }
        Blocker::NoCandidate { .. } => "Fix one of these causes.".to_owned(),
        Blocker::NoSuchNode { .. } => "`tenure node list` shows all nodes.".to_owned(),
        Blocker::NoInstance { node, .. } => {
            format!("Check that the agent on {node} runs, has this service in agent.toml, and shows no error in `tenure status`.")
        }
        Blocker::Unfit { .. } | Blocker::FirstIsUnhealthy { .. } => {
            "Fix that, or name another node.".to_owned()
        }
        Blocker::NotRunning { .. } => "Start both, and try again.".to_owned(),
        Blocker::FirstIsEmpty { other, .. } => {
            format!("Start on {other} instead. Only if you do not need its data, add --accept-loss.")
        }
        Blocker::FirstLacksData { other, .. } => {
            format!("Check that {other} belongs to this service. Only if you do not need its data, add --accept-loss.")
        }
        Blocker::FirstUnheard { other, .. } => {
            format!("Start both on {other}. Only if you do not need its data, add --accept-loss.")
        }
        Blocker::FirstHasEpochs { .. } => {
            "If no other cluster manages them, drop the schema `tenure` on the primary only, and let the replicas catch up.".to_owned()
        }
        Blocker::FirstFollows { .. } => {
            "Start on its primary instead. Only if that is gone for good, add --accept-loss.".to_owned()
        }
        Blocker::FirstHasNonMembers { heard, .. } => format!(
            "Start an agent for each replica, or set replicas={heard} for the service to let the rest go."
        ),
        Blocker::NoSource { service, .. } => {
            format!("Run `tenure explain {service}` to see the primary and its state.")
        }
        Blocker::NotSpare { .. } => "Bring another replica into sync first.".to_owned(),
        Blocker::NotRebuilt { node, .. } | Blocker::NotRestarted { node, .. } | Blocker::NotVerified { node, .. } => {
            format!("Check the log of the agent on {node}.")
        }
        Blocker::WouldLose { lost, accepted, .. } => format!(
            "To accept that, give `--discard {}` to `tenure switchover` or `tenure service restart`.",
            Discard::from_iter(lost.keys().copied().chain(accepted.kinds()))
        ),
        Blocker::NotServing { service, .. } => {
            format!("To replace it, run `tenure failover {service}`.")
        }
        Blocker::AntiFlap { service, .. } | Blocker::CrashLoop { service, .. } => {
            format!("To end the wait, run `tenure service review {service}`.")
        }
        Blocker::Paused { scope, .. } => format!(
            "When their work is done, run `{}`. `tenure failover` still works by hand.",
            resume(scope)
        ),
        Blocker::PinnedUp { node, .. } => {
            format!("To let the primary move, run `tenure node unpin {node}`.")
        }
        Blocker::Busy { .. } => "Try again when that has ended.".to_owned(),
        Blocker::Overtaken
        | Blocker::WentAway { .. }
        | Blocker::NotCommitted { .. } => {
            "Run `tenure status` to see who is primary now.".to_owned()
        }
        Blocker::NotCompared { service, .. } => format!(
            "No write was paused. Try again, or run `tenure service verify {service}` to see what holds the comparison up."
        ),
        Blocker::SwitchoverTimedOut { step: SwitchoverStep::CheckLog, .. } => {
            "No write was paused. Check the servers and their disks with `tenure status`, and try again.".to_owned()
        }
        Blocker::SwitchoverTimedOut { step: SwitchoverStep::Fence, .. } => {
            "Nothing was lost. The primary's agent has not confirmed the fence, and `tenure status` or its log says why.".to_owned()
        }
        Blocker::SwitchoverTimedOut { step: SwitchoverStep::Quiesce, in_the_way: Some(_), .. } => {
            "Nothing was lost. Let that work finish, or end it, and try again.".to_owned()
        }
        Blocker::SwitchoverTimedOut { .. } => {
            "Nothing was lost. Check the load and the replication lag, and try again.".to_owned()
        }
        Blocker::NotLeading => "Try again.".to_owned(),
    })
}

/// The message about `who`, which takes writes now, although the next fault would end in `blocker`.
pub(super) fn unguarded(who: impl Display, blocker: &Blocker) -> String {
    let outcome = if blocker.kind() == BlockerKind::WritesWouldStop {
        "its successor could not serve as it does"
    } else {
        "Tenure would not replace it"
    };
    format!(
        "{who} takes writes, but if its machine failed now, {outcome}. {}",
        blocker.forecast()
    )
}

/// The options of `tenure recover` that declare these nodes gone. The command finds a gone node by
/// itself only if nothing answers at its address, where a new machine may be waiting by now.
pub(super) fn gone_options(nodes: &[NodeName]) -> String {
    let options = nodes
        .iter()
        .map(|node| [" --gone ", node.as_str()].concat());
    options.collect()
}

/// The command that ends the pause of a cluster, service or node.
pub(super) fn resume(scope: &Subject) -> String {
    if let Subject::Service(name) = scope {
        format!("tenure resume {name}")
    } else if let Subject::Node(node) = scope {
        format!("tenure resume --node {node}")
    } else {
        "tenure resume --cluster".to_owned()
    }
}

/// A loss is the advice only if no instance can complete the proof any more.
fn after_gap(service: &ServiceName, gap: &ProofGap) -> String {
    if let ProofGap::AheadButUnfit { node, why, .. } = gap {
        return if *why == PassedOver::NotNamed {
            format!("Name {node} instead.")
        } else {
            format!("Fix that, and {node} takes over with its data.")
        };
    }
    if *gap == ProofGap::PrimaryWroteAlone {
        return format!(
            "Save its latest writes if you need them. Then choose a replica with \
             `tenure service reseed {service} --from NODE`."
        );
    }
    if let ProofGap::CopyAway { best, .. } = gap {
        return format!(
            "Bring that data back with its agent, and the failover goes on by itself. To give it up, run `tenure \
             service reseed {service} --from {best}`, which first shows what you would lose."
        );
    }
    let code = runbook::of_gap(gap);
    if code == RunbookCode::ReplicasMissing {
        return "Bring the missing replicas and their agents back, and the failover goes on by itself. If they are \
                gone for good, follow the runbook."
            .to_owned();
    }
    if let ProofGap::TooFewHeard { missing, .. } | ProofGap::NoneInSyncHeard { missing } = gap
        && let Some(replica) = missing
            .iter()
            .find(|missing| missing.why == Unusable::NoPosition)
    {
        return format!(
            "Check the database and its agent on {}, because its position may complete the proof. If it cannot be \
             repaired, follow the runbook.",
            replica.node
        );
    }
    let first = if matches!(gap, ProofGap::ReturnedEmpty { .. }) {
        "Check that their disks are mounted, and that each database uses its usual directory."
    } else if matches!(gap, ProofGap::Restarted { .. }) {
        "Compare the data of the instances. With best_survivor=true, the one with the most data takes over once \
         all members are back."
    } else if code == RunbookCode::CopiesRestarted {
        "Start the old primary and its agent. Once all members are back, the one with the most data takes over."
    } else if matches!(gap, ProofGap::NoWriteAcks | ProofGap::OnlyPrimaryInSync) {
        "If you can, get the old primary running again, because it may have the latest data."
    } else {
        "Compare the data of the instances first, because any of them may have the latest writes."
    };
    format!(
        "{first} To go on with the data of one instance, and accept that writes may be lost, first back up each \
         instance's data. Then run `tenure service reseed {service} --from NODE`, which shows what you would give up."
    )
}

fn roll_call(missing: &[NodeName]) -> String {
    const START: &str = "After a restore, Tenure must ask the agents which node is primary";
    match missing {
        [] => format!("{START}, and none of them knows yet."),
        _ => format!(
            "{START}, and {} {} not answered.",
            listed(missing),
            agreeing(missing.len(), "has", "have")
        ),
    }
}

fn missed(step: SwitchoverStep, from: &NodeName, to: &NodeName) -> String {
    match step {
        SwitchoverStep::WindDown => format!("the program on {from} did not stop"),
        SwitchoverStep::CheckLog | SwitchoverStep::Commit => {
            "Tenure's servers could not record a change".to_owned()
        }
        SwitchoverStep::Quiesce => format!("{from} did not pause its writes"),
        SwitchoverStep::Approach | SwitchoverStep::CatchUp | SwitchoverStep::Verify => {
            format!("{to} did not catch up")
        }
        SwitchoverStep::Fence => {
            format!("{from} did not confirm that it had stopped taking writes")
        }
    }
}

impl Display for ProofGap {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotComparable { node, best } => write!(
                f,
                "{node} and {best} have histories that differ or cannot be compared, so each may have writes that the other lacks."
            ),
            Self::NoWriteAcks => write!(
                f,
                "The primary does not wait for replicas, so the latest writes may be on it alone."
            ),
            Self::TooFewHeard { missing, .. } | Self::NoneInSyncHeard { missing }
                if missing.is_empty() =>
            {
                write!(f, "Too few replicas have answered, so {UNPROVEN}.")
            }
            Self::TooFewHeard { missing, .. } | Self::NoneInSyncHeard { missing } => {
                write!(f, "{}, so {UNPROVEN}.", unusable(missing))
            }
            Self::OnlyPrimaryInSync => write!(
                f,
                "No replica was in sync, so the latest writes may be on the old primary alone."
            ),
            Self::PrimaryWroteAlone => write!(
                f,
                "The primary went on taking writes after its replication log had failed, so no replica has the latest ones."
            ),
            Self::AheadButUnfit { node, best, why } => write!(
                f,
                "{node} has newer data than {best}, but it cannot become primary, because it {why}."
            ),
            Self::NotAllBack { missing } if missing.is_empty() => write!(
                f,
                "The old primary has restarted, and a member that may have newer data has not answered."
            ),
            Self::NotAllBack { missing } => write!(
                f,
                "The old primary has restarted, and {}, so it is not known yet which instance has the most data.",
                unusable(missing)
            ),
            Self::CopyAway { nodes, best } => write!(
                f,
                "{best} has restarted or is behind, and may lack acknowledged writes that {} had when last seen.",
                listed(nodes)
            ),
            Self::ReturnedEmpty { nodes } => write!(
                f,
                "{} should have data on disk, but came back empty. That looks like missing disks, and not like a crash.",
                listed(nodes)
            ),
            Self::Restarted { best } => write!(
                f,
                "{best} seems to have the most data, but a restart may have lost the latest writes, so {UNPROVEN}."
            ),
        }
    }
}

/// A forecast treats a replica without a link as if it had restarted, so it must not claim a
/// restart.
fn foreseen(gap: &ProofGap) -> String {
    let is_absent = |missing: &Missing| {
        matches!(
            missing.why,
            Unusable::NoAnswer | Unusable::Restarted | Unusable::NotLinked
        )
    };
    if let ProofGap::TooFewHeard { missing, .. } | ProofGap::NoneInSyncHeard { missing } = gap
        && !missing.is_empty()
        && missing.iter().all(is_absent)
    {
        let nodes: Vec<&NodeName> = missing.iter().map(|missing| &missing.node).collect();
        let verb = agreeing(nodes.len(), "is", "are");
        return format!(
            "{} {verb} down or not in sync, so {UNPROVEN}.",
            listed(&nodes)
        );
    }
    gap.to_string()
}

/// Says why these replicas do not count. Those with the same cause share a clause.
fn unusable(missing: &[Missing]) -> String {
    let mut causes: Vec<Unusable> = Vec::new();
    for replica in missing {
        if !causes.contains(&replica.why) {
            causes.push(replica.why);
        }
    }
    let clause = |why: &Unusable| {
        let affected = missing.iter().filter(|missing| missing.why == *why);
        let nodes: Vec<&NodeName> = affected.map(|missing| &missing.node).collect();
        let (singular, plural) = match why {
            Unusable::NoAnswer => ("does not answer", "do not answer"),
            Unusable::Restarted => (
                "has restarted and may have lost its latest writes",
                "have restarted and may have lost their latest writes",
            ),
            Unusable::NoPosition => (
                "cannot report its replication position",
                "cannot report their replication positions",
            ),
            Unusable::NotLinked => ("does not replicate", "do not replicate"),
            Unusable::NoData => ("has lost its data", "have lost their data"),
            Unusable::OtherHistory => (
                "has data that cannot be compared with the old primary's",
                "have data that cannot be compared with the old primary's",
            ),
            Unusable::TooMany => (
                "is beyond the number of replicas that a receipt can list",
                "are beyond the number of replicas that a receipt can list",
            ),
        };
        format!(
            "{} {}",
            listed(&nodes),
            agreeing(nodes.len(), singular, plural)
        )
    };
    let clauses: Vec<String> = causes.iter().map(clause).collect();
    clauses.join(", and ")
}
