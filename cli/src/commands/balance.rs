//! `cluster balance`: shows where primaries crowd, and spreads them.

use super::Context;
use crate::{
    exit::{CommandError, Exit},
    output::{self, Out, lines},
};
use clap::Args;
use tenure_client::ops::BalanceView;

/// Whether to move.
#[derive(Debug, Args)]
#[command(after_help = "\
Each node gets primaries in proportion to its weight. Tenure moves one primary at a time, and waits
until its service has recovered. It respects pins, pauses and preferences, and does not move a
service for which `tenure status` shows a problem.

The exit code is 0 if nothing is left to move, and 1 if moves are left or a problem blocks one.

Example:
  tenure cluster balance
  tenure cluster balance --yes")]
pub struct BalanceArgs {
    /// Carry out the switchovers; without this, nothing changes
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(args: BalanceArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let mut view = ops.balance().await?;
    if args.yes {
        // The first plan bounds the moves. Otherwise this could chase failovers for ever.
        for _ in 0..view.moves.len() {
            let Some(moved) = ops.balance_step().await? else {
                break;
            };
            output::remark(&format!(
                "{} is now the primary of {} (epoch {:#}).",
                moved.primary, moved.service, moved.epoch
            ));
        }
        view = ops.balance().await?;
    }
    context.out.show(&view, || text(context.out, &view))?;
    Ok(Exit::ok_if(
        view.moves.is_empty() && view.blocked.is_empty(),
    ))
}

fn text(out: Out, view: &BalanceView) -> String {
    let table = out.table(
        ["node", "weight", "primaries", "services"],
        &view.nodes,
        |node| {
            let names = tenure_core::values::grammar::join(&node.primaries, " ");
            [
                node.node.clone(),
                node.weight.to_string(),
                node.primaries.len().to_string(),
                names,
            ]
        },
    );
    let moves = view.moves.iter().map(|planned| {
        format!(
            "move {} from {} to {}",
            planned.service, planned.from, planned.to
        )
    });
    let blocked = view
        .blocked
        .iter()
        .map(|reason| format!("blocked: {reason}"));
    let last = match view.moves.is_empty() {
        true => "No allowed switchover would spread the primaries more evenly.",
        false => "To carry out these switchovers, run `tenure cluster balance --yes`.",
    };
    format!(
        "{table}\n\n{}",
        lines(moves.chain(blocked).chain([last.to_owned()]))
    )
}
