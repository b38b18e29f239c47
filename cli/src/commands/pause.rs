//! `pause` and `resume`: an operator pauses automatic failover and repair.

use super::Context;
use crate::{
    args::{Expected, ExpiryArgs},
    exit::{CommandError, Exit},
};
use clap::Args;
use tenure_client::ops::Scoped;
use tenure_core::records::NodeRef;
use tenure_core::values::ServiceName;

/// What a pause covers: one service, one node, or the whole cluster.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct ScopeArgs {
    /// Name of the service
    service: Option<ServiceName>,
    /// A node instead of a service, by its name or its id in the form id:7
    #[arg(long)]
    node: Option<NodeRef>,
    /// The whole cluster instead of a service
    #[arg(long)]
    cluster: bool,
}

/// A pause to set.
#[derive(Debug, Args)]
#[command(after_help = "\
During a pause, Tenure does not fail over or repair by itself, but commands such as `tenure
failover` still work. A paused node keeps its primaries, and gets no new ones.

A pause lasts until `tenure resume`, or until it expires by the clock of Tenure's leader. A new
pause replaces the old one, unless that lasts longer and has another reason: it may be a colleague's.
`tenure status` lists the pauses.

Example:
  tenure pause redis-server --for 1h --reason 'network is being rewired'
  tenure pause --node db-1 --reason 'kernel update'
  tenure pause --cluster --until 2030-01-31T18:00:00Z --reason 'power test'")]
pub struct PauseArgs {
    #[command(flatten)]
    of: ScopeArgs,
    #[command(flatten)]
    lasting: ExpiryArgs,
    #[command(flatten)]
    expected: Expected,
}

/// A pause to end.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenure resume redis-server\n  tenure resume --cluster")]
pub struct ResumeArgs {
    #[command(flatten)]
    of: ScopeArgs,
    #[command(flatten)]
    expected: Expected,
}

pub(super) async fn pause(args: PauseArgs, context: &Context) -> Result<Exit, CommandError> {
    let PauseArgs {
        of,
        lasting,
        expected,
    } = args;
    // A mistyped end is reported without waiting for a server.
    lasting.end()?.check()?;
    let (of, ops) = (
        Scoped::of(of.service, of.node, of.cluster)?,
        context.ops().await?,
    );
    context.done(
        &ops.pause(&of, lasting.end()?, lasting.reason, expected.given())
            .await?,
    )
}

pub(super) async fn resume(args: ResumeArgs, context: &Context) -> Result<Exit, CommandError> {
    let of = Scoped::of(args.of.service, args.of.node, args.of.cluster)?;
    context.done(
        &context
            .ops()
            .await?
            .resume(&of, args.expected.given())
            .await?,
    )
}
