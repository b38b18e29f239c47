//! `service restart`: restarts all instances of a database in turn.

use super::Context;
use crate::{
    args::{DiscardArgs, OfService},
    exit::{CommandError, Exit},
    output::{escape, remark},
};
use clap::Args;
use std::time::Duration;

/// The default of `--deadline`. A large database may replay its log for minutes.
const RETURNS_WITHIN: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
#[command(after_help = "\
Use this command after you have changed a setting that needs a restart, on every machine. It first
checks that each instance would start again. It then restarts one replica after the other, and moves
the primary once. To lower a limit such as PostgreSQL's max_connections, the primary restarts in its
role instead.

The command waits for each instance for at most --deadline, which is 10m by default. It stops at
the first one that does not return, and exits with 1. It is safe to run it again.

Example:
  tenure service restart postgres-server")]
pub struct RestartArgs {
    #[command(flatten)]
    service: OfService,
    #[command(flatten)]
    losing: DiscardArgs,
}

pub(super) async fn run(args: RestartArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let service = args.service.name(&ops).await?;
    let within = context.global.deadline_or(RETURNS_WITHIN);
    let progress = |step: String| {
        if !context.out.json {
            remark(&step);
        }
    };
    let done = ops
        .restart(&service, args.losing.discard, within, progress)
        .await?;
    context.out.show(&done, || {
        escape(&format!(
            "Every instance of {service} has restarted, and {} is its primary.",
            done.primary
        ))
    })?;
    Ok(Exit::Ok)
}
