//! Judges a primary by the evidence.
//!
//! The leader replaces a primary for one of the following causes. The times are the defaults.
//!
//! | Cause | Evidence | The leader acts |
//! |---|---|---|
//! | exited | The agent saw the process exit, or the data have a new identity. | at once |
//! | node lost | Neither the leader nor a majority of the servers receives heartbeats, and the instance responds to no replica. | when the lease has expired (1 s) |
//! | node lost | Another machine has joined in the place of the primary's. | at once |
//! | agent lost | The heartbeats have stopped in the same way, but the instance still responds to a replica. | after `agent_grace` (10 s) |
//! | stuck | A real write makes no progress for 2 s, and no replica advances. | by switchover, or by failover if that fails |
//! | stuck | The same, and the instance *hangs*: it responds neither to its agent nor to a replica. | after these 2 s, during which its lease runs out |
//! | stuck | The promotion has kept failing for 2 s. | after these 2 s |
//! | stuck | Grants reach the agent, but its instance has not served for 2 s. | after these 2 s |
//! | cut off | Writes fail because too few replicas keep up, while `acks` replicas reach a successor that would lose nothing. | after 2 s, or after `agent_grace` if the replicas still reach the primary |
//! | one-way partition | Heartbeats arrive, but no grant reaches the agent, so it has fenced its instance. | after one lease |
//! | drain | The node is draining, is in maintenance, or is about to stop (`start.rs`). | by switchover |
//!
//! Two rules keep a problem in Tenure itself from being taken for a failed primary (promise 7).
//! While the leader's grants need more than half a lease to reach every instance of a service, the
//! leader does not blame the primary for taking no writes. And because all nodes may fall silent
//! together, a primary's silence counts only if another instance's agent has sent heartbeats and
//! confirmed grants steadily for half a lease, or reports that the primary does not answer.

use super::cut_off::CutOff;
use super::failed::Failed;
use super::{View, observed::Observed};
use crate::failover::controller::cluster::MemberState;
use crate::failover::decision::Blocker;
use crate::failover::{InstanceStatus, Presence, PrimaryState};
use crate::records::{Cause, Evidence, FenceProof, Health};
use crate::values::{Member, Millis, Moment, NodeId};

/// The leader's judgement on a primary.
#[derive(Debug, Clone)]
pub(crate) enum Assessment {
    /// The primary serves, or is about to.
    Fine,
    /// Something may be wrong, but the evidence is not complete.
    Watching(Blocker),
    /// The agent is silent, but its instance still serves.
    AgentGrace(Blocker),
    /// The primary is to be replaced.
    Failed(Failed),
}

pub(crate) fn judge(view: &View<'_>, observed: &Observed, cut_off: CutOff) -> Assessment {
    let Some(primary) = view.assignment.primary else {
        return Assessment::Fine;
    };
    if view.is_primary_replaced() {
        return replaced(view, observed, primary);
    }
    if let Some(assessment) = rebooted(view, observed, primary) {
        return assessment;
    }
    let Some(known) = view.primary().filter(|known| view.is_heard(known)) else {
        return ended(view, primary).unwrap_or_else(|| silent(view, observed, primary));
    };
    let Some(status) = known.status(view.name) else {
        let (service, node) = (view.name.clone(), view.ctx.name_of(primary.node));
        return Assessment::Watching(Blocker::NotReported { service, node });
    };
    exited(view, known, status)
        .or_else(|| stuck(view, observed, primary, status))
        .or_else(|| cut_off.judge(view).map(Assessment::Failed))
        .or_else(|| Some(idle(view, observed.idle_since?, known, status)))
        .unwrap_or(Assessment::Fine)
}

/// Another machine has joined as the primary's node. The old one gets no grant any more, but nobody
/// has seen it stop. So the failover needs a fence proof like that for any silent primary.
fn replaced(view: &View<'_>, observed: &Observed, primary: Member) -> Assessment {
    let node = view.ctx.name_of(primary.node);
    let last_heard = view.primary().map(|known| known.heard_at);
    // The leader forgets the old machine at the join, which it admits only after a silent lease.
    let (lease, _) = view.intervals();
    let silent_since = observed.failed_since.unwrap_or(view.now).before(lease);
    Assessment::Failed(Failed {
        cause: Cause::NodeLost,
        base: last_heard.unwrap_or(silent_since),
        fence: None,
        evidence: vec![Evidence::Replaced { node }],
    })
}

