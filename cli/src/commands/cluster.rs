//! `cluster`: the settings of the whole cluster, and topology files.

use super::{Context, balance, import, may_stop, watch};
use crate::{
    args::{Expected, Values},
    exit::{CommandError, Exit},
    output::{self, dash, lines},
};
use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;
use std::{
    io::{self, IsTerminal},
    path::PathBuf,
};
use tenure_client::ops::Unlisted;
use tenure_client::ops::{OpsErrorKind, PlanView, topology, values};
use tenure_core::values::grammar::counted;

/// The commands of `cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Bring this machine into its cluster, with the same command on every machine
    Up(Box<super::up::UpArgs>),
    /// Show the cluster's settings, such as intervals, timeouts and limits
    #[command(after_help = "Example:\n  tenure cluster show")]
    Show,
    /// Change cluster settings
    #[command(after_help = "\
`tenure cluster show` lists the keys. Tenure rejects combinations that cannot work, and says why.

Example:
  tenure cluster set fast_heartbeat=50ms fast_lease=500ms
  tenure cluster set history_max=5000")]
    Set {
        #[command(flatten)]
        wanted: Values,
        #[command(flatten)]
        expected: Expected,
    },
    /// Change the cluster's nodes, services and instances to match a topology file
    #[command(after_help = "\
Up to 4096 steps are applied atomically, and a larger plan is applied in several batches. A key that
the file leaves out is reset to its default.

A running agent registers its instances again with the endpoints in its agent.toml, so change those
endpoints there.

With --dry-run, the exit code is 0 if the cluster matches the file, and 1 if it does not.

Example:
  tenure cluster apply --dry-run topology.toml
  tenure cluster apply topology.toml --yes")]
    Apply {
        #[command(flatten)]
        wanted: TopologyArgs,
        /// Apply without asking
        #[arg(short, long)]
        yes: bool,
        /// Only show what would change
        #[arg(long, conflicts_with = "yes")]
        dry_run: bool,
    },
    /// Print the nodes, services and instances as a topology file
    #[command(after_help = "Example:\n  tenure cluster export > topology.toml")]
    Export,
    /// Check whether a server or node can be stopped safely now
    MayStop(may_stop::MayStopArgs),
    /// Show how the primaries are distributed, and spread them evenly with switchovers
    Balance(balance::BalanceArgs),
    /// Show the version of each server, agent and proxy
    #[command(after_help = "Example:\n  tenure cluster versions")]
    Versions,
    /// Finalize an upgrade, which enables the new version's features and rules out a rollback
    #[command(after_help = "\
This command raises the cluster's feature level. Afterwards, a server whose version does not support
that level can no longer run.

The exit code is 1 if a server does not answer, or if a server or agent is older than the others.

Example:
  tenure cluster finalize")]
    Finalize,
    /// Print every change as it happens
    Watch(watch::WatchArgs),
    /// Translate the configuration of another system into Tenure's files
    #[command(subcommand)]
    Import(import::ImportCommand),
}

/// A topology file, and whether to remove what it does not name.
#[derive(Debug, Args)]
pub struct TopologyArgs {
    /// Topology file
    file: PathBuf,
    /// Also remove the nodes, services and instances that are not in the file
    #[arg(long)]
    remove: bool,
}

pub(super) async fn run(command: ClusterCommand, context: &Context) -> Result<Exit, CommandError> {
    match command {
        ClusterCommand::Up(args) => super::handed_over(super::up::run(&args, context).await),
        ClusterCommand::Show => {
            let shown = context.ops().await?.cluster().await?;
            let rows = [described(&shown.automation), described(&shown.settings)].concat();
            let table = || {
                context
                    .out
                    .table(["key", "value", "meaning"], rows, |row| row)
            };
            context.out.show(&shown, table).map(|()| Exit::Ok)
        }
        ClusterCommand::Set { wanted, expected } => {
            let ops = context.ops().await?;
            context.done(&ops.set_cluster(&wanted.values, expected.given()).await?)
        }
        ClusterCommand::Apply { wanted, dry_run: true, .. } => {
            let plan = plan(&wanted, context).await?;
            context.out.show(&plan, || describe(&plan))?;
            Ok(Exit::ok_if(plan.steps.is_empty() && plan.blockers.is_empty()))
        }
        ClusterCommand::Apply { wanted, yes, .. } => apply(&wanted, yes, context).await,
        ClusterCommand::Export => {
            let text = context.ops().await?.export().await?;
            context
                .out
                .show(&serde_json::json!({ "topology": text }), || text)
                .map(|()| Exit::Ok)
        }
        ClusterCommand::MayStop(args) => may_stop::run(args, context).await,
        ClusterCommand::Balance(args) => balance::run(args, context).await,
        ClusterCommand::Versions => versions(context).await,
        ClusterCommand::Finalize => match context.ops().await?.finalize().await? {
            Some(done) => context.done(&done),
            None => context.unchanged("There is nothing to finalize, because the cluster already uses the highest feature level that \
                 it supports."),
        },
        ClusterCommand::Watch(args) => watch::run(args, context).await,
        ClusterCommand::Import(command) => import::run(&command, context).await,
    }
}

