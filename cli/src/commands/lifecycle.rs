//! `node drain`, `maintenance`, `activate` and `remove`: change the lifecycle of a node, and wait
//! until it is empty.

use super::{Context, copies};
use crate::{
    args::{Expected, OfNode, ReasonArgs},
    exit::{CommandError, Exit},
    output::{Bar, lines, remark},
};
use clap::Args;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tenure_client::ops::{AssignmentView, DoneView, ExplanationView, Ops, OpsErrorKind, find_node};
use tenure_core::failover::decision::Blocker;
use tenure_core::health::Explanation;
use tenure_core::records::{Lifecycle, NodeRecord, ServiceKind};
use tenure_core::state::{Command, Done, RecordKind, State};
use tenure_core::values::ServiceName;
use tenure_core::values::grammar::counted;

/// How many items of each service an error names.
const NAMED: u32 = 20;

/// A node, and the reason for the change of its lifecycle.
#[derive(Debug, Args)]
pub struct LifecycleArgs {
    #[command(flatten)]
    of: OfNode,
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    expected: Expected,
}

/// A node to drain.
#[derive(Debug, Args)]
pub struct DrainArgs {
    #[command(flatten)]
    change: LifecycleArgs,
    /// Return at once, and let the drain continue in the background
    #[arg(long)]
    no_wait: bool,
    /// Drain even if some items end up with fewer copies than their policy requires
    #[arg(long)]
    accept_loss: bool,
}

/// A node to remove.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    change: LifecycleArgs,
    /// Remove the node at once, even if items are left with too few copies, or are lost
    #[arg(long)]
    accept_loss: bool,
}

/// What has left a node, and what is still there.
#[derive(Default, Serialize)]
struct Progress {
    /// The services whose primary has moved away, each with its new primary.
    moved: Vec<AssignmentView>,
    /// The services whose primary is still on the node, each with the leader's reason.
    left: Vec<ExplanationView>,
    /// For each service, how many items still have a copy on the node.
    copies: BTreeMap<ServiceName, u64>,
}

impl Progress {
    fn remaining(&self) -> Vec<String> {
        let primaries = self.left.iter().map(|explanation| {
            format!(
                "The primary of {} is still on this node. {}",
                explanation.service,
                explanation.sentence()
            )
        });
        let copies = self.copies.iter().map(|(name, items)| {
            format!(
                "This node still has copies of {} of {name}.",
                counted(items, "item")
            )
        });
        primaries.chain(copies).collect()
    }
}

/// A node that a command changes.
struct Changing<'a> {
    context: &'a Context,
    ops: Ops,
    args: LifecycleArgs,
    node: NodeRecord,
    /// The services whose primary was seen on the node.
    primaries: BTreeSet<ServiceName>,
    /// The services of the kind `copies` that have an instance on the node.
    holding: Vec<ServiceName>,
    /// Whether this command has changed the lifecycle.
    has_changed: bool,
}

impl<'a> Changing<'a> {
    async fn read(args: LifecycleArgs, context: &'a Context) -> Result<Self, CommandError> {
        let ops = context.ops().await?;
        let nodes = ops.state(&[RecordKind::Node], &[]).await?;
        let node = find_node(&nodes, &args.of.node)?.clone();
        let kinds = [
            RecordKind::Service,
            RecordKind::Assignment,
            RecordKind::Instance,
        ];
        let state = ops.state(&kinds, &[]).await?;
        let keeps_copies = |name: &&ServiceName| {
            state
                .services()
                .get(*name)
                .is_some_and(|service| service.kind() == ServiceKind::Copies)
        };
        Ok(Self {
            primaries: primaries_on(&state, &node).collect(),
            holding: state
                .services_on(node.id)
                .filter(keeps_copies)
                .cloned()
                .collect(),
            has_changed: false,
            context,
            ops,
            args,
            node,
        })
    }

