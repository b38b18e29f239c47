//! `history`: the latest changes.

use super::Context;
use crate::{
    clock,
    exit::{Exit, Failure},
    output::Out,
};
use clap::Args;
use tenure_client::Consistency;
use tenure_core::HistoryEntry;

/// How many changes to show.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenure history --limit 20")]
pub struct HistoryArgs {
    /// Show at most N changes
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
}

pub(super) async fn run(args: HistoryArgs, context: &Context) -> Result<Exit, Failure> {
    let admin = context.cluster().await?.admin();
    let entries = admin.history(args.limit, Consistency::Linearizable).await?;
    context
        .out
        .show(&entries, || table(context.out, &entries))?;
    Ok(Exit::Ok)
}

fn table(out: Out, entries: &[HistoryEntry]) -> String {
    let mut grid = out.grid(&["revision", "when", "who", "what"]);
    for entry in entries {
        grid.row([
            entry.revision.to_string(),
            clock::utc(entry.stamp),
            entry.actor.to_string(),
            entry.to_string(),
        ]);
    }
    grid.to_string()
}
