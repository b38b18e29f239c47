//! `copies`: the items that a service keeps on several nodes, and the repair of items that lack
//! copies.

mod data;
mod gateway;
mod status;
mod undo;

use super::Context;
use crate::{
    args::OfNode,
    exit::{CommandError, Exit},
    output::{Bar, Out, lines, remark},
};
use clap::{Args, Subcommand};
use tenure_client::{
    copies::{ObstacleReport, RebalanceAction, StorageNodeSummary, VerifyStatus},
    ops::{ItemView, OpsErrorKind, Selection},
};
use tenure_core::copies::ItemName;
use tenure_core::health::Severity;
use tenure_core::values::grammar::{self, agreeing, counted, join};
use tenure_core::values::{NodeId, ServiceName, Zone};

/// The commands of `copies`.
#[derive(Debug, Subcommand)]
pub enum CopiesSubcommand {
    #[command(flatten)]
    Data(data::DataCommand),
    #[command(flatten)]
    Undo(undo::UndoCommand),
    /// Show how many items lack copies, how much each node stores, and the progress of the repair
    #[command(after_help = "\
Exit code 0 when every item has all its copies, 1 when some are under-replicated, a node is lost or a disk is 85 % full,
2 when an item has no up-to-date copy that can be read.

Example:
  tenure copies status
  tenure copies status --service git-server --wait")]
    Status {
        /// Name of the service [default: all services that keep copies]
        #[arg(long)]
        service: Option<ServiceName>,
        /// Show a progress bar until no item lacks copies, for at most --deadline
        #[arg(long)]
        wait: bool,
    },
    /// List items, and the state of each copy
    #[command(after_help = "\
Exit code 0 when every listed item has its copies, 1 when one lacks copies or does not exist, 2 when one has no
up-to-date copy that can be read.

Example:
  tenure copies list pages/index.html
  tenure copies list --after pages/index.html --limit 20
  tenure copies list --under-replicated")]
    List(ListArgs),
    /// Print the addresses to read an item from, and to write it to
    #[command(after_help = "Example:\n  tenure copies locate pages/index.html --zone a")]
    Locate {
        /// Name of the item
        item: ItemName,
        #[command(flatten)]
        of: OfCopies,
        /// Zone of the reader; its copies come first
        #[arg(long)]
        zone: Option<Zone>,
    },
    /// Compare the copies on the nodes with their recorded checksums
    #[command(after_help = "\
Each node reads its copies. Tenure marks a copy that differs or is missing as stale, and replaces it. The command
waits for at most --deadline. Exit code 1 when copies differ or were not read, or when the verification is still
running at the deadline. Exit code 2 when an item has no up-to-date copy to verify.

Example:
  tenure copies verify --deadline 1h
  tenure copies verify pages/index.html")]
    Verify(VerifyArgs),
    /// Move copies to the nodes where they belong, such as after a node joined
    #[command(after_help = "\
Tenure first copies an item to the new node, and then deletes the old copy. No item ever has fewer copies
than before. The command waits for at most --deadline. Exit code 1 when the rebalance is still running at the deadline.

Example:
  tenure copies rebalance --dry-run
  tenure copies rebalance --deadline 1h
  tenure copies rebalance --pause")]
    Rebalance(RebalanceArgs),
    /// Show the items that prevent the drain or the removal of a node
    #[command(after_help = "Example:\n  tenure copies obstacles storage-1")]
    Obstacles {
        #[command(flatten)]
        of: OfNode,
        /// List at most N items of each service
        #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=4096))]
        limit: u32,
    },
}

/// The service of the items.
#[derive(Debug, Args)]
pub struct OfCopies {
    /// Name of the service; needed only when several services keep copies of items
    #[arg(long)]
    service: Option<ServiceName>,
}

/// Which items to list.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Items to show [default: all, in the order of their names]
    #[arg(value_name = "ITEM", conflicts_with_all = ["after", "under_replicated", "limit"])]
    items: Vec<ItemName>,
    #[command(flatten)]
    of: OfCopies,
    /// List only the items that lack copies, those with the fewest first
    #[arg(long, conflicts_with = "after")]
    under_replicated: bool,
    /// Start after this item
    #[arg(long, value_name = "ITEM")]
    after: Option<ItemName>,
    /// List at most N items
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=4096))]
    limit: u32,
}

/// The items to compare.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Items to verify [default: all]
    #[arg(value_name = "ITEM")]
    items: Vec<ItemName>,
    #[command(flatten)]
    of: OfCopies,
    /// Return at once; `tenure copies status` shows the progress
    #[arg(long)]
    no_wait: bool,
    /// Cancel the running verification
    #[arg(long, conflicts_with = "items")]
    cancel: bool,
}

