//! `switchover` and `failover`: an operator moves a primary.

use super::{Context, cluster::agreed, receipts};
use crate::{
    args::{DiscardArgs, OfService, ReasonArgs},
    exit::{CommandError, Exit},
    output::{escape, remark},
};
use clap::Args;
use tenure_client::{
    FailoverOptions,
    ops::{MovedView, Ops, OpsErrorKind},
};
use tenure_core::records::NodeRef;
use tenure_core::values::ServiceName;

/// A working primary, and its new node.
#[derive(Debug, Args)]
#[command(after_help = "\
Tenure pauses writes, waits until the new primary has caught up, and only then promotes it, so no
acknowledged write is lost. If that takes longer than the cluster's `switchover` setting, Tenure
cancels the switchover and the old primary continues.

If the switchover is blocked or cancelled, the command prints the reason and exits with 1.

Example:
  tenure switchover redis-server --to db-2 --reason 'new disks in db-1'")]
pub struct SwitchoverArgs {
    #[command(flatten)]
    of: Move,
    #[command(flatten)]
    losing: DiscardArgs,
}

#[derive(Debug, Args)]
struct Move {
    #[command(flatten)]
    service: OfService,
    /// Node of the new primary, by its name or its id in the form id:7 [default: the best
    /// candidate]
    #[arg(long, value_name = "NODE")]
    to: Option<NodeRef>,
    #[command(flatten)]
    why: ReasonArgs,
}

/// A failed primary, and its successor.
#[derive(Debug, Args)]
#[command(after_help = "\
Tenure normally fails over by itself. Use this command when it does not, such as during a pause or
when the failover is blocked. `tenure explain SERVICE` says why. To move a working primary, use
`tenure switchover`. This command asks before it replaces a primary that takes writes.

To prevent a split brain, Tenure first fences the old primary. It waits until the primary's agent
confirms that writes have stopped, or until the primary's lease expires. No acknowledged write is
lost, unless you give --accept-loss and the service's policy allows the loss.

If the failover is blocked, the command prints the reason and exits with 1.

Example:
  tenure failover redis-server
  tenure failover redis-server --to db-3 --accept-loss --reason 'db-1 and db-2 burnt down'")]
pub struct FailoverArgs {
    #[command(flatten)]
    of: Move,
    /// Allow the loss of acknowledged writes, as far as the service's policy allows it
    #[arg(long)]
    accept_loss: bool,
    /// State that the old primary is off or permanently cut off; if it is not, you risk a split
    /// brain
    #[arg(long)]
    fenced: bool,
    /// Replace the primary without asking, even if it takes writes
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn switchover(
    args: SwitchoverArgs,
    context: &Context,
) -> Result<Exit, CommandError> {
    let (Move { service, to, why }, ops) = (args.of, context.ops().await?);
    tell(
        &ops.switchover_discarding(
            &service.name(&ops).await?,
            to,
            args.losing.discard,
            why.reason,
        )
        .await?,
        context,
    )
}

pub(super) async fn failover(args: FailoverArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let service = args.of.service.name(&ops).await?;
    if !args.yes {
        ask_if_healthy(&ops, &service).await?;
    }
    let options = FailoverOptions::default()
        .with_to(args.of.to)
        .with_accept_loss(args.accept_loss)
        .with_fenced(args.fenced)
        .with_reason(args.of.why.reason);
    tell(&ops.failover(&service, options).await?, context)
}

/// A health that cannot be read must not hold a failover up. The failover has its own errors.
async fn ask_if_healthy(ops: &Ops, service: &ServiceName) -> Result<(), CommandError> {
    let healthy = ops
        .primary(service)
        .await
        .ok()
        .filter(|reply| reply.serving);
    let Some(primary) = healthy.and_then(|reply| reply.answer.primary) else {
        return Ok(());
    };
    let advice = format!(
        "{} is the primary of {service}, and takes writes. A failover would fence it, so its clients would see errors. \
         `tenure switchover {service}` moves it with only a short pause.",
        primary.node
    );
    remark(&advice);
    match agreed("the failover")? {
        true => Ok(()),
        false => Err(CommandError::new(
            OpsErrorKind::Refused,
            "the failover was not confirmed, so nothing has changed",
        )),
    }
}

/// Makes a sentence of a clause that does not begin with a name.
fn sentence(mut clause: String) -> String {
    if let Some(first) = clause.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    clause + "."
}

pub(super) fn tell(moved: &MovedView, context: &Context) -> Result<Exit, CommandError> {
    let MovedView {
        service,
        primary,
        epoch,
        ..
    } = moved;
    let heading = escape(&format!(
        "{primary} is now the primary of {service} (epoch {epoch:#})."
    ));
    context.out.show(moved, || match &moved.receipt {
        None if !moved.changed => escape(&format!(
            "Nothing changed. {primary} is the primary of {service} already."
        )),
        None => format!(
            "{heading}\nIts agent has not reported yet that it takes writes. Run `tenure explain {service}` \
             to see why."
        ),
        Some(receipt) => {
            let outage = receipts::outage(&receipt.record).map(sentence).unwrap_or_default();
            format!("{heading}\n{outage}\n\n{}", receipts::body(receipt))
        }
    })?;
    Ok(Exit::ok_if(moved.receipt.is_some() || !moved.changed))
}
