//! `status`: prints the health of the cluster. Monitoring reads its exit code.

use super::Context;
use crate::{
    exit::{CommandError, Exit},
    output::{Out, dash, escape},
};
use clap::Args;
use tenure_client::ops::{FindingView, StatusView};
use tenure_core::{Severity, wording::counted};

/// A larger deployment would push its problems off the screen.
const PRIMARIES_SHOWN: usize = 20;

/// Tells the reader what the codes are for. The packages install the documentation below
/// `/usr/share/doc/tenure`.
pub(super) const RUNBOOK: &str = "Each [code] has a page in the runbook: docs/runbook/CODE.md";

/// The options of `status`.
#[derive(Debug, Args)]
#[command(after_help = "\
Tenure tests each primary with real writes, and asks itself whether a failover would work now. Each problem has a
code in brackets, which is the name of its page in the runbook.

The exit code is 0 for OK, 1 for WARNING and 2 for CRITICAL. It is 3 if the health is unknown, or no server answers.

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
    let leader = match status.leader {
        Some(id) => format!("Server {id} is the leader."),
        None => "Its servers have no leader.".to_owned(),
    };
    let heading = escape(&format!(
        "{}: cluster {} has {} on {}. {leader}",
        status.status,
        status.cluster,
        counted(status.services, "service"),
        counted(status.nodes, "node"),
    ));
    let header = ["server", "api", "role", "term", "applied", "behind", "pid"];
    let servers = out.table(header, &status.servers, |server| {
        let vote = if server.voter { "" } else { " (no vote)" };
        [
            format!("{}{}", server.id, if server.leader { " *" } else { "" }),
            server.api.clone(),
            server
                .role
                .as_ref()
                .map_or("no answer".to_owned(), |role| format!("{role}{vote}")),
            dash(server.term),
            dash(server.applied),
            dash(server.lag),
            dash(server.pid),
        ]
    });
    let mut parts = vec![
        heading,
        primaries(out, status),
        servers,
        findings(out, &status.findings),
    ];
    parts.retain(|part| !part.is_empty());
    parts.join("\n\n")
}

/// The primaries, those with a problem first.
fn primaries(out: Out, status: &StatusView) -> String {
    let mut all = Vec::from_iter(&status.primaries);
    all.sort_by_key(|primary| primary.writes == "confirmed");
    let header = [
        "service",
        "primary",
        "endpoint",
        "epoch",
        "writes",
        "replicas in sync",
        "mode",
    ];
    let table = out.table(header, all.iter().take(PRIMARIES_SHOWN), |primary| {
        [
            primary.service.clone(),
            dash(primary.node.as_ref()),
            dash(primary.endpoint.as_ref()),
            primary.epoch.to_string(),
            match primary.writes.as_str() {
                "confirmed" => "ok".to_owned(),
                other => other.to_owned(),
            },
            // This is the recorded number. Without a working primary, it says nothing about the
            // present.
            dash((primary.writes == "confirmed").then_some(primary.replicas_in_sync)),
            dash(primary.mode.map(|mode| match primary.acks == mode.acks() {
                true => mode.to_string(),
                false => format!("{mode} (waits for {})", primary.acks),
            })),
        ]
    });
    match all.len() {
        0 => String::new(),
        1..=PRIMARIES_SHOWN => table,
        n => format!(
            "{table}\nand {} more; `tenure service list` shows them all",
            n - PRIMARIES_SHOWN
        ),
    }
}

/// One paragraph for each finding, and where the runbook is. Empty without any finding.
pub(super) fn findings(out: Out, all: &[FindingView]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let each = all.iter().map(|view| finding(out, view));
    let each: Vec<String> = each.collect();
    format!("{}\n\n{RUNBOOK}", each.join("\n"))
}

/// One finding: its severity, its code, and its message.
pub(super) fn finding(out: Out, finding: &FindingView) -> String {
    let FindingView {
        severity,
        runbook,
        what,
        ..
    } = finding;
    out.paragraph(&format!("{severity} [{runbook}] {what}"))
}