/// What to do about the rebalance.
#[derive(Debug, Args)]
pub struct RebalanceArgs {
    #[command(flatten)]
    of: OfCopies,
    /// Return at once; `tenure copies status` shows the progress
    #[arg(long)]
    no_wait: bool,
    /// Show what would move, and move nothing
    #[arg(long, group = "action")]
    dry_run: bool,
    /// Pause the running rebalance
    #[arg(long, group = "action")]
    pause: bool,
    /// Resume a paused rebalance
    #[arg(long, group = "action")]
    resume: bool,
    /// Cancel the running rebalance; moves that have begun are finished or abandoned
    #[arg(long, group = "action")]
    cancel: bool,
}

pub(super) async fn run(
    command: CopiesSubcommand,
    context: &Context,
) -> Result<Exit, CommandError> {
    match command {
        CopiesSubcommand::Data(command) => data::run(command, context).await,
        CopiesSubcommand::Undo(command) => undo::run(command, context).await,
        CopiesSubcommand::Status { service, wait } => status::run(service, wait, context).await,
        CopiesSubcommand::List(args) => list(args, context).await,
        CopiesSubcommand::Locate { item, of, zone } => {
            let found = context
                .ops()
                .await?
                .locate(of.service.as_deref(), item, zone.as_deref())
                .await?;
            let read = join(&found.read, " ");
            let write = join(&found.write, " ");
            let text = || format!("version {}\nread {read}\nwrite {write}", found.version);
            context.out.show(&found, text).map(|()| Exit::Ok)
        }
        CopiesSubcommand::Verify(args) => verify(args, context).await,
        CopiesSubcommand::Rebalance(args) if args.dry_run => dry_run(args.of, context).await,
        CopiesSubcommand::Rebalance(args) => rebalance(args, context).await,
        CopiesSubcommand::Obstacles { of, limit } => {
            let all = context.ops().await?.obstacles(&of.node, limit).await?;
            context.out.show(&all, || {
                if all.is_empty() {
                    return format!("{} stores no copies of items", of.node);
                }
                format!(
                    "Obstacles to a drain:\n{}\nObstacles to a removal:\n{}",
                    describe_obstacles(&all, Step::Drain),
                    describe_obstacles(&all, Step::Removal)
                )
            })?;
            Ok(Exit::ok_if(all.iter().all(|obstacles| {
                obstacles.drain == 0 && obstacles.removal == 0
            })))
        }
    }
}

async fn list(args: ListArgs, context: &Context) -> Result<Exit, CommandError> {
    let ListArgs { after, limit, .. } = args;
    let which = if !args.items.is_empty() {
        Selection::Named(args.items)
    } else if args.under_replicated {
        Selection::UnderReplicated { limit }
    } else {
        Selection::All { after, limit }
    };
    let found = context
        .ops()
        .await?
        .items(args.of.service.as_deref(), which)
        .await?;
    context
        .out
        .show(&found, || items(context.out, &found.items))?;
    for name in &found.missing {
        remark(&format!("there is no item {name}"));
    }
    if found.more {
        remark("there are more items; raise --limit, or pass the name of the last one to --after");
    }
    Ok(found.status.into())
}

fn items(out: Out, all: &[ItemView]) -> String {
    if all.is_empty() {
        return "none".to_owned();
    }
    out.table(
        ["item", "version", "size", "up to date", "copies"],
        all,
        |item| {
            let copies = item.copies.iter().map(|copy| {
                format!(
                    "{} ({}{})",
                    copy.node,
                    copy.state,
                    if copy.lost { ", lost" } else { "" }
                )
            });
            [
                item.item.clone(),
                item.version.to_string(),
                grammar::size(item.bytes),
                format!("{} of {}", item.counted, item.wanted),
                Vec::from_iter(copies).join(", "),
            ]
        },
    )
}

async fn verify(args: VerifyArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let copies = ops.copies_of(args.of.service.as_deref()).await?;
    if args.cancel {
        copies.cancel_verify().await?;
        return context.changed("no verification is running any more");
    }
    let service = copies.service().clone();
    // Only fresh copies are compared. So an item without any would pass.
    let before = if args.items.is_empty() {
        ops.copies(&service).await?.status
    } else {
        let which = Selection::Named(args.items.clone());
        let found = ops.items(Some(&service), which).await?;
        if let Some(name) = found.missing.first() {
            return Err(CommandError::new(
                OpsErrorKind::NotFound,
                format!("there is no item {name}"),
            ));
        }
        found.status
    };
    copies.verify(&args.items).await?;
    let mut bar = Bar::new(context.out.json || args.no_wait);
    let now = loop {
        let ended = || {
            CommandError::local(
                "the verification was interrupted, because Tenure's servers elected a new leader. Run the command again",
            )
        };
        let now = ops
            .copies(copies.service())
            .await?
            .verify
            .ok_or_else(ended)?;
        let words = format!("copies checked, {} damaged or missing", now.differ);
        bar.draw(now.compared.saturating_add(now.unread), now.copies, &words);
        if !now.running || args.no_wait || !context.looks_again().await {
            break now;
        }
    };
    drop(bar);
    let storage_nodes = ops.copies(&service).await?.storage_nodes;
    let differing = now.differing.iter().map(|copy| {
        let node = node_name(&storage_nodes, copy.node);
        format!("  {} on {node}: {}", copy.item, copy.why)
    });
    context.out.show(&now, || {
        lines([verification(&now)].into_iter().chain(differing))
    })?;
    if before == Severity::Critical {
        remark(
            "at least one item could not be verified, because it has no up-to-date copy. `tenure copies list --under-replicated` shows which",
        );
        return Ok(Exit::Critical);
    }
    Ok(Exit::ok_if(
        now.differ + now.unread == 0 && (!now.running || args.no_wait),
    ))
}