    /// Sets the lifecycle, unless the node has it. A rejected drain names the items in its way.
    async fn set(&mut self, to: Lifecycle, accept_loss: bool) -> Result<Done, CommandError> {
        let revision = self.node.modified;
        if self.node.lifecycle == to && self.args.expected.or(revision) == revision {
            let created = None;
            return Ok(Done { revision, created });
        }
        let command = Command::SetLifecycle {
            node: self.node.id.into(),
            expected: self.args.expected.or(self.node.modified),
            to,
            reason: self.args.why.reason.clone(),
            accept_loss,
        };
        match self.ops.client().admin().execute(command).await {
            Ok(done) => {
                // `--expected` applies to the first change only. Later ones go on from this one.
                (self.args.expected, self.node.lifecycle) = (Expected::default(), to);
                self.has_changed = true;
                Ok(done)
            }
            Err(why) if to == Lifecycle::Draining => {
                Err(self.explained(why.into(), copies::Step::Drain).await)
            }
            Err(why) => Err(why.into()),
        }
    }

    fn view(&self, what: &str, done: Done) -> DoneView {
        let what = format!("Node {} {what}", self.node.name);
        match self.has_changed {
            true => DoneView::new(what, done),
            false => DoneView::unchanged(format!("Nothing changed. {what}"), done.revision),
        }
    }

    async fn look(&mut self) -> Result<Progress, CommandError> {
        let kinds = [
            RecordKind::Node,
            RecordKind::Service,
            RecordKind::Assignment,
        ];
        let (state, mut progress) = (self.ops.state(&kinds, &[]).await?, Progress::default());
        self.node = tenure_client::ops::find_node(&state, &self.node.id.into())?.clone();
        let here: BTreeSet<ServiceName> = primaries_on(&state, &self.node).collect();
        self.primaries.extend(here.clone());
        let moved = self
            .primaries
            .difference(&here)
            .filter_map(|name| state.assignment(name));
        progress.moved = moved.map(|now| AssignmentView::new(&state, now)).collect();
        for name in &here {
            // The drain goes on without a reason, so a leader that cannot give one must not fail
            // the command.
            let why = self.ops.client().admin().explain(name).await;
            // If the primary has moved meanwhile, the explanation is about its successor.
            let later = self
                .ops
                .state(&[RecordKind::Assignment], std::slice::from_ref(name))
                .await?;
            if let Some(now) = later.assignment(name)
                && now
                    .primary
                    .is_some_and(|primary| primary.node != self.node.id)
            {
                progress.moved.push(AssignmentView::new(&state, now));
                continue;
            }
            let (decision, facts) = (Err(Blocker::NotLeading), Vec::new());
            let why = why.map_or(Explanation { decision, facts }, |(_, why)| why);
            progress.left.push(ExplanationView::new(name, why));
        }
        for name in &self.holding {
            let status = self.ops.copies(name).await?;
            let own = status
                .storage_nodes
                .iter()
                .find(|summary| summary.node == self.node.id);
            // A lost storage node never reports that it has deleted its copies.
            let left = match own {
                Some(own) if own.lost => {
                    let all = self.ops.obstacles(&self.node.id.into(), 1).await?;
                    all.iter()
                        .find(|obstacles| obstacles.service == name.as_str())
                        .map_or(0, |obstacles| obstacles.removal)
                }
                own => own.map_or(0, |own| own.items),
            };
            progress
                .copies
                .extend((left > 0).then(|| (name.clone(), left)));
        }
        Ok(progress)
    }

