//! Restores what somebody has changed, and what the agent relies on. No step here lets writes in.

use super::{Step, admission, tuning};
use crate::facts::members::Members;
use crate::facts::{FENCED, Facts, Found, Paused, acks};
use tenure_core::failover::store::{Planned, Repair, Repairs, StepKind};

pub(crate) fn repairs(found: &Found) -> Repairs<Step> {
    match found {
        Found::Running(facts) => Repairs {
            steps: of_running(facts),
            // The only destructive act is a full resync, and a link proves its end.
            closes_intent: facts.is_managed && facts.own.is_linked(),
        },
        Found::Stopped(start, _) => Vec::from_iter(start.repair(Step::Start)).into(),
        Found::Unanswered(_) => Vec::new().into(),
    }
}

fn fence(step: Step) -> Planned<Step> {
    Planned::new(StepKind::Fence, step)
}

fn routine(step: Step) -> Planned<Step> {
    Planned::new(StepKind::Routine, step)
}

fn of_running(facts: &Facts) -> Vec<Repair<Step>> {
    if facts.is_fence_due {
        return vec![Repair::new(
            "Redis was restarted and is not fenced",
            fence(Step::Fence),
        )];
    }
    if !facts.is_managed {
        return Vec::new();
    }
    let mut repairs = Vec::new();
    let acks = facts.notes.as_primary().map(|(_, acks)| acks);
    let is_ready =
        facts.is_waiting_for_replicas() && acks.is_some_and(|acks| facts.own.has_replicas(acks));
    // Such a replica reconnects at once with its old login, and is about to be detached again.
    let is_ready = is_ready
        && !admission(facts).is_some_and(|admission| facts.would_lose_adopted_links(&admission));
    if is_ready || (facts.is_waiting_for_replicas() && facts.paused.is_some_and(Paused::is_overdue))
    {
        repairs.push(Repair::new(
            "writes are still paused after the promotion",
            fence(Step::Unpause),
        ));
    }
    if facts.own.is_failing_over {
        let message =
            "the agent has aborted a FAILOVER command. Use `tenure switchover` instead".to_owned();
        let abort = fence(Step::AbortFailover).telling([message]);
        repairs.push(Repair::new("a FAILOVER command is pausing writes", abort));
    }
    if let Some(admission) =
        admission(facts).filter(|admission| !admission.is_done() || !admission.accounts.is_empty())
    {
        let missing = admission.missing.iter().map(|replica| {
            format!("the ACL user of the replica {replica} was missing, so the agent recreated it")
        });
        let non_members = admission.non_members.iter().map(|non_member| {
            format!("the agent detached {non_member}, because it is not a member of the service. To keep it as a replica, run \
                an agent for it")
        });
        let message: Vec<String> = missing.chain(non_members).collect();
        repairs.push(Repair::new(
            "replicas that are not members of the service could acknowledge writes",
            fence(Step::Admit(admission)).telling(message),
        ));
    }
    if facts.own.has_spare_login() {
        repairs.push(Repair::new(
            "this replica could resynchronize from a restarted, empty primary by itself",
            fence(Step::CloseLogin),
        ));
    }
    repairs.extend(of_settings(facts));
    repairs.extend(chores(facts));
    repairs.extend(of_replication(facts));
    repairs
}

fn of_settings(facts: &Facts) -> Vec<Repair<Step>> {
    let mut repairs = Vec::new();
    for (name, wanted) in wanted_settings(facts) {
        let found = facts.own.get(name);
        if found != wanted {
            let found = if found.is_empty() { "empty" } else { found };
            let message = format!("{name} was {found}, so the agent set it back to {wanted}");
            let problem = format!("{name} is {found} and must be {wanted}");
            let step = Step::Set(name, wanted);
            let planned = if name.contains("announce") {
                routine(step)
            } else {
                fence(step)
            };
            repairs.push(Repair::new(problem, planned.telling([message])));
        }
    }
    repairs
}

fn of_replication(facts: &Facts) -> impl Iterator<Item = Repair<Step>> {
    let dead_link = facts.chores.is_link_dead.then_some(Step::DropLink);
    let steps = [
        ("the replication link delivers nothing", dead_link),
        (
            "the size of the backlog does not fit",
            tuning::backlog_size(facts),
        ),
        (
            "the delay before a full resynchronization does not fit",
            tuning::sync_delay(facts),
        ),
    ];
    steps
        .into_iter()
        .filter_map(|(problem, step)| Some(Repair::new(problem, routine(step?))))
}

fn chores(facts: &Facts) -> Vec<Repair<Step>> {
    let chores = &facts.chores;
    let mut repairs = Vec::new();
    let unfenced = "a restart without the agent would lift the fence";
    if chores.file.is_edit_due {
        repairs.push(Repair::new(unfenced, fence(Step::EditFile)));
    }
    if let Some(more) = chores.more_clients {
        repairs.push(Repair::new(
            "few connections are free",
            routine(Step::RaiseMaxClients(more)),
        ));
    }
    // A drain puts the node into maintenance, and the clients of its former primary must leave all
    // the same.
    if chores.has_old_clients {
        let stay = "clients are still connected to this former primary";
        repairs.push(Repair::new(stay, fence(Step::DisconnectClients)));
    }
    if let Some(former) = &chores.to_depose {
        let unfenced = "the former primary may still take writes";
        repairs.push(Repair::new(unfenced, fence(Step::Depose(former.clone()))));
    }
    let mut away: Members = chores.members_to_help.clone();
    away.remove(&facts.settings.announced);
    for attached in &facts.own.replication.attached {
        away.remove(&attached.address());
    }
    if facts.takes_writes() && !away.is_empty() {
        repairs.push(Repair::new(
            "a member is not attached",
            routine(Step::Relink(away)),
        ));
    }
    repairs
}

/// What should be set on the instance in its present role.
fn wanted_settings(facts: &Facts) -> Vec<(&'static str, String)> {
    if facts.is_waiting_for_replicas() || facts.is_in_switchover_fence() {
        return Vec::new();
    }
    // With 0, Redis would ignore `min-replicas-to-write` and accept every write.
    let mut wanted = vec![("min-replicas-max-lag", facts.settings.max_lag_s.to_string())];
    if facts.own.replication.upstream.is_none() {
        // If an operator has fenced the primary by hand, only a new promotion by the agent lifts
        // that fence.
        if let Some((_, count)) = facts.notes.as_primary().filter(|_| !facts.own.is_fenced()) {
            wanted.push(("min-replicas-to-write", count.to_string()));
            wanted.push((acks::PARAMETER, acks::shown(count)));
        }
        return wanted;
    }
    wanted.push(("min-replicas-to-write", FENCED.to_owned()));
    wanted.push(("replica-read-only", "yes".to_owned()));
    // Otherwise it would evict keys that it has acknowledged.
    let evicts = facts.own.get("replica-ignore-maxmemory") == "no";
    wanted.extend(evicts.then(|| ("replica-ignore-maxmemory", "yes".to_owned())));
    if facts.notes.followed.is_some() && facts.own.follows() {
        let (host, port) = facts.settings.announced.clone();
        wanted.extend([
            ("replica-announce-ip", host),
            ("replica-announce-port", port.to_string()),
        ]);
    }
    wanted
}