fn node_name(storage_nodes: &[StorageNodeSummary], node: NodeId) -> String {
    match storage_nodes.iter().find(|summary| summary.node == node) {
        Some(storage_node) => storage_node.name.clone(),
        None => format!("id:{node}"),
    }
}

fn verification(status: &VerifyStatus) -> String {
    let state = if status.running {
        "is running"
    } else {
        "has ended"
    };
    format!(
        "verification {state}: {} of {} checked, {} damaged or missing, {} changed meanwhile or could not be read",
        status.compared,
        counted(status.copies, "copy"),
        status.differ,
        status.unread
    )
}

async fn rebalance(args: RebalanceArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let copies = ops.copies_of(args.of.service.as_deref()).await?;
    let (action, message) = if args.pause {
        (RebalanceAction::Pause, "rebalancing is paused")
    } else if args.cancel {
        (RebalanceAction::Cancel, "rebalancing was cancelled")
    } else if args.resume {
        (RebalanceAction::Resume, "rebalancing has resumed")
    } else {
        (RebalanceAction::Start, "rebalancing has started")
    };
    copies.rebalance(action).await?;
    let waits = !(args.no_wait || args.pause || args.cancel);
    let mut bar = Bar::new(context.out.json || !waits);
    let (now, has_ended) = loop {
        let now = ops.copies(copies.service()).await?;
        // An item whose move is not finished has one copy too many or too few.
        let left = now
            .summary
            .spare
            .saturating_add(now.summary.under_replicated);
        let (looked, total) = now
            .rebalance
            .map_or((1, 1), |rebalance| (rebalance.looked, rebalance.total));
        bar.draw(
            looked.saturating_sub(left),
            total,
            &format!(
                "{} still {} too many or too few copies",
                counted(left, "item"),
                agreeing(left, "has", "have")
            ),
        );
        let has_ended = now.rebalance.is_none() && left == 0;
        if has_ended || !waits || !context.looks_again().await {
            break (now, has_ended);
        }
    };
    drop(bar);
    context.out.show(&now, || {
        if waits && has_ended {
            "rebalancing has finished, and every copy is on the node where it belongs".to_owned()
        } else {
            format!("{message}; `tenure copies status` shows the progress")
        }
    })?;
    Ok(Exit::ok_if(has_ended || !waits))
}

async fn dry_run(of: OfCopies, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let shown = ops.rebalance_dry_run(of.service.as_deref()).await?;
    let plan = &shown.balanced;
    let storage_nodes = ops.copies(&shown.service).await?.storage_nodes;
    let header = ["node", "copies in", "copies out"];
    let table = context.out.table(header, &plan.nodes, |node| {
        [
            node_name(&storage_nodes, node.node),
            node.comes.to_string(),
            node.leaves.to_string(),
        ]
    });
    let heading = format!(
        "{} would move ({}); {} checked",
        counted(plan.moves, "copy"),
        grammar::size(plan.bytes),
        counted(plan.looked, "item")
    );
    let text = || {
        if plan.nodes.is_empty() {
            heading
        } else {
            format!("{heading}\n\n{table}")
        }
    };
    context.out.show(&shown, text).map(|()| Exit::Ok)
}

/// What the operator wants to do with a node.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Drain,
    Removal,
}

/// The items of one service that prevent a [`Step`].
pub(super) struct BlockingItems<'a> {
    pub(super) count: u64,
    /// The names of the first of them.
    named: &'a [String],
    why: &'static str,
}

impl Step {
    pub(super) fn of(self, report: &ObstacleReport) -> BlockingItems<'_> {
        match self {
            Self::Drain => BlockingItems {
                count: report.drain,
                named: &report.drain_items,
                why: "cannot be moved to any other node",
            },
            Self::Removal => BlockingItems {
                count: report.removal,
                named: &report.removal_items,
                why: "would have too few up-to-date copies",
            },
        }
    }
}

/// One line for each service.
pub(super) fn describe_obstacles(all: &[ObstacleReport], step: Step) -> String {
    lines(all.iter().map(|report| {
        let service = &report.service;
        let BlockingItems { count, named, why } = step.of(report);
        if count == 0 {
            return format!(
                "  {service}: no obstacle; the node has copies of {}",
                counted(report.items, "item")
            );
        }
        let more = match count.saturating_sub(named.len() as u64) {
            0 => String::new(),
            unnamed => format!(" and {unnamed} more"),
        };
        format!(
            "  {service}: {} {why} ({}{more})",
            counted(count, "item"),
            named.join(", ")
        )
    }))
}