/// The primary's machine has joined again as a new incarnation. No process of the old incarnation
/// is left.
fn rebooted(view: &View<'_>, observed: &Observed, primary: Member) -> Option<Assessment> {
    let current = view
        .ctx
        .member(primary.node)
        .filter(|member| *member != primary)?;
    let known = view.heard(primary.node)?;
    let idle = known.status(view.name)?.primary_state.writes_in().is_none();
    let node = view.ctx.name_of(primary.node);
    let evidence = if observed.clean_exit_in == Some(view.assignment.epoch) {
        Evidence::Resigned { node }
    } else {
        Evidence::Rebooted {
            node,
            incarnation: current.incarnation,
            primary_in: primary.incarnation,
        }
    };
    Some(Assessment::Failed(Failed {
        cause: Cause::Exited,
        base: known.heard_at,
        fence: idle.then_some(FenceProof::Exited),
        evidence: vec![evidence],
    }))
}

/// The primary's agent reports that the process has exited, or was restarted.
fn exited(view: &View<'_>, known: &MemberState, status: &InstanceStatus) -> Option<Assessment> {
    if status.primary_state.writes_in().is_some() {
        return None;
    }
    let (service, node) = (view.name.clone(), view.ctx.name_of(known.member.node));
    let evidence = match status.presence {
        Presence::Exited if status.report.health == Health::Failing => {
            // A new agent process may be a non-member that got in while the node's own agent was
            // silent. So the leader believes the linked replicas instead, for the length of the
            // agent's grace.
            let replicas = view.names(view.others().filter(|node| view.is_linked(*node)));
            if known.is_new(view.ctx) && !replicas.is_empty() {
                return Some(Assessment::AgentGrace(Blocker::StillLinked {
                    node,
                    replicas,
                }));
            }
            Evidence::Exited { service, node }
        }
        // The agent has not heard yet that its restarted instance goes on in a new epoch.
        Presence::Exited if status.primary_state.epoch() < view.assignment.epoch => return None,
        Presence::Exited => Evidence::Restarted { service, node },
        Presence::Running if view.has_primary_lost_data() => {
            Evidence::MayLackWrites { service, node }
        }
        Presence::Running | Presence::Unknown => return None,
    };
    let node = view.ctx.name_of(known.member.node);
    let stopped = status
        .report
        .facts
        .stopped_for
        .filter(|_| view.ctx.state.has_level(2));
    let evidence = programs_word(view, &node)
        .or(stopped.map(|why| Evidence::Stopped { node, why }))
        .unwrap_or(evidence);
    let elected_at = view.cluster.lease.since;
    Some(Assessment::Failed(Failed {
        cause: Cause::Exited,
        base: known.alive_at(view.name).unwrap_or(elected_at),
        fence: Some(FenceProof::Exited),
        evidence: vec![evidence],
    }))
}

/// For how long the primary has made no progress. If a linked replica still advances, the primary
/// works and only the probe's own write is stuck.
pub(super) fn without_progress(
    view: &View<'_>,
    observed: &Observed,
    status: &InstanceStatus,
) -> Millis {
    // A store that refuses all writes still replicates the barriers of its proxies.
    let is_refusing = status.report.facts.unfit == Some(crate::records::Unfit::Writes);
    let linked = view
        .others()
        .filter(|node| !is_refusing && view.is_linked(*node));
    let advances = linked.filter_map(|node| view.heard(node)?.moved_at(view.name));
    // A stall from before the promotion does not count. Otherwise two instances that were stuck
    // would replace each other before either has tried a write.
    let signs_of_life = advances.chain(observed.promoted_at);
    let ages = signs_of_life.map(|at| view.now.since(at));
    ages.fold(status.stalled, Millis::min)
}

