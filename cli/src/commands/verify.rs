//! `service verify`: compares the data of every replica with the primary's.

use super::Context;
use crate::{
    args::OfService,
    exit::{CommandError, Exit},
    output::{Bar, escape},
};
use clap::Args;
use std::time::Duration;
use tenure_client::ops::{VerifiedReplica, VerifyView};
use tenure_core::values::Note;

/// The default of `--deadline`.
const ENDS_WITHIN: Duration = Duration::from_secs(86_400);

#[derive(Debug, Args)]
#[command(after_help = "\
The agents of MySQL and MariaDB compare each replica with its primary all the time, but slowly. This
command has them compare all definitions and rows now, at full speed. That keeps about one core busy
for each replica, there and at the primary. It changes no data.

The exit code is 1 if a replica differs, or could not be compared.

Example:
  tenure service verify mysql-server")]
pub struct VerifyArgs {
    #[command(flatten)]
    service: OfService,
}

pub(super) async fn run(args: VerifyArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let service = args.service.name(&ops).await?;
    let within = context.global.deadline_or(ENDS_WITHIN);
    let mut bar = Bar::new(context.out.json);
    let progress = move |percent: u32, obstacle: Option<&Note>| {
        let words = obstacle.map_or("comparing", Note::as_str);
        bar.draw(percent.into(), 100, words);
    };
    let done = ops.verify(&service, within, progress).await?;
    context.out.show(&done, || text(&done))?;
    Ok(Exit::ok_if(done.is_equal()))
}

fn text(done: &VerifyView) -> String {
    let results = done
        .replicas
        .iter()
        .map(|replica| result(replica, &done.primary));
    let mut lines = Vec::from_iter(results.map(|line| escape(&line)));
    if done
        .replicas
        .iter()
        .any(|replica| replica.differs.is_some())
    {
        lines.push("`tenure status` has the commands that repair a difference.".to_owned());
    }
    lines.join("\n")
}

fn result(replica: &VerifiedReplica, primary: &str) -> String {
    let node = &replica.node;
    match (&replica.differs, &replica.obstacle) {
        (Some(what), _) => format!("{node} differs from {primary} in {what}."),
        (None, Some(why)) => format!(
            "{node} was not fully compared: {}.",
            why.as_str().trim_end_matches('.')
        ),
        (None, None) => format!("{node} has the same definitions and rows as {primary}."),
    }
}
