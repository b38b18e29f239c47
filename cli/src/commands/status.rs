//! `status`: prints the health of the cluster. Monitoring reads its exit code.

use super::Context;
use crate::{
    exit::{CommandError, Exit},
    output::{Out, dash, escape},
};
use clap::Args;
use tenure_client::ops::{FindingView, StatusView, StoryView};
use tenure_core::health::summary::{Duty, ServiceSummary, ServingState, Survival};
use tenure_core::health::{Problem, RunbookCode, Severity};
use tenure_core::records::Subject;
use tenure_core::values::grammar::{counted, join};

/// A larger deployment would push its problems off the screen.
const SERVICES_SHOWN: usize = 20;
/// A cell names this many nodes, and counts the rest.
const NODES_SHOWN: usize = 3;

/// The options of `status`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each service has one row, which says who serves, where clients connect, how much redundancy is left, and whether the
service would survive the loss of any one node now. Tenure tests each primary with real writes. Each problem is
listed by its cause, with what to do about it and what follows from it. The last line names the pages of the runbook
that have the steps.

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
    let heading = escape(&format!(
        "{}: cluster {} has {} on {}.",
        status.status,
        status.cluster,
        counted(status.services, "service"),
        counted(status.nodes, "node"),
    ));
    let mut parts = vec![
        heading,
        services(out, status),
        comparisons(status),
        servers(out, status),
        stories(out, &status.stories),
    ];
    parts.retain(|part| !part.is_empty());
    parts.join("\n\n")
}

/// One line for each database whose replicas are compared with their primary.
fn comparisons(status: &StatusView) -> String {
    let lines = status.summaries.iter().filter_map(|summary| {
        let (service, at) = (&summary.service, summary.rows_equal_at?);
        Some(format!(
            "The rows of {service} were last found equal on its replicas in sync at {at}."
        ))
    });
    Vec::from_iter(lines.take(SERVICES_SHOWN)).join("\n")
}

/// One line about Tenure's own servers, and a table of them if one is the cause of a problem.
fn servers(out: Out, status: &StatusView) -> String {
    let up = status.servers.iter().filter(|server| server.reachable);
    let leader = match status.leader {
        Some(id) => format!("server {id} is the leader"),
        None => "there is no leader".to_owned(),
    };
    let line = format!(
        "Tenure's servers: {} of {} up, and {leader}.",
        up.count(),
        status.servers.len()
    );
    let is_of_a_server =
        |story: &StoryView| matches!(story.cause.subject.reason, Subject::Server(_));
    if status.leader.is_some() && !status.stories.iter().any(is_of_a_server) {
        return line;
    }
    let header = ["server", "api", "role", "term", "applied", "behind", "pid"];
    let table = out.table(header, &status.servers, |server| {
        let vote = if server.voter { "" } else { " (no vote)" };
        [
            server.id.to_string(),
            server.api.clone(),
            match server.role.as_deref() {
                None => "no answer".to_owned(),
                // A leader keeps its role in Raft until it hears of another.
                Some("leader") if status.leader.is_none() => "no quorum".to_owned(),
                Some(role) => format!("{role}{vote}"),
            },
            dash(server.term.map(tenure_core::values::InEra::from)),
            dash(server.applied),
            dash(server.lag.filter(|_| server.reachable)),
            dash(server.pid),
        ]
    });
    format!("{line}\n\n{table}")
}

/// One row for each service, those with a problem first.
fn services(out: Out, status: &StatusView) -> String {
    let mut all = Vec::from_iter(&status.summaries);
    all.sort_by_key(|summary| {
        (
            summary.state == ServingState::Ok,
            summary.survival == Survival::Yes,
        )
    });
    let header = [
        "service",
        "state",
        "served by",
        "clients connect to",
        "redundancy",
        "survives a failure",
    ];
    let table = out.table(header, all.iter().take(SERVICES_SHOWN), |summary| {
        [
            summary.service.to_string(),
            state(summary, status),
            served_by(summary),
            addresses(summary),
            redundancy(summary, status),
            survival(summary),
        ]
    });
    match all.len() {
        0 => String::new(),
        1..=SERVICES_SHOWN => table,
        n => format!(
            "{table}\nand {} more; `tenure service list` shows them all",
            n - SERVICES_SHOWN
        ),
    }
}

fn state(summary: &ServiceSummary, status: &StatusView) -> String {
    let subject = Subject::from(&summary.service);
    for finding in status
        .findings
        .iter()
        .filter(|finding| finding.subject.reason == subject)
    {
        if let Problem::NotStarted(adoption) = &finding.what.reason {
            return format!("{} of {} adopted", adoption.adopted, adoption.wanted);
        }
    }
    summary.state.to_string()
}

