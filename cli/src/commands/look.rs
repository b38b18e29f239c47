//! `primary`, `explain`, `what-if` and `history`: questions that change nothing.

use super::Context;
use crate::{
    args::OfNode,
    exit::{CommandError, Exit},
    output::{Out, dash, escape, lines, remark},
};
use clap::{Args, Subcommand};
use tenure_client::ops::{FindingView, ForecastView};
use tenure_core::{Problem, ServiceName, Severity};

/// The service to look up.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit code 0 when the primary has just confirmed a write, 2 when it takes none or there is no primary, 3 when\nthat is unknown.\n\nExample:\n  tenure primary redis-server"
)]
pub struct PrimaryArgs {
    /// Name of the service
    service: ServiceName,
}

pub(super) async fn primary(args: PrimaryArgs, context: &Context) -> Result<Exit, CommandError> {
    let judged = context.ops().await?.primary(&args.service).await?;
    let now = &judged.answer;
    // The endpoint comes first, because scripts cut it out.
    context.out.show(&judged, || match &now.primary {
        Some(it) => escape(&format!(
            "{} epoch {} node {}",
            dash(it.endpoint.as_ref()),
            now.epoch,
            it.node
        )),
        None => format!("{} has no primary (epoch {})", now.service, now.epoch),
    })?;
    let suspects = judged
        .findings
        .iter()
        .filter(|it| it.severity > Severity::Warning);
    for it in suspects.filter(|_| now.primary.is_some()) {
        remark(&escape(&format!(
            "{}: {} {}",
            it.severity, it.subject, it.what
        )));
    }
    Ok(match judged.status {
        Severity::Ok | Severity::Warning => Exit::Ok,
        suspect @ (Severity::Unknown | Severity::Critical) => suspect.into(),
    })
}

/// The service to explain.
#[derive(Debug, Args)]
#[command(after_help = "\
The first line is the leader's decision. The findings of `tenure status` on this service follow, and then one fact
a line. The exit code is the health of this service: 0 OK, 1 warning, 2 it does not serve, 3 unknown.

Example:
  tenure explain redis-server")]
pub struct ExplainArgs {
    /// Name of the service
    service: ServiceName,
}

pub(super) async fn explain(args: ExplainArgs, context: &Context) -> Result<Exit, CommandError> {
    let judged = context.ops().await?.explain(&args.service).await?;
    let why = &judged.answer;
    let heading = format!("{}: {}", why.service, why.sentence());
    // These findings would repeat the first line.
    let is_new = |it: &&FindingView| {
        !matches!(
            it.what.reason,
            Problem::Blocked(_) | Problem::Moving(_) | Problem::Unguarded(_)
        )
    };
    let findings = judged
        .findings
        .iter()
        .filter(is_new)
        .map(|it| format!("  {}: {}", it.severity, it.what));
    let facts = why.facts.iter().map(|fact| format!("  {fact}"));
    context.out.show(&judged, || {
        lines([heading].into_iter().chain(findings).chain(facts))
    })?;
    Ok(judged.status.into())
}

/// What `what-if` assumes to have happened.
#[derive(Debug, Subcommand)]
pub enum WhatIfCommand {
    /// Assume an event on a node
    #[command(subcommand)]
    Node(NodeEvent),
}

/// The assumed event on a node.
#[derive(Debug, Subcommand)]
pub enum NodeEvent {
    /// Assume that the node is lost now: show who would take over each primary, and what peers and copies are left
    #[command(after_help = "\
This command changes nothing. Exit code 0 when another node would take over every primary, 1 when a service
would stop taking writes, would have too few peers, or could not read an item.

Example:
  tenure what-if node lost db-1")]
    Lost {
        #[command(flatten)]
        of: OfNode,
        /// Also show the facts behind each answer
        #[arg(short, long)]
        verbose: bool,
    },
}

pub(super) async fn what_if(
    command: WhatIfCommand,
    context: &Context,
) -> Result<Exit, CommandError> {
    let WhatIfCommand::Node(NodeEvent::Lost { of, verbose }) = command;
    let all = context.ops().await?.what_if_lost(&of.node).await?;
    let (primaries, others) = all.split_at(all.partition_point(|it| it.spread.is_none()));
    let moves = match primaries.is_empty() {
        true => format!(
            "{} is not primary of any service: no primary would move",
            of.node
        ),
        false => forecasts(context.out, primaries, verbose),
    };
    let left = others.iter().filter_map(|it| {
        Some(format!(
            "{} without {}: {}",
            it.service,
            of.node,
            it.spread.as_ref()?
        ))
    });
    context.out.show(&all, || {
        Vec::from_iter([moves].into_iter().chain(left.map(|it| escape(&it)))).join("\n\n")
    })?;
    let serves =
        |it: &ForecastView| it.blocker.is_none() && it.spread.as_ref().is_none_or(|it| it.serves());
    Ok(Exit::ok_if(all.iter().all(serves)))
}

fn forecasts(out: Out, all: &[ForecastView], verbose: bool) -> String {
    let mut text = out.table(["service", "new primary", "outage", "why not"], all, |it| {
        let outage = match it.outage_least_ms.zip(it.outage_most_ms) {
            Some((least, most)) => {
                format!("{:.1} to {:.1} s", least as f64 / 1e3, most as f64 / 1e3)
            }
            None => "until an operator acts".to_owned(),
        };
        let to = it.takes_over.as_deref().unwrap_or("none");
        [
            it.service.to_string(),
            to.to_owned(),
            outage,
            dash(it.blocker.as_ref().map(|it| &it.blocker)),
        ]
    });
    for one in all.iter().filter(|_| verbose) {
        text += &format!(
            "\n\n{}\n{}",
            one.service,
            lines(one.facts.iter().map(|it| format!("  {it}")))
        );
    }
    text
}

/// How many changes to show.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenure history --limit 20")]
pub struct HistoryArgs {
    /// Show at most N changes
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
}

pub(super) async fn history(args: HistoryArgs, context: &Context) -> Result<Exit, CommandError> {
    let entries = context.ops().await?.history(args.limit).await?;
    context.out.show(&entries, || {
        context
            .out
            .table(["revision", "when", "who", "what"], &entries, |it| {
                [
                    it.revision.to_string(),
                    it.stamp.to_string(),
                    it.actor.to_string(),
                    it.to_string(),
                ]
            })
    })?;
    Ok(Exit::Ok)
}