/// Whether the primary answers neither its own agent nor a replica's. Like a lost machine, it can
/// then neither hand its role over nor confirm a fence. A store that is busy with a long command
/// does not hang, because its agent does not report it as failing.
pub(super) fn hangs(view: &View<'_>) -> bool {
    view.is_primary_failing() && view.is_primary_missed()
}

/// The primary's writes have made no progress for `stuck_after`.
fn stuck(
    view: &View<'_>,
    observed: &Observed,
    primary: Member,
    status: &InstanceStatus,
) -> Option<Assessment> {
    if without_progress(view, observed, status) < view.stuck_after() {
        return None;
    }
    let micros = status.stalled.0.saturating_mul(1_000);
    let (node, note) = (view.ctx.name_of(primary.node), status.report.note.clone());
    let evidence = match status.stalled {
        lasted if super::change::open_receipt(view).is_some() && !view.is_confirmed() => {
            Evidence::NotPromoted { node, lasted, note }
        }
        stalled => Evidence::Stalled {
            node,
            stalled,
            note,
        },
    };
    let unanswered = hangs(view).then(|| Evidence::DoesNotAnswer {
        replicas: view.missing_primary(),
    });
    Some(Assessment::Failed(Failed {
        cause: Cause::Stuck,
        base: Moment(view.now.0.saturating_sub(micros)),
        fence: None,
        evidence: std::iter::once(evidence).chain(unanswered).collect(),
    }))
}

/// The primary is heard but takes no writes. It may be about to start serving, it may be stuck, or
/// no grant reaches it.
fn idle(
    view: &View<'_>,
    since: Moment,
    known: &MemberState,
    status: &InstanceStatus,
) -> Assessment {
    let node = view.ctx.name_of(known.member.node);
    let idle = view.now.since(since);
    let lease = view.silence_limit();
    let (cause, time_limit) = if view.now.since(known.hears_at) >= lease {
        (Cause::OneWayPartition, lease)
    } else if status.presence == Presence::Running && status.report.health == Health::Starting {
        return Assessment::Watching(Blocker::Starting { node });
    } else {
        (Cause::Stuck, view.stuck_after().max(lease))
    };
    if idle < time_limit || !matches!(status.primary_state, PrimaryState::Idle(_)) {
        return Assessment::Watching(Blocker::Idle { node, idle });
    }
    Assessment::Failed(Failed {
        cause,
        base: since,
        fence: Some(FenceProof::Confirmed),
        evidence: vec![Evidence::Idle { node, idle, cause }],
    })
}

/// What a program says about the end of its role.
fn programs_word(view: &View<'_>, node: &crate::values::NodeName) -> Option<Evidence> {
    let node = node.clone();
    if !view.policy.stateless {
        return None;
    }
    if view.primary_says(|facts| facts.resigned) {
        return Some(Evidence::Resigned { node });
    }
    let report = &view.primary_status()?.report;
    let note = report.note.clone();
    (report.facts.program.is_some() && report.health == Health::Failing)
        .then_some(Evidence::ProgramFailed { node, note })
}

/// The primary's last word was that it has stopped for good. Without this, its silence would leave
/// open whether it lives on pledges, and an instance that joins later could not take over.
fn ended(view: &View<'_>, primary: Member) -> Option<Assessment> {
    let (service, node) = (view.name.clone(), view.ctx.name_of(primary.node));
    view.primary_says(|facts| facts.ended).then(|| {
        Assessment::Failed(Failed {
            cause: Cause::Exited,
            base: view.primary().map_or(view.now, |known| known.heard_at),
            fence: Some(FenceProof::Exited),
            evidence: vec![
                programs_word(view, &node).unwrap_or(Evidence::Exited { service, node }),
            ],
        })
    })
}