fn served_by(summary: &ServiceSummary) -> String {
    let instances = summary.instances.iter();
    let serving =
        instances.filter(|instance| matches!(instance.duty, Duty::Primary | Duty::Serving));
    let nodes = Vec::from_iter(serving.map(|instance| &instance.node));
    match nodes.len() {
        0 => "-".to_owned(),
        1..=NODES_SHOWN => join(&nodes, ", "),
        _ => counted(summary.serving, "node"),
    }
}

fn addresses(summary: &ServiceSummary) -> String {
    match summary.addresses.as_slice() {
        [] => "-".to_owned(),
        [only] if summary.is_direct => format!("{only} (no proxy)"),
        [only] => only.clone(),
        [first, ..] => format!("{first}, ..."),
    }
}

/// With the mode of a database, because that says what its replicas are worth.
fn redundancy(summary: &ServiceSummary, status: &StatusView) -> String {
    let mut primaries = status.primaries.iter();
    let primary = primaries.find(|primary| primary.service == summary.service.as_str());
    let redundancy = summary.redundancy;
    if summary.state == ServingState::NotStarted {
        return "-".to_owned();
    }
    match primary.and_then(|primary| Some((primary.mode?, primary.acks))) {
        Some((mode, acks)) if redundancy.have.is_some() && acks != mode.acks() => {
            format!("{redundancy}, {mode} (waits for {acks})")
        }
        Some((mode, _)) if redundancy.have.is_some() => format!("{redundancy}, {mode}"),
        Some(_) | None => redundancy.to_string(),
    }
}

fn survival(summary: &ServiceSummary) -> String {
    match (summary.survival, &summary.successor) {
        (Survival::Yes, Some(successor)) => format!("yes, {successor} takes over"),
        (Survival::Yes, None) => "yes".to_owned(),
        (Survival::NeedsAllServers, _) => "only if no server fails".to_owned(),
        (Survival::No, _)
            if matches!(
                summary.state,
                ServingState::Failing | ServingState::Unreachable
            ) =>
        {
            "-".to_owned()
        }
        (Survival::No, _) => "no".to_owned(),
        (Survival::Unknown, _) => "unknown".to_owned(),
    }
}

/// Each cause with its consequences, and where the runbook is. Empty without any.
pub(super) fn stories(out: Out, all: &[StoryView]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let each = Vec::from_iter(all.iter().map(|view| story(out, view)));
    let pages = runbook(out, all.iter().map(|view| view.cause.runbook));
    format!("{}\n\n{pages}", each.join("\n"))
}

/// Names the runbook's pages for these codes, each once. The packages install the documentation
/// below `/usr/share/doc/tenure`.
pub(super) fn runbook(out: Out, codes: impl IntoIterator<Item = RunbookCode>) -> String {
    let mut pages = Vec::new();
    for code in codes {
        let page = format!("docs/runbook/{}.md", code.page());
        if !pages.contains(&page) {
            pages.push(page);
        }
    }
    out.paragraph(&format!("The runbook has the steps: {}", pages.join(", ")))
}

/// The cause with its advice, and below it one item for each code among its consequences.
pub(super) fn story(out: Out, story: &StoryView) -> String {
    let FindingView { runbook, what, .. } = &story.cause;
    let mut text = out.paragraph(&format!("{} [{runbook}] {what}", story.severity));
    text = out.with_link(&text, *runbook);
    let mut shown = Vec::new();
    for consequence in &story.consequences {
        let key = |finding: &FindingView| (finding.runbook, finding.subject.reason.clone());
        let own = key(&consequence.finding);
        if shown.contains(&own) {
            continue;
        }
        let alike = story
            .consequences
            .iter()
            .filter(|other| key(&other.finding) == own);
        let more = match alike.count() - 1 {
            0 => String::new(),
            more => format!(" (And {more} more like this.)"),
        };
        let item = out.item(&format!("[{}] {}{more}", own.0, consequence.brief));
        text += if shown.is_empty() {
            "\n    As a result:\n"
        } else {
            "\n"
        };
        text += &out.with_link(&item, own.0);
        shown.push(own);
    }
    text
}

/// One paragraph for each finding, and where the runbook is. Empty without any finding.
pub(super) fn findings(out: Out, all: &[FindingView]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let each = all.iter().map(|view| finding(out, view));
    let each: Vec<String> = each.collect();
    let pages = runbook(out, all.iter().map(|view| view.runbook));
    format!("{}\n\n{pages}", each.join("\n"))
}

/// One finding: its severity, its code, and its message.
fn finding(out: Out, finding: &FindingView) -> String {
    let FindingView {
        severity,
        runbook,
        what,
        ..
    } = finding;
    out.with_link(
        &out.paragraph(&format!("{severity} [{runbook}] {what}")),
        *runbook,
    )
}
