//! The part of `recover` that needs a leader. It gives the operator's word, promotes where a
//! primary is gone, and invites the machines that the cluster lacks.

use super::situation::{LOOK_EVERY, SETTLES_WITHIN, Situation, Word};
use super::{RecoverArgs, Section, invitations};
use crate::commands::Context;
use crate::exit::{CommandError, Exit};
use crate::output::{escape, lines};
use serde::Serialize;
use std::collections::BTreeSet;
use tenure_client::ReseedOptions;
use tenure_client::ops::{InstanceData, Ops, OpsErrorKind};
use tenure_core::failover::decision::BlockerKind;
use tenure_core::records::{NodeRef, Policy, Service};
use tenure_core::state::{RecordKind, State};
use tenure_core::values::grammar::listed;
use tenure_core::values::{NodeName, Note, ServiceName};
use tokio::time::{Instant, sleep};

/// Whether the operator has agreed in this run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Consent {
    /// To a restore without the nodes that are gone. Nothing else gets a word.
    Given,
    Ask,
}

#[derive(Default, Serialize)]
struct Outcome {
    /// One sentence for each thing that was done.
    done: Vec<String>,
    /// What the recovery still waits for.
    open: Vec<String>,
    /// The machines that the cluster lacks.
    invitations: Vec<invitations::Vacancy>,
}

pub(super) async fn run(
    ops: &Ops,
    args: &RecoverArgs,
    consent: Consent,
    context: &Context,
) -> Result<Exit, CommandError> {
    let mut now = Situation::settled(ops).await?;
    if !now.needs.led_elsewhere.is_empty() {
        return Err(two_clusters(&now));
    }
    if consent == Consent::Ask {
        let word = Word::needed(&now, &read_state(ops).await?, args).await;
        let section = Section {
            title: "The recovery needs your word:",
            items: word.sentences,
        };
        if !section.items.is_empty() && !args.agree_to(&[section], context)? {
            return Ok(Exit::Warning);
        }
        if !word.commands.is_empty() {
            for command in word.commands {
                ops.client().admin().execute(command).await?;
            }
            now = Situation::settled(ops).await?;
        }
    }
    let state = read_state(ops).await?;
    let mut outcome = Outcome {
        open: [now.open.clone(), lost_nodes(&state, &now)].concat(),
        ..Outcome::default()
    };
    for service in now.orphaned(&state) {
        match promote(ops, &service, &state, &now.needs.gone).await {
            Ok(done) => outcome.done.push(done),
            Err(why) => outcome
                .open
                .push(format!("{service} has no primary yet: {why}")),
        }
    }
    let state = read_state(ops).await?;
    if now.open.is_empty() {
        outcome.done.extend(primaries(&state, &now.needs.gone));
    }
    // A service that waits for its first instance must not keep the servers from being replaced.
    if !now.awaits_agents && now.needs.awaited.is_empty() {
        outcome.invitations =
            invitations::create(ops, &state, now.needs.era, &now.needs.gone).await?;
    }
    let mut shape = serde_json::json!(outcome);
    shape["changed"] = (!outcome.done.is_empty()).into();
    context.out.show(&shape, || outcome.text(context))?;
    Ok(Exit::ok_if(outcome.open.is_empty()))
}

async fn read_state(ops: &Ops) -> Result<State, CommandError> {
    let kinds = [
        RecordKind::Server,
        RecordKind::Node,
        RecordKind::Service,
        RecordKind::Instance,
        RecordKind::Assignment,
    ];
    Ok(ops.state(&kinds, &[]).await?)
}

fn two_clusters(now: &Situation) -> CommandError {
    let what = format!(
        "another cluster is running, and leads {}. Run `tenure status` on both sides, and choose the cluster whose \
         primaries have the writes that you need. Stop the servers of the other, and run `tenure recover` on a server of \
         the one that stays",
        listed(&Vec::from_iter(&now.needs.led_elsewhere))
    );
    CommandError::new(OpsErrorKind::Refused, what)
}

/// What to do about the awaited nodes that joined after the backup.
fn lost_nodes(state: &State, now: &Situation) -> Vec<String> {
    let lost = now
        .needs
        .awaited
        .iter()
        .filter(|node| state.find_node(&(*node).into()).is_none());
    let advice = |node| {
        format!(
            "{node} joined after the backup. If it is running, run `tenure invite node {node} --services SERVICE` here, \
             and `tenure join TOKEN --again` there. If it is off for good, run `tenure recover --gone {node}`."
        )
    };
    lost.map(advice).collect()
}