/// Promise 2: the end of a lease does not stop an instance that only its agent can stop. So another
/// instance must have found that it does not answer, and none that it does.
pub(super) fn stops_with_its_lease(view: &View<'_>) -> Result<(), Blocker> {
    // After a replacement, the reports and the address are those of the new machine.
    let is_replaced = view.is_primary_replaced();
    let needs_agent = |node: &NodeId| match is_replaced {
        true => (view.instance(*node)).is_some_and(|instance| instance.report.facts.needs_agent),
        false => view.primary_says(|facts| facts.needs_agent),
    };
    let Some(primary) = view.primary_node().filter(needs_agent) else {
        return Ok(());
    };
    let (service, node) = (view.name.clone(), view.ctx.name_of(primary));
    if is_replaced {
        return Err(Blocker::FormerMachine { service, node });
    }
    if view.is_primary_missed() {
        return Ok(());
    }
    Err(Blocker::NotStopped {
        service,
        node,
        replicas: view.reaching_primary(),
    })
}

/// The leader has not heard the primary's agent within its lease.
fn silent(view: &View<'_>, observed: &Observed, primary: Member) -> Assessment {
    let (node, leader) = (view.ctx.name_of(primary.node), &view.cluster.lease);
    // The primary's agent has not started yet. A survey would detach the replicas from a store that
    // serves.
    if view.primary().is_none() && (!primary.has_joined() || view.is_only_named()) {
        let service = view.name.clone();
        return Assessment::Watching(Blocker::NotReported { service, node });
    }
    if !leader.hears(view.ctx) {
        return Assessment::Watching(Blocker::ServersSilent { node });
    }
    let silent = leader.silence(view.ctx, view.primary());
    let is_overdue = silent >= view.primary_lease() && leader.has_listened(view.ctx);
    let is_early = !is_overdue && !is_lost_with_leader(view, silent);
    if is_early || view.now < observed.leases.until(primary) {
        return Assessment::Watching(Blocker::LeaseMayRun { node, silent });
    }
    if !is_silent_alone(view) {
        let service = view.name.clone();
        return Assessment::Watching(Blocker::NoOtherAgent { service });
    }
    if let Err(blocker) = stops_with_its_lease(view) {
        return Assessment::AgentGrace(blocker);
    }
    let grace = view.ctx.automation().agent_grace;
    let within_grace = silent < grace;
    // The decision uses the silence minus the leader's own stalls. The report shows the whole
    // silence.
    let base = view.primary().map_or(leader.since, |known| known.heard_at);
    let silent = view.now.since(base);
    let (replicas, unanswered) = (view.reaching_primary(), view.missing_primary());
    if !replicas.is_empty() && within_grace {
        return Assessment::AgentGrace(Blocker::AgentSilent {
            node,
            silent,
            replicas,
            grace,
        });
    }
    let mut evidence = vec![Evidence::Silent { node, silent }];
    if !unanswered.is_empty() {
        evidence.push(Evidence::DoesNotAnswer {
            replicas: unanswered,
        });
    }
    let cause = if replicas.is_empty() {
        Cause::NodeLost
    } else {
        evidence.push(Evidence::Answers { replicas });
        Cause::AgentLost
    };
    Assessment::Failed(Failed {
        cause,
        base,
        fence: Some(FenceProof::LeaseOver { silent }),
        evidence,
    })
}

/// Promise 7: whether another agent shows that the silence is the primary's, and not that of the
/// way to the servers.
///
/// If all nodes fall silent together, one of them is still the first to be overdue, and another the
/// first to return.
fn is_silent_alone(view: &View<'_>) -> bool {
    let is_missed = !view.missing_primary().is_empty();
    let heard = view.others().filter_map(|other| view.heard(other));
    heard
        .filter(|known| known.status(view.name).is_some())
        .any(|known| is_missed || known.is_heard_steadily(view.ctx))
}

/// Whether the primary seems to have failed together with the previous leader, as it does if they
/// share a machine.
///
/// A new leader has not witnessed the beginning of that silence. To wait for a whole lease again
/// would add the election to the outage, so half of it is enough if the primary does not answer its
/// replicas either.
fn is_lost_with_leader(view: &View<'_>, silent: Millis) -> bool {
    let lease = view.primary_lease();
    view.primary().is_none()
        && view.cluster.lease.has_followed_closely()
        && (silent >= lease || (view.is_primary_missed() && silent.plus(silent) >= lease))
}