    /// Prints each move and each blocker, until `is_done` or the deadline.
    async fn wait(&mut self, is_done: fn(&Progress) -> bool) -> Result<Progress, CommandError> {
        let (mut printed, mut total, mut bar) =
            (BTreeSet::new(), 0, Bar::new(self.context.out.json));
        loop {
            let progress = self.look().await?;
            let moved = progress.moved.iter().map(|assignment| {
                let to = assignment
                    .primary
                    .as_ref()
                    .map_or("nobody", |primary| &primary.node);
                (
                    (assignment.service.clone(), None),
                    format!(
                        "The primary of {} has moved to {to} (epoch {:#}).",
                        assignment.service, assignment.epoch
                    ),
                )
            });
            let blocked = progress.left.iter().filter_map(|explanation| {
                let kind = explanation
                    .blocker
                    .as_ref()
                    .filter(|view| !view.blocker.reason.is_steady())?
                    .kind;
                Some((
                    (explanation.service.clone(), Some(kind)),
                    format!(
                        "Waiting to move the primary of {}. {}",
                        explanation.service,
                        explanation.sentence()
                    ),
                ))
            });
            for (key, line) in moved.chain(blocked) {
                if printed.insert(key) && !self.context.out.json {
                    remark(&line);
                }
            }
            let items: u64 = progress.copies.values().sum();
            total = items.max(total);
            if total > 0 {
                bar.draw(
                    total - items,
                    total,
                    &format!("{} still on {}", counted(items, "copy"), self.node.name),
                );
            }
            if is_done(&progress) || !self.context.looks_again().await {
                return Ok(progress);
            }
        }
    }

    fn tell(&self, what: &str, done: Done, progress: &Progress) -> Result<(), CommandError> {
        #[derive(Serialize)]
        struct Shape<'a> {
            #[serde(flatten)]
            done: &'a DoneView,
            #[serde(flatten)]
            progress: &'a Progress,
        }
        let done = &self.view(what, done);
        let heading = done.what.clone();
        let text = || lines([heading].into_iter().chain(progress.remaining()));
        self.context.out.show(&Shape { done, progress }, text)
    }

    /// Adds the items that prevent the drain or removal to a rejection, if there are any.
    async fn explained(&self, refused: CommandError, step: copies::Step) -> CommandError {
        if refused.shown.kind != OpsErrorKind::Rejected {
            return refused;
        }
        let mut all = self
            .ops
            .obstacles(&self.node.id.into(), NAMED)
            .await
            .unwrap_or_default();
        all.retain(|obstacles| step.of(obstacles).count > 0);
        match all.is_empty() {
            true => refused,
            false => refused
                .and(&copies::describe_obstacles(&all, step))
                .and("To go ahead anyway, repeat the command with --accept-loss. Items that are left without a \
                     copy are lost."),
        }
    }

    /// Removes the node's instance from a service of the kind `copies`, and the node's copies from
    /// the catalog.
    async fn take_away(
        &self,
        service: &ServiceName,
        accept_loss: bool,
    ) -> Result<(), CommandError> {
        let (client, node) = (self.ops.client(), self.node.id.into());
        if let Err(why) = client
            .copies(service)?
            .empty_storage_node(&node, accept_loss)
            .await
        {
            let (why, name) = (
                self.explained(why.into(), copies::Step::Removal).await,
                &self.node.name,
            );
            return Err(match (why.shown.kind, self.node.lifecycle) {
                (OpsErrorKind::Rejected, Lifecycle::Joining) => why.and(&format!(
                    "Node {name} is still joining, so its copies do not move to other nodes. Run `tenure node \
                     activate {name}`, and then remove it again."
                )),
                _ => why,
            });
        }
        if let Some(instance) = self
            .ops
            .service_state(service)
            .await?
            .instance(service, self.node.id)
        {
            let (service, expected) = (service.clone(), instance.modified);
            client
                .admin()
                .execute(Command::RemoveInstance {
                    service,
                    node,
                    expected,
                })
                .await?;
        }
        Ok(())
    }
}

fn primaries_on<'a>(
    state: &'a State,
    node: &'a NodeRecord,
) -> impl Iterator<Item = ServiceName> + 'a {
    let is_here = |name: &&ServiceName| {
        let primary = state.assignment(name).and_then(|now| now.primary);
        primary.is_some_and(|primary| primary.node == node.id)
    };
    state.services().keys().filter(is_here).cloned()
}