/// Makes the surviving instance with the most data the primary, unless the leader finds one by
/// itself.
async fn promote(
    ops: &Ops,
    service: &ServiceName,
    state: &State,
    gone: &BTreeSet<NodeName>,
) -> Result<String, CommandError> {
    let epoch = |state: &State| state.assignment(service).map(|now| now.epoch);
    let until = Instant::now() + SETTLES_WITHIN;
    loop {
        if epoch(&ops.service_state(service).await?) != epoch(state) {
            return Ok(format!(
                "{service} has failed over, and its receipt says what was lost."
            ));
        }
        let blocker = ops.explain(service).await?.answer.blocker;
        let is_blocked = blocker.is_some_and(|blocker| blocker.kind != BlockerKind::Watching);
        if is_blocked || Instant::now() >= until {
            break;
        }
        sleep(LOOK_EVERY).await;
    }
    let from = best_survivor(ops, service, state, gone).await?;
    if !Situation::read(ops)
        .await?
        .orphaned(state)
        .contains(service)
    {
        return Ok(format!("The primary of {service} is back."));
    }
    let options = ReseedOptions::default()
        .with_fenced(true)
        .with_reason(Note::truncated(
            "tenure recover: the primary's machine is gone",
        ));
    let moved = ops.reseed(service, &(&from).into(), options).await?;
    // The operator has agreed to this loss.
    ops.review(service, Some(moved.epoch)).await?;
    Ok(format!(
        "Promoted {from}, the survivor with the most data of {service}. Writes that had reached only the missing machines are lost."
    ))
}

/// An empty instance is never chosen, because the lost machines' disks may be worth more.
async fn best_survivor(
    ops: &Ops,
    service: &ServiceName,
    state: &State,
    gone: &BTreeSet<NodeName>,
) -> Result<NodeName, CommandError> {
    let any = state
        .instances(service)
        .next()
        .map(|instance| NodeRef::Id(instance.node));
    let any = any.ok_or_else(|| CommandError::invalid("it has no instance"))?;
    let plan = ops.plan_reseed(service, &any, None).await?;
    let has_data = |data: &InstanceData| data.test_write.is_some() || data.offset > Some(0);
    let best = (plan.given_up.into_iter().chain([plan.kept]))
        .filter(|data| has_data(data) && gone.iter().all(|node| node.as_str() != data.node))
        .max_by_key(|data| (data.test_write, data.offset));
    let best = best.ok_or_else(|| {
        CommandError::invalid(format!(
            "no surviving instance reports any data. Start its databases, or restore one from a backup of your own, and \
             run `tenure service reseed {service} --from NODE --fenced`"
        ))
    })?;
    best.node.parse().map_err(CommandError::invalid)
}

/// Who is the primary of each service, and whether it lacks the replicas for writes.
fn primaries(state: &State, gone: &BTreeSet<NodeName>) -> Vec<String> {
    let left = |node| {
        let name = &state.nodes().get(&node)?.name;
        (!gone.contains(name)).then_some(name)
    };
    let describe = |service: &Service| {
        let name = &service.name;
        let primary = left(state.assignment(name)?.primary?.node)?;
        let instances = state
            .instances(name)
            .filter_map(|instance| left(instance.node));
        let replicas = instances.count().saturating_sub(1);
        let wait = match service.policy {
            Policy::Primary(_) if replicas < state.assignment(name)?.acks as usize => {
                format!(
                    " Its writes wait for replicas, so add them soon. To take writes without them, run \
                     `tenure service set {name} mode=synchronous`."
                )
            }
            Policy::Primary(_) if replicas == 0 => {
                " It has no replica, so add one soon.".to_owned()
            }
            Policy::Primary(_) | Policy::Peers(_) | Policy::Copies(_) => String::new(),
        };
        Some(format!("{primary} is the primary of {name}.{wait}"))
    };
    state
        .services()
        .values()
        .filter_map(|service| describe(service))
        .collect()
}

impl Outcome {
    fn text(&self, context: &Context) -> String {
        let paragraphs =
            |all: &[String]| lines(all.iter().map(|line| context.out.paragraph(&escape(line))));
        let result = match (self.open.is_empty(), self.invitations.is_empty()) {
            (false, _) => format!("The recovery has not ended yet:\n{}", paragraphs(&self.open)),
            (true, true) => "The cluster has a leader, and no recovery is waiting. `tenure status` shows its health.".to_owned(),
            (true, false) => "Tenure is in control again.".to_owned(),
        };
        let parts = [
            paragraphs(&self.done),
            result,
            invitations::text(&self.invitations, context),
        ];
        let parts = parts
            .iter()
            .map(|part| part.trim_end())
            .filter(|part| !part.is_empty());
        Vec::from_iter(parts).join("\n\n")
    }
}
