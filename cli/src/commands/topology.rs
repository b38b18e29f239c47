//! `plan`, `diff` and `apply`: bring the cluster to the state of a topology file.

use super::Context;
use crate::{
    cluster::Cluster,
    exit::{Exit, Failure},
    output::{self, escape},
    topology,
};
use clap::Args;
use serde::Serialize;
use std::{
    io::{self, IsTerminal},
    path::PathBuf,
};
use tenure_core::{
    Plan, Revision,
    decision::{PlanHold, PlanStep},
    wording::Worded,
};

/// A topology file, and whether to remove what it does not name.
#[derive(Debug, Args)]
struct Wanted {
    /// Topology file
    #[arg(short, long, value_name = "FILE", required_unless_present = "topology")]
    file: Option<PathBuf>,
    /// Text of a topology file, in TOML
    #[arg(long, value_name = "TEXT", conflicts_with = "file", hide = true)]
    topology: Option<String>,
    /// Also remove what the file does not name
    #[arg(long)]
    remove: bool,
}

/// What to plan.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenure plan -f topology.toml")]
pub struct PlanArgs {
    #[command(flatten)]
    wanted: Wanted,
}

/// What to compare.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit code 0 when equal, 1 when not.\n\nExample:\n  tenure diff -f topology.toml"
)]
pub struct DiffArgs {
    #[command(flatten)]
    wanted: Wanted,
}

/// What to apply.
#[derive(Debug, Args)]
#[command(after_help = "\
Up to 4096 steps are one change: all of them take effect, or none. More steps are applied in several changes.

Example:
  tenure apply -f topology.toml --yes")]
pub struct ApplyArgs {
    #[command(flatten)]
    wanted: Wanted,
    /// Apply without asking
    #[arg(short, long)]
    yes: bool,
}

/// What `plan`, `diff` and `apply` print with `--json`.
#[derive(Serialize)]
struct PlanShape {
    /// The changes, in order.
    steps: Vec<Worded<PlanStep>>,
    /// The differences that remain, each with its reason.
    holds: Vec<Worded<PlanHold>>,
    /// Whether the steps were carried out.
    applied: bool,
    /// The revision after the steps; null when they were not carried out.
    revision: Option<u64>,
}

impl PlanShape {
    fn new(plan: &Plan, revision: Option<Revision>) -> Self {
        Self {
            steps: plan
                .steps
                .iter()
                .map(|step| Worded::new(step.what.clone()))
                .collect(),
            holds: plan.holds.iter().cloned().map(Worded::new).collect(),
            applied: revision.is_some(),
            revision: revision.map(|revision| revision.0),
        }
    }
}

async fn planned(wanted: &Wanted, context: &Context) -> Result<(Cluster, Plan), Failure> {
    let topology = match (&wanted.file, wanted.topology.as_deref()) {
        (Some(file), _) => topology::read(file).map_err(Failure::invalid)?,
        (None, text) => {
            // The text comes by HTTP. Parsing it here would stall the thread that feeds all pages.
            let text = text.unwrap_or_default().to_owned();
            let parsed = tokio::task::spawn_blocking(move || topology::parse("topology", &text));
            parsed
                .await
                .map_err(Failure::local)?
                .map_err(Failure::invalid)?
        }
    };
    let cluster = context.cluster().await?;
    let plan = cluster.admin().plan(&topology, wanted.remove).await?;
    Ok((cluster, plan))
}

pub(super) async fn plan(args: PlanArgs, context: &Context) -> Result<Exit, Failure> {
    let (_, plan) = planned(&args.wanted, context).await?;
    context
        .out
        .show(&PlanShape::new(&plan, None), || describe(&plan))?;
    Ok(Exit::Ok)
}

pub(super) async fn diff(args: DiffArgs, context: &Context) -> Result<Exit, Failure> {
    let (_, plan) = planned(&args.wanted, context).await?;
    context
        .out
        .show(&PlanShape::new(&plan, None), || describe(&plan))?;
    Ok(if is_same(&plan) {
        Exit::Ok
    } else {
        Exit::Warning
    })
}

fn is_same(plan: &Plan) -> bool {
    plan.steps.is_empty() && plan.holds.is_empty()
}

fn describe(plan: &Plan) -> String {
    if is_same(plan) {
        return "nothing to do: the cluster matches the file".to_owned();
    }
    let steps = plan
        .steps
        .iter()
        .enumerate()
        .map(|(at, step)| format!("{:>4}. {}", at + 1, escape(&step.what.to_string())));
    let holds = plan
        .holds
        .iter()
        .map(|hold| format!("held: {}", escape(&hold.to_string())));
    let lines: Vec<String> = steps.chain(holds).collect();
    lines.join("\n")
}

pub(super) async fn apply(args: ApplyArgs, context: &Context) -> Result<Exit, Failure> {
    let (cluster, plan) = planned(&args.wanted, context).await?;
    if plan.steps.is_empty() {
        context
            .out
            .show(&PlanShape::new(&plan, None), || describe(&plan))?;
        return Ok(held(&plan));
    }
    if !args.yes && !agreed(&plan).await? {
        output::remark("nothing was changed");
        return Ok(Exit::Warning);
    }
    let revision = topology::carry_out(&cluster, &plan).await?;
    let text = || {
        format!(
            "{}\ndone: {} step(s), revision {revision}",
            describe(&plan),
            plan.steps.len()
        )
    };
    context
        .out
        .show(&PlanShape::new(&plan, Some(revision)), text)?;
    Ok(held(&plan))
}

fn held(plan: &Plan) -> Exit {
    if plan.holds.is_empty() {
        Exit::Ok
    } else {
        Exit::Warning
    }
}

/// Asks the operator at the terminal.
async fn agreed(plan: &Plan) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::invalid(format!(
            "cannot ask for confirmation of {} step(s), because stdin is no terminal: repeat with --yes",
            plan.steps.len()
        )));
    }
    for line in describe(plan).lines() {
        output::remark(line);
    }
    output::remark(&format!(
        "Carry out these {} step(s)? Type yes:",
        plan.steps.len()
    ));
    let read = tokio::task::spawn_blocking(|| {
        let mut answer = String::new();
        io::stdin().read_line(&mut answer).map(|_| answer)
    });
    let answer = read
        .await
        .map_err(Failure::local)?
        .map_err(Failure::local)?;
    Ok(matches!(answer.trim(), "yes" | "y"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{Command, NodeName, Step, Subject, decision::Obstacle};

    #[test]
    fn a_plan_reads_as_a_list() {
        let step = |sentence: &str| Step {
            what: PlanStep::Unknown(tenure_core::wording::Unknown {
                code: "new".into(),
                sentence: sentence.into(),
            }),
            command: Command::OpenClient,
        };
        let plan = Plan {
            steps: vec![step("add node db-1"), step("add service x\u{1b}")],
            holds: vec![PlanHold::Unchanged {
                subject: Subject::from(&NodeName::new("db-9").unwrap()),
                why: Obstacle::NodeActive,
            }],
        };
        let text = "   1. add node db-1\n   2. add service x\\u{1b}\nheld: node db-9: it is active; drain it first";
        assert_eq!(describe(&plan), text);
        assert_eq!(held(&plan), Exit::Warning);
        assert!(!is_same(&plan));
        assert_eq!(
            describe(&Plan::default()),
            "nothing to do: the cluster matches the file"
        );
    }
}
