//! `switchover` and `failover`: an operator moves a primary.

use super::{Context, receipts};
use crate::{
    args::ReasonArgs,
    exit::{CommandError, Exit},
    output::escape,
};
use clap::Args;
use tenure_client::{FailoverOptions, ops::MovedView};
use tenure_core::{NodeRef, ServiceName};

/// A working primary, and its new node.
#[derive(Debug, Args)]
#[command(after_help = "\
Tenure pauses writes, waits until the new primary has caught up, and only then lets it take over. No
acknowledged write is lost. If writes pause for longer than the cluster's `switchover` setting, the old
primary continues. Exit code 1 when the leader holds the switchover or rolls it back; the reason is printed.

Example:
  tenure switchover redis-server --to db-2 --reason 'new disks in db-1'")]
pub struct SwitchoverArgs {
    #[command(flatten)]
    of: Move,
}

#[derive(Debug, Args)]
struct Move {
    /// Name of the service
    service: ServiceName,
    /// New primary: name of the node, or its number as id:7 [default: the leader chooses]
    #[arg(long, value_name = "NODE")]
    to: Option<NodeRef>,
    #[command(flatten)]
    why: ReasonArgs,
}

/// A failed primary, and its successor.
#[derive(Debug, Args)]
#[command(after_help = "\
Tenure fences the old primary first: its agent confirms the fence, or its lease expires. No acknowledged
write is lost unless you give --accept-loss and the service's policy allows the loss. Exit code 1 when the
leader holds the failover; the reason is printed.

Example:
  tenure failover redis-server
  tenure failover redis-server --to db-3 --accept-loss --reason 'db-1 and db-2 burnt down'")]
pub struct FailoverArgs {
    #[command(flatten)]
    of: Move,
    /// Allow the loss of acknowledged writes, as far as the service's policy allows it
    #[arg(long)]
    accept_loss: bool,
    /// Confirm that the old primary takes no more writes: it is switched off or permanently cut off
    #[arg(long)]
    fenced: bool,
}

pub(super) async fn switchover(
    args: SwitchoverArgs,
    context: &Context,
) -> Result<Exit, CommandError> {
    let (Move { service, to, why }, ops) = (args.of, context.ops().await?);
    tell(&ops.switchover(&service, to, why.reason).await?, context)
}

pub(super) async fn failover(args: FailoverArgs, context: &Context) -> Result<Exit, CommandError> {
    let options = FailoverOptions::default()
        .with_to(args.of.to)
        .with_accept_loss(args.accept_loss)
        .with_fenced(args.fenced)
        .with_reason(args.of.why.reason);
    tell(
        &context
            .ops()
            .await?
            .failover(&args.of.service, options)
            .await?,
        context,
    )
}

fn tell(moved: &MovedView, context: &Context) -> Result<Exit, CommandError> {
    let MovedView {
        service,
        primary,
        epoch,
        ..
    } = moved;
    let heading = escape(&format!("{service}: {primary} is primary, epoch {epoch}"));
    context.out.show(moved, || match &moved.receipt {
        None => format!(
            "{heading}\ncommitted, but {primary} has not confirmed yet that it serves: `tenure explain {service}`"
        ),
        Some(receipt) => {
            let outage = receipts::outage(&receipt.record).unwrap_or_default();
            format!("{heading}\n{outage}\n\n{}", receipts::body(receipt))
        }
    })?;
    Ok(Exit::ok_if(moved.receipt.is_some()))
}
