//! `receipts`: the latest changes of primary and the evidence for each.

pub(super) mod wording;

use super::{Context, find_service};
use crate::{
    exit::{Exit, Failure},
    output::shape,
};
use clap::Args;
use tenure_core::{Receipt, RecordKind, ServiceName, State};

/// Which receipts to show, and how many.
#[derive(Debug, Args)]
#[command(after_help = "\
The newest receipt comes first. The times of a failover count from the last sign of life of the old primary.
The times of a switchover count from the pause of its writes. Both are in milliseconds.

Example:
  tenure receipts redis-server --limit 3")]
pub struct ReceiptsArgs {
    /// Name of the service; default: all
    service: Option<ServiceName>,
    /// Show at most N receipts
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
}

pub(super) async fn run(args: ReceiptsArgs, context: &Context) -> Result<Exit, Failure> {
    let cluster = context.cluster().await?;
    let wanted: &[ServiceName] = args.service.as_slice();
    let kinds = [RecordKind::Node, RecordKind::Service];
    let state = cluster.state(&kinds, wanted).await?;
    if let Some(name) = &args.service {
        find_service(&state, name)?;
    }
    let (_, receipts) = cluster
        .admin()
        .receipts(args.service.as_ref(), args.limit)
        .await?;
    let shapes: Vec<_> = receipts
        .iter()
        .map(|receipt| shape::Receipt::new(&state, receipt))
        .collect();
    context.out.show(&shapes, || text(&state, &receipts))?;
    Ok(Exit::Ok)
}

fn text(state: &State, receipts: &[Receipt]) -> String {
    if receipts.is_empty() {
        return "no receipts: no primary has moved, except by `tenure set-primary` (see `tenure history`)"
            .to_owned();
    }
    let blocks = receipts.iter().map(|one| wording::block(state, one));
    blocks.collect::<Vec<_>>().join("\n\n")
}