pub(super) async fn activate(args: LifecycleArgs, context: &Context) -> Result<Exit, CommandError> {
    let mut changing = Changing::read(args, context).await?;
    let done = changing.set(Lifecycle::Active, false).await?;
    context.done(&changing.view("is active, and can be given roles.", done))
}

pub(super) async fn drain(args: DrainArgs, context: &Context) -> Result<Exit, CommandError> {
    let mut changing = Changing::read(args.change, context).await?;
    let done = changing.set(Lifecycle::Draining, args.accept_loss).await?;
    let progress = match args.no_wait {
        true => changing.look().await?,
        false => {
            changing
                .wait(|progress| progress.remaining().is_empty())
                .await?
        }
    };
    let what = if progress.remaining().is_empty() {
        format!(
            "is draining, and has no primaries or copies left. To put it back into use, run `tenure node activate {}`.",
            changing.node.name
        )
    } else {
        "is draining, but is not empty yet. The drain continues in the background.".to_owned()
    };
    changing.tell(&what, done, &progress)?;
    Ok(Exit::ok_if(args.no_wait || progress.remaining().is_empty()))
}

/// A silent node under maintenance raises no alarm, so the loss of a primary there would go
/// unnoticed. A node with primaries is therefore drained first.
pub(super) async fn maintenance(
    args: LifecycleArgs,
    context: &Context,
) -> Result<Exit, CommandError> {
    let (mut changing, mut progress) = (Changing::read(args, context).await?, Progress::default());
    // Copies stay on a node under maintenance.
    changing.holding.clear();
    if !changing.primaries.is_empty() {
        let done = changing.set(Lifecycle::Draining, false).await?;
        progress = changing.wait(|progress| progress.left.is_empty()).await?;
        if !progress.left.is_empty() {
            let what = "is draining and not in maintenance yet, because it still has primaries. Run this command again \
                 to continue.";
            return changing.tell(what, done, &progress).map(|()| Exit::Warning);
        }
    }
    let done = changing.set(Lifecycle::Maintenance, false).await?;
    let what = format!(
        "is in maintenance. When the work is done, run `tenure node activate {}`.",
        changing.node.name
    );
    changing.tell(&what, done, &progress).map(|()| Exit::Ok)
}

pub(super) async fn remove(args: RemoveArgs, context: &Context) -> Result<Exit, CommandError> {
    let may_be_gone = args.change.expected.given().is_none();
    let mut changing = match Changing::read(args.change, context).await {
        Err(why) if may_be_gone => return context.is_gone(why),
        changing => changing?,
    };
    if may_be_gone && !changing.node.is_present() {
        return context.unchanged(&format!(
            "Nothing changed. Node {} was removed already.",
            changing.node.name
        ));
    }
    // An active node would get new copies, and would register the instances again that are removed
    // below. Draining prevents both. A joining node cannot drain, and does neither: it never had an
    // agent.
    if !changing.holding.is_empty() && changing.node.lifecycle != Lifecycle::Joining {
        changing.set(Lifecycle::Draining, args.accept_loss).await?;
        let progress = match args.accept_loss {
            true => changing.look().await?,
            false => changing.wait(|progress| progress.copies.is_empty()).await?,
        };
        if !args.accept_loss && !progress.copies.is_empty() {
            let (name, left) = (&changing.node.name, progress.remaining().join(" "));
            let why = format!(
                "node {name} is draining and not removed yet. {left} Run this command again to continue"
            );
            return Err(CommandError::new(OpsErrorKind::Blocked, why));
        }
    }
    for service in &changing.holding {
        changing.take_away(service, args.accept_loss).await?;
    }
    let command = Command::RemoveNode {
        node: changing.node.id.into(),
        expected: changing.args.expected.or(changing.node.modified),
        reason: changing.args.why.reason,
    };
    context
        .execute(format!("Removed node {}.", changing.node.name), command)
        .await
}