async fn versions(context: &Context) -> Result<Exit, CommandError> {
    let now = context.ops().await?.versions().await?;
    let text = || {
        let table = context.out.table(
            ["process", "version", "feature level"],
            &now.processes,
            |process| {
                [
                    process.process.clone(),
                    dash(process.version.as_ref()),
                    dash(process.feature_level),
                ]
            },
        );
        format!(
            "{table}\n\nThe cluster uses feature level {}.",
            now.feature_level
        )
    };
    context.out.show(&now, text).map(|()| Exit::Ok)
}

/// Each key with its value, and the first clause of its field's comment.
fn described<T: Serialize + JsonSchema>(value: &T) -> Vec<[String; 3]> {
    let schema = schemars::schema_for!(T).to_value();
    let row = |(key, value): values::Pair| {
        let comment = |field: &str| schema["properties"][field]["description"].as_str();
        let comment = comment(&key).or(comment(&format!("{key}_ms")));
        let meaning = dash(comment.and_then(|comment| comment.split([';', '.']).next()));
        [key, value, meaning.replace('\n', " ")]
    };
    values::pairs(value).into_iter().map(row).collect()
}

/// The keys of a value, for a help text.
pub(super) fn keys<T: Serialize + JsonSchema>(value: &T) -> String {
    let line =
        |[key, value, meaning]: [String; 3]| format!("  {:<24}{meaning}", format!("{key}={value}"));
    lines(described(value).into_iter().map(line))
}

async fn plan(wanted: &TopologyArgs, context: &Context) -> Result<PlanView, CommandError> {
    let file = wanted.file.display().to_string();
    let text = std::fs::read_to_string(&wanted.file);
    let text = text.map_err(|why| {
        CommandError::invalid(format!("cannot read the topology file {file}: {why}"))
    })?;
    let topology = topology::parse(&file, &text)?;
    let unlisted = if wanted.remove {
        Unlisted::Remove
    } else {
        Unlisted::Keep
    };
    Ok(context.ops().await?.plan(&topology, unlisted).await?)
}

fn describe(plan: &PlanView) -> String {
    if plan.steps.is_empty() && plan.blockers.is_empty() {
        return "The cluster matches the file, so there is nothing to do.".to_owned();
    }
    let mut steps = Vec::new();
    for ((step, changes), number) in plan.steps.iter().zip(&plan.changes).zip(1..) {
        steps.push(format!("{number:>4}. {step}"));
        for change in changes {
            let (old, new) = (dash(Some(&change.old)), dash(Some(&change.new)));
            steps.push(format!("        {}: {old} -> {new}", change.key));
        }
    }
    let blockers = plan
        .blockers
        .iter()
        .map(|blocker| format!("blocked: {blocker}"));
    let done = plan
        .revision
        .map(|_| format!("Applied {}.", counted(plan.steps.len(), "step")));
    lines(steps.into_iter().chain(blockers).chain(done))
}

async fn apply(wanted: &TopologyArgs, yes: bool, context: &Context) -> Result<Exit, CommandError> {
    let mut plan = plan(wanted, context).await?;
    let asks = !plan.steps.is_empty() && !yes;
    if asks {
        describe(&plan).lines().for_each(output::remark);
    }
    if asks && !agreed(&counted(plan.steps.len(), "step"))? {
        output::remark("Nothing was changed.");
        return Ok(Exit::Warning);
    }
    if let Err(why) = context
        .ops()
        .await?
        .apply(&mut plan)
        .await
        .map_err(CommandError::from)
    {
        return Err(match plan.revision {
            Some(_) => {
                why.and("The first steps were applied. `tenure cluster apply --dry-run` shows what is left.")
            }
            None if why.shown.kind == OpsErrorKind::OutcomeUnknown => why,
            None => why.and("None of the steps was applied."),
        });
    }
    context.out.show(&plan, || describe(&plan))?;
    Ok(Exit::ok_if(plan.blockers.is_empty()))
}

/// Asks the operator at the terminal.
pub(super) fn agreed(what: &str) -> Result<bool, CommandError> {
    if !io::stdin().is_terminal() {
        return Err(CommandError::invalid(format!(
            "cannot ask for confirmation of {what}, because stdin is not a terminal. To go ahead, repeat \
             the command with --yes"
        )));
    }
    output::remark(&format!("Carry out {what}? Type yes to continue:"));
    let mut answer = String::new();
    io::stdin()
        .read_line(&mut answer)
        .map_err(CommandError::local)?;
    Ok(matches!(answer.trim(), "yes" | "y"))
}
