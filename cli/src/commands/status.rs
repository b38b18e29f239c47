//! `status`: prints the leader's health. Monitoring reads its exit code.

use super::Context;
use crate::{
    exit::{CommandError, Exit},
    output::{Out, dash, escape},
};
use clap::Args;
use tenure_client::ops::{FindingView, StatusView};
use tenure_core::Severity;

/// A larger deployment would push its problems off the screen.
const PRIMARIES_SHOWN: usize = 20;

/// The options of `status`.
#[derive(Debug, Args)]
#[command(after_help = "\
Exit code 0 when all is well, 1 for a warning, 2 when an operator must act, 3 when the evidence is old or missing,
or no server answers. A primary counts as serving only if its agent's latest test write was confirmed. Pauses and
unacknowledged failovers are warnings.

Example:
  tenure status
  tenure status --wait --deadline 30s")]
pub struct StatusArgs {
    /// Wait until all is well, for at most --deadline
    #[arg(long)]
    wait: bool,
}

pub(super) async fn run(args: StatusArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let mut status = ops.status().await?;
    while args.wait && status.status != Severity::Ok && context.looks_again().await {
        status = ops.status().await?;
    }
    context.out.show(&status, || text(context.out, &status))?;
    Ok(status.status.into())
}

fn text(out: Out, status: &StatusView) -> String {
    let StatusView {
        cluster,
        revision,
        nodes,
        services,
        instances,
        ..
    } = status;
    let leader = match status.leader {
        Some(id) => format!("server {id} leads in term {}", status.term),
        None => "no leader".to_owned(),
    };
    let heading = escape(&format!(
        "{}: cluster {cluster}, {leader}, revision {revision}; {nodes} nodes, {services} services, {instances} instances",
        status.status
    ));
    let header = ["server", "api", "role", "term", "applied", "behind", "pid"];
    let servers = out.table(header, &status.servers, |it| {
        let vote = if it.voter { "" } else { " (no vote)" };
        [
            format!("{}{}", it.id, if it.leader { " *" } else { "" }),
            it.api.clone(),
            it.role
                .as_ref()
                .map_or("no answer".to_owned(), |role| format!("{role}{vote}")),
            dash(it.term),
            dash(it.applied),
            dash(it.lag),
            dash(it.pid),
        ]
    });
    let mut parts = vec![
        heading,
        primaries(out, status),
        servers,
        findings(out, &status.findings),
    ];
    parts.retain(|it| !it.is_empty());
    parts.join("\n\n")
}

/// The primaries, those in trouble first.
fn primaries(out: Out, status: &StatusView) -> String {
    let mut all = Vec::from_iter(&status.primaries);
    all.sort_by_key(|it| it.writes == "confirmed");
    let header = [
        "service",
        "primary",
        "endpoint",
        "epoch",
        "writes",
        "replicas in sync",
    ];
    let table = out.table(header, all.iter().take(PRIMARIES_SHOWN), |it| {
        [
            it.service.clone(),
            dash(it.node.as_ref()),
            dash(it.endpoint.as_ref()),
            it.epoch.to_string(),
            it.writes.clone(),
            it.replicas_in_sync.to_string(),
        ]
    });
    match all.len() {
        0 => String::new(),
        1..=PRIMARIES_SHOWN => table,
        n => format!(
            "{table}\nand {} more: `tenure service list`",
            n - PRIMARIES_SHOWN
        ),
    }
}

/// The findings as a table. Empty without any.
pub(super) fn findings(out: Out, all: &[FindingView]) -> String {
    if all.is_empty() {
        return String::new();
    }
    out.table(["severity", "subject", "what"], all, |it| {
        [
            it.severity.to_string(),
            it.subject.to_string(),
            it.what.to_string(),
        ]
    })
}
