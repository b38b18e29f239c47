//! `primary`, `explain`, `what-if` and `history`: questions that change nothing.

use super::{Context, status};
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
    after_help = "The exit code is 0 if the primary takes writes, 2 if it takes none or there is no primary, and 3 if that is\nunknown.\n\nExample:\n  tenure primary redis-server"
)]
pub struct PrimaryArgs {
    /// Name of the service
    service: ServiceName,
}

pub(super) async fn primary(args: PrimaryArgs, context: &Context) -> Result<Exit, CommandError> {
    let reply = context.ops().await?.primary(&args.service).await?;
    let now = &reply.answer;
    // The endpoint comes first, because scripts cut it out.
    context.out.show(&reply, || match &now.primary {
        Some(primary) => escape(&format!(
            "{} epoch {} node {}",
            dash(primary.endpoint.as_ref()),
            now.epoch,
            primary.node
        )),
        None => format!("{} has no primary (epoch {})", now.service, now.epoch),
    })?;
    let outages = reply
        .findings
        .iter()
        .filter(|finding| finding.severity > Severity::Warning);
    for outage in outages.filter(|_| now.primary.is_some()) {
        remark(&format!(
            "{} [{}] {}",
            outage.severity, outage.runbook, outage.what
        ));
    }
    Ok(match reply.status {
        Severity::Ok | Severity::Warning => Exit::Ok,
        severity @ (Severity::Unknown | Severity::Critical) => severity.into(),
    })
}

/// The service to explain.
#[derive(Debug, Args)]
#[command(after_help = "\
The first line says what Tenure is doing about the service, or why it does nothing. The service's other problems
follow, and then what Tenure knows about each instance.

The exit code is 0 for OK, 1 for WARNING, 2 for CRITICAL and 3 for UNKNOWN.

Example:
  tenure explain redis-server")]
pub struct ExplainArgs {
    /// Name of the service
    service: ServiceName,
}

pub(super) async fn explain(args: ExplainArgs, context: &Context) -> Result<Exit, CommandError> {
    let reply = context.ops().await?.explain(&args.service).await?;
    let why = &reply.answer;
    let code = why.blocker.as_ref().and_then(|blocker| blocker.runbook);
    let heading = match code {
        Some(code) => format!("{} [{code}] {}", reply.status, why.sentence()),
        None => format!("{}: {}", reply.status, why.sentence()),
    };
    // These findings would repeat the first line.
    let is_new = |finding: &&FindingView| {
        !matches!(
            finding.what.reason,
            Problem::Blocked(_) | Problem::Moving(_) | Problem::Unguarded(_)
        )
    };
    let out = context.out;
    let mut messages = vec![out.paragraph(&heading)];
    let findings = reply.findings.iter().filter(is_new);
    messages.extend(findings.map(|finding| status::finding(out, finding)));
    let mut parts = vec![messages.join("\n")];
    if !why.facts.is_empty() {
        let facts = lines(why.facts.iter().map(|fact| format!("  {fact}")));
        parts.push(format!("What Tenure knows about {}:\n{facts}", why.service));
    }
    if code.is_some() || messages.len() > 1 {
        parts.push(status::RUNBOOK.to_owned());
    }
    out.show(&reply, || parts.join("\n\n"))?;
    Ok(reply.status.into())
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
    /// Assume that the node is lost now: show who would take over each primary, and what peers and
    /// copies are left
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
    let (primaries, others) =
        all.split_at(all.partition_point(|forecast| forecast.spread.is_none()));
    let moves = match primaries.is_empty() {
        true => format!(
            "{} is not the primary of any service, so no primary would move.",
            of.node
        ),
        false => forecasts(context.out, primaries, verbose),
    };
    let left = others.iter().filter_map(|forecast| {
        Some(format!(
            "{} without {}: {}",
            forecast.service,
            of.node,
            forecast.spread.as_ref()?
        ))
    });
    context.out.show(&all, || {
        Vec::from_iter([moves].into_iter().chain(left.map(|line| escape(&line)))).join("\n\n")
    })?;
    let serves = |forecast: &ForecastView| {
        forecast.blocker.is_none()
            && forecast
                .spread
                .as_ref()
                .is_none_or(|spread| spread.serves())
    };
    Ok(Exit::ok_if(all.iter().all(serves)))
}

fn forecasts(out: Out, all: &[ForecastView], verbose: bool) -> String {
    let mut text = out.table(["service", "new primary", "outage"], all, |forecast| {
        let outage = match forecast.outage_least_ms.zip(forecast.outage_most_ms) {
            Some((least, most)) => {
                format!("{:.1} to {:.1} s", least as f64 / 1e3, most as f64 / 1e3)
            }
            None => "until an operator acts".to_owned(),
        };
        let to = forecast.takes_over.as_deref().unwrap_or("none");
        [forecast.service.to_string(), to.to_owned(), outage]
    });
    for one in all {
        if let Some(why) = &one.blocker {
            let code = why.runbook.map(|code| format!(" [{code}]"));
            let message = format!(
                "{}{}: {}",
                one.service,
                code.unwrap_or_default(),
                why.blocker
            );
            text += &format!("\n\n{}", out.paragraph(&message));
        }
    }
    for one in all.iter().filter(|_| verbose) {
        text += &format!(
            "\n\n{}\n{}",
            one.service,
            lines(one.facts.iter().map(|fact| format!("  {fact}")))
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
            .table(["revision", "when", "who", "what"], &entries, |entry| {
                [
                    entry.revision.to_string(),
                    entry.stamp.to_string(),
                    entry.actor.to_string(),
                    entry.to_string(),
                ]
            })
    })?;
    Ok(Exit::Ok)
}
