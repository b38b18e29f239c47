//! `service reseed`: an operator says which instance's data count.

use super::{Context, move_primary};
use crate::{
    args::ReasonArgs,
    exit::{CommandError, Exit},
    output::escape,
};
use clap::Args;
use tenure_client::ReseedOptions;
use tenure_client::ops::{InstanceData, ReseedPlan};
use tenure_core::records::NodeRef;
use tenure_core::values::ServiceName;

#[derive(Debug, Args)]
#[command(after_help = "\
Use this command when only you can decide which data count: after a crash of every instance, or
after you have restored a backup on one of them. The instance on --from becomes the primary, and
the others follow it. Writes that it lacks are lost, even in the strict mode. The policy stays as it
is, and the receipt records your decision.

With --only, the primary stays as it is, and one replica copies all its data again.

Without --accept-loss, the command only shows what you would give up, and exits with 1.

Example:
  tenure service reseed redis-server --from db-1
  tenure service reseed redis-server --from db-1 --accept-loss --reason 'restored the backup'
  tenure service reseed redis-server --from db-1 --only db-3 --accept-loss")]
pub struct ReseedArgs {
    /// The service
    service: ServiceName,
    /// The node whose data count
    #[arg(long, value_name = "NODE")]
    from: NodeRef,
    /// Give up only the data of this replica; --from must name the primary
    #[arg(long, value_name = "NODE", conflicts_with_all = ["fenced", "reason"])]
    only: Option<NodeRef>,
    /// Give up the data, instead of only showing which
    #[arg(long)]
    accept_loss: bool,
    /// State that the old primary is off or permanently cut off; if it is not, you risk a split
    /// brain
    #[arg(long)]
    fenced: bool,
    #[command(flatten)]
    why: ReasonArgs,
}

pub(super) async fn run(args: ReseedArgs, context: &Context) -> Result<Exit, CommandError> {
    let (service, ops) = (&args.service, context.ops().await?);
    if !args.accept_loss {
        let plan = ops
            .plan_reseed(service, &args.from, args.only.as_ref())
            .await?;
        context.out.show(&plan, || preview(&plan))?;
        return Ok(Exit::ok_if(false));
    }
    let options = ReseedOptions::default()
        .with_only(args.only.clone())
        .with_fenced(args.fenced)
        .with_reason(args.why.reason);
    let moved = ops.reseed(service, &args.from, options).await?;
    let Some(replica) = args.only else {
        return move_primary::tell(&moved, context);
    };
    context.out.show(&moved, || {
        escape(&format!(
            "{replica} will replace its data by a copy from {}. Run `tenure service show {service}` to follow it.",
            moved.primary
        ))
    })?;
    Ok(Exit::Ok)
}

fn preview(plan: &ReseedPlan) -> String {
    let mut lines = vec![format!("Keep:     {}", describe(&plan.kept))];
    lines.extend(
        plan.given_up
            .iter()
            .map(|instance| format!("Give up:  {}", describe(instance))),
    );
    let mut all = [&plan.kept].into_iter().chain(&plan.given_up);
    let comparing = if all.any(|data| data.test_write.is_some()) {
        "The instance with the latest epoch, and then\nthe highest test write, has the newest data. Offsets are comparable only within one history."
    } else {
        "Offsets are comparable only within one history."
    };
    format!(
        "{}\n\nAny write that {} lacks would be lost there. {comparing}\n\
         Nothing has changed. To go on, run the command again with --accept-loss.",
        lines.join("\n"),
        escape(&plan.kept.node)
    )
}

fn describe(data: &InstanceData) -> String {
    let test_write = data.test_write.map(|write| {
        format!(
            "with test write {} of epoch {:#}",
            write.number, write.epoch
        )
    });
    let position = data.offset.map(|offset| match &data.history {
        Some(history) => format!("at offset {offset} of history {history}"),
        None => format!("at offset {offset}"),
    });
    let known = Vec::from_iter(test_write.into_iter().chain(position)).join(", ");
    let node = &data.node;
    escape(&if known.is_empty() {
        format!("{node}, which is empty or has not told its position")
    } else {
        format!("{node}, {known}")
    })
}
